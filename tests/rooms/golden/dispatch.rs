//! The words of the scripts for `src/quorum/cas/dispatch.rs` and `repeats.rs`. The command runs on `n1`, and has a second.

use std::time::Duration;

use quoral::machine::Machine as _;
use quoral::quorum::cas::dispatch::{Dispatch, Effect, Event, Plan};
use quoral::quorum::cas::guests::Knowledge;
use quoral::quorum::cas::messages::Arrival;
use quoral::quorum::cas::repeats::{self, Repeats};
use quoral::quorum::forward;
use quoral::types::ids::NodeId;
use quoral::types::time::Mono;
use quoral::version::cas::receipts::Serial;

use super::cas::command;
use super::quorum::{failure, forward_effect, forward_event};
use super::{Script, Scripted, nodes, options, show_cause};

const DEADLINE: Mono = Mono(1_000_000);

struct Words<'a>(&'a [&'a str]);

impl Words<'_> {
    fn names(&self, option: &str, node: NodeId) -> bool {
        options(self.0).get(option).is_some_and(|list| nodes(list).contains(&node))
    }
}

impl Knowledge for Words<'_> {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn distance(&self, node: NodeId) -> Duration {
        Duration::from_millis(if self.names("far", node) { 20 } else { 0 })
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.names("silent", node)
    }

    fn is_key_quiet(&self) -> bool {
        self.0.contains(&"quiet")
    }

    fn has_written_key_last(&self) -> bool {
        self.0.contains(&"wrote-last")
    }

    fn may_vote_quickly(&self) -> bool {
        !self.0.contains(&"no-quick-votes")
    }
}

/// The plan begins with the command.
pub fn dispatch(words: &[&str]) -> Box<dyn Scripted> {
    let plan = Plan {
        command: &command(words),
        bytes: if words.contains(&"large") { 16 << 20 } else { 100 },
        homes: nodes(&options(words)["homes"]),
        is_in_doubt: words.contains(&"in-doubt"),
        deadline: DEADLINE,
    };
    Box::new(Dispatch::new(plan, &Words(words)))
}

impl Scripted for Dispatch {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let event = match words {
            ["may-pass-over"] => return vec![self.may_pass_over(|_| false).to_string()],
            ["yielded"] => Event::Yielded(None),
            ["yielded", serial] => Event::Yielded(Some(Serial(serial.parse().expect("a number")))),
            _ => Event::Forward(forward_event(words)),
        };
        let mut effects = Vec::new();
        self.checked_step(now, event, &mut effects);
        let doubt = if self.is_in_doubt() { " in-doubt" } else { "" };
        effects.into_iter().map(|effect| show(effect) + doubt).collect()
    }
}

fn show(effect: Effect) -> String {
    match effect {
        Effect::Send { to, arrival, wait, timeout } => {
            let sent = forward_effect(&forward::Effect::Send { to, wait, timeout });
            match arrival {
                Arrival::Usual => sent,
                Arrival::Guest => sent + " guest",
                Arrival::Yielded(Serial(serial)) => format!("{sent} yielded={serial}"),
            }
        }
        Effect::Finish(outcome) => forward_effect(&forward::Effect::Finish(outcome)),
    }
}

pub fn repeats(words: &[&str]) -> Box<dyn Scripted> {
    let effect = |effect: &repeats::Effect| match effect {
        repeats::Effect::RepeatAfter(pause) => format!("repeat-after {}", pause.as_millis()),
        repeats::Effect::Fail(failure) => format!("fail {}", show_cause(failure)),
    };
    let machine = Repeats::new(words.contains(&"client-id"), DEADLINE);
    Script::boxed(|words| failure(words[1], words[2]), effect, machine)
}
