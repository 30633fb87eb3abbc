//! Lets writes with the same request id run one after the other.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::types::ids::{Nonce, RequestId};

type InProgress = Arc<Mutex<BTreeMap<RequestId, Arc<tokio::sync::Mutex<()>>>>>;

/// The writes in progress that have a request id.
#[derive(Debug)]
pub struct Turns {
    in_progress: InProgress,
    /// The last request id that this node has made: the start of its process in the upper half, then a count.
    last: Mutex<u128>,
}

/// The turn of one write. The next write with this request id begins when this is dropped.
pub struct Turn {
    in_progress: InProgress,
    id: RequestId,
    held: Option<OwnedMutexGuard<()>>,
}

impl Turns {
    /// No write is in progress. `nonce` names this start of the node.
    pub fn new(nonce: Nonce) -> Turns {
        Turns { in_progress: Arc::default(), last: Mutex::new(u128::from(nonce.0) << 64) }
    }

    /// A new request id, for a write that has none.
    pub fn new_id(&self) -> RequestId {
        let mut last = self.last.lock();
        *last += 1;
        RequestId(*last)
    }

    /// Waits until no other write with this request id is in progress.
    pub async fn take(&self, id: RequestId) -> Turn {
        let turn = {
            let mut turns = self.in_progress.lock();
            turns.entry(id).or_default().clone()
        };
        // This is made before the wait. So if the future is dropped while it waits, the entry is removed too.
        let mut mine = Turn { in_progress: self.in_progress.clone(), id, held: None };
        mine.held = Some(turn.lock_owned().await);
        mine
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.held = None;
        let mut turns = self.in_progress.lock();
        // Each write that waits for its turn also has a reference to the entry.
        if turns.get(&self.id).is_some_and(|turn| Arc::strong_count(turn) == 1) {
            turns.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn writes_with_one_id_take_turns_and_leave_nothing_behind() {
        let turns = Turns::new(Nonce(7));
        assert_ne!(turns.new_id(), turns.new_id());
        let first = turns.take(RequestId(1)).await;
        let other = turns.take(RequestId(2)).await;
        let mut second = Box::pin(turns.take(RequestId(1)));
        assert!(tokio::time::timeout(Duration::ZERO, &mut second).await.is_err());
        let given_up = Box::pin(turns.take(RequestId(1)));
        drop(given_up);
        drop(first);
        let second = second.await;
        drop(second);
        drop(other);
        assert!(turns.in_progress.lock().is_empty());
    }
}
