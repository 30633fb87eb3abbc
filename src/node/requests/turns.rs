//! Lets writes with the same request id run one after the other.

use parking_lot::Mutex;

use crate::net::keyed_lock::{self, KeyedLock};
use crate::types::ids::{Nonce, RequestId};

/// The writes in progress that have a request id.
#[derive(Debug)]
pub struct Turns {
    in_progress: KeyedLock<RequestId>,
    /// The last request id that this node has made: the start of its process in the upper half, then a count.
    last: Mutex<u128>,
}

/// The turn of one write. The next write with this request id begins when this is dropped.
pub type Turn = keyed_lock::Turn<RequestId>;

impl Turns {
    /// No write is in progress. `nonce` names this start of the node.
    pub fn new(nonce: Nonce) -> Turns {
        Turns { in_progress: KeyedLock::default(), last: Mutex::new(u128::from(nonce.0) << 64) }
    }

    /// A new request id, for a write that has none.
    pub fn new_id(&self) -> RequestId {
        let mut last = self.last.lock();
        *last += 1;
        RequestId(*last)
    }

    /// Waits until no other write with this request id is in progress.
    pub async fn take(&self, id: RequestId) -> Turn {
        self.in_progress.take(id).await
    }
}
