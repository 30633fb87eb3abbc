//! The peer request for the records of a lost range (`src/replica/salvage.rs`).
//!
//! On the wire it is a transfer with one more field. So an older release answers it too, with an ordinary page.

use super::peer_request::{PeerRefusal, PeerRequest, on_keyspace};
use super::records::{entries_of_wire, entries_to_wire, partition};
use crate::proto::{self, answer, operation};
use crate::replica::lost::span_of;
use crate::replica::salvage::SalvagePage;
use crate::storage::schema::RANGE_BYTES;
use crate::storage::span::{Span, successor};
use crate::types::ids::{KeyspaceId, TreeId};
use crate::types::limits::{PARTITION_KEY_BYTES, SORT_KEY_BYTES, TRANSFER_BYTES, TRANSFER_RECORDS};

/// The longest key without partition and keyspace: a slot, a partition key of escaped bytes with its end, and a sort key.
const SUFFIX_BYTES: usize = 2 + 2 * PARTITION_KEY_BYTES + 2 + SORT_KEY_BYTES;

/// Asks for the first page of some storage keys, which lie in the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Salvage {
    pub tree: TreeId,
    pub span: Span,
}

fn span_to_wire(span: Span) -> proto::KeySpan {
    proto::KeySpan { start: span.from.into(), end: span.to.into() }
}

fn span_of_wire(span: proto::KeySpan) -> Span {
    Span { from: span.start.to_vec(), to: span.end.to_vec() }
}

/// No record lies between the result and `suffix`. An older release knows only pages that begin *after* a key.
fn just_before(suffix: &[u8]) -> Vec<u8> {
    match suffix.split_last() {
        None => Vec::new(),
        Some((0, rest)) => rest.to_vec(),
        Some((last, rest)) => {
            let mut before = [rest, &[last - 1]].concat();
            before.resize(SUFFIX_BYTES, 0xff);
            before
        }
    }
}

impl Salvage {
    pub(super) fn read(keyspace: KeyspaceId, wanted: proto::TransferRecords) -> Result<Salvage, PeerRefusal> {
        let tree = TreeId { partition: partition(wanted.partition)?, keyspace };
        let span = wanted.salvage.and_then(|span| span_of(tree).within(span_of_wire(span).bounds()));
        let span =
            span.ok_or_else(|| PeerRefusal::bad_request("salvage: the span has no key of the tree"))?;
        Ok(Salvage { tree, span })
    }
}

impl PeerRequest for Salvage {
    type Answer = SalvagePage;
    type Context = Salvage;

    fn context(&self) -> Salvage {
        self.clone()
    }

    fn into_wire(self) -> proto::Operation {
        let wanted = proto::TransferRecords {
            partition: self.tree.partition.0.into(),
            after: just_before(self.span.from.get(RANGE_BYTES..).unwrap_or_default()).into(),
            records: u32::try_from(TRANSFER_RECORDS).unwrap_or(u32::MAX),
            bytes: u32::try_from(TRANSFER_BYTES).unwrap_or(u32::MAX),
            salvage: Some(span_to_wire(self.span)),
        };
        on_keyspace(self.tree.keyspace, operation::Kind::TransferRecords(wanted))
    }

    fn write_answer(_: Salvage, page: SalvagePage) -> answer::Kind {
        answer::Kind::Transferred(proto::Transferred {
            entries: entries_to_wire(page.entries),
            covered: Some(span_to_wire(page.covered)),
            partial: page.is_partial,
            ..Default::default()
        })
    }

    fn read_answer(asked: Salvage, answer: answer::Kind) -> Option<SalvagePage> {
        let answer::Kind::Transferred(page) = answer else { return None };
        let covered = match page.covered {
            Some(covered) => span_of_wire(covered),
            None if page.more => {
                let last = [&span_of(asked.tree).from[..], &page.last].concat();
                Span { from: asked.span.from, to: successor(&last) }
            }
            None => asked.span,
        };
        Some(SalvagePage { entries: entries_of_wire(page.entries), covered, is_partial: page.partial })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::PartitionId;

    #[test]
    fn an_older_release_begins_its_page_with_the_first_lost_key() {
        let keys: [&[u8]; 6] = [&[0, 0], &[0, 0, 0], &[0, 0xff, 0xff], &[1], &[1, 0], &[1, 1]];
        for (first, key) in keys.iter().flat_map(|first| keys.map(|key| (*first, key))) {
            assert_eq!(*key > *just_before(first), key >= first, "{first:?} {key:?}");
        }
    }

    #[test]
    fn the_page_of_an_older_release_covers_the_keys_up_to_its_last_one() {
        let tree = TreeId { partition: PartitionId(1), keyspace: KeyspaceId(2) };
        let span = span_of(tree);
        let covered = |more| {
            let page = proto::Transferred { last: "k".into(), more, ..Default::default() };
            Salvage::read_answer(Salvage { tree, span: span.clone() }, answer::Kind::Transferred(page))
                .unwrap()
                .covered
        };
        assert_eq!(covered(true), Span::through(&span.from, &[&span.from[..], b"k"].concat()));
        assert_eq!(covered(false), span);
    }
}
