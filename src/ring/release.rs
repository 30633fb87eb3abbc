//! The levels of releases: which protocol and which formats a release can use, and which of them a cluster uses.
//!
//! A release that brings a new protocol between nodes, or a new format on disk, has the next *level*. Releases that
//! change neither have the same level.
//!
//! 1. **Two nodes speak the newest protocol that both know.** Each one says in its greeting which levels it
//!    speaks ([`agree`]).
//! 2. **A cluster has a level too, which stands in the cluster map.** What a level [brings](Brings) is used
//!    only from that level on. The first map has level 1. The vote that founds a cluster raises it to the level
//!    of the founders that are there. Later it rises when all members can read what it brings
//!    (`src/ring/upgrade.rs`). It never falls.
//! 3. **A node that does not reach the level of its cluster is refused**, because it could not read the map.
//! 4. **Below [`ReleaseLevel::OLDEST`], a node behaves as at that level.** An older release would not. So in
//!    such a cluster the node speaks only its own protocol, and older releases refuse its data directory.
//!
//! So the nodes can go from the last release to this one, one by one, and back until the level rises. A cluster
//! of a lower level is upgraded by a full stop.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The version of this release, for people.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// How this program was built: cargo's profile, such as `debug`, `release` or `dist`. It ends with `+pgo` after profile-guided
/// optimization, and with `+instrumented` in the program that is trained for it.
pub const BUILD: &str = env!("QUORAL_BUILD");

/// A level. Greater levels belong to later releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReleaseLevel(pub u32);

/// What a node may use only at [`ReleaseLevel::NEWEST`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Brings {
    /// Whether the cluster map notes the histories and streams that may lack their last changes (`src/ring/endings.rs`).
    pub history_gaps: bool,
    /// Whether a quota counts dead rows apart, and its expired values are shrunk (`src/tombstone/shrink.rs`).
    pub dead_row_ceilings: bool,
    /// Whether the cluster map says which data directories are retired (`src/ring/disks.rs`).
    pub disk_floors: bool,
    /// Whether the cluster map says who has not heard of a drop or a revocation (`src/ring/notices.rs`).
    pub notices: bool,
    /// Whether the cluster map notes the keyspaces that grow with the cluster (`src/ring/growth.rs`).
    pub growth: bool,
}

impl ReleaseLevel {
    /// The level of the first releases, and of each first map.
    pub const FIRST: ReleaseLevel = ReleaseLevel(1);
    /// The level of the last release, 0.5.0. It is the oldest that this release speaks.
    pub const OLDEST: ReleaseLevel = ReleaseLevel(15);
    /// The level of this release.
    pub const NEWEST: ReleaseLevel = ReleaseLevel(16);

    /// The level that a message names. Releases of the first level do not name it, which is read as 0.
    pub fn of_wire(level: u32) -> ReleaseLevel {
        ReleaseLevel(level).max(ReleaseLevel::FIRST)
    }

    /// The protocol and the formats of this level.
    pub const fn brings(self) -> Brings {
        let level = self.0;
        Brings {
            history_gaps: level >= 16,
            dead_row_ceilings: level >= 16,
            disk_floors: level >= 16,
            notices: level >= 16,
            growth: level >= 16,
        }
    }
}

impl Default for ReleaseLevel {
    fn default() -> ReleaseLevel {
        ReleaseLevel::FIRST
    }
}

impl fmt::Display for ReleaseLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The levels whose protocol a node speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spoken {
    /// The oldest one.
    pub oldest: ReleaseLevel,
    /// The newest one, which is the level of the node's release.
    pub newest: ReleaseLevel,
}

impl Spoken {
    /// What this release speaks.
    pub const OWN: Spoken = Spoken { oldest: ReleaseLevel::OLDEST, newest: ReleaseLevel::NEWEST };
    /// What this release speaks in a cluster below the oldest level (rule 4).
    pub const ONLY_NEWEST: Spoken = Spoken { oldest: ReleaseLevel::NEWEST, ..Spoken::OWN };
}

/// Why two nodes can't speak with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Disagreement {
    /// The other node can't read the cluster map.
    #[error(
        "the node runs a release of level {theirs}, but its cluster uses the formats of level {cluster}: start the node \
         with a newer release"
    )]
    BelowCluster {
        /// The level of the other node's release.
        theirs: ReleaseLevel,
        /// The level of the cluster.
        cluster: ReleaseLevel,
    },
    /// There is no protocol that both nodes speak.
    #[error(
        "the node speaks the protocols {} to {}, the other node {} to {}. A cluster below format level {} is \
         upgraded by a full stop: see docs/upgrading.md",
        .theirs.oldest, .theirs.newest, .ours.oldest, .ours.newest, ReleaseLevel::OLDEST
    )]
    NothingInCommon {
        /// What the other node speaks.
        theirs: Spoken,
        /// What this node speaks.
        ours: Spoken,
    },
}

/// Returns an error if a release of the level `theirs` can't read the map of a cluster of the level `cluster`.
pub fn check_reads(theirs: ReleaseLevel, cluster: ReleaseLevel) -> Result<(), Disagreement> {
    if theirs < cluster { Err(Disagreement::BelowCluster { theirs, cluster }) } else { Ok(()) }
}

/// Returns an error unless two nodes can speak with each other in a cluster of the level `cluster`.
pub fn agree(ours: Spoken, theirs: Spoken, cluster: ReleaseLevel) -> Result<(), Disagreement> {
    check_reads(theirs.newest, cluster)?;
    if ours.newest.min(theirs.newest) < ours.oldest.max(theirs.oldest) {
        return Err(Disagreement::NothingInCommon { theirs, ours });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spoken(oldest: u32, newest: u32) -> Spoken {
        Spoken { oldest: ReleaseLevel(oldest), newest: ReleaseLevel(newest) }
    }

    #[test]
    fn two_nodes_need_a_protocol_that_both_know() {
        for (ours, theirs, cluster, expected) in [
            (spoken(1, 2), spoken(1, 1), 1, Ok(())),
            (spoken(1, 1), spoken(1, 2), 1, Ok(())),
            (spoken(1, 2), spoken(1, 2), 1, Ok(())),
            (spoken(1, 2), spoken(1, 3), 2, Ok(())),
            (spoken(2, 4), spoken(1, 3), 2, Ok(())),
            (spoken(1, 2), spoken(1, 1), 2, Err(true)),
            (spoken(3, 4), spoken(1, 2), 1, Err(false)),
            (spoken(1, 2), spoken(3, 4), 1, Err(false)),
        ] {
            let found = agree(ours, theirs, ReleaseLevel(cluster));
            let is_below = |why| matches!(why, Disagreement::BelowCluster { .. });
            assert_eq!(found.map_err(is_below), expected, "{ours:?} {theirs:?} {cluster}");
            if cluster == 1 {
                assert_eq!(
                    found.is_ok(),
                    agree(theirs, ours, ReleaseLevel(1)).is_ok(),
                    "both nodes find the same"
                );
            }
        }
    }
}
