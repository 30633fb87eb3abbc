//! The annexes of the latest versions that were sent to this replica (`src/version/cas/annex.rs`). They are only in memory, and
//! each new one pushes out those that are too old or have no room.
//!
//! Invariant: they take at most `ANNEX_MEMORY_BYTES`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::promises::KeyHash;
use crate::types::limits::{ANNEX_LIFE, ANNEX_MEMORY_BYTES};
use crate::types::time::Mono;
use crate::version::cas::annex::{Annex, Topic};
use crate::version::cas::command::CommandResult;

/// The memory of an annex without its entries, in bytes.
const OVERHEAD_BYTES: usize = 256;

/// The key of an annex, and how many annexes have come before it.
type Name = (KeyHash, u64);

#[derive(Debug, Default)]
pub struct Annexes {
    /// Only a repeated write looks for an entry, so single entries have no index.
    kept: BTreeMap<Name, Arc<Annex>>,
    /// The oldest is first.
    arrivals: VecDeque<(Mono, Name)>,
    count: u64,
    bytes: usize,
}

impl Annexes {
    pub fn keep(&mut self, now: Mono, key: KeyHash, annex: Arc<Annex>) {
        let name = (key, self.count);
        self.count += 1;
        self.bytes += OVERHEAD_BYTES + annex.bytes();
        self.kept.insert(name, annex);
        self.arrivals.push_back((now, name));
        while let Some(&(arrived, oldest)) = self.arrivals.front()
            && (self.bytes > ANNEX_MEMORY_BYTES || arrived + ANNEX_LIFE < now)
        {
            self.arrivals.pop_front();
            self.bytes -= OVERHEAD_BYTES + self.kept.remove(&oldest).expect("each arrival is kept").bytes();
        }
    }

    pub fn find(&self, key: KeyHash, topic: Topic) -> Option<CommandResult> {
        self.kept.range((key, 0)..(key, self.count)).rev().find_map(|(_, annex)| annex.find(topic))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::version::cas::program_reply::ProgramReply;
    use crate::version::cas::receipts::{Outcome, ReplyNote};

    fn outcome(id: u128) -> Outcome {
        Outcome::Replied(ReplyNote::of(&id.to_be_bytes()))
    }

    fn topic(id: u128) -> Topic {
        Topic::Details(outcome(id))
    }

    fn annex(id: u128, reply: &Bytes) -> Arc<Annex> {
        let reply = Some(ProgramReply::Encoded(reply.clone()));
        let details = vec![CommandResult { reply, ..CommandResult::of_receipt(outcome(id)) }];
        Arc::new(Annex { details, outcomes: Vec::new() })
    }

    #[test]
    fn the_oldest_annexes_give_way_by_size_and_by_age() {
        let key = KeyHash::of(b"k");
        let kept =
            |annexes: &Annexes| Vec::from_iter((0..6).filter(|id| annexes.find(key, topic(*id)).is_some()));
        let large = Bytes::from(vec![0; ANNEX_MEMORY_BYTES / 4]);
        let mut annexes = Annexes::default();
        for id in 0..5 {
            annexes.keep(Mono(id as u64), key, annex(id, &large));
        }
        assert_eq!(kept(&annexes), [2, 3, 4]);
        assert_eq!(annexes.find(KeyHash::of(b"other"), topic(4)), None);
        annexes.keep(Mono(4) + ANNEX_LIFE, key, annex(5, &Bytes::new()));
        assert_eq!(kept(&annexes), [4, 5]);
    }
}
