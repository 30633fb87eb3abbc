//! Decides which keys a runner asks together, when it takes them in order (rule 10 of `mod.rs`). Only progress depends on that.
//!
//! A key that is asked alone is awaited, but costs a whole write in time. Keys that are asked together can't be awaited, so a busy one
//! among them usually ends the attempt. A hundred writes in a row can outlast the timeout, and the patience of other writers. So a runner
//! asks alone only its first keys, and some from each key on that it has found busy.

use std::ops::Range;

use crate::types::limits::TRANSACTION_WIDTH;

/// So many keys are asked alone at the beginning. Each new busy key multiplies the number by this, so after a few attempts all are.
const GROWTH: usize = 4;

/// What the attempts of one request have learned about its keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Rounds {
    /// For each key, whether it is asked alone.
    is_alone: Vec<bool>,
    /// How many keys the last busy one has marked.
    span: usize,
}

impl Rounds {
    pub fn new(keys: usize) -> Rounds {
        let mut rounds = Rounds { is_alone: vec![false; keys], span: 1 };
        rounds.note_busy(0);
        rounds
    }

    /// The first round of an attempt that expects no conflict.
    pub fn widest(&self) -> Range<usize> {
        0..self.is_alone.len().min(TRANSACTION_WIDTH)
    }

    /// The round that begins at this position. It has at least that key.
    pub fn at(&self, position: usize) -> Range<usize> {
        let next = self.is_alone[position..].iter().take(TRANSACTION_WIDTH);
        position..position + next.take_while(|is_alone| !**is_alone).count().max(1)
    }

    /// Notes that a round has not got this key. From now on it is asked alone, and so are some after it, which the same holder may have.
    pub fn note_busy(&mut self, position: usize) {
        if self.is_alone[position] {
            return;
        }
        let keys = self.is_alone.len();
        self.span = keys.min(self.span * GROWTH);
        let start = if self.span == keys { 0 } else { position };
        self.is_alone[start..keys.min(position + self.span)].fill(true);
    }
}
