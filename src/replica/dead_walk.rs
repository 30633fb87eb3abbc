//! Shares the spans of dead rows (`dead_spans.rs`) between the readers and the writers of a node.
//!
//! A reader makes a [`Walk`] through its range. It skips the spans that are known, reads the *stretch* up to the next one from the
//! storage, and says of each row whether it is dead. The walk makes new spans of these rows. No lock is held while the storage is used.

use parking_lot::Mutex;

use super::dead_spans::{Ahead, Dead, DeadSpans, DraftId};
use crate::quorum::omission::DeadBy;
use crate::storage::schema;
use crate::storage::span::Span;

/// Dead rows get a span of their own only if they fill this part of a small one. To skip fewer rows costs more than to read them.
const LEAST_PART: u64 = 8;

/// The spans of a node. Each change of its records and of its indexes must be announced here.
#[derive(Debug, Default)]
pub struct SharedSpans(Mutex<DeadSpans>);

impl From<DeadSpans> for SharedSpans {
    fn from(spans: DeadSpans) -> SharedSpans {
        SharedSpans(Mutex::new(spans))
    }
}

impl SharedSpans {
    /// Runs `write`, which may change the rows with these storage keys.
    pub fn writing<'a, T>(
        &self,
        keys: impl Iterator<Item = &'a [u8]> + Clone,
        write: impl FnOnce() -> T,
    ) -> T {
        // Most keys of a batch are of other kinds, such as request ids.
        let keys = keys.filter(|key| matches!(key, [schema::RECORD_TAG | schema::INDEX_TAG, ..]));
        self.0.lock().begin_write(keys.clone());
        let result = write();
        self.0.lock().end_write(keys);
        result
    }

    /// Must be called after rows of this range have gone without a write, and before the range is read again.
    pub fn forget(&self, span: &Span) {
        self.0.lock().forget(span);
    }

    /// The memory of all spans, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes()
    }

    /// Whether a span has a part of this range.
    pub fn touches(&self, span: &Span) -> bool {
        self.0.lock().touches(span)
    }

    /// Begins to read a range of storage keys.
    pub fn walk(&self, span: Span, reverse: bool, by: DeadBy) -> Walk<'_> {
        Walk { spans: &self.0, ahead: Ahead { span, reverse }, by, follows_dead: false, stretch: None }
    }
}

/// Dead rows that a reader has found one after the other.
struct Run {
    /// The edge at which they begin.
    near: Vec<u8>,
    dead: Dead,
    /// Whether they touch a span, which they can join however few they are.
    is_attached: bool,
}

/// The part of a walk that is being read from the storage.
struct Stretch {
    draft: DraftId,
    /// The edge at which it ends, if a span begins there.
    next_span: Option<Vec<u8>>,
    small_rows: u64,
    /// The key of the last row. It is empty before the first one.
    last: Vec<u8>,
    run: Option<Run>,
    found: Vec<(Span, Dead)>,
}

impl Stretch {
    /// Ends the run after its last row, or at the edge `far`.
    fn end_run(&mut self, ahead: &Ahead, far: Option<Vec<u8>>) {
        let Some(Run { near, dead, is_attached }) = self.run.take() else { return };
        if is_attached || far.is_some() || dead.rows >= self.small_rows / LEAST_PART {
            let far = far.unwrap_or_else(|| ahead.after(&self.last));
            self.found.push((ahead.between(near, far), dead));
        }
    }
}

/// One reader on its way through a range.
pub struct Walk<'a> {
    spans: &'a Mutex<DeadSpans>,
    ahead: Ahead,
    by: DeadBy,
    /// Whether the last thing that the reader has passed is dead.
    follows_dead: bool,
    stretch: Option<Stretch>,
}

impl Walk<'_> {
    /// Skips the spans at the reader's position, as long as they have at most `most` rows together. Returns these rows.
    pub fn skip(&mut self, most: u64) -> Dead {
        let mut skipped = Dead::default();
        loop {
            let next = self.spans.lock().skip(&mut self.ahead, self.by, most - skipped.rows);
            let Some(dead) = next else { return skipped };
            skipped.join(dead);
            self.follows_dead = true;
        }
    }

    /// Begins the next stretch, and returns its keys. The caller reads them only after this call. `None` at the end of the range.
    pub fn begin(&mut self) -> Option<Span> {
        assert!(self.stretch.is_none(), "the draft of the last stretch would stay for ever");
        let ahead = &self.ahead;
        if ahead.span.from >= ahead.span.to {
            return None;
        }
        let mut spans = self.spans.lock();
        let next_span = spans.next_edge(ahead);
        let span = match &next_span {
            Some(far) => ahead.between(ahead.edge().to_vec(), far.clone()),
            None => ahead.span.clone(),
        };
        self.stretch = Some(Stretch {
            draft: spans.begin_draft(Ahead { span: span.clone(), reverse: ahead.reverse }, self.by.epoch),
            next_span,
            small_rows: spans.small_rows(),
            last: Vec::new(),
            run: self.follows_dead.then(|| Run {
                near: ahead.edge().to_vec(),
                dead: Dead::default(),
                is_attached: true,
            }),
            found: Vec::new(),
        });
        Some(span)
    }

    /// Whether a span begins where the stretch ends.
    pub fn leads_to_span(&self) -> bool {
        self.stretch.as_ref().is_some_and(|stretch| stretch.next_span.is_some())
    }

    /// Takes the next row of the stretch. Returns false if the stretch must end here, because a span is full.
    pub fn pass(&mut self, key: &[u8], dead: Option<Dead>) -> bool {
        let stretch = self.stretch.as_mut().expect("rows are read only within a stretch");
        match dead {
            Some(dead) => {
                let first =
                    || Run { near: self.ahead.before(key), dead: Dead::default(), is_attached: false };
                stretch.run.get_or_insert_with(first).dead.join(dead);
            }
            None if stretch.last.is_empty() => stretch.run = None,
            None => stretch.end_run(&self.ahead, None),
        }
        self.follows_dead = dead.is_some();
        stretch.last.clear();
        stretch.last.extend_from_slice(key);
        stretch.run.as_ref().is_none_or(|run| run.dead.rows < stretch.small_rows)
    }

    /// Ends the stretch. It `is_complete` if all its rows were passed. Otherwise the walk goes on after the last one that was.
    pub fn end(&mut self, is_complete: bool) {
        let mut stretch = self.stretch.take().expect("only a stretch that has begun can end");
        let next_span = if is_complete { stretch.next_span.take() } else { None };
        if next_span.is_some() || !stretch.last.is_empty() {
            stretch.end_run(&self.ahead, next_span.clone());
        }
        match next_span {
            Some(edge) => self.ahead.advance(edge),
            None if is_complete => self.ahead.span.to.clear(),
            None if stretch.last.is_empty() => {}
            None => self.ahead.advance(self.ahead.after(&stretch.last)),
        }
        self.spans.lock().end_draft(stretch.draft, stretch.found);
    }
}

impl Drop for Walk<'_> {
    /// A reader that has failed within a stretch leaves no span of it.
    fn drop(&mut self) {
        if let Some(stretch) = &self.stretch {
            self.spans.lock().end_draft(stretch.draft, Vec::new());
        }
    }
}
