//! What the task `automatic` and the calls of operators share.

use parking_lot::Mutex;

use crate::node::config::ClusterConfig;
use crate::ring::automatic::{Judge, dead};

/// The judges of a node that has `cluster.automatic`.
pub struct Judges {
    pub(super) requests: Mutex<Judge>,
    /// `None` if the node leaves dead nodes alone.
    pub(super) dead: Option<Mutex<dead::Judge>>,
    /// Why the hook has failed on this node, while it is still due.
    pub(super) hook_failure: Mutex<Option<String>>,
}

impl Judges {
    /// `None` unless `cluster.automatic` is set.
    pub fn of(config: &ClusterConfig) -> Option<Judges> {
        let dead = |after| dead::Judge::new(after, !config.refill_hook.is_empty()).into();
        config.automatic.then(|| Judges {
            requests: Judge::new(config.gathers_for()).into(),
            dead: config.dead_after().map(dead),
            hook_failure: Mutex::default(),
        })
    }
}
