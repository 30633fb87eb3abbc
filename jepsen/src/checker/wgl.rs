//! Searches for an order of operations that explains a register whose values are not unique. The algorithm is
//! by Wing and Gong, with the improvements by Lowe.
//!
//! The search places the operations one after another. The next operation must have begun before any
//! operation that is not placed yet had ended. If the search gets stuck, it takes operations back and tries
//! others. These rules make it fast:
//!
//! - Each set of placed operations is tried only once, whatever the register's value is then: all matching
//!   reads are already placed, so the next operation is a write. The sets are remembered as hashes of 128
//!   bits. A collision could only make the search reject a good history, and happens once in about 10^20
//!   searches.
//! - A read that matches the current value is placed at once. It changes nothing, and later it could only be
//!   more difficult to place.
//! - A write whose value no remaining read needs is placed directly before the next write, which hides it.
//! - A version that remaining reads need must not be replaced, unless another remaining write can bring it
//!   back.
//! - If several writes of the same value could be next, the one that ends first is placed. The others can
//!   later do whatever this one could have done.
//! - Writes with an unknown outcome have no end, so they never have to be placed. The caller leaves out those
//!   that no read needs.
//! - A deletion with an unknown stamp is placed only directly before a read that needs it. All such deletions that
//!   could be next are alike, so only the first is tried.
//!
//! If the search reaches its deadline or remembers too many sets, the result is undecided.

use std::collections::HashSet;
use std::time::Instant;

/// What a step does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Act {
    /// Makes this version the current one.
    Write(u32),
    /// Reads this version.
    Read(u32),
    /// Reads any version that is `nil`.
    ReadNil,
    /// Makes any one version that is `nil` the current one. The step must have no end.
    WriteNil,
}

/// An operation, as the search sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) begin: u64,
    /// `u64::MAX` if the operation may never happen.
    pub(super) end: u64,
    pub(super) act: Act,
}

/// The result of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Yes,
    /// There is no order. The longest attempt got stuck at this step.
    No(usize),
    /// The search reached its deadline or its memory limit.
    Undecided,
}

/// How many sets of placed operations are remembered. They take about 250 MB.
const MOST_TRIED: usize = 8 << 20;
/// The current version after a write that no remaining read needs.
const HIDDEN: u32 = u32::MAX;

/// Searches for an order of the steps. The register begins with version 0. `nil[v]` says whether version `v`
/// is `nil`.
pub(super) fn search(steps: &[Step], nil: &[bool], deadline: Instant) -> Answer {
    let mut search = Search::new(steps, nil);
    if !search.descend() {
        return search.answer();
    }
    let mut tries = 0_u64;
    loop {
        tries += 1;
        if search.tried.len() >= MOST_TRIED || (tries.is_multiple_of(256) && Instant::now() >= deadline) {
            return Answer::Undecided;
        }
        let Some(frame) = search.frames.last_mut() else {
            return Answer::No(search.stuck);
        };
        let taken = frame.taken;
        let state = frame.state;
        let choice = frame.choices.pop();
        search.go_back(taken);
        search.state = state;
        let Some(choice) = choice else {
            search.frames.pop();
            continue;
        };
        search.take(choice.step);
        search.state = choice.version;
        if !search.descend() && search.sure_left == 0 {
            return Answer::Yes;
        }
    }
}

struct Frame {
    /// How many steps were placed before.
    taken: usize,
    state: u32,
    /// The writes that remain to be tried, the best one last.
    choices: Vec<Choice>,
}

/// A write that can be next, and the version that it would make.
#[derive(Debug, Clone, Copy)]
struct Choice {
    step: usize,
    version: u32,
}

/// The operations of a version that are not placed yet.
#[derive(Debug, Clone, Copy, Default)]
struct Left {
    reads: u32,
    writes: u32,
}

struct Search<'a> {
    steps: &'a [Step],
    nil: &'a [bool],
    /// The remaining operations of each version, and the numbers of remaining reads and writes of any `nil`.
    left: Vec<Left>,
    nil_reads: u32,
    nil_writes: u32,
    /// A linked ring of the remaining events in the order of their times: invocations (`2 i`) and completions
    /// (`2 i + 1`) of step `i`. The head of the ring comes last.
    next: Vec<usize>,
    prev: Vec<usize>,
    taken: Vec<usize>,
    hash: u128,
    state: u32,
    sure_left: usize,
    frames: Vec<Frame>,
    tried: HashSet<u128>,
    stuck: usize,
    farthest: usize,
}

