//! Makes a script that declares several keys run on one of them.
//!
//! Each release takes the first of a script's keys as the key of the slot. So the chosen key is put before the declared ones, and
//! a statement before the script removes it from `KEYS` again.

use std::borrow::Cow;

use bytes::Bytes;

use crate::version::cas::program::{Script, Source};

/// It has no line end, so errors keep their line numbers.
const STATEMENT: &[u8] = b"table.remove(KEYS, 1) --[[quoral]];";

/// The first line of a script, if that declares its flags, and the rest.
fn split(source: &[u8]) -> (&[u8], &[u8]) {
    let flags_end = memchr::memchr(b'\n', source).map_or(source.len(), |end| end + 1);
    source.split_at(if source.starts_with(b"#!") { flags_end } else { 0 })
}

/// Lets the script run on the slot of `key`.
pub fn pin(script: &mut Script, key: &Bytes) {
    if script.keys.first().is_none_or(|first| first == key) {
        return;
    }
    script.keys.insert(0, key.clone());
    script.source = match &script.source {
        Source::Text(source) => {
            let (flags, body) = split(source);
            Source::Text([flags, STATEMENT, body].concat().into())
        }
        // The script is unknown. If it were found later, it would lack the statement.
        Source::Hash(_) => Source::Hash(Bytes::new()),
    };
}

/// The text that the client has sent.
pub(super) fn original(source: &[u8]) -> Cow<'_, [u8]> {
    let (flags, body) = split(source);
    body.strip_prefix(STATEMENT).map_or(source.into(), |body| [flags, body].concat().into())
}
