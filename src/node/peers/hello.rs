//! Decides whether another node that greets this one may ask it anything.
//!
//! Rules:
//! 1. A node of another cluster is refused, also if it only has another founding id (`src/ring/founding.rs`). So is a
//!    node that is not in the cluster map, that speaks no protocol of this node, or whose release can't read the cluster
//!    map (`src/ring/release.rs`).
//! 2. A node is refused unless it has the present data directory of its id (`src/ring/disks.rs`). If that has
//!    replaced another one, the node is told that it must be refilled (`src/replica/refill.rs`).
//! 3. If two live processes have the same node id, the later one is refused. But between two directories that
//!    have both served, rule 2 decides, and the streams of the retired one end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::disks::{Judged, greeting_of};
use super::last_contact;
use super::links::{Links, Me};
use crate::antientropy::proofs::Proofs;
use crate::canary::{self, Canary};
use crate::node::host::env::Clock;
use crate::node::host::log_pace::Logged;
use crate::node::store::Committer;
use crate::ring::disks::{KnownDisk, Verdict};
use crate::ring::founding::Caller;
use crate::ring::layout::ClusterMap;
use crate::ring::release::{Disagreement, ReleaseLevel, agree};
use crate::rpc::messages::hello::{Hello, HelloRefusal, PeerClocks, Release, Welcome};
use crate::storage::Batch;
use crate::types::ids::{NodeId, Nonce};
use crate::types::limits::CLOCK_LEASE;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// What a node is told that was removed for good. `quoral dev` recognizes such nodes by this text.
pub const WAS_REMOVED: &str = "was removed from this cluster for good";
/// What a node is told that has left, but has not heard of the end of that change.
pub const IS_NO_MEMBER: &str = "is no member of this cluster (any more)";
/// What a node is told whose cluster has the same cluster id, but another founding id.
pub const OTHER_FOUNDING: &str = "the two nodes belong to different clusters that were founded from equal bootstrap lists: \
                                  see \"A cluster was founded twice\" in docs/trouble.md";
/// What a node says that knows that it has left.
pub const HAS_LEFT: &str = "this node has left the cluster";

/// The process of another node that was accepted last, and the number of its open streams.
#[derive(Debug, Clone, Copy)]
struct Accepted {
    nonce: Nonce,
    disk: KnownDisk,
    streams: usize,
    /// The level of its release.
    level: ReleaseLevel,
}

/// What this node knows about the nodes that have greeted it.
pub struct Handshakes {
    me: Me,
    map: watch::Receiver<Arc<ClusterMap>>,
    committer: Committer,
    clock: Arc<dyn Clock>,
    links: Arc<Links>,
    proofs: Arc<Proofs>,
    /// The least age of a tombstone that is purged.
    tombstone_grace: Duration,
    accepted: Mutex<BTreeMap<NodeId, Accepted>>,
    /// Locked while a greeting is checked, because what is known about a disk must be read and written in one
    /// step. It contains which refusals were logged.
    judging: Arc<tokio::sync::Mutex<Logged>>,
}

impl Handshakes {
    /// No node has greeted this one.
    pub fn new(
        me: Me,
        map: watch::Receiver<Arc<ClusterMap>>,
        committer: Committer,
        clock: Arc<dyn Clock>,
        links: Arc<Links>,
        proofs: Arc<Proofs>,
        tombstone_grace: Duration,
    ) -> Handshakes {
        Handshakes {
            me,
            map,
            committer,
            clock,
            links,
            proofs,
            tombstone_grace,
            accepted: Mutex::default(),
            judging: Arc::default(),
        }
    }

