//! The words of the scripts for `src/security/replay.rs`.
//!
//! `> data n1 from=10 to=20 counter=1 ping` is a datagram from the address of n1. `from` and `to` are sessions, and the last word
//! is the payload. The payload of a `rejection` is the counter that was rejected.

use std::net::SocketAddr;

use quoral::security::replay::{Effect, Event, Header, Sessions};

use super::{Script, Scripted, node, options};

fn number(words: &[&str], name: &str) -> u64 {
    options(words)[name].parse().expect("a number")
}

/// The port is the number of the node.
fn address(name: &str) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], u16::try_from(node(name).0).expect("a small number")))
}

pub fn sessions(plan: &[&str]) -> Box<dyn Scripted> {
    let capacity = options(plan)["capacity"].parse().expect("a number");
    Script::boxed(event, effect, Sessions::new(number(plan, "own"), capacity))
}

fn event(words: &[&str]) -> Event {
    let opened = |source, is_rejection, payload| {
        let [from, to, counter] = ["from", "to", "counter"].map(|name| number(words, name));
        Event::Opened { from: address(source), header: Header { from, to, counter, is_rejection }, payload }
    };
    match *words {
        ["send", to, payload] => Event::Send { to: address(to), payload: payload.into() },
        ["data", source, .., payload] => opened(source, false, payload.into()),
        ["rejection", source, .., rejected] => {
            opened(source, true, rejected.parse::<u64>().expect("a counter").to_be_bytes().into())
        }
        _ => panic!("not an event of the sessions: {words:?}"),
    }
}

fn effect(effect: &Effect) -> String {
    match effect {
        Effect::Seal { to: address, header: Header { from, to, counter, is_rejection }, payload } => {
            let (kind, payload) = match is_rejection {
                true => {
                    ("rejection", u64::from_be_bytes(payload[..].try_into().expect("a counter")).to_string())
                }
                false => ("data", payload.escape_ascii().to_string()),
            };
            format!("seal {kind} n{} from={from} to={to} counter={counter} {payload}", address.port())
        }
        Effect::Deliver(payload) => format!("deliver {}", payload.escape_ascii()),
        Effect::Replayed => "replayed".into(),
    }
}
