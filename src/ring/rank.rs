//! The order of the data directories of one node id. `src/ring/disks.rs` has its rules.

use serde::{Deserialize, Serialize};

use crate::types::ids::{Incarnation, MapVersion};

/// The place of a data directory among all those of its node id. A later directory has a greater rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rank {
    /// The map with which the id has last joined the cluster. 0 for a founder, and for a join below level 16.
    pub joined: MapVersion,
    /// The incarnation with which the directory was first admitted.
    pub born: Incarnation,
}

impl Rank {
    /// The floor of an id about which the cluster map says nothing.
    pub const LEAST: Rank = Rank { joined: MapVersion(0), born: Incarnation(0) };

    /// The rank of a directory that is admitted now, while this is the floor of its id.
    pub fn for_incarnation(self, born: Incarnation) -> Rank {
        Rank { joined: self.joined, born }
    }
}
