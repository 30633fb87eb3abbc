//! The words of the scripts for `src/ring/automatic/autopilot.rs`, beside those of `dead.rs`.
//!
//! `autopilot nodes=4` runs on n1. `zone=z9` is the zone of its machine, and with `leaving` an earlier
//! process has asked to leave. `> look` begins a round, in which it leads unless the word `follows` is added.
//! `> facts` answers as `> judge` does. A proposal ends with `> made`, `> refused` or `> doubt`, and the hook
//! with `> hook works` or `> hook fails WHY`. The verdicts for the metrics are left out.

use std::sync::Arc;
use std::time::Duration;

use quoral::machine::Machine;
use quoral::ring::automatic::autopilot::{Autopilot, Effect, Event, Look, Outcome, Settings};
use quoral::ring::transition::requests::leave_of;
use quoral::ring::transition::staging::{ClusterEdit, OwnEdit};
use quoral::types::ids::NodeId;
use quoral::types::time::Mono;

use super::{Scripted, dead, name, options};

struct Script {
    cluster: dead::Script,
    autopilot: Autopilot,
    proposed: Option<ClusterEdit>,
}

pub fn autopilot(plan: &[&str]) -> Box<dyn Scripted> {
    let mut cluster = dead::script(plan);
    let me = NodeId(1);
    if plan.contains(&"leaving") {
        cluster.requests.edit(&ClusterEdit::Request(leave_of(me)));
    }
    let settings = Settings {
        me,
        zone: options(plan).remove("zone"),
        gathers_for: Duration::ZERO,
        dead_after: Some(Duration::from_secs(60)),
        has_hook: plan.contains(&"hook"),
    };
    let autopilot = Autopilot::new(settings, &cluster.requests.map);
    Box::new(Script { cluster, autopilot, proposed: None })
}

fn show(edit: &ClusterEdit) -> String {
    match edit {
        ClusterEdit::Own(OwnEdit::Commit(_)) => "a commit".into(),
        ClusterEdit::Own(OwnEdit::Remove(node, ..)) => format!("the removal of {}", name(*node)),
        ClusterEdit::Own(OwnEdit::Refilled(_, name)) => format!("the success of the hook for {name}"),
        ClusterEdit::Own(OwnEdit::Nothing) => "the end of the vote".into(),
        ClusterEdit::Request(_) => "a request".into(),
        ClusterEdit::Withdraw(_) => "a withdrawal".into(),
        other => format!("{other:?}"),
    }
}

impl Script {
    fn say(&mut self, effect: Effect) -> Option<String> {
        Some(match effect {
            Effect::Show(_) => return None,
            Effect::NoteDoubt(edit) => format!("logs the doubt about {}", show(&edit)),
            Effect::NoteHookFailure { name, problem } => format!("logs the failure for {name}: {problem}"),
            Effect::GatherFacts => "gathers facts".into(),
            Effect::Propose { edit, if_version } => {
                let only = if if_version.is_some() { ", for this map only" } else { "" };
                format!("proposes {}{only}", show(self.proposed.insert(edit)))
            }
            Effect::RunHook { name, is_retry, .. } => {
                format!("runs the hook for {name}{}", if is_retry { " again" } else { "" })
            }
            Effect::Pause(pause) => {
                let until = if pause.ends_at_new_map { ", or until the next map" } else { "" };
                format!("pauses for {} s{until}", pause.lasts.as_secs())
            }
        })
    }
}

impl Scripted for Script {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let event = match words {
            ["look", how @ ..] => Event::Look(Look {
                map: Arc::new(self.cluster.requests.map.clone()),
                leads: how != ["follows"],
                misses_a_node: self.cluster.misses_a_node(),
                random: now.0,
            }),
            ["facts", facts @ ..] => Event::Facts(Box::new(self.cluster.facts(facts))),
            ["made"] => {
                let objections = self.cluster.requests.edit(&self.proposed.take().expect("a proposal"));
                assert!(objections.is_empty(), "{objections:?}");
                Event::Proposed(Outcome::Made)
            }
            ["refused"] => Event::Proposed(Outcome::Refused),
            ["doubt"] => Event::Proposed(Outcome::InDoubt(self.cluster.requests.map.version)),
            ["hook", "works"] => Event::HookEnded(Ok(())),
            ["hook", "fails", why] => Event::HookEnded(Err((*why).into())),
            _ => return self.cluster.feed(now, words),
        };
        let mut effects = Vec::new();
        self.autopilot.checked_step(self.cluster.now, event, &mut effects);
        effects.into_iter().filter_map(|effect| self.say(effect)).collect()
    }
}
