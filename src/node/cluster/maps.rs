//! Holds the cluster map of this node, and fetches newer ones.
//!
//! A new map is stored before the node uses it. Each version is decided only once (`decrees.rs`). The
//! proposer sends the decided map to all nodes. A node that misses it learns the new version number by
//! gossip, and then fetches the map from a node that has it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::gossip::{GossipHandle, Members};
use crate::canary::{self, Canary};
use crate::node::host::env::Env;
use crate::node::host::log_pace::LogPace;
use crate::node::peers::hello::OTHER_FOUNDING;
use crate::node::peers::links::Links;
use crate::node::store::Committer;
use crate::replica::refill::Refill;
use crate::replica::stored::LoadError;
use crate::ring::decree::Acceptor;
use crate::ring::disks::Rank;
use crate::ring::history::History;
use crate::ring::layout::ClusterMap;
use crate::ring::notices::Confirmed;
use crate::ring::release::ReleaseLevel;
use crate::rpc::link;
use crate::rpc::messages::maps::pull_map;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::types::error::{Cause, Failure};
use crate::types::ids::{MapVersion, NodeId};
use crate::types::limits::VOTERS_MAX;

const PULL_TIMEOUT: Duration = Duration::from_secs(2);
const PULL_PAUSE: Duration = Duration::from_millis(200);
/// How long a command of an operator waits for the cluster maps of the other nodes.
const NEWEST_WITHIN: Duration = Duration::from_secs(1);

/// Reads the map that is stored in a data directory. Returns `None` if there is none yet.
pub fn stored_map(storage: &dyn Storage) -> Result<Option<ClusterMap>, LoadError> {
    let key = schema::meta_key(schema::META_MAP);
    let Some(value) = storage.get(&key)? else { return Ok(None) };
    let damaged = |problem: String| LoadError::Damaged(format!("the cluster map: {problem}"));
    let body = schema::open(&key, &value).map_err(|d| damaged(d.to_string()))?;
    ClusterMap::decode(body).map(Some).map_err(|bad| damaged(bad.to_string()))
}

/// Reads the name of the cluster that is stored in a data directory. Returns `None` if there is none, or if it is damaged.
pub fn stored_name(storage: &dyn Storage) -> Result<Option<String>, StorageError> {
    let key = schema::meta_key(schema::META_CLUSTER);
    let value = storage.get(&key)?;
    let name = value.and_then(|value| schema::open(&key, &value).ok().map(<[u8]>::to_vec));
    Ok(name.and_then(|name| String::from_utf8(name).ok()))
}

/// Returns the batch that stores the name of the cluster.
pub fn name_batch(name: &str) -> Batch {
    let key = schema::meta_key(schema::META_CLUSTER);
    let mut batch = Batch::new();
    batch.put(key.clone(), schema::seal(&key, name.as_bytes()));
    batch
}

/// Returns the batch that stores a map.
pub fn map_batch(map: &ClusterMap) -> Batch {
    let bytes = map.encode();
    assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(map), "with this map the node could not start again");
    let key = schema::meta_key(schema::META_MAP);
    let mut batch = Batch::new();
    batch.put(key.clone(), schema::seal(&key, &bytes));
    batch
}

/// The cluster map of this node.
pub struct Maps {
    pub(crate) me: NodeId,
    pub(crate) env: Env,
    pub(crate) committer: Committer,
    current: watch::Sender<Arc<ClusterMap>>,
    /// Locked while a new map is stored, so that there is only one change at a time.
    adopting: tokio::sync::Mutex<()>,
    stale: tokio::sync::Notify,
    /// The vote of this node. It is locked during each vote.
    pub(crate) acceptor: tokio::sync::Mutex<Option<Acceptor>>,
    /// Says whether this node may vote: it may not after it has lost its disk.
    pub(crate) refill: Arc<Refill>,
    /// The rank of this node's data directory, from its first admission on.
    pub(crate) rank: watch::Sender<Option<Rank>>,
    /// What the latest maps have changed.
    history: Mutex<History>,
    /// The maps that other nodes have stored when this one sent them.
    pub(super) confirmed: Mutex<Confirmed>,
}

/// A change of the ring takes many versions of the map. The log has its beginning and its end, and the steps only at `debug`.
fn log_adoption(before: &ClusterMap, map: &ClusterMap) {
    let version = map.version.0;
    let members = map.layout.members.len();
    match (&before.plans.change, &map.plans.change) {
        (None, None) => tracing::info!(version, "new cluster map"),
        (Some(old), Some(new)) if old.id == new.id && old.is_aborted == new.is_aborted => {
            tracing::debug!(version, "new cluster map");
        }
        (_, Some(new)) if new.is_aborted => tracing::info!(version, "the change of the ring is aborted"),
        (_, Some(_)) => tracing::info!(version, "a change of the ring has begun: see `quoral transfers`"),
        (Some(_), None) => tracing::info!(version, members, "the change of the ring has ended"),
    }
}

