//! Decides how much the writes of clients are slowed down while a job that removes garbage can't keep up.
//!
//! Writes are held for the first part of each [`WRITE_PAUSE_PERIOD`]. That takes the same share from one client as from a thousand, on
//! any machine, and no write waits longer than one pause. The periods follow the wall clock, so all nodes pause at once.
//!
//! Fewer writes don't lessen the work that is due, because that was written hours ago. They only leave the processors and the disk to
//! the job. So the pause follows the growth of the backlog's age, and not the age itself.
//!
//! Rules:
//! 1. A young backlog slows nothing. The job must first have stopped resting.
//! 2. Ages are compared only when the job has moved on to work that became due later. Much work can become due at one instant, and
//!    its age grows until the last of it is done, however fast the job is.
//! 3. The pause then grows or shrinks as the age has done. So an old backlog that shrinks slows nothing, whatever its size.
//! 4. Older work that appears, as when a node returns, says nothing about the job's speed.
//! 5. A job that has stopped moving on slows nothing, because a pause has not helped it.
//! 6. The pause changes gradually, and is at most [`WRITE_PAUSE_MAX`].

use std::time::Duration;

use crate::types::limits::{BACKLOG_URGENT, WRITE_PAUSE_MAX, WRITE_PAUSE_PERIOD};
use crate::types::time::{WallMs, millis};

/// Up to this age a backlog is young.
const YOUNG: Duration = BACKLOG_URGENT.saturating_mul(2);
/// The job has moved on when its oldest work became due this much later. Less may only be the delay of its reports.
const STRIDE: Duration = Duration::from_secs(2);
/// An age that grows by this much would make the pause fill its period.
const RAMP: Duration = Duration::from_secs(30);
/// In each second, the pause changes by at most this share of its period.
const SLEW: f64 = 0.05;

/// The pause that one job needs.
#[derive(Debug, Clone, Default)]
pub struct Slowdown {
    /// The age in the job's last report.
    reported: Duration,
    /// The age when the job last moved on, and the time since then.
    marked: Duration,
    since_mark: Duration,
    /// How long the job took to move on the last time.
    stride_took: Duration,
    /// The pause that the job needs, and the present one, as shares of the period.
    wanted: f64,
    share: f64,
}

impl Slowdown {
    /// Takes the job's workable backlog, `elapsed` after the last call. Returns the pause in each period.
    pub fn learn(&mut self, elapsed: Duration, age: Duration) -> Duration {
        self.since_mark = self.since_mark.saturating_add(elapsed);
        if age <= YOUNG {
            self.wanted = 0.0;
            self.stride_took = Duration::ZERO;
            self.mark(age);
        } else if age != self.reported {
            self.compare(age);
        }
        self.reported = age;
        if self.since_mark / 2 > self.stride_took.max(RAMP) {
            self.wanted = 0.0;
        }
        let most = SLEW * elapsed.as_secs_f64();
        self.share = self.wanted.clamp(self.share - most, self.share + most);
        WRITE_PAUSE_PERIOD.mul_f64(self.share)
    }

    /// Applies rules 2 to 4 to a new report.
    fn compare(&mut self, age: Duration) {
        let age_if_stuck = self.marked.saturating_add(self.since_mark);
        if age.saturating_add(STRIDE) <= age_if_stuck {
            let growth = age.as_secs_f64() - self.marked.max(YOUNG).as_secs_f64();
            // After a long stride, a job that is a hundredth too slow gets a hundredth of the time.
            let change = growth / self.since_mark.max(RAMP).as_secs_f64();
            let most = WRITE_PAUSE_MAX.div_duration_f64(WRITE_PAUSE_PERIOD);
            self.wanted = (self.wanted + change).clamp(0.0, most);
            self.stride_took = self.since_mark;
            self.mark(age);
        } else if age >= age_if_stuck.saturating_add(STRIDE) {
            self.mark(age);
        }
    }

    fn mark(&mut self, age: Duration) {
        self.marked = age;
        self.since_mark = Duration::ZERO;
    }
}

