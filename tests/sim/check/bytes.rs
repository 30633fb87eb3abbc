//! G9 for the bytes of requests: how many a node may count.
//!
//! A node keeps `limits.bytes_in_flight`, except that it accepts a single request of any size while no other
//! request holds bytes (`src/node/admission/mod.rs`). So the bound is the limit or the largest single
//! request, whichever is greater. A put counts with its value, a get with the largest recent answer of the
//! node, and a batch with the sum of its items. An answer has no fixed size here, because it grows with the
//! siblings of its key.
//!
//! Answers that wait for their client need no allowance, because simulated clients read them at once.

/// The largest answer to a get that one node has found.
#[derive(Debug, Default)]
pub struct AnswerWatch {
    gets: u64,
    largest: usize,
}

impl AnswerWatch {
    /// Looks at a node after a tick. `gets` counts its successful gets, and `estimate` is the number of bytes
    /// that it expects of the next one.
    pub fn saw(&mut self, gets: u64, estimate: usize) {
        // An answer raises the estimate to its own size, and each later one lowers it by up to a sixteenth. If
        // several gets have ended in this tick, a request may have been accepted before those decreases.
        let peak = (self.gets + 1..gets).fold(estimate, |bytes, _| bytes + bytes / 15);
        self.largest = self.largest.max(peak);
        self.gets = gets;
    }

    /// The most bytes that the node may count, if no batch has more than `items` items and no value more than
    /// `value_bytes` bytes.
    pub fn bound(&self, limit: usize, items: usize, value_bytes: usize) -> usize {
        limit.max(items * self.largest.max(value_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_the_limit_or_the_largest_single_request() {
        let mut watch = AnswerWatch::default();
        assert_eq!((watch.bound(12, 1, 3), watch.bound(12, 8, 3)), (12, 24));
        watch.saw(1, 160);
        assert_eq!(
            (watch.bound(12, 1, 3), watch.bound(12, 8, 3), watch.bound(2_000, 8, 3)),
            (160, 1_280, 2_000)
        );
        // An answer of 320 bytes and a small one have come in the same tick.
        watch.saw(3, 300);
        assert_eq!(watch.bound(12, 1, 3), 320);
    }
}
