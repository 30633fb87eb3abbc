//! Decides whether another node that greets this one may ask it anything.
//!
//! Rules:
//! 1. A node of another cluster is refused, also if it only has another founding id (`src/ring/founding.rs`). So is a
//!    node that is not in the cluster map, that speaks no protocol of this node, or whose release can't read the cluster
//!    map (`src/ring/release.rs`).
//! 2. This node remembers the data directory of each other node, and how often the node was started on it. It
//!    stores this before it accepts the other node. So it notices when a data directory was lost, or replaced
//!    by an older copy:
//!    - If the directory has another id and a later incarnation, it replaces the known one for good. The
//!      other node is accepted, and told that it must be refilled (`src/replica/refill.rs`).
//!    - If the directory has another id but no later incarnation, it was replaced before. If it has fewer
//!      starts than the known one, it is an older copy. In both cases the other node is refused.
//!    - A copy that was made after the last start has the right number of starts. But its clock is older than
//!      what the node has reported since. Then the other node must begin a new incarnation of its data, so that it
//!      never gives one name to two versions, and it is refilled.
//! 3. If two live processes have the same node id, the later one is refused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::last_contact;
use super::links::{Links, Me};
use crate::antientropy::proofs::Proofs;
use crate::node::host::env::Clock;
use crate::node::host::log_pace::{Logged, hash};
use crate::node::store::Committer;
use crate::node::store::job::Job;
use crate::replica::mint::stored_number;
use crate::ring::founding::Caller;
use crate::ring::layout::ClusterMap;
use crate::ring::release::{Disagreement, ReleaseLevel, Spoken, agree};
use crate::rpc::messages::hello::{Hello, HelloRefusal, IS_OLDER_COPY, PeerClocks, Release, Welcome};
use crate::storage::{Batch, schema};
use crate::types::ids::{DiskId, Incarnation, NodeId, Nonce};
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

/// What is remembered about another node's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct KnownDisk {
    disk: DiskId,
    /// How often the node was started on it, and a hash of the random number of the last start. If two starts
    /// have the same count but different numbers, they were made on two copies.
    starts: u64,
    nonce: u64,
    incarnation: Incarnation,
    /// Whether it replaced another directory of the same node.
    replaced: bool,
}

/// The older form of [`KnownDisk`], from before it had an incarnation.
#[derive(Serialize, Deserialize)]
struct OldKnownDisk {
    disk: DiskId,
    starts: u64,
    nonce: u64,
}

impl KnownDisk {
    fn decode(body: &[u8]) -> Result<KnownDisk, postcard::Error> {
        postcard::from_bytes(body).or_else(|_| {
            let OldKnownDisk { disk, starts, nonce } = postcard::from_bytes(body)?;
            Ok(KnownDisk { disk, starts, nonce, incarnation: Incarnation(0), replaced: false })
        })
    }
}

/// The name under which the durable clock of another node is stored.
fn clock_name(node: NodeId) -> String {
    format!("{}{node}", schema::META_PEER_CLOCKS)
}

/// The result of comparing a greeting with what is known of the node's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DiskCheck {
    /// Nothing has changed.
    Unchanged,
    /// The directory is accepted, and is remembered like this from now on.
    Changed(KnownDisk),
    /// The directory is a copy from before the last start that is known.
    Copy,
    /// The directory is a copy that was made after the last start that is known. The node went on after that,
    /// and has now lost what it did.
    WentBack,
    /// The directory was replaced by a later one.
    Retired,
}