    /// Checks a greeting, and returns the answer to it.
    pub async fn welcome(self: &Arc<Handshakes>, hello: Result<Hello, HelloRefusal>) -> Welcome {
        if let Ok(own) = &hello
            && own.nonce == self.me.nonce
        {
            // This node looks for itself, to check its own address.
            return self.answer(Err(HelloRefusal::for_good("this is the greeting node itself")));
        }
        let mut logged = self.judging.clone().lock_owned().await;
        // The check runs in its own task, so that it finishes even if the caller disconnects. Otherwise this
        // node could store the caller's new disk, but keep its link to the process with the old disk.
        let handshakes = self.clone();
        match tokio::spawn(async move { handshakes.check(hello, &mut logged).await }).await {
            Ok(welcome) => welcome,
            Err(error) => self.answer(Err(HelloRefusal::for_now(error.to_string()))),
        }
    }

    async fn check(&self, hello: Result<Hello, HelloRefusal>, logged: &mut Logged) -> Welcome {
        let node = hello.as_ref().map_or_else(|_| "unknown".to_owned(), |hello| hello.node.to_string());
        let judged = match &hello {
            Ok(hello) => self.judge(hello).await,
            Err(refusal) => Err(refusal.clone()),
        };
        if let (Ok(hello), Ok(disk)) = (&hello, &judged) {
            let mut accepted = self.accepted.lock();
            let known = accepted.get(&hello.node).filter(|known| known.nonce == hello.nonce);
            let streams = known.map_or(0, |known| known.streams);
            let level = hello.spoken.newest;
            accepted.insert(hello.node, Accepted { nonce: hello.nonce, disk: *disk, streams, level });
        }
        match judged.as_ref().err() {
            None => logged.is_over(&node),
            Some(refusal) if logged.is_new(&node, &refusal.reason) => {
                tracing::warn!(
                    %node,
                    refused = %refusal.reason,
                    "a peer is refused; the same refusal is not logged again"
                );
            }
            Some(_) => {}
        }
        let greeting = match (&hello, &judged) {
            (Ok(hello), Ok(_)) if !canary::is_on(Canary::RetiredDiskServes) => {
                Some(self.links.hello(hello.node))
            }
            _ => None,
        };
        Welcome { greeting, ..self.answer(judged.map(|disk| disk.replaced)) }
    }

    /// The answer to a greeting. `judged` says whether the data directory of the other node replaces another one, or
    /// why the node is refused.
    fn answer(&self, judged: Result<bool, HelloRefusal>) -> Welcome {
        let has_replaced = judged.as_ref().is_ok_and(|has_replaced| *has_replaced);
        Welcome {
            refusal: judged.err(),
            node: self.me.node,
            nonce: self.me.nonce,
            has_replaced,
            map: self.map.borrow().version,
            clock: self.committer.with_minter(|minter| minter.clock().last()),
            clocks: Some(self.links.clocks()),
            release: Release::own(),
            redis_address: String::new(),
            greeting: None,
        }
    }

    /// Notes a new stream of another node's process. Returns false if the process was not accepted.
    pub fn accepts(&self, node: NodeId, nonce: Nonce) -> bool {
        let mut accepted = self.accepted.lock();
        let Some(known) = accepted.get_mut(&node).filter(|known| known.nonce == nonce) else { return false };
        known.streams += 1;
        drop(accepted);
        self.links.renew_clocks(node);
        true
    }

    /// Whether an accepted process is still the present one of its node.
    pub fn is_present(&self, node: NodeId, nonce: Nonce) -> bool {
        let accepted = self.accepted.lock().get(&node).copied();
        // A new data directory may have accepted an older release before it knew the level of the cluster.
        let is_spoken = |level| level >= ReleaseLevel::NEWEST || level >= self.links.spoken().oldest;
        accepted.is_some_and(|known| {
            known.nonce == nonce && !self.links.disks.is_retired(node, &known.disk) && is_spoken(known.level)
        })
    }

    /// Notes that another node has begun to use its stream.
    pub fn called_by(&self, node: NodeId) {
        self.links.set_caller(node, true);
        last_contact::note(&self.committer, node, None);
    }

