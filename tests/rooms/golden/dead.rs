//! The words of the scripts for `src/ring/automatic/dead.rs`, beside those of `automatic.rs`.
//!
//! `dead nodes=4` has a minute until a node counts as dead. `hook` adds a refill hook, `w=1` sets that quorum, and `pairs`
//! gives users two replicas and the ledger three.
//! `> pass 30 down=n4` lets seconds pass, in which the other members miss that node. They see `goodbye`, and the members in `hears` still
//! have contact. `> judge` takes the facts of the last `pass` and its own, and carries out a step that is due. A hook succeeds only with
//! `> judge works`. `> restart n2` restarts a member, and `> end` lets all partitions move. With `> end back`, the
//! node that is removed is up meanwhile. `> move` stops before the last step of the change.
//! `> drop 1` creates and drops a keyspace with a history and that many replicas, and `> discard` gives it
//! up. `> status` prints what fails for clients, and the last action.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quoral::canary::Canary;
use quoral::ring::automatic::Facts;
use quoral::ring::automatic::absence::{Absences, Gone, LOOK_EVERY};
use quoral::ring::automatic::dead::{Action, Judge, Step, Verdict};
use quoral::ring::discard::Discard;
use quoral::ring::served::Situation;
use quoral::ring::transition::staging::{ClusterEdit, OwnEdit};
use quoral::types::ids::NodeId;
use quoral::types::time::{Mono, WallMs};

use super::{Scripted, automatic, node, nodes, options};
use crate::model::dead::{finished, moved, with_dropped};

pub struct Script {
    pub requests: automatic::Script,
    judge: Judge,
    watchers: BTreeMap<NodeId, Absences>,
    pub now: Mono,
    weather: Vec<String>,
}

pub fn judge(plan: &[&str]) -> Box<dyn Scripted> {
    Box::new(script(plan))
}

pub fn script(plan: &[&str]) -> Script {
    let mut requests = automatic::script(plan);
    if let Some(w) = options(plan).get("w") {
        requests.map.keyspaces[0].w = w.parse().expect("a number");
    }
    if plan.contains(&"pairs") {
        requests.map.keyspaces[0].n = 2;
        requests.map = requests.map.with_ledger().expect("possible").expect("it is new");
    }
    let judge = Judge::new(Duration::from_secs(60), plan.contains(&"hook"));
    Script { requests, judge, watchers: BTreeMap::new(), now: Mono(0), weather: Vec::new() }
}

fn named(words: &[&str], key: &str) -> BTreeSet<NodeId> {
    BTreeSet::from_iter(options(words).get(key).map_or(Vec::new(), |text| nodes(text)))
}

impl Script {
    fn pass(&mut self, seconds: u64, words: &[&str]) {
        self.weather = words.iter().map(|word| (*word).to_owned()).collect();
        let gone = if words.contains(&"goodbye") { Gone::WithGoodbye } else { Gone::Silently };
        let (down, hears, strained) = (named(words, "down"), named(words, "hears"), named(words, "strained"));
        let members = BTreeSet::from_iter(self.requests.map.layout.members.iter().map(|member| member.id));
        for member in members.difference(&down) {
            let missed = down.intersection(&members).filter(|_| !hears.contains(member));
            let missing = missed.map(|node| (*node, gone)).collect();
            let watcher = self.watchers.entry(*member).or_default();
            for second in 0..=seconds {
                watcher.look(self.now + LOOK_EVERY * second as u32, &missing, strained.contains(member));
            }
        }
        self.now = self.now + Duration::from_secs(seconds);
    }

    pub fn misses_a_node(&self) -> bool {
        self.watchers.get(&NodeId(1)).is_some_and(|absences| !absences.is_empty())
    }

    pub fn facts(&self, words: &[&str]) -> Facts {
        let words = Vec::from_iter(self.weather.iter().map(String::as_str).chain(words.iter().copied()));
        let mut facts = self.requests.facts(&words);
        facts.linked = named(&words, "linked");
        let testimony = |node: &NodeId| Some((*node, self.watchers.get(node)?.testimony()?));
        facts.testimonies = facts.working.keys().filter_map(testimony).collect();
        facts
    }

