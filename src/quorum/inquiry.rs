//! Finds out whether a repeated `lww` write took effect before another version won against it.
//!
//! Only a cluster below level 11 needs this. There a node of an older release may have coordinated an earlier attempt, and such a node
//! stores a stamp before any other replica has seen it. That stamp may be too low, and the winner may be a write that was finished
//! before this one began. To acknowledge this write would lose it. So all replicas are asked.
//!
//! A *witness* is a replica that has stored the write while its copy was complete, and while it was among the owners that serve.
//! It notes that together with the outcome (`src/replica/request_packs.rs`). The older node that made the stamp is no witness.
//!
//! Rules. Each has a script in `scripts/inquiry_*.txt`:
//! 1. If a majority has never stored or acknowledged the write, no client has seen it. It is made anew.
//! 2. Otherwise it is acknowledged if the witnesses of one stamp and its coordinator are at least half of the replicas. One of
//!    these has each finished write, so the stamp was high enough. With fewer, the fate is unknown, and the write fails.
//!
//! Caveats:
//! - Rule 2 assumes that the owners of the key are those of the earlier attempt. While they change, only the old ones are asked.
//! - Rule 2 also counts the coordinator of the attempt. If that was a new owner with an older release, its stamp can be too low.
//! - Outcomes that an older release has stored as copies count as those of witnesses.
//! - The level rises when all nodes have run this release for `upgrade.settle_ms`. If that is set below the ten minutes for which a write
//!   can be repeated, a repeat can meet the stamp of an older node after inquiries have ended.

use crate::machine::Machine;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// What one replica says about the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The replica has surely never stored or acknowledged it.
    Unaware,
    /// The replica is a witness of this stamp.
    Witness(Stamp),
    /// The replica does not answer, or can't know.
    Failed,
}

/// What became of the earlier attempts of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// One of them took effect, and was replaced by a concurrent or later write.
    Replaced,
    /// None of them took effect.
    NeverApplied,
    /// Too few replicas have answered.
    Unknown,
}

/// The state machine that collects the answers about one write. Its only effect is the result.
#[derive(Debug, Clone)]
pub struct Inquiry {
    n: usize,
    answers: Vec<Event>,
}

impl Inquiry {
    /// Begins an inquiry about a key with `n` home replicas. Each of them gives one event.
    pub fn new(n: usize) -> Inquiry {
        Inquiry { n, answers: Vec::new() }
    }

    fn count(&self, answer: Event) -> usize {
        self.answers.iter().filter(|given| **given == answer).count()
    }

    /// Whether enough replicas have stored one stamp (rule 2).
    fn is_confirmed(&self) -> bool {
        let witnesses = self.answers.iter().filter(|answer| matches!(answer, Event::Witness(_)));
        let of_one_stamp = witnesses.map(|answer| self.count(*answer)).max().unwrap_or(0);
        // The coordinator has stored it too. If it is among the witnesses, the stamp is right anyway.
        2 * (of_one_stamp + 1) >= self.n
    }
}

impl Machine for Inquiry {
    type Event = Event;
    type Effect = Fate;

    fn step(&mut self, _now: Mono, event: Event, effects: &mut Vec<Fate>) {
        self.answers.push(event);
        let unaware = self.count(Event::Unaware);
        let open = self.n - self.answers.len();
        if 2 * unaware > self.n {
            effects.push(Fate::NeverApplied);
        } else if self.is_confirmed() && 2 * (unaware + open) <= self.n {
            effects.push(Fate::Replaced);
        } else if open == 0 {
            effects.push(Fate::Unknown);
        }
    }

    fn check_invariants(&self) {
        assert!(self.answers.len() <= self.n, "each replica gives one answer");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result when the replicas with the bits of `holders` have stored a write, and those of `silent` say nothing.
    fn fate(n: usize, holders: u8, silent: u8) -> Fate {
        let (mut inquiry, mut effects) = (Inquiry::new(n), Vec::new());
        for replica in 0..n {
            let answer = match [silent, holders].map(|set| set & (1 << replica) != 0) {
                [true, _] => Event::Failed,
                [_, true] => Event::Witness(Stamp(7)),
                _ => Event::Unaware,
            };
            inquiry.checked_step(Mono(0), answer, &mut effects);
        }
        effects[0]
    }

    /// A trial has failed. This tries every choice of the replicas that have stored the write, and of those that are away.
    #[test]
    fn a_write_is_acknowledged_exactly_if_no_majority_lacks_it() {
        for (n, coordinator) in (1..=7).flat_map(|n| (0..n).map(move |at| (n, 1u8 << at))) {
            let sets = || (0..1u8 << n).filter(|set| set & coordinator != 0);
            for holders in sets() {
                let lacking = n - holders.count_ones() as usize;
                let truth = if 2 * lacking > n { Fate::NeverApplied } else { Fate::Replaced };
                for silent in sets() {
                    let found = fate(n, holders, silent);
                    assert!(
                        found == truth || found == Fate::Unknown && silent != coordinator,
                        "{found:?} with n = {n}: holders {holders:b}, silent {silent:b}"
                    );
                }
            }
        }
    }
}
