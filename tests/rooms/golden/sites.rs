//! The words of the scripts for sites. All times are in milliseconds. `a=v7` is a version of the key `a`, `a=d7` is a tombstone, and
//! `a=none` was purged. `sites` has no machine: it asks the functions that decide about imports, links and comparisons.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quoral::feed::linking::{SiteView, check_link, check_new_link, check_shared, have_met};
use quoral::feed::mirror::{Effect, Event, Mirror, Page, Side, time_for_import};
use quoral::types::ids::LinkId;
use quoral::types::key::Key;
use quoral::types::time::{Mono, WallMs};
use quoral::version::codec::{decode_record, encode_record};
use quoral::version::record::{Payload, Record};

use super::{Script, Scripted, node, options};

fn number(words: &[&str], name: &str) -> Option<u64> {
    options(words).get(name).map(|text| text.parse().expect("a number"))
}

fn record(text: &str) -> Option<Record> {
    let mut record = Arc::unwrap_or_clone(super::record(text.trim_start_matches('d'))?);
    if let (Record::Lww(version), true) = (&mut record, text.starts_with('d')) {
        version.payload = Payload::Tombstone;
    }
    Some(record)
}

pub fn mirror(_: &[&str]) -> Box<dyn Scripted> {
    Script::boxed(event, effect, Mirror::default())
}

fn event(words: &[&str]) -> Event {
    let side = if words[1] == "here" { Side::Here } else { Side::There };
    let change = |(key, version): (String, String)| {
        let bytes = record(&version).as_ref().map(encode_record).unwrap_or_default();
        (Key::new(key, "").expect("a key"), bytes.into())
    };
    match words[0] {
        "time" => Event::Time(side, WallMs(words[2].parse().expect("a time"))),
        "page" => Event::Page(
            side,
            Page {
                records: options(words).into_iter().filter(|(key, _)| key.len() == 1).map(change).collect(),
                read_at: WallMs(number(words, "read").unwrap_or(0)),
                cursor: words[2].to_owned().into(),
                mark: number(words, "mark").map(WallMs),
            },
        ),
        "stored" => Event::Stored(side, number(words, "page").expect("a page")),
        "broken" => Event::Broken(side),
        _ => panic!("no event: {words:?}"),
    }
}

fn effect(effect: &Effect) -> String {
    let change = |(key, bytes): &(Key, Bytes)| {
        let record = decode_record(bytes).expect("a record");
        let kind = if record.has_value() { 'v' } else { 'd' };
        format!("{}={kind}{}", key.partition_key().escape_ascii(), record.stamp().0)
    };
    let text = match effect {
        Effect::Import { from, page, records, read_at } => {
            let changes: Vec<_> = records.iter().map(change).collect();
            format!("import from {from:?} page={page} read={} {}", read_at.0, changes.join(" "))
        }
        Effect::Reached { from, cursor, mark } => {
            let mark = mark.map(|mark| format!(" mark={}", mark.0)).unwrap_or_default();
            format!("reached {from:?} {}{mark}", cursor.escape_ascii())
        }
    };
    text.to_lowercase()
}

struct Decisions {
    age: Duration,
    skew: Duration,
}

pub fn sites(plan: &[&str]) -> Box<dyn Scripted> {
    let [age, skew] = ["age", "skew"].map(|name| Duration::from_millis(number(plan, name).unwrap_or(0)));
    Box::new(Decisions { age, skew })
}

/// `eu/n1/us=7` is the site `eu`, which has the node n1, and lists `us` under the link 7.
fn view(text: &str) -> SiteView {
    let parts: Vec<&str> = text.split('/').collect();
    let links = options(&parts);
    let links = links.iter().map(|(name, id)| (LinkId(id.parse().expect("an id")), name.as_str()));
    crate::feed::sites::view(parts[0], node(parts[1]), links)
}

impl Scripted for Decisions {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let Decisions { age, skew } = *self;
        let time = |name| WallMs(number(words, name).unwrap_or(0));
        let answer = match *words {
            ["import", ..] => Ok(time_for_import(time("now"), time("read"), age, skew)
                .map_or("refused".into(), |left| format!("store within {}", left.as_millis()))),
            ["add", filled, other, state] => {
                check_new_link(&view(filled), &view(other), state == "empty").map(|()| "allowed".into())
            }
            ["begin", one, other] => check_shared(&view(one), &view(other)).map(|()| "allowed".into()),
            ["check", here, there] => {
                check_link(&view(here), &view(there)).map(|id| format!("link {}", id.0))
            }
            ["compare", here, there, "then", here_after, there_after] => {
                let before = [here, there].map(record);
                let has_met = have_met(&before, &[here_after, there_after].map(record), WallMs(0));
                Ok(if has_met { "agree" } else { "differ" }.into())
            }
            _ => panic!("no event: {words:?}"),
        };
        vec![answer.unwrap_or_else(|mismatch| format!("refused: {mismatch:?}"))]
    }
}
