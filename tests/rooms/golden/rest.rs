//! The words of the scripts for the rests of background jobs. Each step took 100 ms, unless it says otherwise.

use quoral::types::backlog::Backlog;
use quoral::types::client_load::ClientLoad;
use quoral::types::limits::{ADMISSION_TICK, BUILD_REST, HISTORY_REST};

use super::*;

struct Rests(ClientLoad);

pub fn rests(_: &[&str]) -> Box<dyn Scripted> {
    Box::new(Rests(ClientLoad::default()))
}

impl Scripted for Rests {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let o = options(words);
        let number = |name: &str, usual: u64| o.get(name).map_or(usual, |v| v.parse().expect("a number"));
        let time = |name: &str, usual: u64| Duration::from_millis(number(name, usual));
        let rest = match words {
            ["ticks", ..] => {
                for tick in 1..=number("count", 64) {
                    let is_served = tick.is_multiple_of(number("served-each", u64::MAX));
                    self.0.note(ADMISSION_TICK, is_served.into(), false);
                }
                return Vec::new();
            }
            ["look", ..] => {
                self.0.note(time("after", 640), number("served", 0) as usize, words.contains(&"serving"));
                return Vec::new();
            }
            ["step", ..] => {
                let backlog = Backlog { oldest: time("oldest", 0), workable: time("workable", 0) };
                backlog.rest(time("took", 100), self.0)
            }
            ["build-step"] => self.0.rest(time("took", 100), BUILD_REST),
            ["restore-step"] => self.0.rest(time("took", 100), HISTORY_REST),
            other => panic!("no event of a job that rests: {other:?}"),
        };
        vec![format!("rest {} ms", rest.as_millis())]
    }
}
