//! Compares this node's trees with those of each peer, again and again.
//!
//! Of each pair of nodes, the one with the lower id begins. It compares all trees that both nodes have, one
//! group after the other. `src/antientropy/pass.rs` decides about their order, and when to give up. A pass
//! may end early, because the peer does not answer. The next pass then starts from the beginning. For trees
//! that are equal already, it only compares the roots. A keyspace that is empty on both nodes is proved as a whole, so
//! idle tables cost next to nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::exchange::{Broken, ExchangeParts, Talk};
use crate::antientropy::exchange::Settling;
use crate::antientropy::pace::NextPass;
use crate::antientropy::pass::{Effect, Event, Exchanged, Pass, Root};
use crate::antientropy::progress::{Activity, Progress, Purpose};
use crate::antientropy::proofs::{ALONE, Proofs};
use crate::antientropy::shared::{SharedTree, is_shared, shared_trees_except};
use crate::antientropy::tree::{Salt, Sum};
use crate::machine::Machine as _;
use crate::node::config::RepairConfig;
use crate::node::host::env::Env;
use crate::ring::layout::ClusterMap;
use crate::rpc::messages::trees::{CompareRoots, RootVerdict, RootsCompared, TreeRoot};
use crate::telemetry::workers::Work;
use crate::types::backlog::Backlog;
use crate::types::ids::{KeyspaceId, NodeId, TreeId};
use crate::types::limits::EXCHANGE_ROOTS;
use crate::types::time::{Mono, WallMs};

/// How often the schedule looks whether a comparison is due.
const TICK: Duration = Duration::from_millis(250);

/// How often new proofs are stored.
const PROOFS_STORED_EVERY: Duration = Duration::from_secs(5);

/// How long to wait for the list of a peer's empty keyspaces. Without that list, the pass skips no keyspace.
const EMPTY_ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Anti-entropy of a node.
pub struct Repairs {
    /// What it uses of the node.
    pub parts: ExchangeParts,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// Random numbers.
    pub env: Env,
    interval: Duration,
    proofs: Arc<Proofs>,
    /// Locked during a pass, so that there is only one at a time.
    pass: tokio::sync::Mutex<()>,
}

/// A group of trees while it is compared with a peer.
struct Group {
    /// When its roots were compared.
    began: WallMs,
    /// The number of records in each tree of this node.
    items: BTreeMap<TreeId, u64>,
    /// For each tree that differs, the greater of the numbers of records on both sides.
    largest: BTreeMap<TreeId, u64>,
    /// The trees that have damaged records on either side.
    damaged: BTreeSet<TreeId>,
    /// The trees that were exchanged as a whole.
    exchanged: Vec<SharedTree>,
    /// How sums and fingerprints were shortened in these exchanges.
    salt: Salt,
    /// The root of each tree of this node before its exchange.
    roots: BTreeMap<TreeId, Sum>,
    /// The trees whose exchange seemed whole, until their roots confirm that. Only a repair that an operator has asked for waits
    /// for this.
    unconfirmed: BTreeMap<TreeId, (SharedTree, Activity)>,
}

impl Repairs {
    /// The anti-entropy of a node that has compared nothing.
    pub fn new(
        parts: ExchangeParts,
        map: watch::Receiver<Arc<ClusterMap>>,
        env: Env,
        config: &RepairConfig,
        proofs: Arc<Proofs>,
    ) -> Repairs {
        let interval = Duration::from_millis(config.interval_ms);
        Repairs { parts, map, env, interval, proofs, pass: tokio::sync::Mutex::default() }
    }

