//! The words of the scripts for `src/quorum/consent.rs`, and those for offers and votes, which the scripts of puts use too.
//!
//! The line `consent` makes a replica. `record` is the stamp of another write that it holds, and `lost` is `Standing::lost_up_to`.
//! An offer comes from one coordinator, unless it ends with `from=other` or `from=get`.

use quoral::quorum::consent::{Kind, Known, Offer, Offerer, Standing, Vote, is_hidden};
use quoral::quorum::recall::Memory;
use quoral::types::ids::Nonce;
use quoral::types::time::Mono;
use quoral::version::hlc::Stamp;

use super::{Scripted, options};

const KINDS: [(&str, Kind); 6] = [
    ("quick", Kind::Quick),
    ("firm", Kind::Firm),
    ("count", Kind::Count),
    ("withdraw", Kind::Withdraw),
    ("poll", Kind::Poll),
    ("rescue", Kind::Rescue),
];

pub fn stamp(text: &str) -> Stamp {
    Stamp(text.parse().expect("a stamp"))
}

fn option(words: &[&str], name: &str) -> Option<Stamp> {
    options(words).get(name).map(|text| stamp(text))
}

fn memory(words: &[&str]) -> Memory {
    match options(words).get("memory").map(String::as_str) {
        None => Memory::Whole,
        Some("short") => Memory::Short,
        Some("lost") => Memory::Lost,
        Some(other) => panic!("no memory: {other:?}"),
    }
}

fn offerer(words: &[&str]) -> Offerer {
    match options(words).get("from").map(String::as_str) {
        None => Offerer::PeerPut(Nonce(1)),
        Some("other") => Offerer::PeerPut(Nonce(2)),
        Some("get") => Offerer::Get,
        Some(other) => panic!("no sender: {other:?}"),
    }
}

/// An offer like `firm 7` or `quick 5 version`.
pub fn offer(words: &[&str]) -> Offer {
    let (_, kind) = KINDS.iter().find(|(name, _)| *name == words[0]).expect("a kind of offer");
    Offer { kind: *kind, stamp: stamp(words[1]), has_version: words.contains(&"version") }
}

pub fn show_offer(offer: Offer) -> String {
    let (name, _) = KINDS.iter().find(|(_, kind)| *kind == offer.kind).expect("each kind has a name");
    format!("{name} {}{}", offer.stamp.0, if offer.has_version { " version" } else { "" })
}

/// A vote on this offer, with the word `accepts`, `stores` or `refuses`. Options name what the replica knew before.
pub fn vote(offer: Offer, words: &[&str]) -> Vote {
    let has_stored = words.contains(&"stores");
    let is_accepted = has_stored || words.contains(&"accepts");
    let is_counted = has_stored || (is_accepted && offer.kind == Kind::Count);
    let is_firm = is_accepted && offer.kind.is_firm();
    Vote {
        is_accepted,
        has_stored,
        firm: if is_firm { Some(offer.stamp) } else { option(words, "firm") },
        counted: if is_counted { Some(offer.stamp) } else { option(words, "counted") },
        clock: option(words, "clock").unwrap_or(offer.stamp),
        memory: memory(words),
    }
}

struct Replica {
    known: Known,
    standing: Standing,
}

pub fn consent(words: &[&str]) -> Box<dyn Scripted> {
    let record = option(words, "record").unwrap_or_default();
    let standing = Standing {
        record,
        holds_the_write: false,
        lost_up_to: option(words, "lost").unwrap_or_default(),
        forgotten_up_to: Stamp(0),
        may_be_forgotten: false,
        clock: record,
        memory: memory(words),
    };
    Box::new(Replica { known: Known::default(), standing })
}

impl Replica {
    fn store(&mut self, stamp: Stamp) {
        if stamp > self.standing.record {
            self.standing.record = stamp;
            self.standing.holds_the_write = true;
        }
    }

    fn vote(&mut self, offer: Offer, from: Offerer) -> String {
        self.standing.clock = self.standing.clock.max(offer.stamp);
        let vote = self.known.vote(offer, from, &self.standing);
        let mut text = String::from(if vote.is_accepted { "accepts" } else { "refuses" });
        if vote.has_stored {
            self.store(offer.stamp);
            text = "stores".into();
        }
        for (name, stamp) in [("firm", vote.firm), ("counted", vote.counted), ("clock", Some(vote.clock))] {
            text.extend(stamp.map(|stamp| format!(" {name}={}", stamp.0)));
        }
        text
    }
}

impl Scripted for Replica {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let Standing { record, holds_the_write, .. } = self.standing;
        match words {
            ["get"] if holds_the_write && is_hidden(record, self.known.greatest_firm()) => {
                vec!["hidden".into()]
            }
            ["get"] => vec![format!("shows {}", record.0)],
            ["copy", text] => {
                self.store(stamp(text));
                vec![if self.known.note_copy(stamp(text)) { "counted" } else { "not counted" }.into()]
            }
            ["other-write", text] => {
                self.standing.record = stamp(text);
                self.standing.holds_the_write = false;
                Vec::new()
            }
            ["adopt", text] => {
                self.known.add_firm(stamp(text));
                Vec::new()
            }
            ["restart", ..] => {
                self.known.quick = None;
                self.known.given.clear();
                self.standing.forgotten_up_to = option(words, "bound").expect("the bound of the clock");
                self.standing.clock = self.standing.forgotten_up_to;
                self.standing.may_be_forgotten = !words.contains(&"before-the-id");
                Vec::new()
            }
            _ => vec![self.vote(offer(words), offerer(words))],
        }
    }
}
