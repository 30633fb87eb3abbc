//! What the interpreter is told about one run of a script.

use std::cell::OnceCell;

use bytes::Bytes;

/// One run of a script.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// The script's text.
    pub source: &'a [u8],
    /// If there is only one slot, its key, which is then the only one that commands may name.
    pub key: Option<&'a Bytes>,
    /// Gets the first key that a command names.
    pub first_named: &'a OnceCell<Bytes>,
    /// `KEYS`.
    pub keys: &'a [Bytes],
    /// `ARGV`.
    pub args: &'a [Bytes],
    /// Whether commands that write are refused, as for `EVAL_RO`.
    pub is_read_only: bool,
}
