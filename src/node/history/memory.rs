//! Keeps the records and pages that the histories of a node hold within its budget (rule 12 of `src/history/mod.rs`).
//!
//! Nobody knows the size of a record before it is read. A read that reserved the largest size would let only a few run at a time, and a
//! partition without a majority could take all of them. So a read begins with nothing, and reserves the size of the copy that arrives.
//! If the budget has no room, the copy is dropped at once. The read then waits for that many bytes, and begins again.
//!
//! No deadlock is possible, because nothing that holds bytes waits for more:
//! 1. A read gives its bytes back before it waits, and a reader of pages gives them back when it has its page.
//! 2. A filer holds the bytes of changes until their page is written or lost. That write needs no further bytes, and waits for no read.
//! 3. The round of a restore does wait for pages while it holds bytes. So the rounds have a part of the memory for themselves.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::History;
use crate::node::host::budget::{Gate, Reservation};
use crate::node::requests::Coordinator;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure};
use crate::types::key::Key;
use crate::types::limits::{
    FILER_BYTES_PER_TIMEOUT, HISTORY_MEMORY_BYTES, OUTBOX_BYTES, RESTORE_MEMORY_BYTES, RESTORE_PAGES_AT_ONCE,
    TIMEOUT_DEFAULT,
};
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::version::Register;

/// How long a filer waits for a call that moves this many bytes. A call that it has given up goes on in the replicas, and no longer
/// counts. So on a slow machine the repeats of a large one would pile up.
pub(super) fn time_for(bytes: usize) -> Duration {
    TIMEOUT_DEFAULT * (1 + bytes.min(HISTORY_MEMORY_BYTES) / FILER_BYTES_PER_TIMEOUT) as u32
}

impl History {
    /// Does what [`Coordinator::read_majority`] does, and returns the reservation for the record too.
    ///
    /// Without a deadline it waits for memory as long as that takes, and the time of each try begins afterwards. Otherwise each read
    /// in a long queue would get its memory just when its time is up.
    pub(super) async fn read_reserved(
        &self,
        route: &Route,
        key: &Key,
        deadline: Option<Mono>,
    ) -> (Result<Option<Register>, Failure>, Reservation) {
        let mut reserved = self.memory.nothing();
        loop {
            let until =
                deadline.unwrap_or_else(|| self.coordinator.clock.mono() + time_for(reserved.bytes()));
            let is_repeat = reserved.bytes() > 0;
            let gate = Arc::new(Gate::new(reserved));
            let read = self.coordinator.read_majority(route, key, Some(gate.clone()), until).await;
            let (Err(_), Some(bytes)) = (&read, gate.refused()) else {
                return (read.map(|(register, _)| register), gate.close());
            };
            drop(gate.close());
            // A record that has grown during the last wait may grow again, until its outbox is full.
            let waiting = self.memory.reserve(if is_repeat { bytes + OUTBOX_BYTES } else { bytes });
            let got = match deadline {
                Some(deadline) => timeout(self.time_left(deadline), waiting).await.ok(),
                None => Some(waiting.await),
            };
            let Some(got) = got else {
                let text = "the memory for histories is in use by other large changes; try again";
                return (Err(Failure::with_text(Cause::Unavailable, text)), self.memory.nothing());
            };
            reserved = got;
        }
    }

    /// The decided register of a key, with its hold. It no longer counts, so the caller must not keep its value while it waits.
    pub(super) async fn read_decided(
        &self,
        route: &Route,
        key: &Key,
        deadline: Mono,
    ) -> Result<Register, Failure> {
        let (read, _reserved) = self.read_reserved(route, key, Some(deadline)).await;
        match read {
            Ok(Some(register)) => Ok(register),
            Err(failure) if !Coordinator::may_read_again(&failure) => Err(failure),
            Ok(None) | Err(_) => {
                let read =
                    Box::pin(self.consensus.dispatch(route, key, &Command::Read, &mut false, deadline)).await;
                Ok(read?.result.found)
            }
        }
    }

    /// Waits for the memory of one round of a restore. Also returns how many pages the round may read, if each has the largest size.
    pub(super) async fn reserve_round(&self) -> (usize, Reservation) {
        let page_bytes = 2 * self.value_limit + OUTBOX_BYTES;
        // A restore that is stuck should leave room for another one. With the largest values it can't.
        let pages = (RESTORE_MEMORY_BYTES / 2 / page_bytes).clamp(1, RESTORE_PAGES_AT_ONCE);
        (pages, self.restore_memory.reserve(pages * page_bytes).await)
    }
}
