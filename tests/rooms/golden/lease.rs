//! The words of the scripts for `src/quorum/lease.rs`. All times are in microseconds.

use std::time::Duration;

use quoral::quorum::lease::{Effect, Event, Lease};
use quoral::types::time::Mono;

use super::{Script, Scripted, options};

pub fn lease(_: &[&str]) -> Box<dyn Scripted> {
    Script::boxed(event, effect, Lease::default())
}

fn event(words: &[&str]) -> Event {
    let number = |name: &str| options(words).get(name).map(|text| text.parse::<u64>().expect("a number"));
    match words[0] {
        "begin" => Event::Begin { alone_until: number("alone-until").map(Mono) },
        "ask" => Event::Ask {
            valid: Duration::from_micros(number("valid").expect("a time limit")),
            has_fallbacks: words.contains(&"fallbacks"),
        },
        "alarm" => Event::Alarm,
        "outdated" => Event::Outdated { deadline: Mono(number("deadline").unwrap_or(u64::MAX)) },
        _ => panic!("no event: {words:?}"),
    }
}

fn effect(effect: &Effect) -> String {
    match effect {
        Effect::Arm(at) => format!("arm at={}", at.0),
        Effect::StoreBefore(end) => format!("store before={}", end.0),
        Effect::Retry => "retry".to_owned(),
    }
}
