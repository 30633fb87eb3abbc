//! Says where a job reads on in an index by time, and how far it is behind.
//!
//! The job follows the entries as they come due, so it does not cross the engine's deletes of earlier ones. Now and then it begins a new
//! *pass* from the start, for the entries that it had to leave, or that were written behind it. The more it has read in vain, the
//! later that is. So the CPU time for entries that wait for a node does not grow with their number. A job that
//! finds out that their wait is over can begin the pass earlier.

use std::time::Duration;

use crate::types::time::Mono;

/// The next pass is put off by this much for each entry that was skipped. To read one takes about a microsecond.
const FOR_SKIPPED: Duration = Duration::from_micros(400);
/// The same for each entry whose record was read too.
const FOR_READ: Duration = Duration::from_millis(2);

/// What a job has done with a page of the index.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stride {
    /// Where the next page begins.
    pub next: Vec<u8>,
    /// For how long the entry there has been due. `None` if it is not due yet.
    pub next_age: Option<Duration>,
    /// Whether the job could do any of its work.
    pub has_worked: bool,
    pub skipped: usize,
    pub read_in_vain: usize,
}

/// The place of a job in one index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Walk {
    position: Vec<u8>,
    /// The time between two passes, if this one ended now.
    pause: Duration,
    least_pause: Duration,
    /// Two times for the next pass: after the shortest pause, and after the whole one. `None` while this pass still finds due entries.
    next_pass: Option<(Mono, Mono)>,
    /// When the job last had a page with work, or nothing more to read.
    measured: Mono,
    /// The age of the entry after the last page with work, until the job has caught up.
    age_of_work: Duration,
}

impl Walk {
    /// A walk that begins at the start of the index.
    pub fn new(now: Mono, least_pause: Duration) -> Walk {
        Walk {
            position: Vec::new(),
            pause: least_pause,
            least_pause,
            next_pass: None,
            measured: now,
            age_of_work: Duration::ZERO,
        }
    }

    /// A walk that begins at this key, and has no further pass.
    pub fn once_from(now: Mono, position: Vec<u8>) -> Walk {
        Walk { position, ..Walk::new(now, Duration::MAX) }
    }

    /// Where the next page begins. It is empty at the start of a pass.
    pub fn position(&self) -> &[u8] {
        &self.position
    }

    /// Goes back to the start if it is time for that, and says so.
    pub fn begins_pass(&mut self, now: Mono) -> bool {
        let is_due = self.next_pass.is_some_and(|(_, at)| at <= now);
        if is_due {
            *self = Walk { age_of_work: self.age_of_work, ..Walk::new(self.measured, self.least_pause) };
        }
        is_due
    }

    /// Whether the shortest pause is over, so that [`Walk::hurry`] would let the next pass begin at once.
    pub fn is_put_off(&self, now: Mono) -> bool {
        self.next_pass.is_some_and(|(earliest, _)| earliest <= now)
    }

    /// Lets the next pass begin at its earliest time.
    pub fn hurry(&mut self) {
        self.next_pass = self.next_pass.map(|(earliest, _)| (earliest, earliest));
    }

    pub fn advance(&mut self, now: Mono, stride: Stride) {
        let times = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let in_vain = FOR_SKIPPED * times(stride.skipped) + FOR_READ * times(stride.read_in_vain);
        self.pause = self.pause.saturating_add(in_vain);
        self.position = stride.next;
        match stride.next_age {
            Some(age) if stride.has_worked => {
                self.measured = now;
                self.age_of_work = age;
            }
            Some(_) => {}
            None => {
                self.measured = now;
                self.age_of_work = Duration::ZERO;
                self.next_pass.get_or_insert((now + self.least_pause, now + self.pause));
            }
        }
    }

    /// For how long the oldest work has been due that the job could do. While it crosses old entries that it must leave, that is the
    /// work which has come due meanwhile.
    pub fn behind(&self, now: Mono) -> Duration {
        self.age_of_work.max(Duration::from_micros(now.micros_since(self.measured)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn at(seconds: u64) -> Mono {
        Mono(seconds * 1_000_000)
    }

    #[test]
    fn the_next_pass_is_the_later_the_more_was_read_in_vain() {
        for (skipped, read_in_vain, seconds) in [(0, 0, 10), (1_000_000, 0, 410), (0, 1_000, 12)] {
            let mut walk = Walk::new(at(0), Duration::from_secs(10));
            walk.advance(at(0), Stride { next: vec![1], skipped, read_in_vain, ..Stride::default() });
            // What comes due afterwards must not put the pass off for ever.
            walk.advance(at(1), Stride { next: vec![2], skipped: 1_000_000, ..Stride::default() });
            assert!(!walk.begins_pass(at(seconds - 1)) && walk.position() == [2]);
            assert!(walk.begins_pass(at(seconds)) && walk.position().is_empty());
            assert!(!walk.begins_pass(at(1_000)), "a pass that has not caught up goes on");
        }
    }

    #[test]
    fn a_pass_that_is_hurried_keeps_the_least_pause() {
        let mut walk = Walk::new(at(0), Duration::from_secs(10));
        walk.advance(at(0), Stride { next: vec![1], skipped: 1_000_000, ..Stride::default() });
        assert!(!walk.is_put_off(at(9)) && walk.is_put_off(at(10)));
        walk.hurry();
        assert!(!walk.begins_pass(at(9)) && walk.begins_pass(at(10)));
    }

    /// The slowdown of writes reads the job's speed from this age.
    #[test]
    fn a_job_that_never_catches_up_is_only_as_far_behind_as_its_next_entry() {
        let mut walk = Walk::new(at(0), Duration::ZERO);
        let age = Duration::from_secs(30);
        walk.advance(at(100), Stride { next_age: Some(age), has_worked: true, ..Stride::default() });
        assert_eq!(walk.behind(at(100)), age);
    }

    #[test]
    fn old_entries_that_must_wait_are_no_backlog() {
        let mut walk = Walk::new(at(0), Duration::ZERO);
        let old = Stride { next_age: Some(DAY), ..Stride::default() };
        walk.advance(at(2), old.clone());
        assert_eq!(walk.behind(at(2)), Duration::from_secs(2));
        walk.advance(at(3), Stride { has_worked: true, ..old.clone() });
        walk.advance(at(4), old);
        assert_eq!(walk.behind(at(4)), DAY);
        walk.advance(at(5), Stride::default());
        assert_eq!(walk.behind(at(5)), Duration::ZERO);
    }
}
