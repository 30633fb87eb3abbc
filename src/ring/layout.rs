//! The layout and the cluster map: what all nodes of a cluster agree on.
//!
//! The map says which nodes are members, which of them own which partition, which keyspaces there are, and
//! which node ids are banned. It is always sent and decided as a whole, so its parts always fit together.
//!
//! At first each partition lists `min(members, N_MAX)` owners, even if no keyspace has so many replicas. So a
//! new keyspace with any `n` can use the existing lists, and ownership does not change. With the first change of
//! the cluster's nodes, each number of replicas gets lists of its own (see [`super::transition::tables`]).
//!
//! `src/ring/format.rs` encodes and decodes the map.
//!
//! Invariants, which the decoder checks because maps come from other nodes:
//! 1. Members are sorted by id. Their ids and names are unique, all is valid, and none is banned.
//! 2. Each partition has distinct owners, which are all members: `min(members, N_MAX)` at first, and later as many
//!    as the keyspace has replicas.
//! 3. Keyspaces are sorted by id. They have unique names and valid policies, and their ids are less than the
//!    next id to be given.
//! 4. Both versions are at least 1, and the layout's is at most the map's.
//! 5. What the plans name exists, and at least one member votes.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::access::Access;
pub use super::member::Member;
use super::member::{check_addresses, check_members};
use super::modes::{IndexError, Modes, ModesUpdate};
use super::notices::{Confirmed, UnheardDrop};
use super::partition::Partitions;
use super::placement::{self, Wanted};
use super::release::ReleaseLevel;
use super::transition::plans::Plans;
use super::transition::quorum::Quorum;
use super::transition::tables::Owners;
use crate::canary::{self, Canary};
use crate::types::error::Invalid;
use crate::types::hash;
use crate::types::ids::{ClusterId, KeyspaceId, LayoutVersion, MapVersion, NodeId};
use crate::types::limits;
use crate::types::policy::{Conflicts, Keyspace, check_name, kept_name};

/// First byte of an encoded cluster map.
pub const MAP_MARKER: u8 = b'M';
/// The newest format version that can be read.
pub const MAP_FORMAT: u8 = 9;
/// The keyspace that each new cluster has.
pub const DEFAULT_KEYSPACE: &str = "default";

/// Which nodes own which partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The version of the layout. It grows by one when the members or the owners of a partition change, and
    /// stays the same otherwise. Requests carry this version, so that replicas and coordinators notice when
    /// they use different layouts.
    pub version: LayoutVersion,
    /// The nodes of the cluster, sorted by id.
    pub members: Vec<Member>,
    /// The owners of all partitions, as indexes into `members`.
    pub owners: Owners,
}

impl Layout {
    /// The members in the form in which a placement of partitions takes them.
    pub(super) fn wanted(&self) -> Vec<Wanted> {
        let wanted = |m: &Member| Wanted { id: m.id, zone: m.zone.clone(), weight: m.weight };
        self.members.iter().map(wanted).collect()
    }

    /// The index of a member.
    pub fn index(&self, node: NodeId) -> Option<u16> {
        let found = self.members.binary_search_by_key(&node, |member| member.id).ok()?;
        u16::try_from(found).ok()
    }
}

/// How many owners each partition has in this layout.
fn list_length(members: usize) -> usize {
    members.min(limits::N_MAX.into())
}

/// The cluster map: everything that all nodes agree on. It is one value, and the nodes always decide on all
/// of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMap {
    /// The cluster that the map belongs to. This id never changes.
    pub cluster: ClusterId,
    /// The version of the map. Only one map is decided for each version.
    pub version: MapVersion,
    /// The number of partitions, which never changes.
    pub partitions: Partitions,
    /// Which nodes own which partitions.
    pub layout: Layout,
    /// All keyspaces, sorted by id.
    pub keyspaces: Vec<Keyspace>,
    /// The id that the next new keyspace will get.
    pub next_keyspace: KeyspaceId,
    /// Ids of nodes that may never be members again. One entry is no node, but the founding id
    /// (`src/ring/founding.rs`).
    pub banned: BTreeSet<NodeId>,
    /// A number from the node that proposed this version. If two nodes propose the same change at the same time, this
    /// number shows which of the two proposals was decided. It also names the node (`src/ring/history.rs`). In version 1
    /// the number is 0.
    pub proposal: u64,
    /// What operators want to change in the cluster, and the change that is going on.
    pub plans: Box<Plans>,
    /// The level of the cluster: all its members can use the protocol and the formats of this level. The encoded form
    /// has it in front of all other fields.
    #[serde(skip)]
    pub level: ReleaseLevel,
    /// Users and their rights. The encoded form has them apart from the fields above.
    #[serde(skip)]
    pub access: Arc<Access>,
    /// Feeds, restores and indexes. The encoded form has them apart too.
    #[serde(skip)]
    pub modes: Arc<Modes>,
}