impl<'a> Search<'a> {
    fn new(steps: &'a [Step], nil: &'a [bool]) -> Self {
        let mut order: Vec<(u64, usize)> = Vec::with_capacity(steps.len() * 2);
        for (at, step) in steps.iter().enumerate() {
            order.push((step.begin, 2 * at));
            if step.end != u64::MAX {
                order.push((step.end, 2 * at + 1));
            }
        }
        order.sort_unstable();
        let head = 2 * steps.len();
        let mut next = vec![head; head + 1];
        let mut prev = vec![head; head + 1];
        let mut last = head;
        for (_, entry) in order {
            next[last] = entry;
            prev[entry] = last;
            last = entry;
        }
        next[last] = head;
        prev[head] = last;
        let mut left = vec![Left::default(); nil.len()];
        let mut nil_reads = 0;
        let mut nil_writes = 0;
        for step in steps {
            match step.act {
                Act::Read(version) => left[version as usize].reads += 1,
                Act::Write(version) => left[version as usize].writes += 1,
                Act::ReadNil => nil_reads += 1,
                Act::WriteNil => nil_writes += 1,
            }
        }
        let sure_left = steps.iter().filter(|step| step.end != u64::MAX).count();
        Self {
            steps,
            nil,
            left,
            nil_reads,
            nil_writes,
            next,
            prev,
            taken: Vec::new(),
            hash: 0,
            state: 0,
            sure_left,
            frames: Vec::new(),
            tried: HashSet::new(),
            stuck: 0,
            farthest: 0,
        }
    }

    fn answer(&self) -> Answer {
        if self.sure_left == 0 { Answer::Yes } else { Answer::No(self.stuck) }
    }

    /// Places all steps that need no choice. Then it begins a new frame with the possible choices, and
    /// returns true. It returns false if all steps are placed, or if this set was tried before.
    fn descend(&mut self) -> bool {
        self.take_all(|search, step| match step.act {
            Act::Read(version) => version == search.state,
            Act::ReadNil => search.nil.get(search.state as usize).is_some_and(|nil| *nil),
            Act::Write(_) | Act::WriteNil => false,
        });
        let before = self.taken.len();
        let stuck = self.left.get(self.state as usize).is_some_and(|own| own.reads > 0 && own.writes == 0)
            && !(self.nil_writes > 0 && self.nil[self.state as usize]);
        if !stuck {
            self.take_all(|search, step| matches!(step.act, Act::Write(version) if !search.wanted(version)));
        }
        if self.taken.len() > before {
            self.state = HIDDEN;
        }
        if self.sure_left == 0 || !self.tried.insert(self.hash) {
            return false;
        }
        let (mut choices, blocked) = self.choices();
        if self.taken.len() >= self.farthest {
            self.farthest = self.taken.len();
            self.stuck = blocked;
        }
        if stuck {
            choices.clear();
        }
        self.frames.push(Frame { taken: self.taken.len(), state: self.state, choices });
        true
    }

    /// Whether a remaining read needs this version.
    fn wanted(&self, version: u32) -> bool {
        let at = version as usize;
        self.left[at].reads > 0 || (self.nil_reads > 0 && self.nil[at])
    }

    /// Places all steps that can be next and that `free` accepts.
    fn take_all(&mut self, free: impl Fn(&Self, &Step) -> bool) {
        let head = 2 * self.steps.len();
        let mut entry = self.next[head];
        while entry != head && entry.is_multiple_of(2) {
            let at = entry / 2;
            let after = self.next[entry];
            if free(self, &self.steps[at]) {
                self.take(at);
                // The next event may be the completion of this step, which has just been removed.
                entry = if after == entry + 1 { self.next[after] } else { after };
            } else {
                entry = after;
            }
        }
    }

    /// The writes that can be next: for each version the one that ends first. Also the step whose completion
    /// blocks all others.
    fn choices(&self) -> (Vec<Choice>, usize) {
        let head = 2 * self.steps.len();
        let mut choices: Vec<Choice> = Vec::new();
        let mut deletion = None;
        let mut tombstones: Vec<u32> = Vec::new();
        let mut entry = self.next[head];
        while entry != head && entry.is_multiple_of(2) {
            let step = entry / 2;
            match self.steps[step].act {
                Act::Write(version) => choices.push(Choice { step, version }),
                Act::WriteNil => deletion = deletion.or(Some(step)),
                Act::Read(version) if self.nil[version as usize] => tombstones.push(version),
                // The tombstone that explains this read may be one that a later read names. Version 0 stands
                // for all others.
                Act::ReadNil if self.nil_writes > 0 => {
                    let named = (0..).zip(self.nil).zip(&self.left);
                    let needed = named.filter(|((_, nil), left)| **nil && left.reads > 0);
                    tombstones.extend(needed.map(|((version, _), _)| version).chain([0]));
                }
                Act::Read(_) | Act::ReadNil => {}
            }
            entry = self.next[entry];
        }
        if let Some(step) = deletion {
            choices.extend(tombstones.into_iter().map(|version| Choice { step, version }));
        }
        choices.sort_unstable_by_key(|choice| (choice.version, self.steps[choice.step].end));
        choices.dedup_by_key(|choice| choice.version);
        choices.sort_unstable_by_key(|choice| std::cmp::Reverse(self.steps[choice.step].end));
        (choices, entry / 2)
    }

