//! The words of the scripts for the filer of a history (`src/history/filer.rs`).
//!
//! `2/5` is page 5 of volume 2, and `a:7` is the change of the key `a` with the stamp 7. Keys with the same first letter share a
//! partition. A caller waits for 1 000 microseconds. The plan counts `page` in changes, and `waiting`, `active` and `own` in keys.
//! `7?` is a change that is dated in doubt, and `step 8` a step of the clocks with that stamp.

use bytes::Bytes;
use quoral::history::eras::Doubt;
use quoral::history::filer::{Effect, Event, Filer, Limits};
use quoral::history::lanes::Room;
use quoral::history::page::Page;
use quoral::history::search::Place;
use quoral::history::waiters::WaiterId;
use quoral::ring::histories::ClockStep;
use quoral::ring::partition::Partitions;
use quoral::types::key::Key;
use quoral::types::limits::{FILER_KEY_BYTES, OUTBOX_ENTRY_BYTES};
use quoral::types::log_position::{PageId, VolumeNumber};
use quoral::version::cas::outbox::{Change, Date, Image, Origin};

use super::*;

struct ScriptedFiler(Filer);

pub fn filer(words: &[&str]) -> Box<dyn Scripted> {
    let options = options(words);
    let number =
        |name: &str, usual: usize| options.get(name).map_or(usual, |text| text.parse().expect("a number"));
    let limits = Limits {
        // The rest is room for the keys.
        page_bytes: number("page", 100) * (OUTBOX_ENTRY_BYTES + 2),
        gather: Duration::from_micros(number("gather", 0) as u64),
        pause: Duration::from_micros(100),
        width: number("width", 8),
        read_bytes: number("memory", 1 << 20),
        room: Room {
            waiting_bytes: number("waiting", 100) * FILER_KEY_BYTES,
            active_bytes: number("active", 100) * FILER_KEY_BYTES,
            own_keys: number("own", 1),
        },
    };
    let partitions = Partitions::new(65_536).expect("a power of two");
    Box::new(ScriptedFiler(Filer::new("orders".into(), partitions, limits)))
}

fn key(text: &str) -> Key {
    Key::new(text[..1].to_owned(), text[1..].to_owned()).expect("a short key")
}

fn keys(words: &[&str]) -> Vec<Key> {
    words.iter().map(|text| key(text)).collect()
}

fn show_key(key: &Key) -> String {
    let text = |part: &Bytes| String::from_utf8_lossy(part).into_owned();
    text(key.partition_key()) + &text(key.sort_key())
}

fn change(stamp: u64) -> Change {
    let new = Image { stamp: Stamp(stamp), ..Image::ABSENT };
    Change { date: Date::sure(WallMs(stamp)), origin: Origin::Client, old: Image::ABSENT, new }
}

fn page_id(text: &str) -> PageId {
    let (volume, number) = text.split_once('/').expect("a page like 1/0");
    PageId {
        volume: VolumeNumber(volume.parse().expect("a volume")),
        number: number.parse().expect("a number"),
    }
}

fn show_id(id: PageId) -> String {
    format!("{}/{}", id.volume, id.number)
}

fn stamps(list: Option<&String>) -> Vec<(Key, Stamp)> {
    let pair = |text: &str| {
        let (name, stamp) = text.split_once(':').expect("a change like a:7");
        (key(name), Stamp(stamp.parse().expect("a stamp")))
    };
    list.map_or(Vec::new(), |list| list.split(',').map(pair).collect())
}

fn place_after(id: PageId, words: &[&str]) -> Place {
    let options = options(words);
    let changes = stamps(options.get("changes"));
    let greatest = changes.iter().map(|(_, stamp)| stamp.0).max().unwrap_or(0);
    let doubted = options.get("doubt").map(|text| Stamp(text.parse().expect("a stamp")));
    let page = Page {
        changes: changes.into_iter().map(|(key, stamp)| (key, change(stamp.0))).collect(),
        untrimmed: stamps(options.get("untrimmed")),
        greatest_stamp: Stamp(greatest),
        era: Stamp(0),
        greatest_wall: WallMs(greatest),
        doubts: Vec::from_iter(doubted.map(|stamp| Doubt { first: stamp, last: stamp })),
        is_seal: words.contains(&"seal"),
    };
    Place { page: page.next(id), before: Some((id, page)) }
}

