//! Runs the histories of keyspaces. `src/history/mod.rs` has the protocol, and the numbers of its rules.
//!
//! - [`pages`] reads, finds and writes the pages in the volumes.
//! - [`reports`] brings keys to the filer of their shard, by [`orders`] if that is on this node.
//! - [`filers`] runs the filers, which read and trim [`outboxes`].
//! - [`volumes`] adds and drops the volumes, and [`enabling`] switches a history on for existing data.
//! - [`erasing`] deletes the pages of discarded logs, and [`last_drains`] closes the logs of dropped keyspaces.
//! - [`reading`] serves readers, with a [`page_cache`], and a [`drain`] waits until all committed changes are in pages.
//! - [`change_ends`] finds the last changes of shards, for the readers of quiet and closed ones.
//! - [`lingering`] finds the outboxes whose reports were lost, and measures the lag.
//! - [`memory`] keeps what all of them read within one budget.
//! - [`restore_start`] begins a restore, and [`restores`] carries it out.
//! - [`restore_time`] finds the stamp for the time of a restore, and [`clock_steps`] notes the jumps of the time for that.

pub mod change_ends;
pub mod clock_steps;
pub mod drain;
pub mod enabling;
pub mod erasing;
pub mod filers;
pub mod last_drains;
pub mod lingering;
pub mod memory;
pub mod orders;
pub mod outboxes;
pub mod page_cache;
pub mod pages;
pub mod reading;
pub mod reports;
pub mod restore_start;
pub mod restore_time;
pub mod restores;
pub mod volumes;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use self::orders::Orders;
use self::page_cache::PageCache;
use crate::history::lookout::Dated;
use crate::node::consensus::Consensus;
use crate::node::host::budget::Budget;
use crate::node::host::tasks::Tasks;
use crate::node::requests::Coordinator;
use crate::types::limits::{HISTORY_MEMORY_BYTES, RESTORE_MEMORY_BYTES, RESTORE_RECORDS_AT_ONCE};

/// What the histories use of their node.
pub struct History {
    pub coordinator: Arc<Coordinator>,
    pub consensus: Arc<Consensus>,
    /// For the records and pages that are read or filed, and for those in the rounds of restores.
    pub memory: Budget,
    restore_memory: Budget,
    /// The largest value in bytes, by the configuration.
    value_limit: usize,
    orders: Orders,
    /// Each filer that has work holds a clone. So its count says among how many the room for keys and calls is shared.
    busy_filers: Arc<()>,
    page_cache: Mutex<PageCache>,
    dated: Mutex<Dated>,
    /// A permit for each record that a restore has on its way.
    imports: Semaphore,
}

impl History {
    pub fn new(coordinator: Arc<Coordinator>, value_limit: usize) -> Arc<History> {
        Arc::new(History {
            consensus: coordinator.consensus.clone(),
            coordinator,
            memory: Budget::new(HISTORY_MEMORY_BYTES),
            restore_memory: Budget::new(RESTORE_MEMORY_BYTES),
            value_limit,
            orders: Orders::default(),
            busy_filers: Arc::default(),
            page_cache: Mutex::default(),
            dated: Mutex::default(),
            imports: Semaphore::new(RESTORE_RECORDS_AT_ONCE),
        })
    }

    /// Starts all jobs. They begin to work when the other nodes have admitted this one.
    pub fn start(self: &Arc<Self>, tasks: &Tasks, admitted: &watch::Receiver<bool>) {
        tasks.spawn("history filers", self.clone().run_filers(admitted.clone()));
        tasks.spawn("history reports", self.clone().send_reports());
        tasks.spawn("history lingering", self.clone().find_lingering());
        tasks.spawn("history volumes", self.clone().rotate_volumes(admitted.clone()));
        tasks.spawn("history enabling", self.clone().enable_logs(admitted.clone()));
        tasks.spawn("history last drains", self.clone().run_last_drains());
        tasks.spawn("history erasing", self.clone().erase_logs());
        tasks.spawn("history clock steps", self.clone().note_clock_steps(admitted.clone()));
        tasks.spawn("history restores", self.clone().run_restores());
    }
}
