//! Remembers what the latest cluster maps have changed, and which nodes proposed them. When the plan of an operator is
//! out of date, the node says why.
//!
//! The number of each proposal names its node: one half is random, and the other half is a hash of the random half, the
//! version and the node. So the map needs no further field, which older releases could not read.
//!
//! Caveat: the history is not stored. A node that was started lately, or that has missed some maps, knows less.

use std::collections::VecDeque;

use super::layout::ClusterMap;
use super::transition::plans::{Departure, StagedChange};
use crate::types::hash;
use crate::types::ids::{MapVersion, NodeId};
use crate::types::policy::Keyspace;

/// How many changes are remembered. A change of the cluster's nodes takes some steps, and each is a map.
const REVISIONS_MAX: usize = 64;
/// How many changes an error names. The first one is the most useful: it has made the plan out of date.
const SHOWN: usize = 3;
/// The random half of a proposal's number.
const RANDOM: u64 = 0xffff_ffff_0000_0000;

/// What this node knows about one new map.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Revision {
    version: MapVersion,
    /// The name of the node that proposed the map. `None` if older maps were missed, because then the changes may be
    /// those of several nodes.
    proposer: Option<String>,
    /// What is different now, in words.
    changes: String,
}

/// What the latest maps have changed.
#[derive(Debug, Default)]
pub struct History {
    revisions: VecDeque<Revision>,
}

impl History {
    /// Notes that the map `after` has taken the place of `before` on this node.
    pub fn note(&mut self, before: &ClusterMap, after: &ClusterMap) {
        if after.is_still(before.version) {
            return;
        }
        let follows = before.version.0.checked_add(1) == Some(after.version.0);
        let mut members = before.layout.members.iter();
        let proposer = members.find(|member| follows && after.is_proposed_by(member.id));
        if self.revisions.len() == REVISIONS_MAX {
            self.revisions.pop_front();
        }
        self.revisions.push_back(Revision {
            version: after.version,
            proposer: proposer.map(|member| member.name.clone()),
            changes: differences(before, after).join(", "),
        });
    }

    /// What has changed since the map with this version, in words. Empty if this node does not know it.
    pub fn since(&self, version: MapVersion) -> String {
        let mut newer: Vec<&Revision> =
            self.revisions.iter().filter(|revision| revision.version > version).collect();
        newer.dedup_by(|next, before| next.changes == before.changes);
        let one = |revision: &&Revision| {
            let Revision { version, proposer, changes } = revision;
            match proposer {
                Some(name) => format!("{name} proposed map {version}: {changes}"),
                None => format!("map {version}: {changes}"),
            }
        };
        newer.iter().take(SHOWN).map(one).collect::<Vec<_>>().join("; ")
    }
}

impl ClusterMap {
    /// The same map, with a number that names its proposer. `random` distinguishes the proposals of one node.
    pub fn proposed_by(self, node: NodeId, random: u64) -> ClusterMap {
        let proposal = random & RANDOM | self.mark_of(node, random);
        ClusterMap { proposal, ..self }
    }

    fn is_proposed_by(&self, node: NodeId) -> bool {
        self.proposal & !RANDOM == self.mark_of(node, self.proposal)
    }

    /// The half of a proposal's number that names the node.
    fn mark_of(&self, node: NodeId, random: u64) -> u64 {
        let mut hasher = hash::Hasher::new();
        for part in [random & RANDOM, self.version.0, node.0] {
            hasher.update(&part.to_be_bytes());
        }
        u32::from_be_bytes(hasher.finish()).into()
    }
}

/// What is different in the later one of two maps, as far as operators care.
fn differences(before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let mut found = Vec::new();
    let moves = before.layout.version != after.layout.version;
    let change = |map: &ClusterMap| map.plans.change.as_ref().map(|change| (change.id, change.is_aborted));
    match (change(before), change(after)) {
        (earlier, Some((id, _))) if earlier.is_none_or(|(earlier, _)| earlier != id) => {
            found.push("the staged changes were committed".to_owned());
        }
        (Some(_), None) => found.push("the change of the nodes has ended".to_owned()),
        (Some((_, false)), Some((_, true))) => found.push("the change of the nodes was aborted".to_owned()),
        _ => {
            if before.plans.staged.iter().any(|one| !after.plans.staged.contains(one)) {
                // If a whole change lies between the two maps, the nodes or their partitions are not the same.
                let what = if moves { "made" } else { "taken back" };
                found.push(format!("staged changes were {what}"));
            }
        }
    }
    let newly_staged = after.plans.staged.iter().filter(|one| !before.plans.staged.contains(one));
    found.extend(newly_staged.map(|one| staged(after, one)));
    found.extend(keyspaces(before, after));
    for member in &after.layout.members {
        if before.member(member.id).is_some_and(|known| known.address != member.address) {
            found.push(format!("{} has a new address", member.name));
        }
    }
    if before.plans.automation.hold != after.plans.automation.hold && change(before) == change(after) {
        found.push("the hold on automatic changes was set or ended".to_owned());
    }
    if before.access != after.access {
        found.push("users or settings of security were changed".to_owned());
    }
    if before.modes.histories.window() != after.modes.histories.window() {
        found.push("the window of histories was changed".to_owned());
    }
    if before.level < after.level {
        found.push(format!("the cluster has reached level {}", after.level));
    }
    if found.is_empty() {
        found.push(if moves { "partitions have moved" } else { "the plan is the same" }.to_owned());
    }
    found
}

