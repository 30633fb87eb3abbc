//! The sessions of the workload `churn`. This file only decides. It sends nothing.
//!
//! Each worker has sessions of its own, so no two requests for one key are in flight at once. A session is *open* from its
//! insert until it is deleted or abandoned. An abandoned session expires.
//!
//! 1. Renewals and deletes take only open sessions, so they never write a key that was deleted.
//! 2. A session is abandoned half a TTL after its insert, so they don't meet an expired key either.
//! 3. The number of open sessions is bounded. An insert beyond the bound abandons the oldest one.

use std::collections::VecDeque;
use std::time::Duration;

use super::workload::{Draw, Operation};

#[derive(Debug)]
struct Session {
    record: u64,
    inserted_at: Duration,
}

/// The open sessions of one worker.
#[derive(Debug)]
pub struct Sessions {
    /// The oldest session comes first.
    open: VecDeque<Session>,
    most: usize,
    open_for: Duration,
}

impl Sessions {
    /// Begins without a session. At most `most` are open at once, which must not be 0.
    pub fn new(most: usize, ttl: Duration) -> Sessions {
        Sessions { open: VecDeque::new(), most, open_for: ttl / 2 }
    }

    /// Draws the next operation and its record. `now` counts from any fixed time, and `new_record` numbers a new session.
    pub fn draw(
        &mut self,
        draw: &mut Draw,
        now: Duration,
        new_record: impl FnOnce() -> u64,
    ) -> (Operation, u64) {
        while self.open.front().is_some_and(|oldest| now.saturating_sub(oldest.inserted_at) > self.open_for) {
            self.open.pop_front();
        }
        let operation = draw.operation();
        if operation == Operation::Insert || self.open.is_empty() {
            if self.open.len() >= self.most {
                self.open.pop_front();
            }
            let record = new_record();
            self.open.push_back(Session { record, inserted_at: now });
            return (Operation::Insert, record);
        }
        let at = draw.below(self.open.len() as u64) as usize;
        let record = self.open[at].record;
        if operation == Operation::Delete {
            self.open.remove(at);
        }
        (operation, record)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::workload::Workload;
    use super::*;

    #[test]
    fn only_living_sessions_are_renewed_and_half_of_all_are_deleted() {
        let ttl = Duration::from_secs(1);
        // The first bound is reached, and the second is not.
        for most in [20, 1_000] {
            let mut sessions = Sessions::new(most, ttl);
            let mut draw = Draw::new(Workload::Churn, Workload::Churn.distribution(), 1);
            let mut inserted_at = BTreeMap::new();
            let mut counts = BTreeMap::new();
            for number in 0..50_000 {
                let now = Duration::from_millis(number);
                let (operation, record) = sessions.draw(&mut draw, now, || number);
                *counts.entry(operation).or_insert(0) += 1;
                if operation == Operation::Insert {
                    inserted_at.insert(record, now);
                }
                assert!(now - inserted_at[&record] <= ttl / 2 && sessions.open.len() <= most);
                if operation == Operation::Delete {
                    inserted_at.remove(&record);
                }
            }
            let percent = [Operation::Insert, Operation::Renew, Operation::Delete]
                .map(|of| (counts[&of] + 500) / 1_000 * 2);
            assert_eq!(percent, [40, 40, 20]);
        }
    }
}
