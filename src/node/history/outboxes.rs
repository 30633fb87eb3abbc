//! Reads and trims the outboxes of keys, wherever they are stored. All results are decided (rule 3).

use super::History;
use super::memory::time_for;
use crate::node::host::budget::Reservation;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure};
use crate::types::ids::LogId;
use crate::types::key::Key;
use crate::version::cas::command::Command;
use crate::version::cas::outbox::{Change, Trim};
use crate::version::hlc::Stamp;

/// The changes of a key, with the memory that they take.
type Reserved = (Vec<Change>, Reservation);

pub(super) fn switched_off() -> Failure {
    Failure::with_text(Cause::Unavailable, "the history has been switched off")
}

impl History {
    /// A plain get costs less than a command, and takes no promises from the key's last writer. So it is tried first.
    pub(super) async fn read_changes(&self, log: LogId, key: &Key) -> Result<Reserved, Failure> {
        loop {
            let route = self.route_of_logged(log, key)?;
            let (read, reserved) = self.read_reserved(&route, key, None).await;
            if let Ok(Some(register)) = read {
                return Ok((register.changes(log), reserved));
            }
            let trim = Trim { log, up_to: Stamp(0) };
            if let Some(changes) = Box::pin(self.trim(&route, key, trim, reserved)).await? {
                return Ok(changes);
            }
        }
    }

    /// Returns the changes that are left. `record_bytes` is the size of the record when it was last read. If that is not known, a get
    /// finds it out first.
    pub(super) async fn trim_changes(
        &self,
        key: &Key,
        trim: Trim,
        record_bytes: Option<usize>,
    ) -> Result<Reserved, Failure> {
        let route = self.route_of_logged(trim.log, key)?;
        let reserved = match record_bytes {
            Some(bytes) => self.memory.reserve(bytes).await,
            None => Box::pin(self.read_reserved(&route, key, None)).await.1,
        };
        match self.trim(&route, key, trim, reserved).await? {
            Some(changes) => Ok(changes),
            None => Box::pin(self.read_changes(trim.log, key)).await,
        }
    }

    /// `None` if it has trimmed the key, but the rest has grown, and there is no memory for it.
    async fn trim(
        &self,
        route: &Route,
        key: &Key,
        trim: Trim,
        mut reserved: Reservation,
    ) -> Result<Option<Reserved>, Failure> {
        let deadline = self.coordinator.clock.mono() + time_for(reserved.bytes());
        let command = Command::Trim(trim);
        let decision = self
            .consensus
            .dispatch_moving(reserved.bytes(), route, key, &command, &mut false, deadline)
            .await?;
        let found = decision.result.found;
        let changes = found.changes(trim.log);
        let fits = changes.is_empty() || reserved.try_grow_to(found.bytes());
        Ok(fits.then_some((changes, reserved)))
    }

    fn route_of_logged(&self, log: LogId, key: &Key) -> Result<Route, Failure> {
        let map = self.consensus.maps.current();
        let keyspace = map.modes.histories.logs.get(&log).ok_or_else(switched_off)?.keyspace;
        Route::of_key(map, keyspace, key.partition_key()).ok_or_else(switched_off)
    }
}