    /// Compares on schedule, for as long as the node runs.
    pub async fn run(self: Arc<Repairs>) {
        self.show_rest(None);
        if self.interval.is_zero() {
            std::future::pending::<()>().await;
        }
        let mut next_passes: BTreeMap<NodeId, NextPass> = BTreeMap::new();
        let mut problems: BTreeMap<NodeId, String> = BTreeMap::new();
        let clock = self.parts.trees.clock.clone();
        let mut stored = clock.mono();
        loop {
            tokio::time::sleep(TICK).await;
            if clock.mono() >= stored + PROOFS_STORED_EVERY {
                self.store_proofs().await;
                stored = clock.mono();
            }
            let map = self.map.borrow().clone();
            let me = self.parts.trees.me;
            let peers = || map.layout.members.iter().map(|member| member.id).filter(|id| *id > me);
            for peer in peers() {
                let next = next_passes.entry(peer).or_default();
                if self.parts.links.up(peer).is_none() {
                    next.peer_is_away(clock.mono());
                } else if next.is_due(clock.mono()) {
                    let empty = self.prove_empty(&map, peer).await;
                    let all = shared_trees_except(&map, me, peer, &empty);
                    let unseen = watch::Sender::new(Progress::default());
                    let undone = self.pass(peer, all, &unseen, Purpose::Schedule).await;
                    self.show_age(&map);
                    next.passed(clock.mono(), self.interval, undone.is_empty());
                    problems.remove(&peer);
                    problems
                        .extend(unseen.borrow().problems.get(&peer).map(|problem| (peer, problem.clone())));
                }
            }
            problems.retain(|peer, _| peers().any(|other| other == *peer));
            next_passes.retain(|peer, _| peers().any(|other| other == *peer));
            let waited = next_passes.values().map(|next| next.waited(clock.mono())).max();
            self.show_obstacles(peers().collect(), &problems, waited.unwrap_or_default());
        }
    }

    /// Finds and proves the keyspaces that are empty here and on a peer.
    async fn prove_empty(&self, map: &Arc<ClusterMap>, peer: NodeId) -> BTreeSet<KeyspaceId> {
        let ExchangeParts { trees, links, mode, .. } = &self.parts;
        // This call is for its side effect: `Proofs` learns which trees this node shares by this map.
        self.proofs(map);
        let began = trees.clock.wall();
        let (trees, map) = (trees.clone(), map.clone());
        let mut empty = mode.run_apart(move || trees.empty_keyspaces(&map)).await.unwrap_or_default();
        if !empty.is_empty() {
            let theirs =
                links.ask(peer, CompareRoots(Vec::new()), EMPTY_ANSWER_WITHIN).await.unwrap_or_default();
            empty = &empty & &theirs.empty;
        }
        self.proofs.prove_empty(peer, &empty, began);
        empty
    }

    /// Compares trees with a peer, and makes them equal. Returns the trees that must be compared again.
    pub async fn pass(
        &self,
        peer: NodeId,
        all: Vec<SharedTree>,
        progress: &watch::Sender<Progress>,
        purpose: Purpose,
    ) -> Vec<SharedTree> {
        let _one_at_a_time = self.pass.lock().await;
        let sent = &self.parts.metrics.repair.bytes;
        let is_refill = purpose == Purpose::Refill;
        let salt = if is_refill { Salt::WIDE } else { Salt::drawn(self.env.random()) };
        let talk = Talk {
            parts: &self.parts,
            peer,
            progress,
            purpose,
            salt,
            owners: None,
            ticket: None,
            sections: 1,
        };
        let mut undone = Vec::new();
        let mut groups = all.chunks(EXCHANGE_ROOTS);
        let mut compared = 0;
        for group in groups.by_ref() {
            self.show_progress(purpose, compared, all.len() - compared);
            compared += group.len();
            let before = sent.get();
            let (left, gives_up) = self.compare_group(&talk, group).await;
            progress.send_modify(|p| p.bytes += sent.get() - before);
            undone.extend(left);
            if gives_up {
                break;
            }
        }
        undone.extend(groups.flatten());
        if !is_refill {
            self.show_rest(undone.is_empty().then(|| self.parts.trees.clock.wall()));
        }
        undone
    }

    /// Shows to operators how many trees a pass has compared.
    fn show_progress(&self, purpose: Purpose, compared: usize, left: usize) {
        let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        // A refill shows its progress itself.
        if purpose != Purpose::Refill {
            self.parts.metrics.workers.running(Work::AntiEntropy, number(compared), number(left));
        }
    }

    /// Shows to operators that no pass is in progress. `finished` is the time if one has just compared everything.
    fn show_rest(&self, finished: Option<WallMs>) {
        let workers = &self.parts.metrics.workers;
        workers.idle(Work::AntiEntropy, finished);
        if self.interval.is_zero() {
            workers.off(Work::AntiEntropy, "repair.interval_ms");
        }
    }

