//! Says when a disk will be full at its present growth.
//!
//! The use of a disk is a saw-tooth: garbage piles up, and compactions remove it. A straight line through the last hour would announce
//! a full disk on each rising edge. So the history is cut into four windows, and only their peaks are compared. Short windows are tried
//! first, and then longer ones.
//!
//! Rules:
//! 1. The peak of each window must be above all that came before. So neither a tooth that repeats, nor the load of each day, nor a single
//!    import is growth. The smallest of the three rises gives the rate.
//! 2. Windows of less than a day count only if they have risen by more than a tooth can, or by much of the free space.
//! 3. Nothing is said about a time beyond [`FORECAST_HORIZON`].
//!
//! Caveat: the history is only in memory. After a start, fast growth shows after 40 minutes, and slow growth after four days.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::disk::DiskSpace;
use crate::types::limits::FORECAST_HORIZON;
use crate::types::time::Mono;

/// The history has one number for each slot: the least use, which leaves out the temporary files of a compaction.
const SLOT: Duration = Duration::from_mins(10);
const DAY_SLOTS: usize = 144;
/// The lengths of the windows, in slots.
const WINDOW_SLOTS: [usize; 5] = [1, 3, 12, 36, DAY_SLOTS];
const WINDOWS: usize = 4;
/// Garbage that waits for a compaction is about this part of a node's files.
const TOOTH_PART: u64 = 6;
/// A rise by this part of the free space matters even if it is a tooth.
const FREE_PART: u64 = 4;

/// How a disk fills.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskForecast {
    pub bytes_per_day: u64,
    pub full_in: Duration,
}

/// How many bytes of a disk were used in the last days, by any program.
#[derive(Debug, Default)]
pub struct DiskHistory {
    /// The slots that have ended, the oldest first.
    slots: VecDeque<u64>,
    /// When the present slot ends, and the least use in it.
    open: Option<(Mono, u64)>,
}

impl DiskHistory {
    /// Must be called several times in each slot.
    pub fn note(&mut self, now: Mono, space: DiskSpace) {
        if let Some((_, least)) = self.open.take_if(|(end, _)| *end <= now) {
            if self.slots.len() == WINDOWS * DAY_SLOTS {
                self.slots.pop_front();
            }
            self.slots.push_back(least);
        }
        let used = space.size.saturating_sub(space.free);
        let (_, least) = self.open.get_or_insert((now + SLOT, used));
        *least = used.min(*least);
    }

    /// `None` if the disk does not fill. The node's files take `own_bytes` of it.
    pub fn forecast(&self, space: DiskSpace, own_bytes: u64) -> Option<DiskForecast> {
        let room = space.free.saturating_sub(space.reserve());
        let tooth = (own_bytes / TOOTH_PART).min(room / FREE_PART);
        let rate = |slots| self.bytes_per_day(slots, if slots < DAY_SLOTS { tooth } else { 0 });
        let bytes_per_day = WINDOW_SLOTS.into_iter().find_map(rate)?;
        let full_in = Duration::try_from_secs_f64(room as f64 / bytes_per_day as f64 * 86_400.0).ok()?;
        (full_in <= FORECAST_HORIZON).then_some(DiskForecast { bytes_per_day, full_in })
    }

    /// The growth in windows of so many slots; `None` unless each has a new peak, and they rise by more than `tooth` together.
    fn bytes_per_day(&self, slots: usize, tooth: u64) -> Option<u64> {
        let start = self.slots.len().checked_sub(WINDOWS * slots)?;
        let peak_until = |window: usize| self.slots.range(..start + (window + 1) * slots).copied().max();
        let peaks: Vec<u64> = (0..WINDOWS).filter_map(peak_until).collect();
        let rises = || peaks.windows(2).map(|pair| pair[1] - pair[0]);
        let least = rises().min()?;
        (least > 0 && rises().sum::<u64>() > tooth).then(|| least.saturating_mul((DAY_SLOTS / slots) as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: f64 = 1e9;

    /// The hours until a disk of 1 000 GB is full, as said at each hour. `used` gives its gigabytes at a time in hours.
    fn forecasts(hours: u64, used: impl Fn(f64) -> f64) -> Vec<Option<u64>> {
        let mut history = DiskHistory::default();
        let mut said = Vec::new();
        for minute in (0..hours * 60).step_by(5) {
            let used = (used(minute as f64 / 60.0) * GB) as u64;
            let size = (1_000.0 * GB) as u64;
            let space = DiskSpace { size, free: size - used };
            history.note(Mono(minute * 60_000_000), space);
            if minute % 60 == 0 {
                said.push(history.forecast(space, used).map(|forecast| forecast.full_in.as_secs() / 3_600));
            }
        }
        assert!(history.slots.len() <= WINDOWS * DAY_SLOTS);
        said
    }

    fn tooth(hour: f64, period: f64) -> f64 {
        60.0 * (hour / period).fract()
    }

    #[test]
    fn a_disk_that_does_not_fill_has_no_forecast() {
        let is_silent = |used: &dyn Fn(f64) -> f64| forecasts(240, used).iter().all(Option::is_none);
        for period in [0.5, 3.0, 11.0, 24.0, 60.0] {
            assert!(is_silent(&|hour| 400.0 + tooth(hour, period)), "teeth of {period} hours");
        }
        assert!(is_silent(&|_| 400.0));
        assert!(is_silent(&|hour| 900.0 - hour));
        assert!(is_silent(&|hour| if hour < 100.0 { 100.0 } else { 600.0 }), "one import");
        assert!(is_silent(&|hour| 400.0 + hour / 100.0), "full in seven years");
    }

    #[test]
    fn fast_growth_shows_within_an_hour_and_ends_with_it() {
        let said = forecasts(30, |hour| 10.0 + 50.0 * hour.min(10.0));
        assert_eq!((said[0], said[1], said[9]), (None, Some(18), Some(10)));
        assert!(said[18..].iter().all(Option::is_none), "{said:?}");
    }

    #[test]
    fn slow_growth_is_found_below_the_teeth() {
        for period in [3.0, 8.0, 24.0] {
            let said = forecasts(200, |hour| 400.0 + hour + tooth(hour, period));
            for (hour, said) in said.into_iter().enumerate().skip(100) {
                let truth = 540 - hour as u64;
                assert!(
                    said.is_some_and(|said| said.abs_diff(truth) < truth / 4),
                    "{period}, {hour}: {said:?}"
                );
            }
        }
    }
}