fn show_page(id: PageId, page: &Page) -> String {
    let mut line = format!("append {}", show_id(id));
    let changes = Vec::from_iter(page.changes.iter().map(|(key, change)| (key.clone(), change.new.stamp)));
    for (name, list) in [("changes", &changes), ("untrimmed", &page.untrimmed)] {
        let list = Vec::from_iter(list.iter().map(|(key, stamp)| format!("{}:{}", show_key(key), stamp.0)));
        if !list.is_empty() {
            write!(line, " {name}={}", list.join(",")).expect("a String takes all");
        }
    }
    let doubts =
        Vec::from_iter(page.doubts.iter().map(|doubt| format!("{}-{}", doubt.first.0, doubt.last.0)));
    if !doubts.is_empty() {
        write!(line, " doubts={}", doubts.join(",")).expect("a String takes all");
    }
    assert_eq!(page.greatest_wall.0, page.greatest_stamp.0, "each change here has its stamp as its time");
    format!("{line} greatest={}{}", page.greatest_stamp.0, if page.is_seal { " seal" } else { "" })
}

fn show_effect(effect: &Effect) -> String {
    match effect {
        Effect::FindEnd(None) => "find the end".into(),
        Effect::FindEnd(Some(known)) => format!("find the end from {}", show_id(*known)),
        Effect::Read(key) => format!("get {}", show_key(key)),
        Effect::Trim(key, stamp) => format!("trim {} {}", show_key(key), stamp.0),
        Effect::Append(id, page) => show_page(*id, page),
        Effect::Answer(WaiterId(id), true) => format!("answer {id} filed"),
        Effect::Answer(WaiterId(id), false) => format!("answer {id} again"),
    }
}

impl Scripted for ScriptedFiler {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let event = match words {
            ["when"] => {
                return vec![self.0.alarm().map_or("no alarm".into(), |at| format!("alarm at {}", at.0))];
            }
            ["held"] => return vec![format!("holds {} changes", self.0.held_bytes() / OUTBOX_ENTRY_BYTES)],
            ["size", name] => {
                let changes = self.0.record_bytes(&key(name)).map(|bytes| bytes / OUTBOX_ENTRY_BYTES);
                return vec![changes.map_or("unknown".into(), |changes| format!("{changes} changes"))];
            }
            ["busy", filers] => {
                self.0.share_memory(filers.parse().expect("a number"));
                Event::Alarm
            }
            ["step", stamp] => {
                let stamp = Stamp(stamp.parse().expect("a stamp"));
                self.0.set_clock_steps(&[ClockStep { stamp, ..ClockStep::default() }]);
                Event::Alarm
            }
            ["volume", number] => Event::Volume(VolumeNumber(number.parse().expect("a number"))),
            ["report", names @ ..] => Event::Reported(keys(names)),
            ["await", id, names @ ..] => {
                Event::Awaited(WaiterId(id.parse().expect("a number")), keys(names), Mono(now.0 + 1_000))
            }
            ["found", "nothing"] => Event::Found(Some(Place { page: page_id("1/0"), before: None })),
            ["found", id, rest @ ..] => Event::Found(Some(place_after(page_id(id), rest))),
            ["search", "failed"] => Event::Found(None),
            ["has", name, stamps @ ..] => {
                let changes = stamps.iter().map(|text| {
                    let stamp = text.trim_end_matches('?').parse().expect("a stamp");
                    Change { date: Date::new(WallMs(stamp), text.ends_with('?')), ..change(stamp) }
                });
                Event::Changes(key(name), Some(changes.collect()))
            }
            ["failed", name] => Event::Changes(key(name), None),
            ["written"] => Event::Appended(true),
            ["lost"] => Event::Appended(false),
            ["alarm"] => Event::Alarm,
            _ => panic!("not an event of a filer: {words:?}"),
        };
        let mut effects = Vec::new();
        self.0.checked_step(now, event, &mut effects);
        effects.iter().map(show_effect).collect()
    }
}
