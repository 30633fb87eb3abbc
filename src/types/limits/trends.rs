//! The limits of the slowdown of writes, and of the estimates that operators see.

use std::time::Duration;

/// While removal can't keep up, writes are held for the first part of each such period. It is short, so that clients see an even rate.
pub const WRITE_PAUSE_PERIOD: Duration = Duration::from_millis(100);
/// The longest pause, and so the longest wait of a write. Clients keep a quarter of the time, because a longer pause would give the
/// job little more.
pub const WRITE_PAUSE_MAX: Duration = Duration::from_millis(75);
const _: () = assert!(WRITE_PAUSE_MAX.as_millis() < WRITE_PAUSE_PERIOD.as_millis());

/// The rows in the sample of a keyspace. The share of dead rows then has a standard error of at most 4.5 points.
pub const SAMPLE_ROWS: u64 = 128;
/// A sample ends early when its rows have this many bytes.
pub const SAMPLE_BYTES: u64 = 8 << 20;
/// How much the survey of sizes reads in a round of five seconds, while the node serves clients and while it does not.
pub const SURVEY_BUSY_BYTES: u64 = 8 << 20;
pub const SURVEY_IDLE_BYTES: u64 = 64 << 20;

/// A disk that is full later than this has no forecast, because a few days of history say little about that time.
pub const FORECAST_HORIZON: Duration = Duration::from_secs(90 * 86_400);
