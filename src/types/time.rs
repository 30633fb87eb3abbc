//! Units of time. This module never reads a clock: times are always passed in as arguments.

use std::fmt;
use std::ops::Add;

use serde::{Deserialize, Serialize};

use super::ids::Nonce;

/// Wall-clock time in milliseconds since the Unix epoch. This time may jump forward and back, so it is only
/// used for stamps and expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct WallMs(pub u64);

/// The present time, as far as a node can know it. The three fields are equal unless clocks disagree and none is outvoted
/// (`src/version/median.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct WallRange {
    /// This time has surely passed. Only this one may end something for good, such as a value or a tombstone.
    pub earliest: WallMs,
    /// The time for all that a wrong clock can't destroy, such as stamps and what a node shows.
    pub believed: WallMs,
    /// It is surely not later than this. Whatever must last for some time counts from here, such as a new TTL.
    pub latest: WallMs,
}

impl WallRange {
    /// A time that is not in doubt.
    pub const fn exact(time: WallMs) -> WallRange {
        WallRange { earliest: time, believed: time, latest: time }
    }
}

/// Monotonic time in microseconds since some moment around the start of the process. Every timer uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Mono(pub u64);

/// A duration in whole milliseconds, or `u64::MAX` if it has more.
pub fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl WallMs {
    /// The time in UTC as RFC 3339 writes it, for example `2026-01-31T23:59:59.000Z`. Years after 9999 have
    /// more digits.
    pub fn utc(self) -> String {
        // The algorithm counts days from 0000-03-01, so that a leap day is the last day of its year, in eras
        // of 400 years (Hinnant, "chrono-compatible low-level date algorithms").
        let days = self.0 / 86_400_000 + 719_468;
        let era = days / 146_097;
        let day_of_era = days % 146_097;
        let year_of_era =
            (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let from_march = (5 * day_of_year + 2) / 153;
        let day = day_of_year - (153 * from_march + 2) / 5 + 1;
        let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
        let year = year_of_era + era * 400 + u64::from(month <= 2);
        let ms_of_day = self.0 % 86_400_000;
        let hour = ms_of_day / 3_600_000;
        let minute = ms_of_day / 60_000 % 60;
        let second = ms_of_day / 1_000 % 60;
        let ms = ms_of_day % 1_000;
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
    }
}

impl Mono {
    /// The time from `earlier` to `self` in microseconds; zero if `earlier` is later.
    pub fn micros_since(self, earlier: Mono) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// The time `d` earlier, but never earlier than 0.
    #[must_use]
    pub fn minus(self, d: std::time::Duration) -> Mono {
        Mono(self.0.saturating_sub(u64::try_from(d.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl Add<std::time::Duration> for Mono {
    type Output = Mono;
    fn add(self, d: std::time::Duration) -> Mono {
        Mono(self.0.saturating_add(u64::try_from(d.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for WallMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.0)
    }
}

impl fmt::Display for Mono {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} us", self.0)
    }
}

/// A point in time by the monotonic clock of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClockReading {
    /// The run of the node's process. Clocks of different runs can't be compared.
    pub process: Nonce,
    /// The time.
    pub at: Mono,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_is_shown_in_utc() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (68_169_600_000, "1972-02-29T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_700_000_000_123, "2023-11-14T22:13:20.123Z"),
            (1_798_761_599_000, "2026-12-31T23:59:59.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (u64::MAX >> 16, "10889-08-02T05:31:50.655Z"),
        ] {
            assert_eq!(WallMs(ms).utc(), text);
        }
    }
}
