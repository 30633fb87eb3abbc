//! Which requests would fail if a further node or zone were lost. `health --may-stop` and `status` say it.
//!
//! A loss is judged twice by `served.rs`: in the present situation, and with all nodes and links sound. If it harms a keyspace
//! even then, the keyspace has too few replicas or zones. Waiting can't help, so a stop gets only a warning.
//!
//! Caveat: requests that choose their own `r` or `w` are not judged.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::{ClusterMap, Member};
use super::served::{Group, Handicaps, Situation};
use crate::types::ids::{KeyspaceId, NodeId};
use crate::types::policy::Keyspace;
use crate::types::words::some_of;

/// With this many replicas in as many zones, a majority outlasts each single loss.
const ENOUGH: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss<'a> {
    Node(NodeId),
    Zone(&'a str),
}

impl Loss<'_> {
    fn takes(self, member: &Member) -> bool {
        match self {
            Loss::Node(node) => member.id == node,
            Loss::Zone(zone) => member.zone == zone,
        }
    }
}

/// Each pair says that requests of this keyspace succeed now, and would fail after this loss.
type Harms<'a> = BTreeSet<(Loss<'a>, KeyspaceId)>;

/// Whether a node may be stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// No request would fail.
    Safe,
    /// Requests may fail, but waiting would not change that.
    Warning(String),
    /// Requests would fail until something else is mended.
    Harmful(String),
}

/// What the loss of any one node or zone would do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Survival {
    /// No request would fail.
    Survives(String),
    /// Which loss would fail requests, and what to do about it.
    Fragile(String),
    /// Requests fail already, and no loss adds to them.
    Failing,
}

/// The losses of one cluster in one situation.
pub struct Losses<'a> {
    pub map: &'a ClusterMap,
    pub situation: &'a Situation,
}