    /// Notes that a stream of an accepted process has ended.
    pub fn gone(&self, node: NodeId, nonce: Nonce) {
        let mut accepted = self.accepted.lock();
        if let Some(known) = accepted.get_mut(&node).filter(|known| known.nonce == nonce) {
            known.streams = known.streams.saturating_sub(1);
            if known.streams == 0 {
                self.links.set_caller(node, false);
                self.links.disks.keep_clock(node);
                last_contact::note(&self.committer, node, Some(self.clock.wall()));
            }
        }
    }

    /// Notes what another node reports about its clocks. Returns what its monotonic clock shows now.
    pub fn observe_clock(&self, from: NodeId, told: PeerClocks) -> Mono {
        self.links.disks.observe_clock(from, told.durable);
        self.links.heard(from, told)
    }

    /// Checks all rules. Returns the reason if the node is refused, and otherwise its data directory.
    async fn judge(&self, hello: &Hello) -> Result<KnownDisk, HelloRefusal> {
        let refuse = |why: String| Err(HelloRefusal::for_now(why));
        if hello.cluster != self.me.cluster {
            return refuse(format!(
                "cluster {} is not this node's cluster, {}. In a new cluster the bootstrap lists must be \
                 equal on all nodes. If the list was corrected later, a new data directory needs \
                 bootstrap.cluster_id",
                hello.cluster, self.me.cluster
            ));
        }
        if hello.expected != self.me.node {
            return refuse(format!(
                "the greeting is for node {}, but this is node {}",
                hello.expected, self.me.node
            ));
        }
        if hello.node == self.me.node {
            return Err(HelloRefusal::for_good(format!("{} is this node's own id", hello.node)));
        }
        let map = self.map.borrow().clone();
        self.judge_founding(&map, hello)?;
        let Some(member) = map.member(hello.node) else {
            let node = hello.node;
            if map.banned.contains(&node) {
                return Err(HelloRefusal::retired(format!(
                    "node {node} {WAS_REMOVED}. To use its machine again, start it with an \
                     empty data directory and without its old id"
                )));
            }
            return refuse(format!(
                "node {node} {IS_NO_MEMBER}. To let it join, start it with an empty data \
                 directory and with bootstrap.join"
            ));
        };
        agree(self.links.spoken(), hello.spoken, map.level).map_err(|why| HelloRefusal {
            // The level of the cluster never falls, and this process stays what it is.
            is_final: matches!(why, Disagreement::BelowCluster { .. }),
            ..HelloRefusal::for_now(why.to_string())
        })?;
        self.judge_process(hello)?;
        self.judge_disk(hello, &member.name).await
    }

    /// Notes what the greeting shows about the founding of the cluster, and refuses another founding.
    fn judge_founding(&self, map: &ClusterMap, hello: &Hello) -> Result<(), HelloRefusal> {
        let own = map.origin();
        let is_member = map.member(hello.node).is_some();
        self.links.founder().greeted(own, Caller { node: hello.node, founding: hello.founding, is_member });
        if own.is_foreign(hello.founding) {
            return Err(HelloRefusal::for_now(OTHER_FOUNDING));
        }
        // The caller must not be told that it is no member, because it would follow the advice to empty its directory.
        if own.is_first_map && !is_member {
            return Err(HelloRefusal::for_now(
                "this node has only the bootstrap list, and waits for the cluster map",
            ));
        }
        Ok(())
    }

    /// Checks rule 3: no other live process has this node id.
    fn judge_process(&self, hello: &Hello) -> Result<(), HelloRefusal> {
        let node = hello.node;
        let Some(other) = self.accepted.lock().get(&node).copied() else { return Ok(()) };
        let ranks_decide = other.disk.disk != hello.disk && !greeting_of(hello).is_empty();
        if other.nonce == hello.nonce || other.streams == 0 || ranks_decide {
            return Ok(());
        }
        self.links.vigil.hurry();
        Err(HelloRefusal::for_now(format!("another process with node id {node} is alive")))
    }

