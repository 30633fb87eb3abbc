//! When which nemesis acts. The plan depends only on the seed, the number of nemeses and the time. This
//! module does no I/O.
//!
//! The plan consists of turns, with a pause before each. First each nemesis has a turn of its own. Then the
//! nemeses take turns as long as there is time, one at a time or sometimes two together. In a short run the
//! first turns and their pauses are shortened, down to a minimum. If even that does not fit, there is no
//! plan.
//!
//! 1. Each nemesis has at least one turn alone.
//! 2. Turns do not overlap. Each takes at least [`LEAST_HARM`], and the pause before it at least
//!    [`LEAST_QUIET`].
//! 3. There are no turns in the last part of the run, so that the run shows how the cluster recovers.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// The shortest pause before a turn.
pub const LEAST_QUIET: Duration = Duration::from_millis(500);
/// The shortest turn.
pub const LEAST_HARM: Duration = Duration::from_millis(2_000);
/// The shortest time without faults at the end.
pub const LEAST_REST: Duration = Duration::from_millis(2_000);
/// The longest time without faults at the end.
const MOST_REST: Duration = Duration::from_secs(10);
/// The lengths of pauses and of turns when there is enough time, in milliseconds.
const QUIET_MS: std::ops::Range<u64> = 500..4_000;
const HARM_MS: std::ops::Range<u64> = 2_000..8_000;
/// How often two nemeses act together.
const BOTH: f64 = 0.3;

/// A time in which one or two nemeses are active.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Turn {
    /// When the nemeses start, counted from the beginning of the run.
    pub at: Duration,
    /// When the nemeses stop, counted from the beginning of the run.
    pub until: Duration,
    /// Which nemeses: indices of the list of nemeses.
    pub nemeses: Vec<usize>,
    /// Whether this is the first turn of its nemesis. Such a turn is never left out, even if the machine is
    /// slow.
    pub is_first: bool,
}

/// The shortest run in which each nemesis can have a turn, in whole seconds.
#[must_use]
pub fn least(nemeses: usize) -> Duration {
    let turns = (LEAST_QUIET + LEAST_HARM) * u32::try_from(nemeses).unwrap_or(u32::MAX);
    let least = if nemeses == 0 { Duration::ZERO } else { turns + LEAST_REST };
    Duration::from_secs(least.as_secs() + u64::from(least.subsec_nanos() > 0))
}

/// How long there are no faults at the end of a run.
fn rest(time: Duration) -> Duration {
    (time / 5).clamp(LEAST_REST, MOST_REST)
}

/// Plans the turns of a run.
///
/// # Errors
///
/// The time is too short for each nemesis to have a turn. The message contains the shortest possible time.
pub fn turns(seed: u64, nemeses: usize, time: Duration) -> Result<Vec<Turn>, String> {
    if nemeses == 0 {
        return Ok(Vec::new());
    }
    if time < least(nemeses) {
        return Err(format!(
            "--time: {} s is too short: {nemeses} nemeses need at least {} s",
            time.as_secs_f64(),
            least(nemeses).as_secs()
        ));
    }
    let mut rng = StdRng::seed_from_u64(seed);
    let draw = |range: std::ops::Range<u64>, rng: &mut StdRng| Duration::from_millis(rng.random_range(range));
    let mut next = rng.random_range(0..nemeses);
    let firsts: Vec<[Duration; 2]> =
        (0..nemeses).map(|_| [draw(QUIET_MS, &mut rng), draw(HARM_MS, &mut rng)]).collect();
    // If there is not enough time, the time without faults at the end is shortened before the first turns
    // are.
    let needed = (LEAST_QUIET + LEAST_HARM) * u32::try_from(nemeses).unwrap_or(u32::MAX);
    let budget = time.saturating_sub(rest(time)).max(needed);
    let drawn: Duration = firsts.iter().flatten().sum();
    // Each drawn time is shortened towards its minimum, by the same factor. Rounding down makes sure that the
    // sum fits.
    let spare = (budget - needed).as_millis();
    let wanted = (drawn - needed).as_millis();
    let shorter = |long: Duration, least: Duration| {
        let kept = (long - least).as_millis() * spare.min(wanted) / wanted.max(1);
        least + Duration::from_millis(u64::try_from(kept).unwrap_or(u64::MAX))
    };
    let mut turns = Vec::new();
    let mut now = Duration::ZERO;
    for [quiet, harm] in firsts {
        let at = now + shorter(quiet, LEAST_QUIET);
        now = at + shorter(harm, LEAST_HARM);
        turns.push(Turn { at, until: now, nemeses: vec![next], is_first: true });
        next = (next + 1) % nemeses;
    }
    loop {
        let quiet = draw(QUIET_MS, &mut rng);
        let harm = draw(HARM_MS, &mut rng);
        let many = if nemeses > 1 && rng.random_bool(BOTH) { 2 } else { 1 };
        let at = now + quiet;
        now = at + harm;
        if now > budget {
            return Ok(turns);
        }
        let together = (0..many).map(|more| (next + more) % nemeses).collect();
        turns.push(Turn { at, until: now, nemeses: together, is_first: false });
        next = (next + many) % nemeses;
    }
}