    fn take(&mut self, at: usize) {
        self.unlink(2 * at);
        if self.steps[at].end != u64::MAX {
            self.unlink(2 * at + 1);
            self.sure_left -= 1;
        }
        match self.steps[at].act {
            Act::Read(version) => self.left[version as usize].reads -= 1,
            Act::Write(version) => self.left[version as usize].writes -= 1,
            Act::ReadNil => self.nil_reads -= 1,
            Act::WriteNil => self.nil_writes -= 1,
        }
        self.hash ^= mixed(at);
        self.taken.push(at);
    }

    /// Takes steps back, the last one first, until only `taken` are left.
    fn go_back(&mut self, taken: usize) {
        while self.taken.len() > taken {
            let Some(at) = self.taken.pop() else { return };
            match self.steps[at].act {
                Act::Read(version) => self.left[version as usize].reads += 1,
                Act::Write(version) => self.left[version as usize].writes += 1,
                Act::ReadNil => self.nil_reads += 1,
                Act::WriteNil => self.nil_writes += 1,
            }
            self.hash ^= mixed(at);
            if self.steps[at].end != u64::MAX {
                self.relink(2 * at + 1);
                self.sure_left += 1;
            }
            self.relink(2 * at);
        }
    }

    fn unlink(&mut self, entry: usize) {
        let before = self.prev[entry];
        let after = self.next[entry];
        self.next[before] = after;
        self.prev[after] = before;
    }

    fn relink(&mut self, entry: usize) {
        let before = self.prev[entry];
        let after = self.next[entry];
        self.next[before] = entry;
        self.prev[after] = entry;
    }
}

/// 128 bits that look random, made of a number with splitmix64.
fn mixed(at: usize) -> u128 {
    let half = |seed: u64| {
        let mut bits = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        u128::from(bits ^ (bits >> 31))
    };
    let seed = at as u64;
    (half(2 * seed + 1) << 64) | half(2 * seed + 2)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn ask(steps: &[(u64, u64, Act)]) -> Answer {
        let steps: Vec<Step> = steps.iter().map(|&(begin, end, act)| Step { begin, end, act }).collect();
        search(&steps, &[true, false, false, true], Instant::now() + Duration::from_secs(10))
    }

    #[test]
    fn orders_are_found_or_not() {
        use Act::{Read, ReadNil, Write};
        let never = u64::MAX;
        assert_eq!(ask(&[]), Answer::Yes);
        assert_eq!(ask(&[(1, 2, Write(1)), (3, 4, Read(1))]), Answer::Yes);
        // The read of version 0 would have to come first, but it began too late.
        assert_eq!(ask(&[(1, 2, Write(1)), (3, 4, Read(0))]), Answer::No(0));
        assert_eq!(ask(&[(1, 9, Write(1)), (3, 4, Read(0)), (5, 6, Read(1))]), Answer::Yes);
        assert_eq!(ask(&[(1, 9, Write(1)), (3, 4, Read(1)), (5, 6, Read(0))]), Answer::No(1));
        assert_eq!(ask(&[(1, never, Write(1)), (3, 4, Read(0))]), Answer::Yes);
        let twice = [(1, 2, Write(1)), (3, 4, Write(2)), (5, 6, Read(1)), (7, 8, Read(2))];
        assert_eq!(ask(&twice), Answer::No(1));
        let again = [&twice[..], &[(0, never, Write(1)), (0, never, Write(2))]].concat();
        assert_eq!(ask(&again), Answer::Yes);
        // The two writes overlap. Only one of their two orders leaves the version that is read afterwards.
        let both = [(1, 10, Write(1)), (2, 11, Write(2)), (12, 13, Read(1)), (14, 15, Write(2))];
        let later = [(16, 17, Read(2)), (18, 19, Write(1)), (20, 21, Read(1))];
        assert_eq!(ask(&[&both[..], &later].concat()), Answer::Yes);
        assert_eq!(ask(&[(1, 2, Write(1)), (3, 4, Write(3)), (5, 6, ReadNil)]), Answer::Yes);
        assert_eq!(ask(&[(1, 2, Write(3)), (3, 4, Write(1)), (5, 6, ReadNil)]), Answer::No(2));
    }

    #[test]
    fn out_of_time_is_not_yes() {
        // Many overlapping writes, and reads that no order explains.
        let mut steps: Vec<Step> = Vec::new();
        for version in 1..40_u32 {
            steps.push(Step { begin: u64::from(version), end: 1000, act: Act::Write(version) });
            steps.push(Step { begin: u64::from(version) + 100, end: 900, act: Act::Read(version) });
        }
        steps.push(Step { begin: 2000, end: 2001, act: Act::Read(40) });
        assert_eq!(search(&steps, &[false; 41], Instant::now()), Answer::Undecided);
    }
}
