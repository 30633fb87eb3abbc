//! Checks a keyspace that is created, changed and dropped again and again under one name. The time from a
//! creation to the drop is one *life*, and each life is judged separately.
//!
//! At every tick the map of each node is checked for this keyspace. So an operation surely belongs to one
//! life if its node knew this life before the operation began, and no node knew of the end of the life before
//! the operation was over. Of all other operations the reads are ignored, and the writes may belong to any
//! life. The operations of a life are judged like those of any keyspace. There a value of an earlier life
//! counts as a value that nobody wrote.

use std::collections::BTreeMap;

use quoral::ring::layout::ClusterMap;
use quoral::types::ids::{KeyspaceId, MapVersion};

use super::{Finding, check_with};
use crate::history::{Change, ChangeKind, Op, Outcome, Seq, Space};
use crate::upkeep::Upkeep;

/// The name of this keyspace.
pub const NAME: &str = "reborn";

/// What a node's map says about the keyspace, from one tick on.
#[derive(Debug, Clone, Copy)]
struct Known {
    /// The last event before the tick, and the last one in it.
    from: Seq,
    by: Seq,
    node: usize,
    version: MapVersion,
    life: Option<KeyspaceId>,
}

/// All lives in a run.
struct Lives {
    /// The life in each version of the cluster map, if any.
    of_version: BTreeMap<MapVersion, Option<MapVersion>>,
    /// The earliest event at which each life may have been over.
    over: BTreeMap<MapVersion, Seq>,
}

/// Records which life each node knows.
#[derive(Debug, Default)]
pub struct LifeWatch {
    before: Seq,
    versions: BTreeMap<usize, MapVersion>,
    known: Vec<Known>,
}

impl LifeWatch {
    /// Looks at all nodes after a tick. `seq` is the position of the latest event.
    pub fn look(&mut self, seq: Seq, maps: &[(usize, MapVersion, Option<KeyspaceId>)]) {
        for (node, version, life) in maps {
            if self.versions.insert(*node, *version) != Some(*version) {
                let from = self.before;
                let by = seq;
                self.known.push(Known { from, by, node: *node, version: *version, life: *life });
            }
        }
        self.before = seq;
    }

    /// All lives. A life is named by the first version of the cluster map that has it, because a bug could
    /// give an id twice.
    fn lives(&self) -> Lives {
        let versions: BTreeMap<MapVersion, Option<KeyspaceId>> =
            self.known.iter().map(|known| (known.version, known.life)).collect();
        let mut of_version = BTreeMap::new();
        let mut before = None::<(MapVersion, KeyspaceId)>;
        for (version, id) in versions {
            before = id.map(|id| before.filter(|(_, same)| *same == id).unwrap_or((version, id)));
            of_version.insert(version, before.map(|(first, _)| first));
        }
        let over = |life: MapVersion| {
            let ends = |known: &&Known| known.version > life && of_version[&known.version] != Some(life);
            self.known.iter().filter(ends).map(|known| known.from).min().unwrap_or(Seq::MAX)
        };
        let over = of_version.values().flatten().map(|life| (*life, over(*life))).collect();
        Lives { of_version, over }
    }

    /// The life to which an operation surely belongs.
    fn sure(&self, lives: &Lives, op: &Op) -> Option<MapVersion> {
        let knew = self.known.iter().filter(|known| known.node == op.node && known.by < op.begin);
        let life = lives.of_version[&knew.map(|known| known.version).max()?]?;
        (op.end <= lives.over[&life]).then_some(life)
    }

    /// What is wrong within each life. All `ops` must be for this keyspace.
    pub fn check(&self, ops: &[Op], upkeep: &Upkeep) -> Vec<Finding> {
        let lives = self.lives();
        let placed: Vec<(Option<MapVersion>, &Op)> =
            ops.iter().map(|op| (self.sure(&lives, op), op)).collect();
        let mut wrong = Vec::new();
        for life in lives.over.keys() {
            let of_life = placed.iter().filter_map(|(sure, op)| match sure {
                Some(sure) => (sure == life).then(|| (*op).clone()),
                None if !op.may_have_written() => None,
                None => {
                    let outcome = Outcome::Unknown("the life is not known".into());
                    Some(Op { outcome, end: Seq::MAX, ..(*op).clone() })
                }
            });
            wrong.extend(check_with(&of_life.collect::<Vec<_>>(), upkeep));
        }
        wrong
    }

    /// The number of lives, and the number of operations that surely belong to one.
    pub fn count(&self, ops: &[Op]) -> (usize, usize) {
        let lives = self.lives();
        (lives.over.len(), ops.iter().filter(|op| self.sure(&lives, op).is_some()).count())
    }
}

/// F23: the newest cluster map has what the changes of the keyspace reported.
pub fn f23_changes(map: &ClusterMap, changes: &[Change], space: &Space) -> Vec<Finding> {
    let mut wrong = Vec::new();
    let mut find = |what: &str, change: &Change| {
        wrong.push(Finding::new(
            "F23",
            format!("{what}: {change:?}, and the map has {:?}", map.keyspace(NAME)),
        ));
    };
    for change in changes {
        let Some(id) = change.done.map(KeyspaceId) else { continue };
        match change.kind {
            ChangeKind::Drop if !map.has_dropped(id) => {
                find("a dropped keyspace is still in the map", change)
            }
            ChangeKind::Create | ChangeKind::Update(..)
                if map.keyspace_by_id(id).is_none() && !map.has_dropped(id) =>
            {
                find("a created keyspace is not in the map", change);
            }
            _ => {}
        }
    }
    let Some(now) = map.keyspace(NAME) else { return wrong };
    // The changes of the present life that succeeded.
    let of_this = |change: &&Change| change.done == Some(now.id.0);
    let said: Vec<&Change> = changes.iter().filter(of_this).collect();
    let quorums = |change: &Change| match change.kind {
        ChangeKind::Update(r, w) => Some((r, w)),
        ChangeKind::Create => Some((space.r, space.w)),
        ChangeKind::Drop => None,
    };
    let replaced = |change: &Change| {
        said.iter().any(|later| matches!(later.kind, ChangeKind::Update(..)) && change.end < later.begin)
    };
    let may_stand = |change: &&Change| {
        let unknown = change.end == Seq::MAX;
        (unknown || of_this(change)) && !replaced(change) && quorums(change) == Some((now.r, now.w))
    };
    // The client that created the keyspace may not have got an answer.
    let untold = !said.iter().any(|change| matches!(change.kind, ChangeKind::Update(..)))
        && (now.r, now.w) == (space.r, space.w);
    if !untold && !changes.iter().any(|change| may_stand(&change)) {
        let text = format!("no client asked for {NAME} as the map has it: {now:?}");
        wrong.push(Finding::new("F23", text));
    }
    wrong
}
