//! The *entries* of an index, each of which names a term and a key, and the range of them that a query reads.
//!
//! An entry is the term, the partition key and the sort key. In an index per key, the partition key comes first. The term is cut
//! after `INDEX_TERM_BYTES`, has each byte raised by one, and ends with 0. The partition key has its length in front, because with
//! escapes the longest entry would not fit into `sled`.
//!
//! Invariants:
//! 1. Entries sort like their cut terms. None is empty.
//! 2. If a term is within some [`Bounds`], its entries are in their range. That range has other entries only for cut terms.

use std::ops::Range;

use super::terms::Term;
use crate::canary::{self, Canary};
use crate::types::error::{Invalid, quoted};
use crate::types::index::Index;
use crate::types::key::Key;
use crate::types::limits::INDEX_TERM_BYTES;

/// UTF-8 has no byte as great as this.
const AFTER_TEXT: u8 = 0xf8;

fn cut(term: &[u8]) -> impl Iterator<Item = u8> {
    term.iter().take(INDEX_TERM_BYTES).map(|byte| byte + 1)
}

fn with_length(partition_key: &[u8]) -> impl Iterator<Item = u8> {
    (partition_key.len() as u16).to_be_bytes().into_iter().chain(partition_key.iter().copied())
}

/// The entry by which `term` finds `key`.
pub fn entry(index: &Index, term: &Term, key: &Key) -> Vec<u8> {
    let term = cut(term.order()).chain([0]);
    let partition_key = with_length(key.partition_key());
    let sort_key = key.sort_key().iter().copied();
    match index.is_per_key {
        true => partition_key.chain(term).chain(sort_key).collect(),
        false => term.chain(partition_key).chain(sort_key).collect(),
    }
}

/// The order of the term in an entry of an index that is not per key. A long one is cut.
pub fn term_of(entry: &[u8]) -> Vec<u8> {
    entry.iter().map_while(|byte| byte.checked_sub(1)).collect()
}

/// `None` if the bytes are no entry.
pub fn key_of(index: &Index, entry: &[u8]) -> Option<Key> {
    fn after_term(bytes: &[u8]) -> Option<&[u8]> {
        Some(&bytes[bytes.iter().take(INDEX_TERM_BYTES + 1).position(|byte| *byte == 0)? + 1..])
    }
    let rest = if index.is_per_key { entry } else { after_term(entry)? };
    let (length, rest) = rest.split_first_chunk()?;
    let (partition_key, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    let sort_key = if index.is_per_key { after_term(rest)? } else { rest };
    Key::new(partition_key.to_vec(), sort_key.to_vec()).ok()
}

/// What a client asks of a term. All that is given must hold.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filter {
    pub eq: Option<String>,
    pub prefix: Option<String>,
    /// It is included.
    pub start: Option<String>,
    /// It is not included.
    pub end: Option<String>,
}

/// The terms that pass a filter, by their exact order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Bounds(Range<Vec<u8>>);

impl Bounds {
    /// Refuses text and prefixes if the index has numbers.
    pub fn of(index: &Index, filter: &Filter) -> Result<Bounds, Invalid> {
        if index.is_number && filter.prefix.is_some() {
            return Err(Invalid::new("prefix", format!("is for text, but {:?} has numbers", index.name)));
        }
        let order = |field: &str, text: &Option<String>| {
            let Some(text) = text else { return Ok(None) };
            let term = Term::new(index, text.clone()).map(|term| Some(term.order().to_vec()));
            term.ok_or_else(|| {
                Invalid::new(field, format!("is {}, but {:?} has numbers", quoted(text), index.name))
            })
        };
        let eq = order("eq", &filter.eq)?;
        let prefix = order("prefix", &filter.prefix)?;
        let followed_by =
            |term: &Option<Vec<u8>>, byte: u8| term.as_ref().map(|term| [term, &[byte][..]].concat());
        let ends = [followed_by(&eq, 0), followed_by(&prefix, AFTER_TEXT), order("end", &filter.end)?];
        let start = eq.max(prefix).max(order("start", &filter.start)?).unwrap_or_default();
        Ok(Bounds(start..ends.into_iter().flatten().min().unwrap_or(vec![AFTER_TEXT])))
    }

    /// This is exact, also for long terms.
    pub fn contains(&self, term: &Term) -> bool {
        *self.0.start <= *term.order() && *term.order() < *self.0.end
    }

    /// The entries that a query must read. It has a partition key exactly if its index is per key.
    pub fn entries(&self, partition_key: Option<&[u8]>) -> Range<Vec<u8>> {
        let front = || partition_key.into_iter().flat_map(with_length);
        // Terms below a cut end can have the same entries as the end itself.
        let is_cut = self.0.end.len() > INDEX_TERM_BYTES && !canary::is_on(Canary::CutEndExcluded);
        let end = front().chain(cut(&self.0.end)).chain(is_cut.then_some(1));
        front().chain(cut(&self.0.start)).chain([0]).collect()..end.collect()
    }
}