/// How long a write waits that arrives at `now`. It loses at most a tenth of its `timeout`.
pub fn wait(pause: Duration, now: WallMs, timeout: Duration) -> Duration {
    let into_period = Duration::from_millis(now.0 % millis(WRITE_PAUSE_PERIOD));
    pause.saturating_sub(into_period).min(timeout / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: f64 = 0.1;

    /// A job whose work becomes due in steps of `step` seconds, and which begins `behind` by so many. `speed` gets the time and the
    /// share of the pause, and says how many seconds of work the job does in a second. Returns the age and that share for each tick.
    fn run(seconds: f64, step: f64, behind: f64, speed: impl Fn(f64, f64) -> f64) -> Vec<(f64, f64)> {
        let mut slowdown = Slowdown::default();
        let mut done = -behind;
        let mut share = 0.0;
        let mut age = 0.0;
        let mut ticks = Vec::new();
        for tick in 0..(seconds / TICK) as u64 {
            let now = tick as f64 * TICK;
            let due = ((now / step).floor() + 1.0) * step;
            done = due.min(done + speed(now, share) * TICK);
            // The job reports less often than the rule runs.
            if tick % 7 == 0 {
                age = if done < due { (now - (done / step).floor() * step).max(0.0) } else { 0.0 };
            }
            let pause = slowdown.learn(Duration::from_secs_f64(TICK), Duration::from_secs_f64(age));
            let before = std::mem::replace(&mut share, pause.div_duration_f64(WRITE_PAUSE_PERIOD));
            assert!(pause <= WRITE_PAUSE_MAX && (share - before).abs() <= SLEW * TICK + 1e-6, "at {now}");
            ticks.push((age, share));
        }
        ticks
    }

    fn greatest(ticks: &[(f64, f64)]) -> (f64, f64) {
        ticks.iter().fold((0.0, 0.0), |most, tick| (tick.0.max(most.0), tick.1.max(most.1)))
    }

    #[test]
    fn a_job_that_keeps_up_slows_nothing_although_its_work_comes_in_large_steps() {
        let (age, share) = greatest(&run(10_000.0, 2_000.0, 0.0, |_, _| 1.2));
        assert!(age > 1_000.0 && share == 0.0, "{age} {share}");
    }

    #[test]
    fn a_huge_backlog_that_shrinks_slows_nothing() {
        for step in [1.0, 2_000.0] {
            let (age, share) = greatest(&run(10_000.0, step, 86_000.0, |_, _| 2.0));
            assert!(age >= 86_000.0 && share == 0.0, "{step}: {age} {share}");
        }
    }

    #[test]
    fn a_job_that_falls_behind_gets_the_time_that_it_needs_and_no_more() {
        for (step, seconds) in [(1.0, 600.0), (16.0, 2_000.0), (2_000.0, 60_000.0)] {
            let ticks = run(seconds, step, 0.0, |_, share| 0.6 + share);
            let last_third = &ticks[ticks.len() * 2 / 3..];
            assert!(greatest(last_third).0 < 30.0 + 3.0 * step, "{step}: {:?}", greatest(last_third));
            assert!(last_third.iter().all(|(_, share)| (0.3..0.5).contains(share)), "{step}");
        }
    }

    #[test]
    fn the_pause_ends_when_the_backlog_shrinks_or_the_job_stands_still() {
        for later_speed in [2.0, 0.0] {
            let ticks = run(1_100.0, 1.0, 0.0, |now, _| if now < 1_000.0 { 0.3 } else { later_speed });
            assert_eq!(ticks[9_999].1, 0.75);
            let (age, share) = ticks[ticks.len() - 1];
            assert!(age > 500.0 && share == 0.0, "{later_speed}: {age} {share}");
        }
    }

    #[test]
    fn a_write_waits_for_the_end_of_the_pause_but_keeps_most_of_its_time() {
        let ms = Duration::from_millis;
        let waits = [1_000, 1_030, 1_040, 1_099].map(|now| wait(ms(40), WallMs(now), ms(5_000)));
        assert_eq!(waits, [40, 10, 0, 0].map(ms));
        assert_eq!(wait(ms(40), WallMs(1_000), ms(50)), ms(5));
    }
}
