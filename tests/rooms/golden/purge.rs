//! The words of the scripts for the purge of dead records. All times are in milliseconds, and n1 leads.

use std::collections::BTreeSet;
use std::time::Duration;

use quoral::hinted::reports::{Members, Report, Reports};
use quoral::tombstone::probation::{Mirrored, Now, Probations};
use quoral::tombstone::reap::{Effect, Event, Outcome, Plan, Reap, Verdict};
use quoral::types::ids::{LinkId, MapVersion, PartitionId};
use quoral::types::limits::LATE_RECORDS;
use quoral::types::time::{Mono, WallMs};

use super::{Script, Scripted, name, node, nodes, options};

const TREE: PartitionId = PartitionId(0);

fn number(words: &[&str], name: &str) -> Option<u64> {
    options(words).get(name).map(|text| text.parse().expect("a number"))
}

struct Replica {
    probations: Probations,
    length: Duration,
    skew: Duration,
}

pub fn probation(plan: &[&str]) -> Box<dyn Scripted> {
    let [length, skew] =
        ["length", "skew"].map(|name| Duration::from_millis(number(plan, name).unwrap_or(0)));
    Box::new(Replica { probations: Probations::default(), length, skew })
}

impl Scripted for Replica {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let time = |name| WallMs(number(words, name).unwrap_or(0));
        let probations = &mut self.probations;
        match *words {
            ["advance", ..] => {
                let mono = Mono(time("now").0 * 1_000);
                let hints_gone = number(words, "hints-gone").map_or(mono, |ms| Mono(ms * 1_000));
                let now = Now { mono, wall: time("now"), cutoff: time("cutoff"), hints_gone };
                let links = Vec::from_iter(number(words, "link").map(LinkId));
                let mirrored = Mirrored { links, mark: number(words, "mark").map(WallMs), skew: self.skew };
                probations.advance(now, self.length, &mirrored);
            }
            ["stored", key, ..] => probations.note(TREE, key.as_bytes(), time("dead")),
            ["flood", ..] => {
                (0..=LATE_RECORDS).for_each(|key| probations.note(TREE, &key.to_be_bytes(), time("dead")))
            }
            ["ask", ..] if probations.cutoff() < Some(time("dead")) => return vec!["not yet".into()],
            ["ask", key, ..] if probations.clears(TREE, key.as_bytes(), time("dead")) => {
                return vec!["agrees".into()];
            }
            ["ask", ..] => return vec!["late".into()],
            _ => panic!("no event of a probation: {words:?}"),
        }
        Vec::new()
    }
}

fn members(words: &[&str]) -> Members {
    let map = MapVersion(number(words, "map").expect("a map"));
    Members { map, nodes: BTreeSet::from_iter(nodes(&options(words)["members"])) }
}

pub fn reports(plan: &[&str]) -> Box<dyn Scripted> {
    let mut reports = Reports::default();
    reports.follow(&members(plan));
    Box::new(reports)
}

impl Scripted for Reports {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let get = |name| number(words, name).expect("a number");
        match *words {
            ["follow", ..] => {
                self.follow(&members(words));
                Vec::new()
            }
            ["answer", from, ..] => {
                let report = Report {
                    map: MapVersion(get("map")),
                    newest: get("newest"),
                    gone_below: get("gone-below"),
                };
                self.hear(node(from), Mono(get("asked")), report);
                vec![format!("gone at={}", self.all_gone().0)]
            }
            _ => panic!("no event of the reports: {words:?}"),
        }
    }
}

pub fn reap(words: &[&str]) -> Box<dyn Scripted> {
    let set = |name: &str| options(words).get(name).map(|text| BTreeSet::from_iter(nodes(text)));
    let records = number(words, "records").expect("a count") as usize;
    let plan =
        Plan { me: node("n1"), voters: set("voters").expect("a list"), deciders: set("deciders"), records };
    Script::boxed(event, effect, Reap::new(plan))
}

fn verdict(text: &str) -> Verdict {
    match text {
        "lacks" => Verdict::Lacks,
        "late" => Verdict::Late,
        "agrees" => Verdict::Agrees,
        "voted" => Verdict::Voted,
        other => panic!("no verdict: {other:?}"),
    }
}

fn event(words: &[&str]) -> Event {
    match words {
        ["start"] => Event::Start,
        ["judged", from, verdicts] => Event::Judged(node(from), verdicts.split(',').map(verdict).collect()),
        ["not-yet", from] => Event::NotYet(node(from)),
        ["fenced"] => Event::Fenced,
        ["purged", from, count] => Event::Purged(node(from), count.parse().expect("a number")),
        ["failed", from] => Event::Failed(node(from)),
        other => panic!("no event of a purge: {other:?}"),
    }
}

fn effect(effect: &Effect) -> String {
    let list = |all: &BTreeSet<usize>| all.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    match effect {
        Effect::Ask(to) => format!("ask {}", name(*to)),
        Effect::Push(to, which) => format!("push {} {}", name(*to), list(which)),
        Effect::Settle(which) => format!("settle {}", list(which)),
        Effect::Fence(which) => format!("fence {}", list(which)),
        Effect::Purge(to, which) => format!("purge {} {}", name(*to), list(which)),
        Effect::Finish(Outcome::Purged(purged)) => format!("finish purged={purged}"),
        Effect::Finish(Outcome::TooEarly) => "finish too-early".into(),
        Effect::Finish(Outcome::WaitsFor(node)) => format!("finish waits-for={}", name(*node)),
    }
}
