//! The permit that a connection has at its port.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The connections on trial, in the order in which they came. A message to one of them closes it.
#[derive(Default)]
pub struct Trials {
    /// The number of the next connection.
    pub next: u64,
    /// The connections on trial, by number, each with the time at which it was accepted.
    pub waiting: BTreeMap<u64, (Instant, oneshot::Sender<()>)>,
}

/// The permit that a connection has at its port.
#[derive(Clone)]
pub struct ConnectionPermit {
    /// The number of the connection.
    pub number: u64,
    /// When it was accepted.
    pub since: Instant,
    /// The connections of the port that are on trial.
    pub trials: Arc<Mutex<Trials>>,
}

impl ConnectionPermit {
    /// Keeps the connection, because the other end speaks the protocol of the port. From now on it is not
    /// closed for a new one.
    pub fn keep(&self) {
        self.trials.lock().waiting.remove(&self.number);
    }
}
