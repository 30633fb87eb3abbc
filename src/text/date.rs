//! Dates as users type them.

use chrono::DateTime;

use crate::types::limits::CLOCK_SKEW_MAX;
use crate::types::time::{WallMs, millis};

/// Reads RFC 3339, also without the seconds. A time without a zone is refused, because a wrong guess would mean the wrong hour.
pub fn parse_date(text: &str) -> Option<WallMs> {
    let date =
        DateTime::parse_from_rfc3339(text).or_else(|_| DateTime::parse_from_str(text, "%Y-%m-%dT%H:%M%#z"));
    date.ok()?.timestamp_millis().try_into().ok().map(WallMs)
}

/// Fails for a time that is further ahead than clocks may differ. The text follows the name of an option.
pub fn check_past(time: WallMs, now: WallMs) -> Result<(), String> {
    if time.0.saturating_sub(now.0) <= millis(CLOCK_SKEW_MAX) {
        return Ok(());
    }
    Err(format!("is {}, but it is only {} now; check the time zone", time.utc(), now.utc()))
}
