//! Times as people type them, or paste them from `date`, git, a database, a log or an email.
//!
//! A time without a zone is refused, because a wrong guess would mean the wrong hour. So is a date such as `03/01/2026`, whose month
//! depends on the country.

use chrono::{DateTime, FixedOffset};

use crate::types::limits::CLOCK_SKEW_MAX;
use crate::types::time::{WallMs, millis};
use crate::types::units::{self, TIMES};

/// What [`parse_moment`] takes, for the errors of its callers.
pub const MOMENTS: &str = "a time with its zone as UTC or an offset, such as 2026-03-01T14:05:00Z (PST, CST, CDT and IST are ambiguous), a Unix time, such as \
                           @1772373900, or how long ago, such as 10m";

/// The formats of chrono, where `TIME` stands for each of the [`TIMES_OF_DAY`]. A weekday may come first.
const LAYOUTS: [&str; 10] = [
    "%Y-%m-%dTTIME %#z",
    "%Y-%m-%d TIME %#z",
    "%Y/%m/%d TIME %#z",
    "%Y%m%dT%H%M%S%.f %#z",
    "%d %B %Y TIME %#z",
    "%d %B TIME %#z %Y",
    "%d/%B/%Y:TIME %#z",
    "%B %d %Y TIME %#z",
    "%B %d TIME %Y %#z",
    "%B %d TIME %#z %Y",
];
const TIMES_OF_DAY: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f %p", "%I:%M %p"];

/// `CDT`, `CST`, `IST` and `PST` are missing, because `date` prints each of them for several zones.
const ZONES: [(&[&str], &str); 13] = [
    (&["PDT", "MST"], "-0700"),
    (&["MDT"], "-0600"),
    (&["EST"], "-0500"),
    (&["EDT"], "-0400"),
    (&["UTC", "GMT", "WET"], "+0000"),
    (&["BST", "CET", "WEST"], "+0100"),
    (&["CEST", "EET"], "+0200"),
    (&["EEST", "MSK"], "+0300"),
    (&["JST", "KST"], "+0900"),
    (&["AEST"], "+1000"),
    (&["AEDT"], "+1100"),
    (&["NZST"], "+1200"),
    (&["NZDT"], "+1300"),
];

/// Reads a time as [`parse_date`] does, or how long before `now` it was, such as `1h30m` or `10 minutes ago`.
pub fn parse_moment(text: &str, now: WallMs) -> Option<WallMs> {
    let text = unwrapped(text);
    let ago = units::read(text.strip_suffix(" ago").unwrap_or(text), &TIMES);
    ago.map(|ms| WallMs(now.0.saturating_sub(ms))).or_else(|| parse_date(text))
}

/// Reads a date with its time and zone, or a Unix time. Parts of a millisecond are cut off.
pub fn parse_date(text: &str) -> Option<WallMs> {
    let text = unwrapped(text);
    let date = DateTime::parse_from_rfc3339(text).ok().or_else(|| in_any_layout(&normalized(text)));
    let ms = date.map(|date| date.timestamp_millis()).or_else(|| unix_ms(text))?;
    ms.try_into().ok().map(WallMs)
}

/// A file with a time may have a byte order mark, and end in CRLF. JSON has quotes around a time, and a log has brackets.
fn unwrapped(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let inside = |(open, close): (char, char)| text.strip_prefix(open)?.strip_suffix(close);
    [('"', '"'), ('[', ']')].into_iter().find_map(inside).unwrap_or(text)
}

/// Takes seconds, and 13 digits as milliseconds.
fn unix_ms(text: &str) -> Option<i64> {
    let is_marked = text.starts_with('@');
    let number = text.strip_prefix('@').unwrap_or(text);
    let digits = number.bytes().take_while(u8::is_ascii_digit).count();
    // Without the `@`, a number such as 1405 or 2026030114 is rather a time without a zone.
    if !is_marked && (digits < 10 || number.starts_with("20")) {
        return None;
    }
    match digits {
        1..=10 => DateTime::parse_from_str(number, "%s%.f").ok().map(|date| date.timestamp_millis()),
        13 => number.parse().ok(),
        _ => None,
    }
}

/// Leaves words with single spaces, a point before parts of a second, and the zone as an offset.
fn normalized(text: &str) -> String {
    // JavaScript, Java and emails explain the offset in brackets behind it.
    let text = match text.split_once(['(', '[']) {
        Some((time, comment)) if comment.ends_with([')', ']']) && !comment.starts_with(['+', '-']) => time,
        Some(_) | None => text,
    };
    let text = text.replace(", ", " ").replace(',', ".");
    let text = text.replace("utc", "UTC").replace("UTC", " UTC ").replace("GMT", " GMT ");
    let is_offset = |word: &str| word.starts_with(['+', '-']);
    let has_offset = text.split_whitespace().any(is_offset);
    let mut words = Vec::new();
    for word in text.split_whitespace() {
        let is_name = word.len() > "PM".len() && word.bytes().all(|byte| byte.is_ascii_uppercase());
        match ZONES.iter().find(|(names, _)| names.contains(&word)) {
            _ if is_name && has_offset => {}
            Some((_, offset)) => words.push((*offset).to_owned()),
            // Without these minutes, chrono would take the first digits of a following year for them.
            None if is_offset(word) && word.len() == "+01".len() => words.push(format!("{word}00")),
            None => words.push(word.to_owned()),
        }
    }
    words.join(" ")
}

fn in_any_layout(text: &str) -> Option<DateTime<FixedOffset>> {
    let weekdays = ["", "%A "];
    let formats = LAYOUTS.iter().flat_map(|layout| TIMES_OF_DAY.map(|time| layout.replace("TIME", time)));
    let mut formats = formats.flat_map(|format| weekdays.map(|weekday| format!("{weekday}{format}")));
    let date = formats.find_map(|format| DateTime::parse_from_str(text, &format).ok())?;
    // A range of times, such as 14:05-15:05, looks like a time with an offset that no zone has.
    (-12 * 3_600..=14 * 3_600).contains(&date.offset().local_minus_utc()).then_some(date)
}

/// Fails for a time that is further ahead than clocks may differ. The text follows the name of an option.
pub fn check_past(time: WallMs, now: WallMs) -> Result<(), String> {
    if time.0.saturating_sub(now.0) <= millis(CLOCK_SKEW_MAX) {
        return Ok(());
    }
    Err(format!("is {}, but it is only {} now; check the time zone", time.utc(), now.utc()))
}
