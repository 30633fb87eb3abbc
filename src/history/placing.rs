//! Places the time of a restore. If `dating.rs` refuses it, this looks for the nearest times that are sure, one on each side.
//!
//! Invariant: a time is offered only after it was judged itself. So a restore to it succeeds, as long as it stays in the window.

use std::fmt;
use std::ops::RangeInclusive;

use super::dating::{Fault, Unsure};
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// Each try searches all shards, or reads all saved changes. Two on each side usually do.
const TRIES_MAX: u32 = 16;

/// The text goes on after "but".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal {
    pub fault: Fault,
    pub earlier: Option<WallMs>,
    pub later: Option<WallMs>,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a clock was wrong, and {}. ", self.fault)?;
        match (self.earlier.map(WallMs::utc), self.later.map(WallMs::utc)) {
            (Some(earlier), Some(later)) => write!(f, "The nearest sure times are {earlier} and {later}"),
            (Some(earlier), None) => {
                write!(f, "The nearest sure time is {earlier}, and no later one is sure yet")
            }
            (None, Some(later)) => write!(f, "The nearest sure time is {later}, and no earlier one is sure"),
            (None, None) => write!(f, "No other time is sure yet: correct the clocks, and start all nodes"),
        }
    }
}

/// The search on one side.
#[derive(Debug, Clone)]
struct Walk {
    goes_back: bool,
    /// `None` if it has given up.
    time: Option<WallMs>,
    is_sure: bool,
    tries: u32,
    /// Dates that are out of order don't tell where that ends. So a walk doubles its steps as long as the suggestions hardly move it.
    stride_ms: u64,
}

impl Walk {
    fn wanted(&self) -> Option<WallMs> {
        if self.is_sure { None } else { self.time }
    }

    fn next_after(&mut self, refused: WallMs, unsure: Unsure, slack_ms: u64) -> Option<WallMs> {
        let suggested = if self.goes_back { unsure.earlier } else { unsure.later? };
        if suggested.0.abs_diff(refused.0) > slack_ms {
            return Some(suggested);
        }
        let stride_ms = self.stride_ms;
        self.stride_ms *= 2;
        let time =
            if self.goes_back { refused.0.checked_sub(stride_ms) } else { refused.0.checked_add(stride_ms) };
        time.map(WallMs)
    }
}

/// Its driver judges the time that [`Placing::wanted`] names, and passes the verdict to [`Placing::learn`], until none is wanted.
#[derive(Debug, Clone)]
pub struct Placing {
    window: RangeInclusive<WallMs>,
    slack_ms: u64,
    /// The verdict on the time of the restore itself.
    verdict: Option<Result<Stamp, Unsure>>,
    earlier: Walk,
    later: Walk,
}

impl Placing {
    /// Only times in the `window` are offered.
    pub fn new(at: WallMs, window: RangeInclusive<WallMs>, slack_ms: u64) -> Placing {
        let walk = |goes_back| Walk {
            goes_back,
            time: Some(at),
            is_sure: false,
            tries: 0,
            stride_ms: slack_ms.max(1),
        };
        Placing { window, slack_ms, verdict: None, earlier: walk(true), later: walk(false) }
    }

    pub fn wanted(&self) -> Option<WallMs> {
        self.earlier.wanted().or(self.later.wanted())
    }

    pub fn learn(&mut self, time: WallMs, verdict: Result<Stamp, Unsure>) {
        self.verdict.get_or_insert(verdict);
        for walk in
            [&mut self.earlier, &mut self.later].into_iter().filter(|walk| walk.wanted() == Some(time))
        {
            walk.tries += 1;
            match verdict {
                Ok(_) => walk.is_sure = true,
                Err(_) if walk.tries == TRIES_MAX => walk.time = None,
                Err(unsure) => {
                    walk.time = walk
                        .next_after(time, unsure, self.slack_ms)
                        .filter(|next| self.window.contains(next));
                }
            }
        }
    }

    /// The cut, once no time is wanted.
    pub fn finish(self) -> Result<Stamp, Refusal> {
        let verdict = self.verdict.expect("the time of the restore is wanted first");
        verdict.map_err(|unsure| Refusal {
            fault: unsure.fault,
            earlier: self.earlier.time,
            later: self.later.time,
        })
    }
}
