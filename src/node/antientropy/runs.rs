//! Does this node's part of a repair that an operator has asked for: it compares its trees with those of each
//! peer now.
//!
//! Rules:
//! 1. If a run is started twice with the same id, it is one run.
//! 2. Some trees may not be done after a pass: a peer does not answer, a tree is being rebuilt, or a record
//!    is too new. These trees are tried again, `ATTEMPTS` times in all. The run waits only for records that
//!    were written before it began.
//! 3. A run ends if its progress is not asked for any more. When there are too many runs, ended ones are
//!    forgotten.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::schedule::Repairs;
use crate::antientropy::exchange::SETTLE;
use crate::antientropy::progress::{NodeRepair, Progress, Purpose};
use crate::antientropy::shared::{Selection, SharedTree, shared_trees, unshared_trees};
use crate::node::host::tasks::spawn_boxed;
use crate::rpc::messages::status::RunRepair;
use crate::rpc::messages::{PeerRefusal, Reason};
use crate::types::ids::NodeId;
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;

/// The most passes of a run with one peer.
const ATTEMPTS: usize = 3;
/// The time between two passes, if the run does not wait for records that are too new.
const PAUSE: Duration = Duration::from_secs(1);
/// The most runs that are remembered.
const RUNS: usize = 16;
/// How long a run continues if its progress is not asked for.
const ABANDONED: Duration = Duration::from_secs(15);

/// A run that is remembered.
struct Run {
    progress: watch::Sender<Progress>,
    /// When its progress was last asked for.
    asked: Mono,
}

/// The repair runs of this node.
pub struct Runs {
    repairs: Arc<Repairs>,
    by_id: Mutex<BTreeMap<u64, Run>>,
}

impl Runs {
    /// No run was started.
    pub fn new(repairs: Arc<Repairs>) -> Arc<Runs> {
        Arc::new(Runs { repairs, by_id: Mutex::default() })
    }

    /// Starts a run if there is none with this id. Returns how far it is.
    pub fn answer(self: &Arc<Runs>, request: &RunRepair) -> Result<NodeRepair, PeerRefusal> {
        let RunRepair { run: id, selection } = *request;
        let map = self.repairs.map.borrow().clone();
        let me = self.repairs.parts.trees.me;
        let now = self.repairs.parts.trees.clock.mono();
        let mut runs = self.by_id.lock();
        if let Some(run) = runs.get_mut(&id) {
            run.asked = now;
            return Ok(run.progress.borrow().report(me));
        }
        let is_unknown = |id: &_| map.keyspace_by_id(*id).is_none() && !map.has_dropped(*id);
        if let Some(unknown) = selection.keyspace.filter(is_unknown) {
            return Err(PeerRefusal::stale_layout(format!("keyspace {unknown} is not known here")));
        }
        if runs.len() >= RUNS {
            let ended = runs.iter().filter(|(_, run)| run.progress.borrow().over);
            let Some(oldest) = ended.min_by_key(|(_, run)| run.asked).map(|(id, _)| *id) else {
                return Err(PeerRefusal::new(Reason::Overloaded, format!("{RUNS} repairs are in progress")));
            };
            runs.remove(&oldest);
        }
        let progress = watch::Sender::new(Progress::default());
        runs.insert(id, Run { progress: progress.clone(), asked: now });
        drop(runs);
        let begun = progress.borrow().report(me);
        let runs = self.clone();
        spawn_boxed(async move { runs.run(id, selection, &progress).await });
        Ok(begun)
    }

    fn is_abandoned(&self, id: u64) -> bool {
        let now = self.repairs.parts.trees.clock.mono();
        self.by_id.lock().get(&id).is_none_or(|run| now >= run.asked + ABANDONED)
    }

    async fn run(&self, id: u64, selection: Selection, progress: &watch::Sender<Progress>) {
        let parts = &self.repairs.parts;
        let map = self.repairs.map.borrow().clone();
        let me = parts.trees.me;
        let skew_ms = parts.max_skew_ms();
        // The clock of the node that has stamped a record may be this far ahead.
        let ahead = WallMs(parts.trees.clock.wall().0.saturating_add(skew_ms).saturating_add(1));
        let began = Stamp::at(ahead);
        let settled_after = SETTLE + Duration::from_millis(skew_ms) + PAUSE;
        let peers = map.layout.members.iter().map(|member| member.id).filter(|id| *id > me);
        let with = |peer| (peer, shared_trees(&map, me, peer, selection));
        let mut todo: Vec<(NodeId, Vec<SharedTree>)> = peers.map(with).collect();
        // Each node begins with a different peer, so that they do not all ask the same one.
        let before = map.layout.members.iter().filter(|member| member.id < me).count();
        let begin = before % todo.len().max(1);
        todo.rotate_left(begin);
        let trees: usize = todo.iter().map(|(_, some)| some.len()).sum();
        progress.send_modify(|p| p.trees = u64::try_from(trees).unwrap_or(u64::MAX));
        for attempt in 0..ATTEMPTS {
            todo.retain(|(_, some)| !some.is_empty());
            if attempt > 0 && !todo.is_empty() {
                let waits_for_records = !progress.borrow().awaited.is_empty();
                tokio::time::sleep(if waits_for_records { settled_after } else { PAUSE }).await;
                progress.send_modify(|p| {
                    p.awaited.clear();
                    p.problems.clear();
                });
            }
            for (peer, some) in &mut todo {
                if self.is_abandoned(id) {
                    break;
                }
                let purpose = Purpose::Asked(began);
                *some = self.repairs.pass(*peer, std::mem::take(some), progress, purpose).await;
            }
        }
        self.repairs.store_proofs().await;
        let damaged = parts.trees.committer.damaged_trees();
        let damaged = unshared_trees(&map, me, selection).filter(|tree| damaged.contains(tree)).count();
        progress.send_modify(|p| {
            if damaged > 0 {
                let problem = format!(
                    "{damaged} trees have damaged keys and no other replica: see \"A disk is damaged\" in docs/trouble.md"
                );
                p.problems.insert(me, problem);
            }
            let not_done = todo.iter().filter(|(_, some)| !some.is_empty());
            not_done.for_each(|(peer, some)| p.not_done(*peer, some.len()));
            p.over = true;
        });
    }
}
