//! The words of the scripts for `src/quorum/whole`.
//!
//! `round n1=a,b n2= n3=forgot` has the answers of three nodes, and `n1=moved` is one under newer owners. `owners=` has the ledger's lists
//! by the map of the backup's node, and `epoch=` their epoch. The key `x` is in a keyspace that the backup does not save.
//!
//! `quiet read=a noted=b` and `behind` are answers to the calls of a pass, each of which reads two keys at most.

use quoral::quorum::transaction::ledger::Participant;
use quoral::quorum::whole::census::{Census, Finding, Noted, Round, Voters};
use quoral::quorum::whole::notes::{Notes, NotesId, Order};
use quoral::quorum::whole::rereads::{Effect, Event, NotedKey, Rereads};
use quoral::types::ids::MapVersion;
use quoral::types::key::Key;

use super::*;

const ID: NotesId = NotesId(1);

fn keys(text: &str) -> Vec<Participant> {
    let key = |name: &str| Participant {
        keyspace: KeyspaceId(if name == "x" { 2 } else { 1 }),
        key: Key::new(name.to_owned(), "").expect("a key"),
    };
    text.split(',').filter(|name| !name.is_empty()).map(key).collect()
}

fn show_keys<'a>(keys: impl IntoIterator<Item = &'a Participant>) -> String {
    let names =
        Vec::from_iter(keys.into_iter().map(|one| one.key.partition_key().escape_ascii().to_string()));
    format!("[{}]", names.join(","))
}

fn number(words: &[&str], name: &str) -> u64 {
    options(words).get(name).map_or(0, |text| text.parse().expect("a number"))
}

fn round(words: &[&str]) -> Round {
    let mut given = options(words);
    let lists = given.remove("owners").unwrap_or("n1,n2,n3".into()).split('/').map(nodes).collect();
    given.remove("epoch");
    let answer = |text: &str| match text {
        "forgot" => None,
        "moved" => Some(Noted { epoch: MapVersion(1), keys: Vec::new() }),
        _ => Some(Noted { epoch: MapVersion(0), keys: keys(text) }),
    };
    Round {
        voters: Voters { ledger: KeyspaceId(3), epoch: MapVersion(number(words, "epoch")), lists },
        answers: given.iter().map(|(name, text)| (node(name), answer(text))).collect(),
    }
}

pub fn census(_: &[&str]) -> Box<dyn Scripted> {
    let effect = |Finding { keys, verdict }: &Finding| format!("{verdict:?}, read {}", show_keys(keys));
    Script::boxed(round, effect, Census::new(ID))
}

fn noted_keys(text: Option<&String>) -> Vec<NotedKey> {
    let noted = |Participant { keyspace, key }| NotedKey {
        keyspace,
        key: key.partition_key().clone(),
        sort: key.sort_key().clone(),
    };
    text.into_iter().flat_map(|text| keys(text)).map(noted).collect()
}

pub fn rereads(_: &[&str]) -> Box<dyn Scripted> {
    let event = |words: &[&str]| {
        let [read, noted] = ["read", "noted"].map(|name| noted_keys(options(words).get(name)));
        match words[0] {
            "pass" => Event::Begin([KeyspaceId(1)].into()),
            "fetched" => Event::Noted(noted),
            verdict @ ("quiet" | "behind") => Event::Answered { read, noted, is_quiet: verdict == "quiet" },
            _ => panic!("no event of rereads: {words:?}"),
        }
    };
    let effect = |effect: &Effect| match effect {
        Effect::Read { keys, is_last } => {
            let names = Vec::from_iter(keys.iter().map(|one| one.key.escape_ascii().to_string()));
            format!("call with [{}]{}", names.join(","), if *is_last { ", the last" } else { "" })
        }
        Effect::Whole => "whole".into(),
        Effect::Behind { is_unheard: false } => "not whole".into(),
        Effect::Behind { is_unheard: true } => "not whole, and too few have answered".into(),
    };
    Script::boxed(event, effect, Rereads::new(2))
}

pub fn notes(_: &[&str]) -> Box<dyn Scripted> {
    Box::new(Notes::default())
}

impl Scripted for Notes {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let order = match words {
            ["vote", voted] => {
                self.note(&keys(voted));
                return Vec::new();
            }
            ["transaction", wanted] => {
                let until = self.paused_until(now, &keys(wanted));
                return vec![until.map_or("runs".into(), |until| format!("waits until {}", until.0))];
            }
            ["begin"] => Order::Begin([KeyspaceId(1)].into()),
            ["list", ..] => {
                Order::List { after: number(words, "after"), pause: number(words, "pause") as u32 }
            }
            ["end"] => Order::End,
            _ => panic!("no event of notes: {words:?}"),
        };
        vec![
            self.answer(now, ID, order).map_or("forgot".into(), |keys| format!("noted {}", show_keys(&keys))),
        ]
    }
}