/// Plans turns and pauses that are `stretch` times as long as those of [`turns`]. If the time is too short for that, the greatest
/// factor that fits is used.
///
/// # Errors
///
/// Those of [`turns`].
pub fn stretched(seed: u64, nemeses: usize, time: Duration, stretch: u32) -> Result<Vec<Turn>, String> {
    let factor = (1..=stretch).rfind(|factor| least(nemeses) * *factor <= time).unwrap_or(1);
    let mut turns = turns(seed, nemeses, time / factor)?;
    for turn in &mut turns {
        turn.at *= factor;
        turn.until *= factor;
    }
    Ok(turns)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Checks the three rules at the top of this file.
    fn check(turns: &[Turn], nemeses: usize, time: Duration) {
        let firsts: Vec<&Turn> = turns.iter().take_while(|turn| turn.is_first).collect();
        let mut alone: Vec<usize> = firsts.iter().flat_map(|turn| turn.nemeses.clone()).collect();
        alone.sort_unstable();
        assert_eq!(alone, (0..nemeses).collect::<Vec<_>>(), "each nemesis has a turn alone");
        assert!(turns[firsts.len()..].iter().all(|turn| !turn.is_first));
        let mut before = Duration::ZERO;
        for turn in turns {
            assert!(turn.at >= before + LEAST_QUIET, "{turn:?} after {before:?}");
            assert!(turn.until >= turn.at + LEAST_HARM, "{turn:?}");
            let mut hit = turn.nemeses.clone();
            hit.dedup();
            assert_eq!(hit, turn.nemeses, "the two nemeses of a turn are different");
            before = turn.until;
        }
        assert!(before + LEAST_REST <= time, "{before:?} of {time:?}");
    }

    #[test]
    fn each_has_a_turn_in_any_time_that_is_enough() {
        for nemeses in 1..=19 {
            let least = least(nemeses);
            for time in [least, least + SECOND, least * 2, Duration::from_secs(25), Duration::from_secs(600)]
            {
                for seed in 0..200 {
                    match turns(seed, nemeses, time) {
                        Ok(turns) => check(&turns, nemeses, time),
                        Err(_) => assert!(time < least, "{nemeses} in {time:?}"),
                    }
                }
            }
        }
    }

    #[test]
    fn three_fit_into_25_seconds() {
        for seed in 0..1_000 {
            check(&turns(seed, 3, SECOND * 25).expect("enough"), 3, SECOND * 25);
        }
    }

    #[test]
    fn turns_are_stretched_as_far_as_the_time_allows() {
        for seed in 0..200 {
            for (seconds, factor) in [(7, 1), (20, 2), (21, 3), (600, 3)] {
                let turns = stretched(seed, 2, SECOND * seconds, 3).expect("enough");
                check(&turns, 2, SECOND * seconds);
                assert!(turns.iter().all(|turn| turn.until - turn.at >= LEAST_HARM * factor), "{turns:?}");
            }
            assert_eq!(stretched(seed, 2, SECOND * 60, 1), turns(seed, 2, SECOND * 60));
        }
    }

    #[test]
    fn too_short_a_time_is_refused_and_the_least_is_named() {
        assert_eq!(least(3), SECOND * 10);
        let refused = turns(1, 3, SECOND * 9).expect_err("too short");
        assert!(
            refused.contains("9 s") && refused.contains("3 nemeses") && refused.contains("10 s"),
            "{refused}"
        );
        assert!(turns(1, 3, SECOND * 10).is_ok());
        assert_eq!(turns(1, 0, Duration::ZERO), Ok(Vec::new()), "without nemeses any time is enough");
    }

    #[test]
    fn a_long_run_has_many_turns_of_all_and_some_of_two() {
        let all: Vec<Turn> = (0..20).flat_map(|seed| turns(seed, 3, SECOND * 300).expect("enough")).collect();
        for which in 0..3 {
            assert!(all.iter().filter(|turn| turn.nemeses.contains(&which)).count() > 20 * 8);
        }
        assert!(all.iter().any(|turn| turn.nemeses.len() == 2));
        assert!(turns(4, 3, SECOND * 300) == turns(4, 3, SECOND * 300), "the seed decides");
        assert!(turns(4, 3, SECOND * 300) != turns(5, 3, SECOND * 300));
    }
}
