//! The words of the scripts for `src/ring/disks.rs`.
//!
//! A script is about one node id, as another node sees it. `> greeting d1` comes from the directory 1, with the
//! options `start`, `incarnation` and `rank=JOINED/BORN`. Without a rank the directory is empty, and may say
//! `joined`. `> floor` is a new map.

use quoral::ring::disks::{Greeting, KnownDisk, Rank, Verdict, judge};
use quoral::types::ids::{DiskId, Incarnation, MapVersion};
use quoral::types::time::Mono;

use super::{Scripted, options};

struct Script {
    known: Option<KnownDisk>,
    floor: Rank,
}

pub fn witness(_: &[&str]) -> Box<dyn Scripted> {
    Box::new(Script { known: None, floor: Rank::LEAST })
}

fn number(text: &str) -> u64 {
    text.parse().expect("a number")
}

fn rank(text: &str) -> Rank {
    let (joined, born) = text.split_once('/').expect("a rank like 0/10");
    Rank { joined: MapVersion(number(joined)), born: Incarnation(number(born)) }
}

impl Script {
    fn greet(&mut self, disk: &str, words: &[&str]) -> String {
        let options = options(words);
        let rank = options.get("rank").map(|text| rank(text));
        let greeting = Greeting {
            disk: DiskId(number(disk.trim_start_matches('d'))),
            joined: rank
                .map_or(MapVersion(options.get("joined").map_or(0, |text| number(text))), |rank| rank.joined),
            born: rank.map(|rank| rank.born),
            incarnation: Incarnation(number(&options["incarnation"])),
            is_new: rank.is_none() || words.contains(&"new"),
            starts: number(&options["start"]),
            nonce: u64::from(words.contains(&"other-process")),
        };
        let refill = |disk: KnownDisk| if disk.replaced { " refill" } else { "" };
        match judge(self.known, self.floor, &greeting, words.contains(&"went-back")) {
            Verdict::Known(disk) => format!("known{}", refill(disk)),
            Verdict::Take(disk) => {
                self.known = Some(disk);
                format!("take rank={}/{}{}", disk.rank.joined, disk.rank.born, refill(disk))
            }
            Verdict::Copy => "copy".into(),
            Verdict::WentBack(above) => format!("went-back above={above}"),
            Verdict::TooEarly(above) => format!("too-early above={above}"),
            Verdict::Displaced => "displaced".into(),
            Verdict::Retired => "retired".into(),
        }
    }
}

impl Scripted for Script {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        match words {
            ["greeting", disk, ..] => vec![self.greet(disk, words)],
            ["floor", floor] => {
                self.floor = rank(floor);
                Vec::new()
            }
            other => panic!("not an event about a data directory: {other:?}"),
        }
    }
}
