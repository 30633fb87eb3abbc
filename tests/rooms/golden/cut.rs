//! The words of the scripts for the passes of a cut (`src/history/cut.rs`).
//!
//! Times and stamps are given in milliseconds. `passes cut=10` has a fixed cut, and `passes time=10` one that rises. `change 12 at=9`
//! has the stamp 12, and was made at the time 9. The ends of all logs are one number, which is 0 at first.

use quoral::history::cut::Passes;
use quoral::version::cas::outbox::{Change, Date, Image, Origin};

use super::*;

fn time(text: &str) -> WallMs {
    WallMs(text.parse().expect("a number"))
}

pub fn passes(words: &[&str]) -> Box<dyn Scripted> {
    let options = options(words);
    Box::new(match options.get("cut") {
        Some(cut) => Passes::new(Stamp::at(time(cut)), 0_u32),
        None => Passes::up_to(time(&options["time"]), 0),
    })
}

impl Scripted for Passes<u32> {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let wall = time(options(words).get("at").map_or(words[1], String::as_str));
        let stamp = Stamp::at(time(words[1]));
        match words[0] {
            "change" => {
                let new = Image { stamp, ..Image::ABSENT };
                self.see(&Change { date: Date::sure(wall), origin: Origin::Client, old: Image::ABSENT, new });
            }
            "reached" => self.include(wall, stamp),
            "ends" => {
                return vec![match self.finish(words[1].parse().expect("a number")) {
                    Some(ends) => format!("cut at the ends {ends} and the stamp {}", self.cut().wall().0),
                    None => format!("another pass from the ends {}", self.ends()),
                }];
            }
            _ => panic!("no event of passes: {words:?}"),
        }
        Vec::new()
    }
}
