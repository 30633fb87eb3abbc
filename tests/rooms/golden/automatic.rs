//! The words of the scripts for `src/ring/automatic.rs`.
//!
//! `automatic nodes=4` begins with a zone for each node, three replicas, and 30 seconds to gather. `> join`, `> leave` and `> zone` are
//! requests, and `> weight` is staged by a person. `> judge` takes the facts, such as `down=n1,n2`, and carries its verdict out.

use std::collections::BTreeSet;
use std::time::Duration;

use quoral::ring::automatic::{Facts, Judge, Verdict};
use quoral::ring::layout::ClusterMap;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples;
use quoral::ring::served::Handicaps;
use quoral::ring::transition::plans::{Departure, StagedChange};
use quoral::ring::transition::requests::leave_of;
use quoral::ring::transition::staging::{ClusterEdit, OwnEdit};
use quoral::types::disk::DiskSpace;
use quoral::types::ids::NodeId;
use quoral::types::time::Mono;

use super::{Scripted, name, node, nodes, options};

pub struct Script {
    pub map: ClusterMap,
    judge: Judge,
}

pub fn judge(plan: &[&str]) -> Box<dyn Scripted> {
    Box::new(script(plan))
}

pub fn script(plan: &[&str]) -> Script {
    let number = |key: &str| options(plan).get(key).map(|text| text.parse::<u32>().expect("a number"));
    let map =
        ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(number("nodes").expect("nodes").into()) };
    Script { map, judge: Judge::new(Duration::from_secs(30)) }
}

impl Script {
    pub fn facts(&self, words: &[&str]) -> Facts {
        let named =
            |key: &str| BTreeSet::from_iter(options(words).get(key).map_or(Vec::new(), |text| nodes(text)));
        let mut facts = Facts {
            silent: named("silent"),
            keepers: named("keeper"),
            damaged: named("damaged"),
            ..Facts::default()
        };
        for member in self.map.layout.members.iter().filter(|member| !named("down").contains(&member.id)) {
            let is_refilled = named("refilled").contains(&member.id);
            facts.working.insert(member.id, Handicaps { is_refilled, ..Handicaps::default() });
            facts.releases.insert(member.id, named("older").contains(&member.id).to_string());
            facts.disks.held.insert(member.id, 100 << 30);
        }
        for node in self.map.known_nodes().filter(|node| !named("unmeasured").contains(&node.id)) {
            facts.disks.space.insert(node.id, DiskSpace { size: 1 << 40, free: 900 << 30 });
        }
        for small in named("small") {
            facts.disks.space.insert(small, DiskSpace { size: 10 << 30, free: 10 << 30 });
        }
        facts
    }

    pub fn edit(&mut self, edit: &ClusterEdit) -> Vec<String> {
        match self.map.edited(edit, None) {
            Ok(Some(next)) => {
                assert_eq!(ClusterMap::decode(&next.encode()).as_ref(), Ok(&next));
                self.map = next;
                Vec::new()
            }
            Ok(None) => vec!["ignored".into()],
            Err(refusal) => vec![format!("refused: {refusal}")],
        }
    }

    fn judge(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let verdict = self.judge.by_map(now, &self.map);
        let verdict = verdict.unwrap_or_else(|| self.judge.by_facts(now, &self.map, &self.facts(words)));
        let (said, edit) = match verdict {
            Verdict::Idle => ("idle".into(), None),
            Verdict::Held(Duration::ZERO) => {
                ("ends the hold".into(), Some(ClusterEdit::Hold(Duration::ZERO)))
            }
            Verdict::Held(left) => (format!("held for {} s", left.as_secs_f64().round()), None),
            Verdict::Gathers(left) => (format!("gathers for {} s", left.as_secs_f64().round()), None),
            Verdict::Waits(wait) => (format!("waits ({}): {wait}", wait.rule.name()), None),
            Verdict::Forgets(request) => ("forgets a newcomer".into(), Some(ClusterEdit::Withdraw(request))),
            Verdict::Commits => (
                format!("commits {}", self.map.plans.staged.len()),
                Some(ClusterEdit::Own(OwnEdit::Commit(now.0))),
            ),
        };
        [vec![said], edit.map_or(Vec::new(), |edit| self.edit(&edit))].concat()
    }
}

impl Scripted for Script {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let newcomer = |id: NodeId| samples::map(id.0).member(id).expect("the last one").clone();
        let edit = match words {
            ["judge", facts @ ..] => return self.judge(now, facts),
            ["join", who] => ClusterEdit::Stage(StagedChange::Add(newcomer(node(who)))),
            ["leave", who] => ClusterEdit::Request(leave_of(node(who))),
            ["withdraw", who] => ClusterEdit::Withdraw(leave_of(node(who))),
            ["zone", who, zone] => match self.map.edit_for_zone(node(who), zone) {
                Some(edit) => edit,
                None => return vec![format!("{} asks for nothing", name(node(who)))],
            },
            ["weight", who] => ClusterEdit::Stage(StagedChange::Weight(node(who), 2)),
            ["remove", who] => ClusterEdit::Stage(StagedChange::Leave(node(who), Departure::IsBanned)),
            ["hold", seconds] => ClusterEdit::Hold(Duration::from_secs(seconds.parse().expect("a number"))),
            ["commit"] => ClusterEdit::Commit(now.0),
            ["clear"] => ClusterEdit::Clear,
            ["abort"] => ClusterEdit::Abort,
            _ => panic!("not an event: {words:?}"),
        };
        self.edit(&edit)
    }
}