    /// Shows to operators which of these nodes can't be compared with now, and what the last pass had to leave out. `waited`
    /// is the longest time for which one of them has been away.
    fn show_obstacles(&self, peers: BTreeSet<NodeId>, problems: &BTreeMap<NodeId, String>, waited: Duration) {
        // A repair that an operator has asked for shows its own progress.
        let Ok(_no_pass) = self.pass.try_lock() else { return };
        let workers = &self.parts.metrics.workers;
        let begins_none = peers.is_empty() && self.map.borrow().layout.members.len() > 1;
        let is_stuck = |peer: &NodeId| self.parts.links.up(*peer).is_none() || problems.contains_key(peer);
        let stuck: BTreeSet<NodeId> = peers.into_iter().filter(is_stuck).collect();
        match stuck.is_empty() {
            true => workers.idle(Work::AntiEntropy, None),
            false => {
                let problem = problems.values().next().map_or("", String::as_str);
                workers.waiting(Work::AntiEntropy, 0, problem, stuck);
                workers.backlog(Work::AntiEntropy, Backlog { oldest: waited, workable: Duration::ZERO });
            }
        }
        if begins_none {
            let reason = "the other nodes compare with this one";
            workers.update(Work::AntiEntropy, |status| status.reason = reason.into());
        }
    }

    fn note_problem(talk: &Talk<'_>, problem: String) {
        talk.progress.send_modify(|p| drop(p.problems.insert(talk.peer, problem)));
    }

    fn note_broken(&self, talk: &Talk<'_>, broken: &Broken) {
        self.parts.metrics.repair.broken.inc();
        tracing::debug!(peer = %talk.peer, %broken, "an exchange of anti-entropy broke off");
        Self::note_problem(talk, broken.to_string());
    }

    /// Compares a group of trees. Returns those that must be compared again, and whether the pass must end.
    async fn compare_group(&self, talk: &Talk<'_>, trees: &[SharedTree]) -> (Vec<SharedTree>, bool) {
        let mut machine = Pass::new(trees.iter().copied());
        let mut effects = Vec::new();
        let mut group = Group {
            began: WallMs(0),
            items: BTreeMap::new(),
            damaged: BTreeSet::new(),
            largest: BTreeMap::new(),
            exchanged: Vec::new(),
            salt: talk.salt,
            roots: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
        };
        let mut event = Event::Start;
        loop {
            machine.checked_step(Mono(0), event, &mut effects);
            let mut next = None;
            for effect in std::mem::take(&mut effects) {
                next = Some(match effect {
                    Effect::CompareRoots(trees) => match self.compare_roots(talk, trees, &mut group).await {
                        Ok(roots) => Event::Roots(roots),
                        Err(broken) => {
                            self.note_broken(talk, &broken);
                            Event::Failed
                        }
                    },
                    Effect::Equal(tree) => {
                        self.parts.metrics.repair.equal.inc();
                        talk.progress.send_modify(|p| p.equal += u64::from(!tree.is_counted));
                        self.proved(talk.peer, tree.tree, group.began);
                        Self::count(talk, &group, tree);
                        continue;
                    }
                    Effect::Damaged(tree) => {
                        Self::count(talk, &group, tree);
                        continue;
                    }
                    Effect::Exchange { tree, at_once } => {
                        // Either all trees of a turn are exchanged at once, or none.
                        group.salt = if at_once { Salt::WIDE } else { talk.salt };
                        let owners = self.map.borrow().owners_of(tree.tree);
                        let talk = Talk { salt: group.salt, owners, ..*talk };
                        Event::Exchanged(self.exchange(&talk, tree, &mut group).await)
                    }
                    Effect::Check { unready } => match self.check(talk, unready, &mut group).await {
                        Ok(()) => Event::Checked,
                        Err(broken) => {
                            self.note_broken(talk, &broken);
                            Event::Failed
                        }
                    },
                    Effect::Rest(pause) => {
                        tokio::time::sleep(pause).await;
                        Event::Rested
                    }
                    Effect::Finish { mut left, gives_up } => {
                        left.extend(group.unconfirmed.into_values().map(|(tree, _)| tree));
                        return (left, gives_up);
                    }
                });
            }
            event = next.expect("a pass asks for something until it has ended");
        }
    }

    /// Counts a tree that was compared, once.
    fn count(talk: &Talk<'_>, group: &Group, tree: SharedTree) {
        if !tree.is_counted {
            let items = group.items.get(&tree.tree).copied().unwrap_or_default();
            talk.progress.send_modify(|p| {
                p.records += items;
                p.done += 1;
            });
        }
    }

