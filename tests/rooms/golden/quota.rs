//! The words of the scripts for `src/quorum/quota.rs`. All numbers are bytes.

use quoral::quorum::quota::{Effect, Event, Quota, Terms};
use quoral::types::sizes::Size;

use super::{Script, Scripted, options};

pub fn quota(plan: &[&str]) -> Box<dyn Scripted> {
    let number = |name: &str| options(plan)[name].parse().expect("a number");
    Script::boxed(event, effect, Quota::new(Terms { quota: number("quota"), allowance: number("allowance") }))
}

fn event(words: &[&str]) -> Event {
    let bytes = || words[1].parse().expect("a number");
    match words[0] {
        "write" => Event::Write(bytes()),
        "removal" => Event::Removal(bytes()),
        "ended" => Event::Ended(bytes()),
        "tick" => Event::Tick,
        "measured" => {
            Event::Measured(Size { is_counted: !words.contains(&"estimate"), bytes: bytes(), dead_bytes: 0 })
        }
        _ => panic!("no event: {words:?}"),
    }
}

fn effect(effect: &Effect) -> String {
    format!("{effect:?}").to_lowercase()
}