/// Applies rule 2: compares the directory in a greeting with the known one. `went_back` says that the clock
/// on the disk is older than the one that the node has reported. `is_new` says that no node has accepted this
/// incarnation of the data yet.
fn check_disk(known: Option<KnownDisk>, seen: KnownDisk, went_back: bool, is_new: bool) -> DiskCheck {
    let Some(known) = known else { return DiskCheck::Changed(seen) };
    if known == (KnownDisk { replaced: known.replaced, ..seen }) {
        return DiskCheck::Unchanged;
    }
    let is_other = known.disk != seen.disk;
    let is_later = seen.incarnation > known.incarnation;
    // Since the last greeting another node has asked the same process to begin a new incarnation of its data.
    let is_renewed = !is_other && is_new && is_later;
    let is_same_start = (known.starts, known.nonce) == (seen.starts, seen.nonce);
    match () {
        () if !is_other && known.starts >= seen.starts && !(is_same_start && is_renewed) => DiskCheck::Copy,
        () if is_other && !is_later => DiskCheck::Retired,
        () if went_back && !(is_new && is_later) => DiskCheck::WentBack,
        () => DiskCheck::Changed(KnownDisk {
            replaced: known.replaced || is_other || went_back || is_renewed,
            ..seen
        }),
    }
}

