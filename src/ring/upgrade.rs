//! Decides when a cluster goes up to the next level (`src/ring/release.rs`), after its nodes have got a newer release.
//!
//! 1. The level rises only when every member of the cluster map runs a release of that level or a later one. An older
//!    release could not read the next cluster map.
//! 2. Every member must be connected at that moment. A member that is away may come back with the release that it had
//!    before.
//! 3. Before that, all members must have run the newer release for a while. So operators have time to try it, and can
//!    still go back. A restart or a broken connection does not begin this time anew, unless the node comes back with
//!    an older release.
//!
//! A new cluster has no data and no release to go back to, so it waits for nobody ([`founding_level`]).
//!
//! Each member runs this machine, but only one of them proposes the map with the new level
//! (`src/node/cluster/upgrades.rs`). If two do, one map wins.

use std::time::Duration;

use super::founding::FIRST_MAP;
use super::layout::ClusterMap;
use super::release::ReleaseLevel;
use crate::types::error::Invalid;
use crate::types::ids::NodeId;
use crate::types::time::Mono;

/// What this node knows about the release of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberLevel {
    /// The member.
    pub node: NodeId,
    /// The level of the release that it ran when it was last connected. `None` if it never was.
    pub level: Option<ReleaseLevel>,
    /// Whether it is connected now.
    pub is_connected: bool,
}

/// What keeps the level of a cluster as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Outlook {
    /// No member runs a release that could do more.
    #[default]
    Newest,
    /// Some members run a newer release, but these do not.
    WaitsFor(Vec<NodeId>),
    /// No member is known to run an older release, but these are not connected.
    Away(Vec<NodeId>),
    /// All members run a newer release. The level rises to this one after the given time.
    RisesIn(ReleaseLevel, Duration),
}

/// The machine of one node.
#[derive(Debug, Clone, Copy, Default)]
pub struct Upgrade {
    /// The greatest level that all members can have, and since when.
    common: Option<(ReleaseLevel, Mono)>,
}

impl Upgrade {
    /// Judges the present state. `cluster` is the level of the cluster map, `members` has all its members, and `settle`
    /// is the time of rule 3. The level may rise when the result is [`Outlook::RisesIn`] with no time left.
    pub fn judge(
        &mut self,
        now: Mono,
        settle: Duration,
        cluster: ReleaseLevel,
        members: &[MemberLevel],
    ) -> Outlook {
        let newest = members.iter().filter_map(|member| member.level).max().unwrap_or(cluster);
        let common = members.iter().map(|member| member.level.unwrap_or(cluster)).min().unwrap_or(cluster);
        if common <= cluster {
            self.common = None;
            let with = |is_it: &dyn Fn(Option<ReleaseLevel>) -> bool| -> Vec<NodeId> {
                members.iter().filter(|member| is_it(member.level)).map(|member| member.node).collect()
            };
            let older = with(&|level| level.is_some_and(|level| level <= cluster));
            return match (newest <= cluster, older.is_empty()) {
                (true, _) => Outlook::Newest,
                (false, false) => Outlook::WaitsFor(older),
                (false, true) => Outlook::Away(with(&|level| level.is_none())),
            };
        }
        let since = self.common.filter(|(level, _)| *level == common).map_or(now, |(_, since)| since);
        self.common = Some((common, since));
        let left = settle.saturating_sub(Duration::from_micros(now.micros_since(since)));
        let away: Vec<NodeId> =
            members.iter().filter(|member| !member.is_connected).map(|member| member.node).collect();
        match away.is_empty() {
            true => Outlook::RisesIn(common, left),
            false => Outlook::Away(away),
        }
    }
}

/// The level at which a new cluster begins: the newest one that all founders have which this node has met. A founder that comes
/// later with an older release is refused, like any other such node.
pub fn founding_level(founders: &[MemberLevel]) -> ReleaseLevel {
    founders.iter().filter_map(|founder| founder.level).min().unwrap_or_default()
}

