//! The words of the scripts for the time of a restore (`src/history/dating.rs` and `placing.rs`). All numbers are milliseconds.
//!
//! `change a 100` has the date 100, and so has its stamp unless `stamp=` gives another. `doubted` is a change that is dated in doubt.
//! `step 200 1200` is a step from one time to another, above all stamps so far. `restore 150` shows the changes that it gets.

use quoral::history::dating::{ClockFacts, Dating};
use quoral::history::eras::{Doubt, add_doubt};
use quoral::history::placing::{Placing, Refusal};
use quoral::ring::histories::ClockStep;

use super::*;

const SKEW: Duration = Duration::from_millis(10);
const NOW: WallMs = WallMs(10_000);

#[derive(Default)]
struct ScriptedDating {
    changes: Vec<(String, WallMs, Stamp)>,
    steps: Vec<ClockStep>,
    doubts: Vec<Doubt>,
}

pub fn dating(_: &[&str]) -> Box<dyn Scripted> {
    Box::<ScriptedDating>::default()
}

fn time(text: &str) -> WallMs {
    WallMs(text.parse().expect("a number"))
}

impl ScriptedDating {
    fn restore(&self, at: WallMs) -> String {
        let facts = ClockFacts { steps: &self.steps, doubts: &self.doubts, skew: SKEW, now: NOW };
        let mut placing = Placing::new(at, WallMs(1)..=NOW, facts.slack_ms());
        while let Some(time) = placing.wanted() {
            let mut dating = Dating::new(time, facts);
            for (_, date, stamp) in &self.changes {
                dating.see(*date, *stamp);
            }
            placing.learn(time, dating.cut());
        }
        match placing.finish() {
            Ok(cut) => {
                let restored = self.changes.iter().filter(|(_, _, stamp)| *stamp <= cut);
                format!("has [{}]", Vec::from_iter(restored.map(|(name, ..)| name.as_str())).join(","))
            }
            Err(Refusal { fault, earlier, later }) => {
                let show = |time: Option<WallMs>| time.map_or("none".into(), |time| time.0.to_string());
                format!("refused {fault:?} earlier={} later={}", show(earlier), show(later))
            }
        }
    }
}

impl Scripted for ScriptedDating {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        match words {
            [kind @ ("change" | "doubted"), name, date, rest @ ..] => {
                let stamp = Stamp::at(options(rest).get("stamp").map_or(time(date), |stamp| time(stamp)));
                self.changes.push(((*name).into(), time(date), stamp));
                if *kind == "doubted" {
                    add_doubt(&mut self.doubts, stamp, &self.steps);
                }
            }
            ["step", from, to] => {
                let stamps = self.changes.iter().map(|(_, _, stamp)| *stamp);
                let greatest =
                    stamps.chain(self.steps.iter().map(|step| step.stamp)).max().unwrap_or_default();
                self.steps.push(ClockStep { stamp: greatest.next(), from: time(from), to: time(to) });
            }
            ["restore", at] => return vec![self.restore(time(at))],
            _ => panic!("not an event of dating: {words:?}"),
        }
        Vec::new()
    }
}
