//! Makes the next snapshot from the current one, and notes what the manifest must store for that.

use std::ops::Range;
use std::sync::Arc;

use super::manifest::Splice;
use super::run::Run;
use super::snapshot::Snapshot;
use super::table::Table;
use crate::storage::span::Span;

pub(super) struct Edit {
    /// Its runs may only be changed with the methods below.
    pub next: Snapshot,
    pub splices: Vec<Splice>,
}

impl Edit {
    /// Removes the items that a run has in `span`, and puts the `new` tables there. The run is made if it does not exist.
    pub fn replace(&mut self, id: u64, span: &Span, new: impl IntoIterator<Item = Table>) {
        let run = self.next.run(id);
        let at = run.positions(span.bounds());
        let new: Vec<Table> = new.into_iter().collect();
        // A table that has no item in the span must be cut only to make room for new ones.
        let rest = |table: &Table| match new.is_empty() && table.has_gap(span) {
            true => vec![table.clone()],
            false => table.without(span).collect(),
        };
        let mut tables: Vec<Table> = run.tables[at.clone()].iter().flat_map(rest).collect();
        let hole = tables.partition_point(|table| table.span.from < span.from);
        tables.splice(hole..hole, new);
        self.splice(id, at, tables);
    }

    /// Adds sorted tables whose keys come after all others of the run.
    pub fn append(&mut self, id: u64, tables: impl IntoIterator<Item = Table>) {
        let end = self.next.run(id).tables.len();
        self.splice(id, end..end, tables.into_iter().collect());
    }

    fn splice(&mut self, id: u64, at: Range<usize>, new: Vec<Table>) {
        let run = self.next.run(id);
        let identity = |table: &Table| Arc::as_ptr(&table.span);
        if run.tables[at.clone()].iter().map(identity).eq(new.iter().map(identity)) {
            return;
        }
        self.splices.push(Splice::new(id, at.clone(), &new));
        let tables = [&run.tables[..at.start], &new, &run.tables[at.end..]].concat();
        let changed = tables.iter().skip(at.start.saturating_sub(1)).take(new.len() + 2);
        assert!(
            changed.is_sorted_by(|left, right| left.span.to <= right.span.from),
            "gets would miss keys of a run"
        );
        match tables.is_empty() {
            true => self.next.runs.remove(&id),
            false => self.next.runs.insert(id, Arc::new(Run::new(tables))),
        };
    }

    /// Ends the loss with this id, or all losses, within `span`.
    pub fn forget_lost(&mut self, id: Option<u64>, span: &Span) {
        for lost in std::mem::take(&mut self.next.lost) {
            if span.from < span.to && id.is_none_or(|id| id == lost.id()) {
                let parts = lost.span.without(span).map(Arc::new);
                self.next.lost.extend(parts.map(|span| Table { span, ..lost.clone() }));
            } else {
                self.next.lost.push(lost);
            }
        }
    }
}
