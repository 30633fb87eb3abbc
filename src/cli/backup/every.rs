//! `--every`: begins a backup at fixed times, and waits out the errors that may pass (`src/cli/outage.rs`).
//!
//! A login that is refused for 10 seconds ends the command. A failure to delete for `--keep` is only reported.
//! So is a backup that is saved with a flaw. It is not repeated early, because that would add to the load that
//! has probably caused the flaw.
//!
//! While a restore has closed all keyspaces that are to be saved, it waits. Without `--every`, the command exits with 1 in that case.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::round::RoundError;
use super::terminal::FULL;
use crate::cli::outage::Outage;
use crate::cli::output::{CliError, CliResult, Output};

/// A short fault must not cost a whole day of `--every 1d`. So a failed backup is tried again after this time, which doubles with each failure.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Calls `back_up` once per `every`. Its argument is true until one backup is saved.
///
/// Until then any error ends the command, so that wrong settings show at once. The exception is a keyspace that a
/// restore has closed, which is always retried. After the first success, temporary errors are retried too, and so is
/// a full store, because `--keep` frees space as soon as a backup is old enough.
pub async fn repeat(
    every: Duration,
    output: Output,
    back_up: impl AsyncFn(bool) -> Result<(), RoundError>,
) -> CliResult {
    let mut is_first = true;
    let mut outage = Outage::default();
    let mut pause = RETRY_AFTER;
    loop {
        let mut next = Instant::now() + every;
        match back_up(is_first).await {
            saved @ (Ok(()) | Err(RoundError::Flawed(_))) => {
                if let Err(flawed) = saved {
                    CliError::from(flawed).print(output);
                }
                (is_first, outage, pause) = (false, Outage::default(), RETRY_AFTER);
            }
            Err(RoundError::Other(error))
                if is_first || (error.code != FULL && !outage.may_pass(&error, Instant::now())) =>
            {
                return Err(error);
            }
            Err(error) => {
                CliError::from(error).print(output);
                next = next.min(Instant::now() + pause);
                pause = (2 * pause).min(every);
            }
        }
        sleep_until(next).await;
    }
}