/// The process of another node that was accepted last, and the number of its open streams.
#[derive(Debug, Clone, Copy)]
struct Accepted {
    nonce: Nonce,
    streams: usize,
    /// The level whose protocol the two nodes use.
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
    /// The greatest bound of its clock that each node has reported since this process started. If a disk
    /// comes back with a lower bound, it has lost something.
    durable_clocks: Mutex<BTreeMap<NodeId, Stamp>>,
    /// Locked while a greeting is checked, because what is known about a disk must be read and written in one
    /// step. It contains which refusals were logged.
    judging: tokio::sync::Mutex<Logged>,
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
            durable_clocks: Mutex::default(),
            judging: tokio::sync::Mutex::default(),
        }
    }

    /// Checks a greeting, and returns the answer to it.
    pub async fn welcome(&self, hello: Result<Hello, HelloRefusal>) -> Welcome {
        if let Ok(own) = &hello
            && own.nonce == self.me.nonce
        {
            // This node looks for itself, to check its own address.
            return self.answer(Err(HelloRefusal::for_good("this is the greeting node itself")));
        }
        let mut logged = self.judging.lock().await;
        let node = hello.as_ref().map_or_else(|_| "unknown".to_owned(), |hello| hello.node.to_string());
        let judged = match &hello {
            Ok(hello) => self.judge(hello).await,
            Err(refusal) => Err(refusal.clone()),
        };
        if let (Ok(hello), Ok(_)) = (&hello, &judged) {
            let mut accepted = self.accepted.lock();
            let known = accepted.get(&hello.node).filter(|known| known.nonce == hello.nonce).copied();
            let level = Spoken::OWN.newest.min(hello.spoken.newest);
            accepted.insert(hello.node, known.unwrap_or(Accepted { nonce: hello.nonce, streams: 0, level }));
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
        self.answer(judged)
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
        }
    }

    /// Notes a new stream of another node's process. Returns the level whose protocol the two nodes use. If the process was
    /// not accepted, returns `None` and notes nothing.
    pub fn accepts(&self, node: NodeId, nonce: Nonce) -> Option<ReleaseLevel> {
        let mut accepted = self.accepted.lock();
        let known = accepted.get_mut(&node).filter(|known| known.nonce == nonce)?;
        known.streams += 1;
        let level = known.level;
        drop(accepted);
        self.links.renew_clocks(node);
        Some(level)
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
                self.keep_durable_clock(node);
                last_contact::note(&self.committer, node, Some(self.clock.wall()));
            }
        }
    }

    /// Notes what another node reports about its clocks. Returns what its monotonic clock shows now.
    pub fn observe_clock(&self, from: NodeId, told: PeerClocks) -> Mono {
        let mut clocks = self.durable_clocks.lock();
        let durable = clocks.entry(from).or_default();
        *durable = told.durable.max(*durable);
        drop(clocks);
        self.links.heard(from, told)
    }

    /// Checks all rules. Returns the reason if the node is refused, and otherwise whether its data directory
    /// replaces another one.
    async fn judge(&self, hello: &Hello) -> Result<bool, HelloRefusal> {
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
                return Err(HelloRefusal::for_good(format!(
                    "node {node} {WAS_REMOVED}. To use its machine again, start it with an \
                     empty data directory and without its old id"
                )));
            }
            return refuse(format!(
                "node {node} {IS_NO_MEMBER}. To let it join, start it with an empty data \
                 directory and with bootstrap.join"
            ));
        };
        agree(Spoken::OWN, hello.spoken, map.level).map_err(|why| HelloRefusal {
            // The level of the cluster never falls, and this process stays what it is.
            is_final: matches!(why, Disagreement::BelowCluster { .. }),
            ..HelloRefusal::for_now(why.to_string())
        })?;
        self.judge_process(hello.node, hello.nonce)?;
        let seen = KnownDisk {
            disk: hello.disk,
            starts: hello.starts,
            nonce: hash(&hello.nonce.to_string()),
            incarnation: hello.incarnation,
            replaced: false,
        };
        self.judge_disk(hello.node, &member.name, seen, hello.durable_clock, hello.is_new).await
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
    fn judge_process(&self, node: NodeId, nonce: Nonce) -> Result<(), HelloRefusal> {
        match self.accepted.lock().get(&node) {
            Some(other) if other.nonce != nonce && other.streams > 0 => {
                self.links.vigil.hurry();
                Err(HelloRefusal::for_now(format!("another process with node id {node} is alive")))
            }
            _ => Ok(()),
        }
    }

    /// Whether the clock on a node's disk is older than what the node has reported before. Then the disk has
    /// lost something.
    async fn went_back(&self, node: NodeId, durable_clock: Stamp) -> bool {
        let told = self.durable_clocks.lock().get(&node).copied().unwrap_or_default();
        let stored =
            self.committer.read_in_background(move |_, storage| stored_number(storage, &clock_name(node)));
        // If the stored bound can't be read, it proves nothing.
        let stored = Stamp(stored.await.unwrap_or(0));
        durable_clock > Stamp::default() && told.max(stored) > durable_clock
    }

    /// Stores the last durable clock of a node whose streams have all ended. This process may end before that
    /// node is back, and would forget it otherwise.
    fn keep_durable_clock(&self, node: NodeId) {
        let told = self.durable_clocks.lock().get(&node).copied().unwrap_or_default();
        if told == Stamp::default() {
            return;
        }
        let key = schema::meta_key(&clock_name(node));
        let mut batch = Batch::new();
        batch.put(key.clone(), schema::seal(&key, &told.0.to_be_bytes()));
        // If this write fails, a copy of the other node's disk may not be noticed. The same is true if this
        // process is killed.
        self.committer.submit(Job::Write(batch, Box::new(|_| {})));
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

    /// Checks rule 2, and stores what is remembered about the data directory. Returns whether the directory
    /// replaces another one.
    async fn judge_disk(
        &self,
        node: NodeId,
        name: &str,
        seen: KnownDisk,
        durable_clock: Stamp,
        is_new: bool,
    ) -> Result<bool, HelloRefusal> {
        let committer = &self.committer;
        let key = schema::meta_key(&format!("{}{node}", schema::META_PEERS));
        let known = committer.get(&key).await.map_err(|e| HelloRefusal::for_now(e.to_string()))?;
        let known = known.map(|value| {
            let body = schema::open(&key, &value).map_err(|damaged| damaged.to_string());
            body.and_then(|body| KnownDisk::decode(body).map_err(|bad| bad.to_string()))
        });
        let known = known.transpose().map_err(|bad| {
            HelloRefusal::for_now(format!(
                "what this node remembers about node {node} ({name}) is damaged: {bad}"
            ))
        })?;
        let before = known.unwrap_or(seen);
        let went_back = self.went_back(node, durable_clock).await;
        match check_disk(known, seen, went_back, is_new) {
            DiskCheck::Unchanged => Ok(before.replaced),
            DiskCheck::Copy => Err(HelloRefusal::older_copy(format!(
                "node {node} ({name}) was known with start {} of its data directory, and comes with start \
                 {}: {IS_OLDER_COPY}, perhaps from a backup. It lacks later writes and votes, so it \
                 must not take part. Start the node on its latest data directory. If that is lost, start it \
                 on an empty one, which is refilled",
                before.starts, seen.starts
            ))),
            DiskCheck::WentBack if self.may_have_purged_since(durable_clock) => {
                Err(HelloRefusal::for_good(format!(
                    "the data directory of node {node} ({name}) is a copy from {}: keys that were deleted \
                     since then could come back. Start the node on an empty data directory, which is \
                     refilled",
                    durable_clock.wall().utc()
                )))
            }
            DiskCheck::WentBack => Err(HelloRefusal {
                reason: format!(
                    "the data directory of node {node} ({name}) is a copy from {}, and lacks what the node \
                     did after that: it must begin a new life, and be refilled",
                    durable_clock.wall().utc()
                ),
                is_final: false,
                is_older_copy: false,
                renew_above: Some(before.incarnation),
            }),
            // The clock was slow when this directory was made, or fast when the one before was made.
            DiskCheck::Retired if is_new => Err(HelloRefusal {
                reason: format!(
                    "the new data directory of node {node} ({name}) seems older than the one before: a clock \
                     was wrong when one of them was made. The node corrects this by itself"
                ),
                is_final: false,
                is_older_copy: false,
                renew_above: Some(before.incarnation),
            }),
            DiskCheck::Retired => Err(HelloRefusal::for_good(format!(
                "node {node} ({name}) is known with data directory {}, which took the place of this one, {}: \
                 it is retired, and lacks what was written since. Start the node on the other directory. If \
                 that is lost, start it on an empty one, when its clock is right (this one began at {}, the \
                 other at {})",
                before.disk, seen.disk, seen.incarnation, before.incarnation
            ))),
            DiskCheck::Changed(seen) => {
                assert!(
                    before.disk != seen.disk || before.starts <= seen.starts,
                    "an older copy of a data directory is accepted"
                );
                assert!(
                    before.disk == seen.disk || before.incarnation < seen.incarnation,
                    "an older data directory replaces a newer one"
                );
                if before.disk != seen.disk {
                    tracing::warn!(
                        %node, name, old = %before.disk, new = %seen.disk,
                        "a new disk replaces a lost one"
                    );
                }
                // A Vec grows as needed, and a `KnownDisk` has no fallible Serialize.
                let body = postcard::to_extend(&seen, Vec::new()).expect("a Vec takes any life");
                // The other node may have lost records, so its Merkle trees are no longer proved equal to
                // those here.
                let is_other = before.disk != seen.disk || before.incarnation != seen.incarnation;
                if went_back && before.disk == seen.disk {
                    tracing::warn!(%node, name, "the node uses an older copy of its disk, and is refilled");
                }
                let mut batch = if is_other { self.proofs.forget(node) } else { Batch::new() };
                batch.put(key.clone(), schema::seal(&key, &body));
                // The node tells its clock only every second, and may end before it has.
                let clock_key = schema::meta_key(&clock_name(node));
                batch.put(clock_key.clone(), schema::seal(&clock_key, &durable_clock.0.to_be_bytes()));
                let written = committer.write(batch).await;
                written.map_err(|cause| HelloRefusal::for_now(cause.to_string()))?;
                self.durable_clocks.lock().remove(&node);
                Ok(seen.replaced)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(disk: u64, starts: u64, incarnation: u64) -> KnownDisk {
        let incarnation = Incarnation(incarnation);
        KnownDisk { disk: DiskId(disk), starts, nonce: 100 * disk + starts, incarnation, replaced: false }
    }

    fn anew(seen: KnownDisk) -> KnownDisk {
        KnownDisk { replaced: true, ..seen }
    }

    /// Calls `check_disk` for a disk that has lost nothing, and an incarnation that is not new.
    fn check_disk(known: Option<KnownDisk>, seen: KnownDisk) -> DiskCheck {
        super::check_disk(known, seen, false, false)
    }

    /// F12: a copy of a data directory is made while the node runs, and is put back after the node has gone
    /// on. The copy has as many starts as the original. Only its clock shows that it is a copy.
    #[test]
    fn f12_a_copy_of_a_running_node_begins_a_new_incarnation() {
        let known = seen(1, 5, 10);
        let back = seen(1, 6, 10);
        assert_eq!(super::check_disk(Some(known), back, true, false), DiskCheck::WentBack);
        let after_a_crash = seen(1, 6, 11);
        assert_eq!(
            super::check_disk(Some(known), after_a_crash, true, false),
            DiskCheck::WentBack,
            "no node has asked for a new life"
        );
        assert_eq!(
            super::check_disk(Some(known), back, true, true),
            DiskCheck::WentBack,
            "its new versions need new names"
        );
        let renewed = seen(1, 6, 11);
        assert_eq!(
            super::check_disk(Some(known), renewed, true, true),
            DiskCheck::Changed(anew(renewed)),
            "it is refilled"
        );
        assert_eq!(
            super::check_disk(Some(anew(renewed)), renewed, true, true),
            DiskCheck::Unchanged,
            "the same process again"
        );
        assert_eq!(check_disk(Some(anew(renewed)), seen(1, 6, 10)), DiskCheck::Copy);
        // This node had accepted the copy, but another node asked for the new incarnation. Then the process was
        // started again.
        assert_eq!(super::check_disk(Some(back), renewed, false, true), DiskCheck::Changed(anew(renewed)));
        assert_eq!(
            super::check_disk(Some(back), seen(1, 7, 11), false, true),
            DiskCheck::Changed(anew(seen(1, 7, 11)))
        );
    }

    #[test]
    fn one_directory_goes_on() {
        let first = seen(1, 1, 10);
        assert_eq!(check_disk(None, first), DiskCheck::Changed(first));
        assert_eq!(check_disk(Some(first), first), DiskCheck::Unchanged);
        assert_eq!(check_disk(Some(first), seen(1, 2, 10)), DiskCheck::Changed(seen(1, 2, 10)));
        let later = seen(1, 2, 30);
        assert_eq!(check_disk(Some(first), later), DiskCheck::Changed(later));
    }

    /// F12: two copies of one directory differ in the number of starts, or in the random number of a start.
    #[test]
    fn f12_a_copy_is_found_out() {
        let known = seen(1, 5, 10);
        assert_eq!(check_disk(Some(known), seen(1, 4, 10)), DiskCheck::Copy);
        assert_eq!(check_disk(Some(known), KnownDisk { nonce: 1, ..known }), DiskCheck::Copy);
    }

    #[test]
    fn a_later_directory_takes_the_place_of_an_earlier_one_for_good() {
        let lost = seen(1, 5, 10);
        let new = seen(2, 1, 20);
        assert_eq!(check_disk(Some(lost), new), DiskCheck::Changed(anew(new)));
        // This is repeated at each greeting, because the other node may not have received it.
        assert_eq!(check_disk(Some(anew(new)), new), DiskCheck::Unchanged);
        assert_eq!(check_disk(Some(anew(new)), seen(2, 2, 20)), DiskCheck::Changed(anew(seen(2, 2, 20))));
        for old in [lost, seen(1, 6, 10), seen(1, 9, 20), seen(3, 1, 20)] {
            assert_eq!(check_disk(Some(anew(new)), old), DiskCheck::Retired, "{old:?}");
        }
        assert_eq!(check_disk(Some(anew(new)), seen(3, 1, 21)), DiskCheck::Changed(anew(seen(3, 1, 21))));
    }

    #[test]
    fn what_was_written_before_there_were_incarnations_is_read() {
        let old = postcard::to_extend(&OldKnownDisk { disk: DiskId(7), starts: 300, nonce: 9 }, Vec::new());
        let known = KnownDisk::decode(&old.expect("encoded")).expect("read");
        assert_eq!(known, KnownDisk { nonce: 9, ..seen(7, 300, 0) });
        let new = postcard::to_extend(&known, Vec::new()).expect("encoded");
        assert_eq!(KnownDisk::decode(&new), Ok(known));
        assert!(KnownDisk::decode(&[1]).is_err());
    }
}
