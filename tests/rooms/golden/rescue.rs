//! The words of the scripts for `src/quorum/rescue.rs`.
//!
//! The line `rescuer` has the plan of a put, and the stamp that is `hidden`. `send` shows what replicas get for an offer of the put. A line
//! that begins with a node is its vote. `newcomer` shows what an owner of so many seconds says of its memory.

use std::time::Duration;

use quoral::quorum::recall::Memory;
use quoral::quorum::rescue::{self, Rescue};
use quoral::types::time::Mono;

use super::consent::{offer, show_offer, stamp, vote};
use super::quorum::put_plan;
use super::{Scripted, node, options};

pub fn rescuer(words: &[&str]) -> Box<dyn Scripted> {
    Box::new(Rescue::new(&put_plan(words), stamp(&options(words)["hidden"])))
}

impl Scripted for Rescue {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        match words {
            ["send", rest @ ..] => vec![show_offer(rescue::offer_of(offer(rest)))],
            ["newcomer", seconds] => {
                let owned_for = Duration::from_secs(seconds.parse().expect("a number"));
                vec![
                    format!("memory={:?}", Memory::of_new_owner(owned_for, Some(rescue::ID_AGE)))
                        .to_lowercase(),
                ]
            }
            [from, _, rest @ ..] => {
                self.voted(node(from), &vote(offer(rest), words));
                self.final_stamp().iter().map(|stamp| format!("final {}", stamp.0)).collect()
            }
            other => panic!("no event of a rescue: {other:?}"),
        }
    }
}
