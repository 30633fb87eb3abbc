//! Decides which data directory of a node id is the present one.
//!
//! **The rule: of all directories of one id, only the one with the greatest [`Rank`] serves.** Each other one
//! is *retired*, for good. It lacks later writes and votes, and it may have keys that were deleted since.
//!
//! 1. A directory gets its rank when it is first admitted, and keeps it. So no restart, crash or clock can
//!    lift a retired directory above its successor.
//! 2. Each node stores the directory that it has last accepted for each id, before it answers the greeting.
//!    It refuses all that don't rank above that one. An empty directory is admitted only when more than half
//!    of the other nodes have stored it (`src/ring/joining.rs`), so the old one finds no majority again. Such a
//!    refusal stops no running process, because the empty directory may never be admitted.
//! 3. An empty directory has no rank yet. If a wrong clock would give it too low a rank, it is told to begin
//!    a later incarnation. Then it greets all nodes again, because those that have stored it have too low a rank.
//! 4. The cluster map has a *floor* for each id, and no directory below it is accepted. A directory that has
//!    replaced another one raises the floor to its own rank. That tells the nodes that were away, those that
//!    join later or lose their own disks, and the retired process itself, which stops.
//! 5. A join raises the floor above all directories that the id had before it left.
//! 6. A copy of a directory has its rank. It is refused if it has fewer starts than the known one. If it was
//!    made after the last start, its clock is older than what the node has reported since. Then it must begin
//!    a new incarnation, so that it never gives one name to two versions, and it is refilled.
//!
//! Both ends of a link judge each other by these rules (`src/node/peers/disks.rs`), and hints travel only
//! over links. In gossip, two processes of one id compare their [`Claim`]s.
//!
//! Caveat: a node that the successor has never reached learns of it only with the map. Until then it may
//! count the retired process in a quorum, if that process has not met a node that knows better either.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use super::layout::ClusterMap;
pub use super::rank::Rank;
use crate::types::ids::{DiskId, Incarnation, MapVersion, NodeId};

/// The data directory of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    disk: DiskId,
    /// Until the directory is admitted, this is the floor of its id.
    rank: Rank,
    is_admitted: bool,
}

impl Claim {
    /// `rank` is `None` until the directory is admitted.
    pub fn new(disk: DiskId, rank: Option<Rank>, floor: Rank) -> Claim {
        Claim { disk, rank: rank.unwrap_or(floor), is_admitted: rank.is_some() }
    }

    /// Which of two live processes of one id stays in gossip. An empty directory stops only a process below the floor,
    /// because a copied configuration file looks the same as a lost disk. Two copies are equal.
    pub fn compare(&self, other: &Claim) -> Ordering {
        if self.disk == other.disk {
            return Ordering::Equal;
        }
        (self.rank, self.is_admitted).cmp(&(other.rank, other.is_admitted))
    }
}

/// What a process says about its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Greeting {
    pub disk: DiskId,
    /// The first part of its rank. An empty directory has it from its map, which may be newer than that of the
    /// node that judges it.
    pub joined: MapVersion,
    /// The second part. `None` until the directory is admitted, and from a release below level 16.
    pub born: Option<Incarnation>,
    pub incarnation: Incarnation,
    /// Whether this incarnation has begun in this process, or was not admitted yet.
    pub is_new: bool,
    /// How often the node was started on the directory.
    pub starts: u64,
    /// A hash of the random number of this start.
    pub nonce: u64,
}

impl Greeting {
    /// Whether the directory has never served.
    pub fn is_empty(&self) -> bool {
        self.born.is_none() && self.is_new
    }
}

/// What a node stores about the data directory of another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
pub struct KnownDisk {
    pub disk: DiskId,
    /// Two starts with the same count and different nonces were made on two copies.
    pub starts: u64,
    pub nonce: u64,
    pub incarnation: Incarnation,
    /// Whether it has replaced another directory of the same node, or has lost data.
    pub replaced: bool,
    pub rank: Rank,
}

impl KnownDisk {
    /// The stored form. Older releases read its beginning, and ignore the rest.
    pub fn encode(&self) -> Vec<u8> {
        // A Vec grows as needed, and numbers can always be serialized.
        postcard::to_stdvec(self).expect("a Vec takes it")
    }

    /// Older releases have stored no rank, and the first ones no incarnation either.
    pub fn decode(body: &[u8]) -> postcard::Result<KnownDisk> {
        let ((disk, starts, nonce), rest) = postcard::take_from_bytes(body)?;
        let ((incarnation, replaced), rest) = match rest {
            [] => ((Incarnation(0), false), rest),
            _ => postcard::take_from_bytes(rest)?,
        };
        let rank = match rest {
            [] => Rank::LEAST.for_incarnation(incarnation),
            _ => postcard::from_bytes(rest)?,
        };
        Ok(KnownDisk { disk, starts, nonce, incarnation, replaced, rank })
    }