impl ClusterMap {
    /// Whether no node of an older release may run beside this one (rule 4 of `src/ring/release.rs`). For a node
    /// that is not admitted, the first map says nothing about the level of the cluster.
    pub fn needs_full_stop(&self, is_admitted: bool) -> bool {
        self.level < ReleaseLevel::OLDEST && (is_admitted || self.version > FIRST_MAP)
    }

    /// The next map, which says that the cluster has reached this level.
    pub fn risen_to(&self, level: ReleaseLevel) -> Result<ClusterMap, Invalid> {
        assert!(
            self.level < level && level <= ReleaseLevel::NEWEST,
            "this node could not read the map itself"
        );
        Ok(self.next_version()?.at_level(level))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTLE: Duration = Duration::from_secs(10);

    /// Reads members from a text: the level of each one, `?` if it is unknown, and `-` after it if the member is away.
    fn members(text: &str) -> Vec<MemberLevel> {
        let member = |(word, id): (&str, u64)| MemberLevel {
            node: NodeId(id),
            level: word.trim_end_matches('-').parse().ok().map(ReleaseLevel),
            is_connected: !word.ends_with('-'),
        };
        text.split(' ').zip(1..).map(member).collect()
    }

    fn waits(nodes: &[u64]) -> Outlook {
        Outlook::WaitsFor(nodes.iter().copied().map(NodeId).collect())
    }

    fn away(node: u64) -> Outlook {
        Outlook::Away(vec![NodeId(node)])
    }

    fn rises(level: u32, seconds: u64) -> Outlook {
        Outlook::RisesIn(ReleaseLevel(level), Duration::from_secs(seconds))
    }

    /// Judges one state after the other, each at its second.
    fn check(cluster: u32, story: &[(u64, &str, Outlook)]) {
        let mut upgrade = Upgrade::default();
        for (second, text, expected) in story {
            let now = Mono(1 + second * 1_000_000);
            assert_eq!(
                upgrade.judge(now, SETTLE, ReleaseLevel(cluster), &members(text)),
                *expected,
                "{second}: {text}"
            );
        }
    }

    #[test]
    fn every_member_must_run_the_newer_release() {
        check(
            1,
            &[
                (0, "1 1 1", Outlook::Newest),
                (1, "2 1 1", waits(&[2, 3])),
                (2, "2 2 1", waits(&[3])),
                (3, "2 2 ?-", away(3)),
                (4, "2 2 2", rises(2, 10)),
                (13, "2 2 2", rises(2, 1)),
                (14, "2 2 2", rises(2, 0)),
            ],
        );
        check(2, &[(0, "2 2 2", Outlook::Newest), (1, "2 ?- 2", Outlook::Newest)]);
    }

    #[test]
    fn a_member_that_is_away_may_come_back_with_an_older_release() {
        check(
            1,
            &[
                (0, "2 2 2", rises(2, 10)),
                (20, "2 2 2-", away(3)),
                (21, "2 2 1", waits(&[3])),
                (22, "2 2 2", rises(2, 10)),
            ],
        );
    }

    #[test]
    fn a_new_cluster_begins_at_the_level_of_the_founders_that_have_answered() {
        for (founders, level) in
            [("4 4 4", 4), ("4 4 4 ?-", 4), ("4 3 4 ?-", 3), ("4 4 4 2-", 2), ("4 1 ?-", 1)]
        {
            assert_eq!(founding_level(&members(founders)), ReleaseLevel(level), "{founders}");
        }
    }

    #[test]
    fn a_restart_does_not_begin_the_time_anew() {
        check(1, &[(0, "2 2 2", rises(2, 10)), (6, "2 2- 2", away(2)), (7, "2 2 2", rises(2, 3))]);
    }

    #[test]
    fn the_level_rises_as_far_as_all_members_can_follow() {
        check(1, &[(0, "4 3 3", rises(3, 10)), (5, "4 4 4", rises(4, 10)), (6, "4 4 2", rises(2, 10))]);
    }
}
