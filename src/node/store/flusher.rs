//! Moves writes from the commit log to the storage engine in the background. `src/storage/commit_log` does the work, in
//! small steps.

use std::sync::Arc;
use std::time::Duration;

use crate::node::host::env::{Clock, in_background};
use crate::storage::commit_log::FlushStep;
use crate::storage::disk::DiskStorage;
use crate::storage::{Storage as _, StorageError};
use crate::types::limits::VALUE_BYTES_MAX;

/// The pause when there is nothing to move. Meanwhile writes go on: there is room for them in the log.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause when the disk has no room for the engine's files.
const PAUSE_FULL: Duration = Duration::from_secs(1);
/// While there is no hurry, the task rests for this many times the duration of each step.
const REST_TIMES: u32 = 9;

/// Moves what is due, for as long as the node runs. The work is spread over the time until the next table is full. If it
/// were done as fast as possible, clients would have to wait for the processor meanwhile.
pub async fn run(clock: Arc<dyn Clock>, storage: Arc<DiskStorage>) {
    loop {
        let log = storage.clone();
        let began = clock.mono();
        let step = move || log.flush().map(|step| (step, log.is_flush_behind()));
        let pause = match in_background(step).await {
            Ok(Ok((FlushStep::Idle, _))) => match storage.check_room(VALUE_BYTES_MAX as u64) {
                // The engine can free space only when it knows what was deleted.
                Err(StorageError::Full) => {
                    let log = storage.clone();
                    let _ = in_background(move || log.freeze_now()).await;
                    PAUSE_FULL
                }
                _ => PAUSE,
            },
            Ok(Ok((FlushStep::More, is_behind))) => {
                if is_behind {
                    continue;
                }
                (Duration::from_micros(clock.mono().micros_since(began)) * REST_TIMES).min(PAUSE)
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
        tokio::time::sleep(pause).await;
    }
}