    /// Whether this directory is retired, at a node that has this floor and has last accepted `latest`.
    pub fn is_retired(&self, floor: Rank, latest: Option<&KnownDisk>) -> bool {
        self.rank < floor || latest.is_some_and(|latest| latest.disk != self.disk && latest.rank >= self.rank)
    }
}

/// What a node does with a greeting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It accepts the process, which it knows already.
    Known(KnownDisk),
    /// It stores this, and then accepts the process.
    Take(KnownDisk),
    /// The directory is a copy from before the last start that is known.
    Copy,
    /// The directory is a copy from after that start. It needs an incarnation above this one.
    WentBack(Incarnation),
    /// The directory is empty, and needs an incarnation above this one.
    TooEarly(Incarnation),
    /// This node has accepted a later directory.
    Displaced,
    /// The directory is below the floor.
    Retired,
}

/// Judges a greeting by the directory that was last accepted for its id, and by the floor of that id.
/// `went_back` says that the clock on the disk is older than one that the node has reported.
pub fn judge(known: Option<KnownDisk>, floor: Rank, greeting: &Greeting, went_back: bool) -> Verdict {
    let Greeting { disk, incarnation, is_new, starts, nonce, joined, born } = *greeting;
    let present = known.map_or(floor, |known| known.rank.max(floor));
    let rank = match born {
        Some(born) => Rank { joined, born },
        None => Rank { joined: joined.max(present.joined), born: incarnation },
    };
    let seen = KnownDisk { disk, starts, nonce, incarnation, replaced: false, rank };
    let predecessor = known.filter(|known| known.disk != disk);
    // The names of versions contain the incarnation, so the empty directory must also be above the last one.
    let would_reuse_names = predecessor.is_some_and(|old| incarnation <= old.incarnation);
    let is_retired = seen.is_retired(floor, known.as_ref());
    if greeting.is_empty() && (is_retired || would_reuse_names) {
        return Verdict::TooEarly(predecessor.map_or(present.born, |old| old.incarnation.max(present.born)));
    }
    if is_retired {
        return if rank < floor { Verdict::Retired } else { Verdict::Displaced };
    }
    match known {
        None => Verdict::Take(seen),
        Some(known) if known.disk == disk => judge_start(known, seen, is_new, went_back),
        Some(_) => Verdict::Take(KnownDisk { replaced: true, ..seen }),
    }
}

/// Rule 6.
fn judge_start(known: KnownDisk, seen: KnownDisk, is_new: bool, went_back: bool) -> Verdict {
    let is_same_start = (known.starts, known.nonce) == (seen.starts, seen.nonce);
    if is_same_start && known.incarnation == seen.incarnation {
        return Verdict::Known(KnownDisk { replaced: known.replaced, ..seen });
    }
    // Another node may have asked for a new incarnation since the last greeting.
    let is_renewed = is_new && seen.incarnation > known.incarnation;
    if known.starts >= seen.starts && !(is_same_start && is_renewed) {
        return Verdict::Copy;
    }
    if went_back && !is_renewed {
        return Verdict::WentBack(known.incarnation);
    }
    Verdict::Take(KnownDisk { replaced: known.replaced || is_renewed, ..seen })
}

impl ClusterMap {
    /// The least rank with which a data directory of this node may serve.
    pub fn floor(&self, node: NodeId) -> Rank {
        self.plans.floors.get(&node).copied().unwrap_or(Rank::LEAST)
    }

    /// Whether [`ClusterMap::raise_floor`] would change this map.
    pub fn can_raise_floor(&self, node: NodeId, to: Rank) -> bool {
        self.level.brings().disk_floors && self.member(node).is_some() && self.floor(node) < to
    }

    /// Retires all data directories of a member that rank below `to`, if the level of the cluster allows that.
    pub fn raise_floor(&mut self, node: NodeId, to: Rank) {
        if self.can_raise_floor(node, to) {
            self.plans.floors.insert(node, to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stored_form_of_a_known_disk_is_read() {
        let rank = Rank { joined: MapVersion(5), born: Incarnation(6) };
        let known = KnownDisk {
            disk: DiskId(7),
            starts: 3,
            nonce: 9,
            incarnation: Incarnation(8),
            replaced: true,
            rank,
        };
        let bytes = [7, 3, 9, 8, 1, 5, 6];
        assert_eq!(known.encode(), bytes);
        assert_eq!(KnownDisk::decode(&bytes), Ok(known));
        let unranked = KnownDisk { rank: Rank::LEAST.for_incarnation(Incarnation(8)), ..known };
        assert_eq!(KnownDisk::decode(&bytes[..5]), Ok(unranked));
        let first = KnownDisk { incarnation: Incarnation(0), replaced: false, rank: Rank::LEAST, ..known };
        assert_eq!(KnownDisk::decode(&bytes[..3]), Ok(first));
        assert!([1, 4, 6].iter().all(|length| KnownDisk::decode(&bytes[..*length]).is_err()));
    }
}