    /// Compares the roots of the trees that both nodes have. That is decided by the current cluster map,
    /// which may have changed since the pass began.
    async fn compare_roots(
        &self,
        talk: &Talk<'_>,
        trees: Vec<SharedTree>,
        group: &mut Group,
    ) -> Result<Vec<(TreeId, Root)>, Broken> {
        group.began = self.parts.trees.clock.wall();
        group.exchanged.clear();
        group.salt = talk.salt;
        let roots = self.roots(talk.peer, &trees).await;
        let compared = talk.ask(CompareRoots(roots.clone())).await?;
        group.damaged =
            compared.damaged.iter().filter_map(|at| roots.get(*at)).map(|root| root.tree).collect();
        group.damaged.extend(self.parts.trees.committer.damaged_trees());
        if talk.purpose == Purpose::Refill {
            // A damaged record is healed only when all its replicas are complete, so the refill must not wait
            // for that.
            group.damaged.clear();
        }
        self.parts.metrics.repair.compared.inc_by(u64::try_from(roots.len()).unwrap_or(0));
        let verdicts: BTreeMap<usize, RootVerdict> = compared.verdicts.into_iter().collect();
        let mut result = Vec::with_capacity(roots.len());
        for (at, root) in roots.iter().enumerate() {
            let verdict = match verdicts.get(&at) {
                None if group.damaged.contains(&root.tree) => Root::EqualButDamaged,
                None => Root::Equal,
                Some(RootVerdict::Differs(theirs)) => {
                    group.largest.insert(root.tree, root.items.max(*theirs));
                    Root::Differs
                }
                Some(RootVerdict::NotReady | RootVerdict::NotMine) => Root::NotReady,
            };
            group.items.insert(root.tree, root.items);
            group.roots.insert(root.tree, root.sum);
            result.push((root.tree, verdict));
        }
        Ok(result)
    }

    /// Exchanges one tree.
    async fn exchange(&self, talk: &Talk<'_>, tree: SharedTree, group: &mut Group) -> Exchanged {
        let items = group.largest.get(&tree.tree).copied().unwrap_or_default();
        let healed = talk.progress.borrow().healed;
        match talk.exchange(tree, items).await {
            Ok(left_out) => {
                let is_sound = !group.damaged.contains(&tree.tree);
                // Records that are too new were left out, but they do not matter for the proof.
                group.exchanged.extend(is_sound.then_some(tree));
                let is_whole = left_out.is_whole() && is_sound;
                talk.progress.send_modify(|p| p.left_out(talk.peer, &left_out, is_whole));
                Self::count(talk, group, tree);
                if is_whole && matches!(talk.purpose, Purpose::Asked(_)) {
                    let has_healed = talk.progress.borrow().healed > healed;
                    let activity = Activity { has_later_writes: left_out.later > 0, has_healed };
                    group.unconfirmed.insert(tree.tree, (SharedTree { is_counted: true, ..tree }, activity));
                }
                if is_whole { Exchanged::Whole } else { Exchanged::Partly }
            }
            Err(Broken::Taken) => Exchanged::Taken,
            Err(broken) => {
                self.note_broken(talk, &broken);
                match broken {
                    Broken::Silent => Exchanged::Unreachable,
                    Broken::Late => Exchanged::Late,
                    _ => Exchanged::Failed,
                }
            }
        }
    }

    /// Reports which trees could not be compared, and checks the exchanged trees.
    async fn check(&self, talk: &Talk<'_>, unready: usize, group: &mut Group) -> Result<(), Broken> {
        if unready > 0 {
            Self::note_problem(talk, format!("{unready} trees can't be compared now"));
        }
        let damaged = group.damaged.iter().filter(|tree| group.items.contains_key(tree)).count();
        if damaged > 0 {
            let problem = format!("{damaged} trees have damaged records that wait to be healed");
            Self::note_problem(talk, problem);
        }
        self.prove(&Talk { salt: group.salt, ..*talk }, group).await
    }