    fn status(&self) -> Vec<String> {
        let map = &self.requests.map;
        let served = map.served_with_damage(&Situation::of(self.facts(&[]).working), None, &BTreeMap::new());
        let failing = served.iter().filter(|of| of.unreadable + of.unwritable > 0).count();
        let last = map.plans.automation.cure.as_ref().map_or("none", |cure| &cure.name);
        vec![format!("failing keyspaces: {failing}, staged: {}, last action: {last}", map.plans.staged.len())]
    }

    fn discard(&mut self) {
        let wish = Discard { keyspace: "scratch".into(), only_ended: true, ends_restores: false };
        let next = self.requests.map.with_discard(&wish, WallMs(1));
        self.requests.map = next.expect("allowed").expect("it is new");
    }

    fn judge(&mut self, id: u64, words: &[&str]) -> Vec<String> {
        let (facts, misses_a_node) = (self.facts(words), self.misses_a_node());
        let map = &self.requests.map;
        let verdict = self.judge.by_map(self.now, map, misses_a_node);
        let (said, edit) = match verdict.unwrap_or_else(|| self.judge.by_facts(map, &facts)) {
            Verdict::Idle => ("idle".into(), None),
            Verdict::HasRested => ("has rested".into(), Some(OwnEdit::Rested)),
            Verdict::Waits(wait) => (format!("waits ({}): {wait}", wait.rule.name()), None),
            Verdict::Takes(Action { step, node, name, after: Duration::ZERO }) => {
                let said = format!("now: {} {name}", step.name());
                match step {
                    Step::Refill => (said, words.contains(&"works").then_some(OwnEdit::Refilled(node, name))),
                    Step::Remove(along) => (said, Some(OwnEdit::Remove(node, id, along))),
                    Step::Abort => (said, Some(OwnEdit::Abort)),
                }
            }
            Verdict::Takes(Action { step, name, after, .. }) => {
                (format!("in {} s: {} {name}", after.as_secs(), step.name()), None)
            }
        };
        [vec![said], edit.map_or(Vec::new(), |edit| self.requests.edit(&ClusterEdit::Own(edit)))].concat()
    }

    fn end(&mut self, is_back: bool) -> Vec<String> {
        let map = finished(&self.requests.map, self.requests.map.plans.being_removed().filter(|_| !is_back));
        let members = map.layout.members.iter().map(|member| member.name.clone());
        let said = format!("members {}, {} banned", Vec::from_iter(members).join(","), map.banned.len());
        self.requests.map = map;
        vec![said]
    }
}

impl Scripted for Script {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        match words {
            ["pass", seconds, weather @ ..] => self.pass(seconds.parse().expect("a number"), weather),
            ["drop", n] => self.requests.map = with_dropped(&self.requests.map, n.parse().expect("a number")),
            ["move"] => self.requests.map = moved(&self.requests.map),
            ["discard"] => self.discard(),
            ["status"] => return self.status(),
            ["restart", who] => drop(self.watchers.remove(&node(who))),
            ["judge", facts @ ..] => return self.judge(now.0, facts),
            ["end", how @ ..] => return self.end(how == ["back"]),
            ["requests", facts @ ..] => return self.requests.feed(self.now, &[&["judge"], facts].concat()),
            _ => return self.requests.feed(now, words),
        }
        Vec::new()
    }
}

#[test]
fn a_script_misses_each_rule_for_dead_nodes_that_is_left_out() {
    let canaries = [
        (Canary::PersonIgnored, "1_a_person_is_at_work"),
        (Canary::UnsettledIgnored, "2_something_is_unsettled"),
        (Canary::WarningIgnored, "3_the_plan_has_a_warning"),
        (Canary::StrainIgnored, "4_capacity_is_short"),
        (Canary::DoubtIgnored, "5_anyone_doubts"),
        (Canary::SecondNodeIgnored, "6_a_second_node_is_away"),
        (Canary::ContactIgnored, "7_the_time_is_not_up"),
        (Canary::RestIgnored, "8_it_has_acted"),
        (Canary::ReturnIgnored, "0_its_steps"),
        (Canary::RemovalTakesAll, "9_it_does_not_wait_for_requests"),
    ];
    for (canary, name) in canaries {
        let Some(_planted) = crate::canaries::plant(canary) else { return };
        let path = format!("{}/src/ring/scripts/dead_{name}.txt", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).expect("a script");
        let steps = |text: &str| Vec::from_iter(text.lines().map(|line| line.starts_with("now: ")));
        assert_ne!(steps(&super::run(&text)), steps(&text), "{canary:?} changes no action");
    }
}