/// Says that a change is staged.
pub fn staged(map: &ClusterMap, change: &StagedChange) -> String {
    let name = |node: &NodeId| map.name_of(*node);
    match change {
        StagedChange::Add(member) => format!("{} is staged to join", member.name),
        StagedChange::Leave(node, Departure::Leaves) => format!("{} is staged to leave", name(node)),
        StagedChange::Leave(node, Departure::IsBanned) => format!("{} is staged to be removed", name(node)),
        StagedChange::Replace { old, new } => format!("{} is staged to replace {}", name(new), name(old)),
        StagedChange::Weight(node, weight) => format!("weight {weight} is staged for {}", name(node)),
        StagedChange::Zone(node, zone) => format!("zone {zone} is staged for {}", name(node)),
        StagedChange::Replicas(keyspace, quorum) => {
            let known = map.keyspace_by_id(*keyspace).map_or("", |keyspace| &keyspace.name);
            format!("n = {} is staged for keyspace {known:?}", quorum.n)
        }
    }
}

fn keyspaces(before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let one = |keyspace: &Keyspace, what: &str| format!("keyspace {:?} was {what}", keyspace.name);
    let modes = |map: &ClusterMap, of: &Keyspace| {
        (
            map.modes.feeds.get(&of.id).copied(),
            map.modes.restoring.get(&of.id).cloned(),
            map.modes.indexes.get(&of.id).cloned(),
            map.modes.tables.get(&of.id).cloned(),
            map.modes.histories.open_log(of.id).map(|(id, _)| id),
        )
    };
    let dropped =
        before.keyspaces.iter().filter(|known| !known.is_kept() && after.is_gone_for_clients(known.id));
    let dropped = dropped.map(|keyspace| one(keyspace, "dropped"));
    let others = after.keyspaces.iter().filter_map(|keyspace| match before.keyspace_by_id(keyspace.id) {
        _ if keyspace.is_kept() => None,
        None => Some(one(keyspace, "created")),
        Some(known) if known != keyspace || modes(before, known) != modes(after, known) => {
            Some(one(keyspace, "changed"))
        }
        Some(_) => None,
    });
    dropped.chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::keyspaces::KeyspaceChange;
    use crate::ring::layout::NewKeyspace;
    use crate::ring::samples::{changed, map};
    use crate::ring::transition::staging::ClusterEdit;
    use crate::types::policy::Conflicts;

    /// The map after an edit, proposed by this node.
    fn edited(map: &ClusterMap, edit: ClusterEdit, by: u64) -> ClusterMap {
        let next = map.edited(&edit, None).expect("possible").expect("something changes");
        next.proposed_by(NodeId(by), 0x1234_5678_9abc_def0 << by)
    }

    #[test]
    fn an_operator_learns_who_has_changed_the_plan_and_how() {
        let mut maps = vec![map(4)];
        let edits = [
            (ClusterEdit::Stage(StagedChange::Weight(NodeId(1), 2)), 1),
            (ClusterEdit::Stage(StagedChange::Leave(NodeId(4), Departure::Leaves)), 2),
            (ClusterEdit::Clear, 2),
            (ClusterEdit::Stage(StagedChange::Weight(NodeId(1), 2)), 3),
            (ClusterEdit::Commit(7), 4),
            (ClusterEdit::Abort, 1),
        ];
        for (edit, by) in edits {
            maps.push(edited(&maps[maps.len() - 1], edit, by));
        }
        let mut history = History::default();
        maps.windows(2).for_each(|pair| history.note(&pair[0], &pair[1]));
        assert_eq!(
            history.since(MapVersion(2)),
            "n2 proposed map 3: n4 is staged to leave; n2 proposed map 4: staged changes were taken back; \
             n3 proposed map 5: weight 2 is staged for n1"
        );
        assert_eq!(
            history.since(MapVersion(5)),
            "n4 proposed map 6: the staged changes were committed; n1 proposed map 7: the change of the nodes was aborted"
        );
        assert_eq!(history.since(MapVersion(7)), "");
    }

    #[test]
    fn a_node_that_missed_maps_names_only_what_differs() {
        let first = map(3);
        let new = NewKeyspace::with_defaults("carts", Conflicts::Lww);
        let created = changed(&first, KeyspaceChange::Create(new)).proposed_by(NodeId(2), 1 << 40);
        let staged = edited(&created, ClusterEdit::Stage(StagedChange::Zone(NodeId(3), "z9".into())), 1);
        let mut history = History::default();
        history.note(&first, &staged);
        assert_eq!(
            history.since(MapVersion(1)),
            "map 3: zone z9 is staged for n3, keyspace \"carts\" was created"
        );
        let dropped = changed(&staged, KeyspaceChange::Drop("carts".into()));
        history.note(&staged, &dropped);
        assert_eq!(history.since(MapVersion(3)), "map 4: keyspace \"carts\" was dropped", "an older release");
        for _ in 0..2 * REVISIONS_MAX {
            history.note(&first, &created);
        }
        assert_eq!(history.revisions.len(), REVISIONS_MAX);
    }
}