impl<'a> Losses<'a> {
    /// The nodes through which requests may fare differently. `None` stands for all that have all their links.
    fn entries(&self, situation: &Situation) -> Vec<Option<&'a Member>> {
        let nodes: BTreeSet<NodeId> = situation.cuts.iter().map(|(near, _)| *near).collect();
        nodes.into_iter().filter_map(|node| self.map.member(node)).map(Some).chain([None]).collect()
    }

    /// `of_home` gives the losses that are tried in the partitions of a home replica.
    fn harms_in(&self, situation: &Situation, of_home: impl Fn(&'a Member) -> Loss<'a>) -> Harms<'a> {
        let tables = self.map.layout.owners.to_tables(&self.map.keyspaces);
        let members: BTreeMap<NodeId, &'a Member> =
            self.map.layout.members.iter().map(|of| (of.id, of)).collect();
        let entries = self.entries(situation);
        let mut harms = Harms::new();
        for group in Group::all(self.map, &tables, situation) {
            let mut harmful = BTreeSet::new();
            for partition in self.map.partitions.all() {
                for entry in &entries {
                    let from = entry.map(|member| member.id);
                    let now = group.outcome(partition, from, |_| false);
                    for loss in group.homes(partition).map(|home| of_home(members[&home.id])) {
                        let is_open = !harmful.contains(&loss) && !entry.is_some_and(|own| loss.takes(own));
                        // Fallbacks would answer for all homes of a sloppy keyspace, but without their keys.
                        let up =
                            || group.homes(partition).filter(|home| situation.working.contains_key(&home.id));
                        let takes_all =
                            || now.reads && up().next().is_some() && up().all(|home| loss.takes(home));
                        if is_open
                            && (group.outcome(partition, from, |member| loss.takes(member)) != now
                                || takes_all())
                        {
                            harmful.insert(loss);
                        }
                    }
                }
            }
            // A volume has at least as many replicas as each keyspace whose history it takes. A kept keyspace has no clients.
            for keyspace in
                group.keyspaces.iter().filter(|keyspace| !keyspace.is_volume() && !keyspace.is_kept())
            {
                harms.extend(harmful.iter().map(|loss| (*loss, keyspace.id)));
            }
        }
        harms
    }

    /// Returns the harms that end when all nodes and links are sound again, and those that last.
    fn harms(&self, of_home: impl Fn(&'a Member) -> Loss<'a>) -> (Harms<'a>, Harms<'a>) {
        let all = self.map.layout.members.iter().map(|member| (member.id, Handicaps::default()));
        let sound = Situation::of(all.collect());
        let lasting = self.harms_in(&sound, &of_home);
        let now =
            if *self.situation == sound { Harms::new() } else { self.harms_in(self.situation, &of_home) };
        (&now - &lasting, lasting)
    }

    fn do_requests_fail(&self) -> bool {
        let tables = self.map.layout.owners.to_tables(&self.map.keyspaces);
        let entries = self.entries(self.situation);
        let fails = |group: &Group<'_>, partition| {
            let mut outcomes =
                entries.iter().map(|entry| group.outcome(partition, entry.map(|own| own.id), |_| false));
            outcomes.any(|outcome| !outcome.reads || !outcome.writes)
        };
        let groups = Group::all(self.map, &tables, self.situation);
        let mut of_clients = groups.iter().filter(|group| !group.keyspaces.iter().all(|of| of.is_kept()));
        of_clients.any(|group| self.map.partitions.all().any(|partition| fails(group, partition)))
    }

    /// `silent` has the members that count as working, although they have not said what they can do.
    pub fn stop(&self, node: NodeId, silent: &[NodeId]) -> Stop {
        let (passing, lasting) = self.harms(|_| Loss::Node(node));
        if !passing.is_empty() {
            Stop::Harmful(self.passing_text(&passing))
        } else if !lasting.is_empty() {
            Stop::Warning(self.lasting_text(&lasting))
        } else if self.do_requests_fail() {
            Stop::Warning(format!("some requests fail already: {}", self.remedies()))
        } else if !silent.is_empty() {
            let name = self.map.name_of(node);
            Stop::Warning(format!(
                "{name} does not reach {}, so it can't tell",
                self.names(silent.iter().copied())
            ))
        } else {
            Stop::Safe
        }
    }

    /// Whether the cluster survives the loss of any one node or zone. If both would be fatal, the result names the node.
    pub fn survival(&self) -> Survival {
        let zones: BTreeSet<&str> = self.map.layout.members.iter().map(|member| &*member.zone).collect();
        let mut harms = vec![self.harms(|home| Loss::Node(home.id))];
        if zones.len() > 1 {
            harms.push(self.harms(|home| Loss::Zone(&home.zone)));
        }
        for (passing, lasting) in harms {
            if !passing.is_empty() {
                return Survival::Fragile(self.passing_text(&passing));
            }
            if !lasting.is_empty() {
                return Survival::Fragile(self.lasting_text(&lasting));
            }
        }
        if self.do_requests_fail() {
            return Survival::Failing;
        }
        let or_zone = if zones.len() > 1 { " or zone" } else { "" };
        Survival::Survives(format!("the cluster survives the loss of any one node{or_zone}"))
    }

    fn names(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        some_of(nodes.map(|node| self.map.name_of(node)).collect())
    }

    fn keyspaces(&self, harms: &Harms<'_>) -> Vec<&'a Keyspace> {
        let ids: BTreeSet<KeyspaceId> = harms.iter().map(|(_, keyspace)| *keyspace).collect();
        ids.into_iter().filter_map(|id| self.map.keyspace_by_id(id)).collect()
    }

    fn harm_text(&self, harms: &Harms<'_>) -> String {
        let name = |(loss, _): &(Loss<'_>, KeyspaceId)| match loss {
            Loss::Node(node) => self.map.name_of(*node),
            Loss::Zone(zone) => format!("zone {zone}"),
        };
        let losses: BTreeSet<String> = harms.iter().map(name).collect();
        let any = if losses.len() > 1 { "any one of " } else { "" };
        let keyspaces = Vec::from_iter(self.keyspaces(harms).iter().map(|keyspace| keyspace.name.clone()));
        let noun = if keyspaces.len() > 1 { "keyspaces" } else { "keyspace" };
        format!(
            "without {any}{}, requests would fail in {noun} {}",
            some_of(Vec::from_iter(losses)),
            some_of(keyspaces)
        )
    }

    fn passing_text(&self, harms: &Harms<'_>) -> String {
        format!("{}: first {}", self.harm_text(harms), self.remedies())
    }

    /// `harms` must not be empty. The advice is for the first of their keyspaces.
    fn lasting_text(&self, harms: &Harms<'_>) -> String {
        let keyspace @ Keyspace { name, n, .. } = self.keyspaces(harms)[0];
        let majority = n / 2 + 1;
        let nodes = self.map.layout.members.len();
        let by_hand = format!("run `quoral cluster replicas {name} {ENOUGH}`, and commit the plan");
        let raise = if nodes >= ENOUGH {
            by_hand
        } else if self.map.lacks_default_replicas(keyspace) {
            format!("grow to {ENOUGH} nodes, which gives it {ENOUGH} replicas")
        } else {
            format!("grow to {ENOUGH} nodes, {by_hand}")
        };
        let advice = match (harms.first(), usize::from(*n)) {
            _ if self.map.plans.change.is_some() => "Look again when the cluster change has ended".to_owned(),
            (Some((Loss::Zone(_), _)), _) => {
                let odd = if n % 2 == 0 { ", and use an odd number of replicas" } else { "" };
                format!("Spread the nodes over at least {ENOUGH} zones with `quoral cluster zone`{odd}")
            }
            (_, 1) => format!("Keyspace {name} has one replica, so a lost disk loses data: {raise}"),
            (_, ..ENOUGH) => format!("Keyspace {name} needs both its replicas: {raise}"),
            _ => format!(
                "Keyspace {name} needs all its replicas: run `quoral keyspace update {name} --r {majority} --w {majority}`"
            ),
        };
        format!("{}. {advice}", self.harm_text(harms))
    }

    /// What makes the situation sound.
    fn remedies(&self) -> String {
        let Situation { working, cuts } = self.situation;
        let step = |what: &str, is_it: fn(Option<&Handicaps>) -> bool| {
            let nodes = self.map.layout.members.iter().map(|member| member.id);
            let names = self.names(nodes.filter(|node| is_it(working.get(node))));
            (!names.is_empty()).then(|| format!("{what} {names}"))
        };
        let link = |(near, far): &(NodeId, NodeId)| {
            format!("{} to {}", self.map.name_of(*near), self.map.name_of(*far))
        };
        let steps = [
            step("bring back", |of| of.is_none()),
            step("make room on", |of| of.is_some_and(|of| of.is_disk_full)),
            step("await or heal the data of", |of| of.is_some_and(|of| !of.gaps.is_empty())),
            (!cuts.is_empty())
                .then(|| format!("mend the link from {}", some_of(cuts.iter().map(link).collect()))),
        ];
        Vec::from_iter(steps.into_iter().flatten()).join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples;

    /// Each character is a node: `+` is sound, `f` has a full disk, and `-` is away.
    fn situation(nodes: &str, cuts: &[(u64, u64)]) -> Situation {
        let node = |(state, id)| {
            (state != '-')
                .then(|| (NodeId(id), Handicaps { is_disk_full: state == 'f', ..Handicaps::default() }))
        };
        let cuts = cuts.iter().map(|(near, far)| (NodeId(*near), NodeId(*far))).collect();
        Situation { working: nodes.chars().zip(1..).filter_map(node).collect(), cuts }
    }

    fn stop_first(map: &ClusterMap, nodes: &str, cuts: &[(u64, u64)]) -> Stop {
        Losses { map, situation: &situation(nodes, cuts) }.stop(NodeId(1), &[])
    }

    fn weakness(map: &ClusterMap, nodes: &str) -> String {
        match (Losses { map, situation: &situation(nodes, &[]) }).survival() {
            Survival::Fragile(text) => text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_stop_is_harmful_while_the_others_lack_a_quorum() {
        let map = samples::map(3);
        let harmful = |first: &str| {
            Stop::Harmful(format!("without n1, requests would fail in keyspace default: first {first}"))
        };
        assert_eq!(stop_first(&map, "+++", &[]), Stop::Safe);
        assert_eq!(stop_first(&map, "++-", &[]), harmful("bring back n3"));
        assert_eq!(stop_first(&map, "+f+", &[]), harmful("make room on n2"));
        assert_eq!(stop_first(&map, "+++", &[(2, 3)]), harmful("mend the link from n2 to n3"));
    }

    #[test]
    fn a_node_may_be_stopped_for_its_own_faults() {
        let map = samples::map(3);
        assert_eq!(stop_first(&map, "f++", &[]), Stop::Safe);
        assert_eq!(stop_first(&map, "+++", &[(1, 2), (2, 1)]), Stop::Safe);
        let unknown =
            Losses { map: &map, situation: &situation("+++", &[(1, 2)]) }.stop(NodeId(1), &[NodeId(2)]);
        assert_eq!(unknown, Stop::Warning("n1 does not reach n2, so it can't tell".into()));
        let failing = Stop::Warning("some requests fail already: bring back n2, n3".into());
        assert_eq!(stop_first(&map, "+--", &[]), failing);
    }

    #[test]
    fn a_stop_gets_only_a_warning_if_waiting_cannot_help() {
        let mut map = samples::map(3);
        map.keyspaces[0].w = 3;
        let Stop::Warning(text) = stop_first(&map, "+++", &[]) else { panic!("no warning") };
        assert!(text.contains("`quoral keyspace update default --r 2 --w 2`"), "{text}");
    }

    #[test]
    fn a_cluster_that_has_grown_from_one_node_is_told_to_raise_n() {
        let mut grown = ClusterMap { keyspaces: samples::map(1).keyspaces, ..samples::map(3) };
        let advice = "without any one of n1, n2, n3, requests would fail in keyspace default. Keyspace default has one replica, so a lost \
                      disk loses data: run `quoral cluster replicas default 3`, and commit the plan";
        assert_eq!(weakness(&grown, "+++"), advice);
        assert!(weakness(&samples::map(1), "+").contains("grow to 3 nodes, run"));
        let unchosen = samples::map(1).at_level(crate::ring::release::ReleaseLevel::NEWEST);
        assert!(weakness(&unchosen, "+").ends_with("grow to 3 nodes, which gives it 3 replicas"));
        grown.keyspaces[0].sloppy = true;
        assert_eq!(weakness(&grown, "+++"), advice);
        grown.keyspaces[0].name = "@dropped-1-carts".into();
        grown.keyspaces[0].sloppy = false;
        assert_eq!(stop_first(&grown, "++-", &[]), Stop::Safe);
    }

    #[test]
    fn the_last_home_of_a_sloppy_key_is_needed() {
        let mut map = samples::map(5);
        map.keyspaces[0].sloppy = true;
        assert!(weakness(&map, "+++--").ends_with("first bring back n4, n5"));
    }

    #[test]
    fn the_next_loss_is_named() {
        let mut map = samples::map(3);
        map.layout.members.iter_mut().for_each(|member| member.zone = "default".into());
        let survival = |map: &ClusterMap, nodes| Losses { map, situation: &situation(nodes, &[]) }.survival();
        assert_eq!(
            survival(&map, "+++"),
            Survival::Survives("the cluster survives the loss of any one node".into())
        );
        assert_eq!(survival(&map, "+--"), Survival::Failing);
        assert_eq!(
            weakness(&map, "++-"),
            "without any one of n1, n2, requests would fail in keyspace default: first bring back n3"
        );
        map.layout.members[2].zone = "b".into();
        assert!(
            weakness(&map, "+++")
                .starts_with("without zone default, requests would fail in keyspace default. Spread")
        );
        map.layout.members[1].zone = "a".into();
        assert!(matches!(survival(&map, "+++"), Survival::Survives(text) if text.ends_with("node or zone")));
    }
}