/// The settings of a new keyspace. A setting that is `None` gets its default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewKeyspace {
    /// The name of the keyspace, which must be unique in the cluster.
    pub name: String,
    /// What happens to concurrent writes. This setting can't be changed later.
    pub conflicts: Conflicts,
    /// The number of replicas of each key. Default: three, or all nodes if there are fewer.
    pub n: Option<u8>,
    /// How many replicas must answer a get. Default: a majority of `n`.
    pub r: Option<u8>,
    /// How many replicas must acknowledge a put. Default: a majority of `n`.
    pub w: Option<u8>,
    /// Whether fallbacks may take a write in place of home replicas that can't be reached.
    pub sloppy: bool,
    /// How long a version lives, in milliseconds. `None` means for ever.
    pub ttl_ms: Option<u64>,
    /// Whether it begins with a feed, or closed.
    pub modes: ModesUpdate,
}

/// Why a keyspace was not created, changed or dropped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyspaceError {
    /// There is already a keyspace with this name.
    #[error("keyspace: {:?} exists already", .0.name)]
    Exists(Keyspace),
    /// There is no keyspace with this name.
    #[error("keyspace: there is no keyspace {0:?}")]
    Unknown(String),
    /// The keyspace was dropped in the meantime, and a new one has its name.
    #[error("keyspace: {0:?} was dropped and created again in the meantime; nothing was changed")]
    Replaced(String),
    /// The change was meant for another version of the map.
    #[error("if_version: is {wanted}, the cluster map is at {now}; nothing was changed")]
    Moved {
        /// The version of the map that the change was meant for.
        wanted: MapVersion,
        /// The present version of the map.
        now: MapVersion,
    },
    /// The change may have been decided in a version that this node has not seen.
    #[error("the change may have been made")]
    InDoubt,
    /// Members that are away may still serve a dropped keyspace with this name.
    #[error(transparent)]
    UnheardDrop(#[from] UnheardDrop),
    /// The name of an index is taken, or unknown.
    #[error(transparent)]
    Index(#[from] IndexError),
    /// The settings break a rule.
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

/// Bytes that can't be decoded as a cluster map.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadMap {
    /// The first byte is not the marker of a cluster map.
    #[error("not a cluster map: wrong marker")]
    Marker,
    /// The format version is unknown: the map was written by a newer release.
    #[error("a cluster map of format {0}, this release reads up to {MAP_FORMAT}")]
    Version(u8),
    /// The cluster uses formats that this release does not know.
    #[error("a cluster map of level {0}, this release reads up to {newest}", newest = ReleaseLevel::NEWEST)]
    Level(ReleaseLevel),
    /// The body can't be parsed, or is encoded in another way than this release would encode it.
    #[error("a damaged cluster map")]
    Body,
    /// The body can be parsed but breaks an invariant of a cluster map.
    #[error("a damaged cluster map: {0}")]
    Invariant(String),
}

impl From<Invalid> for BadMap {
    fn from(invalid: Invalid) -> BadMap {
        BadMap::Invariant(invalid.to_string())
    }
}

impl ClusterMap {
    /// The first map of a new cluster. The same name, number of partitions and nodes (in any order) always
    /// give the same map. Any difference gives another cluster id. Returns an error that names the field if
    /// the arguments are invalid.
    pub fn bootstrap(
        cluster_name: &str,
        partitions: Partitions,
        mut nodes: Vec<Member>,
    ) -> Result<ClusterMap, Invalid> {
        check_name("cluster", cluster_name)?;
        nodes.sort();
        check_members(&nodes)?;
        check_addresses(&nodes)?;
        let count = nodes.len();
        let mut layout =
            Layout { version: LayoutVersion(1), members: nodes, owners: Owners::First(Vec::new()) };
        // The number of replicas is at most N_MAX, which fits into a byte.
        let length = list_length(count) as u8;
        let placement = placement::place(None, &layout.wanted(), partitions, length)?;
        layout.owners = Owners::First(placement.owners);
        let mut map = ClusterMap {
            cluster: ClusterId(0),
            version: MapVersion(1),
            partitions,
            layout,
            keyspaces: Vec::new(),
            next_keyspace: KeyspaceId(1),
            banned: BTreeSet::new(),
            proposal: 0,
            plans: Box::default(),
            level: ReleaseLevel::FIRST,
            access: Arc::default(),
            modes: Arc::default(),
        };
        let default = NewKeyspace::with_defaults(DEFAULT_KEYSPACE, Conflicts::Lww);
        map.keyspaces.push(default.resolve(KeyspaceId(1), count)?);
        map.next_keyspace = KeyspaceId(2);
        map.cluster = map.first_id(cluster_name);
        Ok(map)
    }

    /// The id that a cluster with this name has if this is its first map.
    fn first_id(&self, cluster_name: &str) -> ClusterId {
        let mut hasher = hash::Hasher::new();
        hasher.update(b"quoral cluster\0").update(cluster_name.as_bytes()).update(&[0]);
        let first = ClusterMap { cluster: ClusterId(0), ..self.clone() };
        ClusterId(u128::from_be_bytes(hasher.update(&first.encode()).finish()))
    }

    /// Whether this can be the name of the cluster. The cluster id was made from the name and the first map,
    /// so only the first map can show it. For later maps this always returns true.
    pub fn may_be_named(&self, cluster_name: &str) -> bool {
        self.version != MapVersion(1) || self.first_id(cluster_name) == self.cluster
    }

    /// The member with this id.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        let index = self.layout.members.binary_search_by_key(&id, |member| member.id).ok()?;
        self.layout.members.get(index)
    }

    /// The keyspace with this name.
    pub fn keyspace(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.name == name)
    }

    /// The keyspace with this id.
    pub fn keyspace_by_id(&self, id: KeyspaceId) -> Option<&Keyspace> {
        let index = self.keyspaces.binary_search_by_key(&id, |keyspace| keyspace.id).ok()?;
        self.keyspaces.get(index)
    }

    /// The first 16 bytes of the blake3 hash of the encoded map. Equal maps have equal digests, and different
    /// maps have different ones.
    pub fn digest(&self) -> [u8; 16] {
        hash::of(&self.encode())
    }

    /// The next version of this map, with one more keyspace.
    pub fn with_keyspace(&self, spec: NewKeyspace) -> Result<ClusterMap, KeyspaceError> {
        let mut map = self.next_version()?;
        map.add_keyspace(spec)?;
        map.check_modes()?;
        Ok(map)
    }

    /// Adds a keyspace to this map, which is not proposed yet. It gets the next id, and a volume that its history needs the one after.
    /// The modes must be checked afterwards.
    pub(super) fn add_keyspace(&mut self, spec: NewKeyspace) -> Result<(), KeyspaceError> {
        if let Some(keyspace) = self.keyspace(&spec.name) {
            return Err(KeyspaceError::Exists(keyspace.clone()));
        }
        self.check_drop_heard(&spec.name, &Confirmed::new())?;
        let mut id = self.next_keyspace;
        if canary::is_on(Canary::KeyspaceIdReused) {
            let last = self.keyspaces.iter().map(|keyspace| keyspace.id.0).max();
            id = KeyspaceId(last.unwrap_or(0) + 1);
        }
        let modes = spec.modes.clone();
        let keyspace = spec.clone().resolve(id, self.layout.members.len())?;
        // A dropped keyspace counts while it has a notice, so that the notices are bounded, and no drop is refused.
        let more = if keyspace.is_volume() { 0 } else { 1 + self.unheard_drops() };
        let count = self.counted_keyspaces() + more;
        Invalid::check_max("keyspace", count, limits::KEYSPACES_MAX, "keyspaces")?;
        let used_up = || Invalid::new("keyspace", "all keyspace ids are used up");
        self.next_keyspace = self.next_keyspace.max(KeyspaceId(id.0.checked_add(1).ok_or_else(used_up)?));
        self.place_keyspace(&keyspace)?;
        self.note_successor(&keyspace.name);
        self.keyspaces.push(keyspace.clone());
        self.modes = self.modes.updated(id, &modes, self.version);
        self.note_created(&keyspace, &spec);
        let is_filled = keyspace.conflicts == Conflicts::Cas && self.modes.restoring.contains_key(&id);
        if is_filled {
            Arc::make_mut(&mut self.modes).restored.insert(id);
        }
        modes.history.map_or(Ok(()), |update| self.update_history(&keyspace, &update, true))
    }

    /// Volumes have a limit of their own, so that the keyspaces of users can't keep a history from getting its next one.
    /// So have the kept keyspaces.
    fn counted_keyspaces(&self) -> usize {
        self.keyspaces.iter().filter(|keyspace| !keyspace.is_volume() && !keyspace.is_kept()).count()
    }

    pub(super) fn check_modes(&self) -> Result<(), Invalid> {
        self.modes.check(self.level, self.version, &self.keyspaces)?;
        self.check_histories()?;
        self.check_restores()
    }

    /// The quorum of a keyspace in a list with `n` owners. While its number of replicas changes, a keyspace has a
    /// quorum for each of the two numbers.
    pub fn quorum(&self, keyspace: &Keyspace, n: usize) -> Quorum {
        let next = self.plans.change.as_ref().and_then(|change| change.quorums.get(&keyspace.id));
        let usual = Quorum { n: keyspace.n, r: keyspace.r, w: keyspace.w };
        next.copied().filter(|next| usize::from(next.n) == n && next.n != usual.n).unwrap_or(usual)
    }

    /// The members that vote on cluster maps.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let members = self.layout.members.iter().map(|member| member.id);
        members.filter(|id| !self.plans.voteless.contains(id))
    }

    /// Returns an error if `next` can't be the version after this map. Each voter checks this before it
    /// accepts a proposal. Whether the change makes sense is not checked.
    pub fn check_next(&self, next: &ClusterMap) -> Result<(), Invalid> {
        let refuse = |field: &str, problem: String| Err(Invalid::new(field, problem));
        if next.cluster != self.cluster || next.partitions != self.partitions {
            let cluster = |map: &ClusterMap| {
                format!("cluster {} with {} partitions", map.cluster, map.partitions.count())
            };
            return refuse("map", format!("is of {}, not of {}", cluster(next), cluster(self)));
        }
        if Some(next.version.0) != self.version.0.checked_add(1) {
            return refuse("map.version", format!("is {}, must follow {}", next.version, self.version));
        }
        if next.level < self.level {
            return refuse("map.level", format!("is {}, and never falls below {}", next.level, self.level));
        }
        let before = self.layout.version.0;
        let after = next.layout.version.0;
        let same = self.has_same_members(next) && self.has_same_owners(next);
        let fits = if same { after == before } else { Some(after) == before.checked_add(1) };
        if !fits {
            return refuse(
                "map.layout",
                format!("has version {after} after {before}, which does not fit its changes"),
            );
        }
        let kept = next.keyspaces.iter().filter(|keyspace| keyspace.id < self.next_keyspace);
        for keyspace in kept {
            let same = |k: &Keyspace| {
                let n = self.quorum(k, keyspace.n.into()).n;
                let has_name = keyspace.name == k.name || keyspace.name == kept_name(k.id, &k.name);
                has_name && (k.conflicts, n) == (keyspace.conflicts, keyspace.n)
            };
            let is_known = self.keyspace_by_id(keyspace.id).is_some_and(same);
            if !is_known && !canary::is_on(Canary::KeyspaceIdReused) {
                return refuse(
                    "map.keyspaces",
                    format!("{:?} has the id of another keyspace", keyspace.name),
                );
            }
        }
        if next.next_keyspace < self.next_keyspace || !next.banned.is_superset(&self.banned) {
            return refuse("map", "would use keyspace ids again, or lift a ban".into());
        }
        if next.layout.members.iter().any(|member| next.floor(member.id) < self.floor(member.id)) {
            return refuse("map", "would let a retired data directory serve again".into());
        }
        if !self.origin().may_become(next.founding()) {
            return refuse("map", "would change the founding id of the cluster".into());
        }
        if !self.may_change_owners(next) {
            return refuse("map.layout", "changes owners by more than one step".into());
        }
        Ok(())
    }

    /// Whether another map has the same members, apart from their addresses. An address does not change which
    /// replicas a request needs. So a new address makes no new layout, and no request is refused because of it.
    pub(super) fn has_same_members(&self, other: &ClusterMap) -> bool {
        let mine = &self.layout.members;
        let theirs = &other.layout.members;
        let same = |(a, b): (&Member, &Member)| Member { address: b.address.clone(), ..a.clone() } == *b;
        mine.len() == theirs.len() && mine.iter().zip(theirs).all(same)
    }

    /// The share of all partition replicas that `node` owns, from 0 to 1. As long as no node has joined or left, only the
    /// first three owners of each partition are counted (or as many as there are members). The shares of all members add
    /// up to 1, and a node that is no member has 0.
    pub fn ownership(&self, node: NodeId) -> f64 {
        let Some(index) = self.layout.index(node) else { return 0.0 };
        let owners: Vec<u16> = match &self.layout.owners {
            Owners::First(lists) => {
                lists.iter().flat_map(|list| list.iter().take(placement::EXACT)).copied().collect()
            }
            Owners::Tables(tables) => {
                let all = tables.iter().flat_map(|table| &table.partitions);
                all.flat_map(|assignment| &assignment.owners).map(|owner| owner.node).collect()
            }
        };
        let owned = owners.iter().filter(|owner| **owner == index).count();
        owned as f64 / owners.len().max(1) as f64
    }

    /// Checks all invariants of a cluster map.
    pub(super) fn check(&self) -> Result<(), BadMap> {
        let broken = |what: &str| Err(BadMap::Invariant(what.to_string()));
        let members = &self.layout.members;
        check_members(members)?;
        if self.banned.len() > limits::BANNED_MAX || members.iter().any(|m| self.banned.contains(&m.id)) {
            return broken("banned: too many, or a member");
        }
        if self.layout.version.0 == 0 || self.layout.version.0 > self.version.0 {
            return broken("versions: the layout's is 0 or above the map's");
        }
        if let Owners::First(lists) = &self.layout.owners {
            if lists.len() != self.partitions.count() as usize {
                return broken("owners: not one list for each partition");
            }
            for owners in lists {
                let distinct: BTreeSet<&u16> = owners.iter().collect();
                let known = owners.iter().all(|owner| usize::from(*owner) < members.len());
                if owners.len() != list_length(members.len()) || distinct.len() != owners.len() || !known {
                    return broken("owners: too few or many, not distinct, or not members");
                }
            }
        }
        Invalid::check_max("keyspaces", self.counted_keyspaces(), limits::KEYSPACES_MAX, "keyspaces")?;
        let names: BTreeSet<&String> = self.keyspaces.iter().map(|keyspace| &keyspace.name).collect();
        let sorted = self.keyspaces.is_sorted_by(|a, b| a.id < b.id);
        if names.len() < self.keyspaces.len() || !sorted {
            return broken("keyspaces: not sorted by id, or two of one name");
        }
        if self.keyspaces.iter().any(|keyspace| keyspace.id >= self.next_keyspace) {
            return broken("keyspaces: an id that was never given");
        }
        for keyspace in &self.keyspaces {
            keyspace.validate(members.len())?;
        }
        self.check_access()?;
        self.check_notices()?;
        self.check_modes()?;
        self.check_changes()
    }
}

impl NewKeyspace {
    /// The settings of a keyspace with this name and conflict policy. All other settings have their defaults.
    pub fn with_defaults(name: &str, conflicts: Conflicts) -> NewKeyspace {
        NewKeyspace {
            name: name.into(),
            conflicts,
            n: None,
            r: None,
            w: None,
            sloppy: false,
            ttl_ms: None,
            modes: ModesUpdate::default(),
        }
    }

    /// Fills in the defaults for a cluster with this number of nodes, and checks the policy.
    fn resolve(self, id: KeyspaceId, nodes: usize) -> Result<Keyspace, Invalid> {
        // The default number of replicas is at most 3, which fits into a byte.
        let n = self.n.unwrap_or(nodes.min(3) as u8);
        let majority = n / 2 + 1;
        let r = self.r.unwrap_or(majority);
        let w = self.w.unwrap_or(majority);
        let NewKeyspace { name, conflicts, sloppy, ttl_ms, .. } = self;
        let keyspace = Keyspace { id, name, conflicts, n, r, w, sloppy, ttl_ms };
        keyspace.validate(nodes)?;
        Ok(keyspace)
    }
}

#[cfg(test)]
#[path = "layout_tests.rs"]
mod tests;
