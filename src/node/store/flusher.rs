//! Moves writes from the commit log to the storage engine in the background. `src/storage/commit_log` does the work, in
//! small steps.

use std::sync::Arc;
use std::time::Duration;

use crate::node::host::env::{Clock, in_background};
use crate::storage::commit_log::FlushStep;
use crate::storage::disk::DiskStorage;
use crate::storage::{Storage as _, StorageError};
use crate::types::limits::VALUE_BYTES_MAX;

/// The longest pause when there is nothing to move. Meanwhile writes go on: there is room for them in the log.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause soon after a table was moved, and the longest rest. Large values or a transfer fill the log in less than [`PAUSE`], and
/// the commit thread would then have to do this work.
const PAUSE_SHORT: Duration = Duration::from_millis(10);
/// The most steps in a row. Each look at the backlog costs two changes of the thread, and waits for a sync of the log.
const STEPS_MAX: usize = 128;
/// The pause when the disk has no room for the engine's files.
const PAUSE_FULL: Duration = Duration::from_secs(1);
/// While there is no hurry, the task rests for this many times the duration of each step.
const REST_TIMES: u32 = 9;

/// Moves what is due, for as long as the node runs. The work is spread over the time until the next table is full. If it
/// were done as fast as possible, clients would have to wait for the processor meanwhile.
pub async fn run(clock: Arc<dyn Clock>, storage: Arc<DiskStorage>) {
    let mut steps = 1;
    let mut moved_at = clock.mono();
    loop {
        let log = storage.clone();
        let began = clock.mono();
        let step = move || flush(&log, steps).map(|step| (step, log.is_flush_behind()));
        let pause = match in_background(step).await {
            Ok(Ok((FlushStep::Idle, _))) => match storage.check_room(VALUE_BYTES_MAX as u64) {
                // The engine can free space only when it knows what was deleted.
                Err(StorageError::Full) => {
                    let log = storage.clone();
                    let _ = in_background(move || log.freeze_now()).await;
                    PAUSE_FULL
                }
                _ => (Duration::from_micros(began.micros_since(moved_at)) / 16).clamp(PAUSE_SHORT, PAUSE),
            },
            Ok(Ok((FlushStep::More, is_behind))) => {
                moved_at = clock.mono();
                if is_behind {
                    steps = STEPS_MAX.min(2 * steps);
                    continue;
                }
                (Duration::from_micros(moved_at.micros_since(began)) * REST_TIMES).min(PAUSE_SHORT)
            }
            // `disks.rs` has already logged that the disk is full.
            Ok(Err(StorageError::Full)) => PAUSE_FULL,
            Ok(Err(error)) => {
                // The commit thread gets the same error with its next write, and the node stops to acknowledge.
                tracing::error!(%error, "the storage engine can't take the writes of the commit log");
                return;
            }
            // If the step panicked, this task panics too, and the node stops.
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return,
            },
        };
        steps = 1;
        tokio::time::sleep(pause).await;
    }
}

/// Makes up to `steps` steps. Returns [`FlushStep::Idle`] only if nothing was moved.
fn flush(log: &DiskStorage, steps: usize) -> Result<FlushStep, StorageError> {
    let mut made = 0;
    while made < steps && log.flush()? == FlushStep::More {
        made += 1;
    }
    Ok(if made == 0 { FlushStep::Idle } else { FlushStep::More })
}
