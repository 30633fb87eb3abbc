//! Times as the backup commands read and show them.

use std::time::Duration;

use crate::cli::global::parse_ttl;
use crate::clock::{Clock as _, SystemClock};
use crate::text::date;
use crate::types::time::WallMs;

/// The clock of this machine, which may differ from the cluster's.
pub fn now() -> WallMs {
    SystemClock::default().wall()
}

/// Parses `--at`.
pub fn parse_moment(text: &str) -> Result<WallMs, String> {
    date::parse_moment(text, now()).ok_or_else(|| format!("must be {}", date::MOMENTS))
}

/// Someone who types `--keep 14` means days or backups. Seconds would delete nearly all of them.
pub fn parse_keep(text: &str) -> Result<Duration, String> {
    if text.ends_with(char::is_numeric) {
        Err("needs a unit, such as 36h or 14d".into())
    } else {
        parse_ttl(text)
    }
}

pub fn show_span(ms: u64) -> String {
    match ms / 1_000 {
        0..120 => format!("{:.1} s", ms as f64 / 1e3),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_has_a_zone_or_a_unit() {
        for text in ["\u{feff}1970-01-02T00:00:00.000Z\r", "1970-01-02 02:00:00+02:00", "1970-01-02T00:00Z"] {
            assert_eq!(parse_moment(text), Ok(WallMs(86_400_000)), "{text}");
        }
        assert!(parse_moment("1d").is_ok_and(|moment| moment.0 < now().0 - 80_000_000));
        for text in ["", "1405", "2026-03-01T14:05:00", "2026-02-30T00:00:00Z", "1969-01-01T00:00:00Z"] {
            assert!(parse_moment(text).is_err(), "{text}");
        }
    }
}
