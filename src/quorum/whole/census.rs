//! Decides from the notes of the ledger's replicas whether a backup has caught up with all transactions (rules 2 to 5 of `mod.rs`).
//!
//! The backup keeps this machine as a cursor between its calls, so any node can go on.
//!
//! Invariant: each node that still counts has noted all its votes since before the backup's first read.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::notes::{NotesId, bytes_of};
use crate::machine::Machine;
use crate::quorum::transaction::ledger::Participant;
use crate::ring::layout::ClusterMap;
use crate::ring::ledger::LEDGER;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, MapVersion, NodeId};
use crate::types::limits::{CATCH_UP_BYTES, FEED_CURSOR_BYTES};
use crate::types::time::Mono;
use crate::version::codec;

const MARKER: u8 = b'W';

/// The owners of the ledger by one cluster map.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Voters {
    pub ledger: KeyspaceId,
    /// The greatest epoch of its partitions. It grows with each change of their owners.
    pub epoch: MapVersion,
    /// Each list of owners that some partition has.
    pub lists: BTreeSet<Vec<NodeId>>,
}

/// The answer of one node. Nodes send this type to each other.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Noted {
    /// That of the node's [`Voters`].
    pub epoch: MapVersion,
    pub keys: Vec<Participant>,
}

/// The nodes were asked after the backup's last read had ended. Those that are missing here have not answered, and `None` says
/// that a node has no notes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    pub voters: Voters,
    pub answers: BTreeMap<NodeId, Option<Noted>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// There are new keys, or too few nodes have answered.
    Behind,
    /// The backup is whole if it has read the keys of all earlier rounds.
    Quiet,
    /// No later round can be quiet.
    Lost,
}

/// Each round has one effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The backup must read these keys again.
    pub keys: BTreeSet<Participant>,
    pub verdict: Verdict,
}

/// What one backup has heard.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Census {
    pub id: NotesId,
    /// That of the voters in the first round. `None` before it, and for a backup that began without a ledger.
    pub epoch: Option<MapVersion>,
    /// The nodes that count, each with the number of its keys that the backup has got.
    pub positions: BTreeMap<NodeId, u64>,
}

impl Voters {
    /// `None` if the cluster has never run a transaction.
    pub fn of(map: &ClusterMap) -> Option<Voters> {
        let ledger = map.keyspace(LEDGER)?;
        let mut voters = Voters { ledger: ledger.id, epoch: MapVersion(0), lists: BTreeSet::new() };
        for replicas in map.partitions.all().filter_map(|partition| map.replicas(ledger, partition)) {
            voters.epoch = voters.epoch.max(replicas.version.epoch);
            voters.lists.extend(replicas.lists().map(|list| list.nodes.to_vec()));
        }
        Some(voters)
    }

    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.lists.iter().flatten().copied().collect()
    }

    fn have_majorities(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        self.lists.iter().all(|list| 2 * list.iter().filter(|node| counts(node)).count() > list.len())
    }
}

impl Census {
    /// The first round must have the answers to `Order::Begin`, and end before the backup reads anything.
    pub fn new(id: NotesId) -> Census {
        Census { id, epoch: None, positions: BTreeMap::new() }
    }

    /// The bytes end with a checksum.
    pub fn encode(&self) -> Bytes {
        codec::sealed_context(codec::encode(MARKER, self)).into()
    }

    /// Anyone can make a cursor, so the caller must not let it widen what is read.
    pub fn decode(bytes: &[u8]) -> Result<Census, Invalid> {
        Invalid::check_max("cursor", bytes.len(), FEED_CURSOR_BYTES, "bytes")?;
        let decoded = codec::decode_with_checksum("cursor of a backup", MARKER, bytes);
        let census: Census = decoded.map_err(|bad| Invalid::new("cursor", format!("is {bad}")))?;
        if census.epoch.is_none() && !census.positions.is_empty() {
            return Err(Invalid::new("cursor", "names nodes, but no owners"));
        }
        Ok(census)
    }
}

impl Machine for Census {
    type Event = Round;
    type Effect = Finding;

    fn step(&mut self, _: Mono, Round { voters, answers }: Round, effects: &mut Vec<Finding>) {
        if self.epoch.is_none() {
            self.epoch = Some(voters.epoch);
            self.positions = answers.keys().map(|node| (*node, 0)).collect();
        }
        let mut keys = BTreeSet::new();
        let mut bytes = 0;
        let mut quiet = BTreeSet::new();
        for (node, answer) in answers {
            let Some(position) = self.positions.get_mut(&node) else { continue };
            match answer.filter(|noted| Some(noted.epoch) == self.epoch) {
                None => drop(self.positions.remove(&node)),
                Some(noted) if noted.keys.is_empty() => drop(quiet.insert(node)),
                // The node lists them again in the next round.
                Some(_) if bytes >= CATCH_UP_BYTES => {}
                Some(noted) => {
                    *position = position.saturating_add(noted.keys.len() as u64);
                    bytes += noted.keys.iter().map(bytes_of).sum::<usize>();
                    keys.extend(noted.keys);
                }
            }
        }
        let has_same_owners = self.epoch == Some(voters.epoch);
        let verdict = if !has_same_owners || !voters.have_majorities(|node| self.positions.contains_key(node))
        {
            Verdict::Lost
        } else if voters.have_majorities(|node| quiet.contains(node)) {
            Verdict::Quiet
        } else {
            Verdict::Behind
        };
        effects.push(Finding { keys, verdict });
    }

    fn check_invariants(&self) {
        assert!(
            self.epoch.is_some() || self.positions.is_empty(),
            "a node counts whose notes have not begun"
        );
    }
}
