//! Decides how long an idle connection between nodes may be silent.
//!
//! Each pair of nodes has two connections, so at a fixed pace the idle traffic of a node would grow with the cluster. Instead, a node
//! spends as much as one with [`USUAL_PEERS`] peers. A dead peer is noticed as quickly all the same, because gossip suspects it, and a
//! connection has its usual pace whenever somebody waits for it.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::proto::liveness::Patience;

/// How long the other end of a connection between nodes may be silent at the usual pace.
pub const PATIENCE: Patience =
    Patience { ping_after: Duration::from_millis(400), answer_within: Duration::from_millis(900) };
const USUAL_PEERS: u32 = 8;
/// Each connection looks at its pace within this time.
const HURRY: Duration = PATIENCE.ping_after.saturating_mul(2);

/// The pace of all connections of a node. The default is that of a small cluster.
#[derive(Default)]
pub struct Vigil {
    peers: AtomicU32,
    hurries_until: Mutex<Option<Instant>>,
}

impl Vigil {
    pub fn set_peers(&self, peers: usize) {
        self.peers.store(u32::try_from(peers).unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    /// The time between two idle messages to one peer, if it is `usual` in a small cluster.
    pub fn stretch(&self, usual: Duration) -> Duration {
        usual * self.peers.load(Ordering::Relaxed).max(USUAL_PEERS) / USUAL_PEERS
    }

    /// Whether a node with so many links tries to reach a dead peer after this pause. Together, the running nodes then call it as
    /// often as [`USUAL_PEERS`] would, however few they are. A node that returns with an empty disk listens for them only briefly.
    /// The price is that a node which is cut off calls all its peers after each pause.
    pub fn calls_dead_peer(links: usize, random: impl FnOnce() -> u64) -> bool {
        let (links, usual) = (links as u64, u64::from(USUAL_PEERS));
        links <= usual || random() % links < usual
    }

    /// Has all connections checked now. The port for nodes does not know which of them belongs to a process that may be dead.
    pub fn hurry(&self) {
        *self.hurries_until.lock() = Some(Instant::now() + HURRY);
    }

    pub(super) fn ping_after(&self) -> Duration {
        let hurries = self.hurries_until.lock().is_some_and(|until| Instant::now() < until);
        if hurries { PATIENCE.ping_after } else { self.stretch(PATIENCE.ping_after) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_peer_is_called_as_often_by_few_nodes_as_by_many() {
        let callers = |nodes: usize| {
            let calls = |node: &u64| Vigil::calls_dead_peer(nodes, || *node);
            (0..nodes as u64).filter(calls).count()
        };
        assert_eq!([2, 8, 100, 1_000].map(callers), [2, 8, 8, 8]);
    }
}
