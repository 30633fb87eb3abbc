//! The way by which keys reach the filers of this node.

use tokio::sync::{Mutex, mpsc, oneshot};

use crate::types::ids::LogId;
use crate::types::key::Key;
use crate::types::log_position::Shard;
use crate::types::time::Mono;

/// So many orders may wait for all filers, and again for each one. They are taken without any IO, so few ever wait.
pub const WAITING_ORDERS: usize = 256;

pub struct Order {
    pub log: LogId,
    pub shard: Shard,
    pub keys: Vec<Key>,
    /// Until when the sender waits, and where it hears whether the keys are filed. It may also hear nothing, which means no.
    pub waiter: Option<(Mono, oneshot::Sender<bool>)>,
}

pub struct Orders {
    pub sender: mpsc::Sender<Order>,
    /// The job that starts the filers keeps this locked.
    pub receiver: Mutex<mpsc::Receiver<Order>>,
}

impl Default for Orders {
    fn default() -> Orders {
        let (sender, receiver) = mpsc::channel(WAITING_ORDERS);
        Orders { sender, receiver: Mutex::new(receiver) }
    }
}
