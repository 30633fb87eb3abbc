//! The threads on which the reads of clients wait for the disk. `reads.rs` gives them their work.
//!
//! They are not the blocking threads of the node's runtime, because those have a lower priority, and the flusher needs them.

use std::io;
use std::sync::Arc;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

use crate::node::host::env::CommitMode;
use crate::types::limits::{READ_THREADS, READS_WAITING};

/// The threads of one node. They are started when they are needed, and end when they are idle.
pub(super) struct Readers {
    /// Only its pool of blocking threads is used. `None` in a simulation.
    pub pool: Option<Runtime>,
    /// A permit for each read that runs or waits.
    pub room: Arc<Semaphore>,
}

impl Readers {
    pub fn new(mode: CommitMode) -> io::Result<Readers> {
        let pool = match mode {
            CommitMode::Thread => Some(
                Builder::new_current_thread()
                    .max_blocking_threads(READ_THREADS)
                    .thread_name("read")
                    .build()?,
            ),
            CommitMode::Inline => None,
        };
        Ok(Readers { pool, room: Arc::new(Semaphore::new(READ_THREADS + READS_WAITING)) })
    }
}

impl Drop for Readers {
    /// An ordinary drop of a runtime would wait for the disk, and panics in an async task.
    fn drop(&mut self) {
        if let Some(pool) = self.pool.take() {
            pool.shutdown_background();
        }
    }
}