impl Maps {
    /// Begins with `map`, which must be stored already.
    pub fn new(
        me: NodeId,
        env: Env,
        committer: Committer,
        map: watch::Sender<Arc<ClusterMap>>,
        refill: Arc<Refill>,
        rank: watch::Sender<Option<Rank>>,
    ) -> Arc<Maps> {
        let adopting = tokio::sync::Mutex::default();
        let stale = tokio::sync::Notify::default();
        let acceptor = tokio::sync::Mutex::default();
        let history = Mutex::default();
        let confirmed = Mutex::default();
        Arc::new(Maps {
            me,
            env,
            committer,
            current: map,
            adopting,
            stale,
            acceptor,
            refill,
            rank,
            history,
            confirmed,
        })
    }

    /// The newest map that each node is known to have stored, this node too.
    pub fn confirmed_maps(&self) -> Confirmed {
        let mut confirmed = self.confirmed.lock().clone();
        confirmed.insert(self.me, self.current().version);
        confirmed
    }

    /// The current map.
    pub fn current(&self) -> Arc<ClusterMap> {
        self.current.borrow().clone()
    }

    /// The current map. The receiver sees each change.
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.current.subscribe()
    }

    /// Whether the map says that this node's data directory is retired.
    pub fn is_retired(&self) -> bool {
        let floor = self.current().floor(self.me);
        self.rank.borrow().is_some_and(|rank| rank < floor)
    }

    /// The rank of this node's data directory, if that has replaced one which the map does not retire yet.
    pub fn due_floor(&self) -> Option<Rank> {
        let rank = (*self.rank.borrow())?;
        (self.refill.barrier().is_some() && self.current().can_raise_floor(self.me, rank)).then_some(rank)
    }

    /// Stores a decided map, and then uses it. Does nothing if the map is not newer than the current one.
    pub async fn adopt(&self, map: ClusterMap) -> Result<(), Cause> {
        let _one_at_a_time = self.adopting.lock().await;
        let current = self.current();
        if map.version <= current.version && !(canary::is_on(Canary::StaleMap) && map != *current) {
            if map.version == current.version && map != *current {
                tracing::error!(version = %map.version, "two cluster maps have the same version");
            }
            return Ok(());
        }
        if map.cluster != current.cluster {
            return Err(Cause::Storage("the new cluster map belongs to another cluster".into()));
        }
        if !current.origin().may_become(map.founding()) {
            return Err(Cause::Storage(OTHER_FOUNDING.into()));
        }
        self.make_room(map.level).await?;
        let map = Arc::new(map);
        self.committer.follow(map.clone(), map_batch(&map)).await?;
        log_adoption(&current, &map);
        self.history.lock().note(&current, &map);
        let replaced = self.current.send_replace(map);
        assert_eq!(replaced.version, current.version, "only one map is adopted at a time");
        Ok(())
    }

    /// What has changed since the map with this version, in words. Empty if this node does not know it.
    pub fn changes_since(&self, version: MapVersion) -> String {
        self.history.lock().since(version)
    }

    /// Must be called before a map of this level is stored. Releases that can't read it then refuse the data directory.
    pub(crate) async fn make_room(&self, level: ReleaseLevel) -> Result<(), Cause> {
        if level <= self.current().level {
            return Ok(());
        }
        self.env.raise_level(level).await.map_err(|error| Cause::Storage(error.to_string()))
    }

    /// Whether this node proposes the maps that no operator asks for: it is the first voter that can be reached. If the
    /// nodes disagree on that, two may propose, which does no harm.
    pub fn leads(&self, links: &Links) -> bool {
        let is_up = |node: &NodeId| *node == self.me || links.up(*node).is_some();
        self.current().voters().find(is_up) == Some(self.me)
    }

    /// Whether a node that can be reached has greeted this one with a newer cluster map.
    pub fn is_behind(&self, links: &Links) -> bool {
        self.refill.greeted_above(self.current().version).into_iter().any(|node| links.up(node).is_some())
    }

    /// Whether this node has links to a majority of the voters. If not, the others may decide maps without it.
    pub fn reaches_majority(&self, links: &Links) -> bool {
        let map = self.current();
        2 * map.voters().filter(|node| *node == self.me || links.up(*node).is_some()).count()
            > map.voters().count()
    }

    /// Notes that another node knows something that is not in the map here. So there may be a newer map, and
    /// it is fetched soon.
    pub fn suspect_stale(&self) {
        self.stale.notify_one();
    }

    /// Fetches the map of the node `from`, if it is newer.
    pub async fn pull(&self, links: &Links, from: NodeId) -> Result<(), String> {
        match links.channel(from) {
            Some(channel) => self.pull_through(channel).await,
            None => Ok(()),
        }
    }

    /// The newest map that a voter has which answers within [`NEWEST_WITHIN`]. Operators mean the newest map, and this
    /// node may have missed it. In a first map all founders vote, so only some are asked.
    pub async fn newest(self: &Arc<Maps>, links: &Arc<Links>) -> Arc<ClusterMap> {
        let mut pulls = JoinSet::new();
        let known = self.current();
        for from in known.voters().filter(|node| links.up(*node).is_some()).take(VOTERS_MAX) {
            let maps = self.clone();
            let links = links.clone();
            pulls.spawn(async move { maps.pull(&links, from).await });
        }
        let all = async { while pulls.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(NEWEST_WITHIN, all).await;
        self.current()
    }

    /// A map that is at least as new as each one that a majority of the voters had when the call began.
    pub async fn of_majority(&self, links: &Links) -> Result<Arc<ClusterMap>, Failure> {
        let known = self.current();
        let mut missing = known.voters().count() / 2 + 1;
        let mut pulls = FuturesUnordered::new();
        for voter in known.voters() {
            if voter == self.me {
                missing -= 1;
            } else if let Some(channel) = links.channel(voter) {
                pulls.push(pull_map(channel, known.version, PULL_TIMEOUT));
            }
        }
        while missing > 0 {
            let too_few = || Failure::with_text(Cause::Unavailable, "too few nodes tell their cluster map");
            let Ok(pulled) = pulls.next().await.ok_or_else(too_few)? else { continue };
            if let Some(newer) = pulled.map {
                self.adopt(newer).await.map_err(Failure::early)?;
            }
            missing -= 1;
        }
        Ok(self.current())
    }

    async fn pull_through(&self, channel: Channel) -> Result<(), String> {
        let have = if canary::is_on(Canary::StaleMap) { MapVersion(0) } else { self.current().version };
        let map = pull_map(channel, have, PULL_TIMEOUT).await.map_err(|error| error.to_string())?;
        let Some(map) = map.map else { return Ok(()) };
        self.adopt(map).await.map_err(|cause| cause.to_string())
    }

    /// Fetches newer maps as long as the node runs: when gossip reports one, or after
    /// [`Maps::suspect_stale`].
    pub async fn follow(self: Arc<Maps>, links: Arc<Links>, gossip: GossipHandle) {
        let mut members = gossip.watch();
        let mut pace = LogPace::default();
        loop {
            let version = self.current().version;
            let newest = newest_elsewhere(&members.borrow_and_update(), &links, version);
            if let Some((from, address)) = newest {
                // The node may have joined or moved lately. Then only the newer map has its address, and there is no link to it.
                let channel = match links.up(from).and_then(|_| links.channel(from)) {
                    Some(channel) => Ok(channel),
                    None => link::channel(self.env.network.clone(), &address.to_string()),
                };
                let pulled = match channel {
                    Ok(channel) => self.pull_through(channel).await,
                    Err(error) => Err(error.to_string()),
                };
                if let Err(problem) = pulled
                    && pace.is_due(self.env.clock.mono())
                {
                    tracing::warn!(%from, problem, "can't fetch the newer cluster map yet");
                }
                // Without this pause, the loop would never let other tasks run while there is no progress.
                if self.current().version == version {
                    tokio::time::sleep(PULL_PAUSE).await;
                }
                continue;
            }
            tokio::select! {
                biased;
                changed = members.changed() => if changed.is_err() { return },
                () = self.stale.notified() => {
                    let voters: Vec<NodeId> = self.current().voters().collect();
                    for from in voters.into_iter().filter(|id| *id != self.me) {
                        let _ = self.pull(&links, from).await;
                    }
                }
            }
        }
    }
}

/// The live node with the newest map, if that map is newer than `version`, and its address. Nodes with a link come
/// first, because the map of any other node may belong to another founding, and would be fetched for ever.
fn newest_elsewhere(members: &Members, links: &Links, version: MapVersion) -> Option<(NodeId, SocketAddr)> {
    let newer =
        members.peers.iter().filter(|(_, peer)| peer.liveness.is_live()).filter_map(|(node, peer)| {
            let theirs = peer.last_state.as_ref()?.report.map_version;
            (theirs > version).then_some((links.up(*node).is_some(), theirs, *node, peer.identity.address))
        });
    newer.max().map(|(.., node, address)| (node, address))
}
