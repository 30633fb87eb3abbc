//! The peer request for the records of a lost range (`src/replica/salvage.rs`).
//!
//! On the wire it is a transfer with one more field.

use super::peer_request::{PeerRefusal, PeerRequest, on_keyspace};
use super::records::{entries_of_wire, entries_to_wire, partition};
use crate::proto::{self, answer, operation};
use crate::replica::lost::span_of;
use crate::replica::salvage::SalvagePage;
use crate::storage::span::Span;
use crate::types::ids::{KeyspaceId, TreeId};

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
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        let wanted = proto::TransferRecords {
            partition: self.tree.partition.0.into(),
            salvage: Some(span_to_wire(self.span)),
            ..Default::default()
        };
        on_keyspace(self.tree.keyspace, operation::Kind::TransferRecords(wanted))
    }

    fn write_answer((): (), page: SalvagePage) -> answer::Kind {
        answer::Kind::Transferred(proto::Transferred {
            entries: entries_to_wire(page.entries),
            covered: Some(span_to_wire(page.covered)),
            partial: page.is_partial,
            ..Default::default()
        })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<SalvagePage> {
        let answer::Kind::Transferred(page) = answer else { return None };
        let covered = span_of_wire(page.covered?);
        Some(SalvagePage { entries: entries_of_wire(page.entries), covered, is_partial: page.partial })
    }
}