    /// The roots of those trees that both nodes have, without the trees that can't be compared now.
    async fn roots(&self, peer: NodeId, of: &[SharedTree]) -> Vec<TreeRoot> {
        let of: Vec<TreeId> =
            of.iter().map(|tree| tree.tree).filter(|tree| self.shares(peer, *tree)).collect();
        let trees = self.parts.trees.clone();
        let roots = self.parts.mode.run_apart(move || {
            // Otherwise a root would change without a write, and `prove` would take that for the reason of a difference.
            trees.committer.pay_debts_of(of.iter().copied());
            trees.committer.with_forest(|forest| {
                let root =
                    |tree: TreeId| trees.root(forest, tree).map(|(sum, items)| TreeRoot { tree, sum, items });
                of.into_iter().filter_map(root).collect()
            })
        });
        roots.await.unwrap_or_default()
    }

    /// Whether this node and a peer both have a tree, by the current cluster map.
    fn shares(&self, peer: NodeId, tree: TreeId) -> bool {
        is_shared(&self.map.borrow(), self.parts.trees.me, peer, tree)
    }

    /// Notes a proof, unless one of the nodes no longer has the tree.
    fn proved(&self, peer: NodeId, tree: TreeId, at: WallMs) {
        if self.shares(peer, tree) {
            self.proofs.prove(peer, tree, at);
        }
    }

    /// Finds out which of the exchanged trees are proved equal now.
    ///
    /// Sums and fingerprints are shortened, so an exchange may have missed a difference. Therefore a tree
    /// counts as proved equal only when its roots are equal on both nodes. While clients write, the roots are
    /// never equal. Then this exchange is proved by the next one that covers the whole tree.
    async fn prove(&self, talk: &Talk<'_>, group: &mut Group) -> Result<(), Broken> {
        // Records that were written shortly before the exchange were left out of it.
        let settled = Settling::since(group.began, self.parts.max_skew_ms());
        if talk.salt == Salt::WIDE {
            group.exchanged.iter().for_each(|tree| self.proved(talk.peer, tree.tree, settled));
        }
        if group.exchanged.is_empty() || talk.salt == Salt::WIDE && group.unconfirmed.is_empty() {
            return Ok(());
        }
        let now = self.parts.trees.clock.wall();
        let roots = self.roots(talk.peer, &group.exchanged).await;
        let RootsCompared { verdicts, damaged, .. } = talk.ask(CompareRoots(roots.clone())).await?;
        let verdicts: BTreeMap<usize, RootVerdict> = verdicts.into_iter().collect();
        // The exchange may have met damage, on either node. A record that is set aside then is in neither root.
        let own_damaged = self.parts.trees.committer.damaged_trees();
        for (at, root) in roots.iter().enumerate() {
            if damaged.contains(&at) || own_damaged.contains(&root.tree) {
                continue;
            }
            match verdicts.get(&at) {
                None => {
                    self.proved(talk.peer, root.tree, now);
                    group.unconfirmed.remove(&root.tree);
                }
                Some(RootVerdict::Differs(_)) => {
                    self.proofs.exchanged(talk.peer, root.tree, settled);
                    let has_changed = group.roots.get(&root.tree) != Some(&root.sum);
                    let noted = group.unconfirmed.get(&root.tree);
                    if noted.is_some_and(|(_, activity)| activity.explains_difference(has_changed)) {
                        group.unconfirmed.remove(&root.tree);
                    }
                }
                Some(RootVerdict::NotReady | RootVerdict::NotMine) => {}
            }
        }
        Ok(())
    }

    /// Stores the proofs that are new since the last call.
    pub async fn store_proofs(&self) {
        let Some((batch, changes)) = self.proofs.changes() else { return };
        if let Err(cause) = self.parts.trees.committer.write(batch).await {
            tracing::debug!(?cause, "the proofs that trees are equal are not stored");
            self.proofs.not_stored(changes);
        }
    }

    /// For each partition, the oldest of the proofs that this node must find.
    pub fn proofs(&self, map: &ClusterMap) -> Vec<WallMs> {
        self.proofs.by_partition(map, self.parts.trees.me)
    }

    /// Sets the metric for the age of the oldest proof that this node must find.
    fn show_age(&self, map: &ClusterMap) {
        let now = self.parts.trees.clock.wall();
        let oldest = self.proofs(map).into_iter().filter(|at| *at != ALONE).min();
        // A tree that was never proved equal counts as old as the year 1970.
        let age = oldest.map_or(0, |oldest| now.0.saturating_sub(oldest.0) / 1_000);
        self.parts.metrics.repair.age.set(age);
    }
}
