//! Adds notices to a cluster map, and ends them, by the rules in `notices.rs`.

use std::collections::BTreeSet;

use super::layout::ClusterMap;
use super::notices::{Confirmed, Group, Notice, Subject, UnheardDrop};
use crate::types::error::Invalid;
use crate::types::ids::NodeId;
use crate::types::policy::Keyspace;

/// Older revocations are forgotten. That hides no member, because one that has missed them has also missed
/// the newer ones.
const REVOCATIONS_MAX: usize = 64;

impl Notice {
    /// What is left of the notice after these confirmations.
    fn after(&self, map: &ClusterMap, confirmed: &Confirmed) -> Notice {
        let is_unaware = |node: &NodeId| {
            map.member(*node).is_some() && confirmed.get(node).is_none_or(|stored| *stored < self.version)
        };
        let rest = |group: &Group| Group {
            nodes: group.nodes.iter().copied().filter(is_unaware).collect(),
            quorum: group.quorum,
        };
        let can_serve = |group: &Group| group.nodes.len() >= usize::from(group.quorum);
        Notice { version: self.version, groups: self.groups.iter().map(rest).filter(can_serve).collect() }
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.groups.iter().flat_map(|group| &group.nodes).copied()
    }
}

impl ClusterMap {
    /// Gives this map, which is not proposed yet, the notice that it drops a keyspace of the map `before`.
    pub(super) fn add_drop_notice(&mut self, before: &ClusterMap, keyspace: &Keyspace) {
        let mut groups = BTreeSet::new();
        for replicas in before.partitions.all().filter_map(|partition| before.replicas(keyspace, partition)) {
            for list in replicas.lists() {
                let quorum = list.quorum.r.min(list.quorum.w);
                groups.insert(Group { nodes: list.nodes.iter().copied().collect(), quorum });
            }
        }
        if keyspace.sloppy {
            groups.insert(self.all_members(keyspace.w));
        }
        self.add_notice(Subject::Drop(keyspace.name.clone()), groups);
    }

    /// Gives this map, which is not proposed yet, the notice of a revocation.
    pub fn add_revocation_notice(&mut self, subject: Subject) {
        self.add_notice(subject, [self.all_members(1)].into());
        let surplus = self.revocations().count() > REVOCATIONS_MAX;
        let oldest = self.revocations().min_by_key(|(_, notice)| notice.version).map(|(of, _)| of.clone());
        if surplus && let Some(oldest) = oldest {
            self.plans.notices.remove(&oldest);
        }
    }

    fn add_notice(&mut self, subject: Subject, groups: BTreeSet<Group>) {
        if self.level.brings().notices {
            self.plans.notices.insert(subject, Notice { version: self.version, groups });
        }
    }

    fn all_members(&self, quorum: u8) -> Group {
        Group { nodes: self.layout.members.iter().map(|member| member.id).collect(), quorum }
    }

    fn revocations(&self) -> impl Iterator<Item = (&Subject, &Notice)> {
        self.plans.notices.iter().filter(|(subject, _)| matches!(subject, Subject::Revocation(_)))
    }

    /// How many drops have a notice.
    pub(super) fn unheard_drops(&self) -> usize {
        self.plans.notices.len() - self.revocations().count()
    }

    /// The members that a notice still waits for after these confirmations. Empty if there is no such notice.
    pub fn awaited(&self, subject: &Subject, confirmed: &Confirmed) -> BTreeSet<NodeId> {
        let Some(notice) = self.plans.notices.get(subject) else { return BTreeSet::new() };
        notice.after(self, confirmed).nodes().collect()
    }

    /// The next map, which records these confirmations. `None` if they tell nothing new.
    pub fn with_confirmations(&self, confirmed: &Confirmed) -> Result<Option<ClusterMap>, Invalid> {
        let mut notices = self.plans.notices.clone();
        for notice in notices.values_mut() {
            *notice = notice.after(self, confirmed);
        }
        notices.retain(|_, notice| !notice.groups.is_empty());
        if notices == self.plans.notices {
            return Ok(None);
        }
        let mut next = self.next_for_upkeep()?;
        next.plans.notices = notices;
        Ok(Some(next))
    }

    /// Fails if the drop of a keyspace with this name waits for members, also after these confirmations.
    pub fn check_drop_heard(&self, name: &str, confirmed: &Confirmed) -> Result<(), UnheardDrop> {
        let awaited = self.awaited(&Subject::Drop(name.to_owned()), confirmed);
        if awaited.is_empty() {
            return Ok(());
        }
        Err(UnheardDrop { name: name.to_owned(), nodes: self.sorted_names(awaited) })
    }

    /// The lines of `status` for the drops that wait.
    pub fn drop_notes(&self) -> Vec<String> {
        let note = |subject: &Subject| match subject {
            Subject::Drop(name) => self.check_drop_heard(name, &Confirmed::new()).err(),
            Subject::Revocation(_) => None,
        };
        self.plans.notices.keys().filter_map(note).map(|unheard| unheard.to_string()).collect()
    }

    /// The line of `status` for the revocations that wait.
    pub fn revocation_note(&self) -> Option<String> {
        let awaited = self.revocations().flat_map(|(subject, _)| self.awaited(subject, &Confirmed::new()));
        let names = self.sorted_names(awaited.collect());
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "A revoked token, user or right may still be accepted by {}. Bring these nodes back to the cluster, or \
             stop and remove them.",
            names.join(", ")
        ))
    }

    fn sorted_names(&self, nodes: BTreeSet<NodeId>) -> Vec<String> {
        let mut names: Vec<String> = nodes.into_iter().map(|node| self.name_of(node)).collect();
        names.sort();
        names
    }

    pub(super) fn check_notices(&self) -> Result<(), Invalid> {
        let is_possible = |notice: &Notice| self.level.brings().notices && notice.version <= self.version;
        if self.plans.notices.values().all(is_possible) {
            return Ok(());
        }
        Err(Invalid::new("notices", "have an impossible version, or need a higher level"))
    }
}

#[cfg(test)]
#[path = "notices_tests.rs"]
mod tests;