    /// Whether any node may have purged a tombstone that was made after `durable_clock`. If the disk of a
    /// node is a copy from that time, it may still have the deleted record, and would bring it back.
    fn may_have_purged_since(&self, durable_clock: Stamp) -> bool {
        let now = self.clock.wall_range().latest.0;
        let grace = u64::try_from(self.tombstone_grace.as_millis()).unwrap_or(u64::MAX);
        // The clock of a new disk begins with 0. Such a disk has stored nothing, so it can't bring anything
        // back.
        let has_stored = u128::from(durable_clock.wall().0) > CLOCK_LEASE.as_millis();
        has_stored && durable_clock.wall().0.saturating_add(grace) <= now
    }

    /// Checks rule 2, and stores the data directory.
    async fn judge_disk(&self, hello: &Hello, name: &str) -> Result<KnownDisk, HelloRefusal> {
        let Hello { node, durable_clock, .. } = *hello;
        let Judged { known, verdict } = self.links.disks.judge(hello).await.map_err(HelloRefusal::for_now)?;
        let copied_at = durable_clock.wall().utc();
        match verdict {
            Verdict::Known(disk) => Ok(disk),
            Verdict::Take(disk) => self.take(hello, name, known.unwrap_or(disk), disk).await.map(|()| disk),
            Verdict::Copy => Err(HelloRefusal::older_copy(format!(
                "node {node} ({name}) was known with start {} of its data directory, and comes with start \
                 {}: this is an older copy, perhaps from a backup. It lacks later writes and votes, so it \
                 must not take part. Start the node on its latest data directory. If that is lost, start it \
                 on an empty one, which is refilled",
                known.map_or(0, |known| known.starts),
                hello.starts
            ))),
            Verdict::WentBack(_) if self.may_have_purged_since(durable_clock) => {
                Err(HelloRefusal::retired(format!(
                    "the data directory of node {node} ({name}) is a copy from {copied_at}: keys that were \
                     deleted since then could come back. Start the node on an empty data directory, which is \
                     refilled"
                )))
            }
            Verdict::WentBack(above) => {
                let reason = format!(
                    "the data directory of node {node} ({name}) is a copy from {copied_at}, and lacks what the \
                     node did after that: it must begin a new life, and be refilled"
                );
                Err(HelloRefusal::until_above(above, reason))
            }
            Verdict::TooEarly(above) => {
                let reason = format!(
                    "the new data directory of node {node} ({name}) seems older than the one before: a clock \
                     was wrong when one of them was made. The node corrects this by itself"
                );
                Err(HelloRefusal::until_above(above, reason))
            }
            Verdict::Displaced | Verdict::Retired => {
                let reason = format!(
                    "node {node} ({name}) has a later data directory, which took the place of this one, {}: it \
                     is retired, and lacks what was written since. Let the node run on the later directory, \
                     and delete this one. If the later one is lost, start the node on an empty directory",
                    hello.disk
                );
                Err(HelloRefusal {
                    is_retired: verdict == Verdict::Retired,
                    ..HelloRefusal::for_good(reason)
                })
            }
        }
    }

    /// Stores the data directory of another node, which was `before` until now.
    async fn take(
        &self,
        hello: &Hello,
        name: &str,
        before: KnownDisk,
        disk: KnownDisk,
    ) -> Result<(), HelloRefusal> {
        let node = hello.node;
        let is_other = before.disk != disk.disk;
        assert!(is_other || before.starts <= disk.starts, "an older copy of a data directory is accepted");
        assert!(!is_other || before.rank < disk.rank, "an older data directory replaces a newer one");
        let is_renewed = before.incarnation != disk.incarnation;
        if is_other {
            tracing::warn!(%node, name, old = %before.disk, new = %disk.disk, "a new disk replaces a lost one");
        } else if is_renewed && hello.is_new {
            tracing::warn!(%node, name, "the node uses an older copy of its disk, and is refilled");
        }
        // The other node may have lost records, so its Merkle trees are no longer proved equal to those here.
        let batch = if is_other || is_renewed { self.proofs.forget(node) } else { Batch::new() };
        self.links.disks.take(hello, disk, batch).await.map_err(HelloRefusal::for_now)
    }
}
