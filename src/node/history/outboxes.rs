//! Reads and trims the outboxes of keys, wherever they are stored. All results are decided (rule 3).

use super::History;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure};
use crate::types::ids::LogId;
use crate::types::key::Key;
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::outbox::{Change, Trim};
use crate::version::hlc::Stamp;

pub(super) fn switched_off() -> Failure {
    Failure::with_text(Cause::Unavailable, "the history has been switched off")
}

impl History {
    /// A plain get costs less than a command, and takes no promises from the key's last writer. So it is tried first.
    pub(super) async fn read_changes(
        &self,
        log: LogId,
        key: &Key,
        deadline: Mono,
    ) -> Result<Vec<Change>, Failure> {
        let route = self.route_of_logged(log, key)?;
        match self.coordinator.read_majority(&route, key, deadline).await {
            Ok((Some(register), _)) => Ok(register.changes(log)),
            Ok((None, _)) | Err(_) => {
                Box::pin(self.trim(&route, key, Trim { log, up_to: Stamp(0) }, deadline)).await
            }
        }
    }

    /// Returns the changes that are left.
    pub(super) async fn trim_changes(
        &self,
        log: LogId,
        key: &Key,
        up_to: Stamp,
        deadline: Mono,
    ) -> Result<Vec<Change>, Failure> {
        self.trim(&self.route_of_logged(log, key)?, key, Trim { log, up_to }, deadline).await
    }

    async fn trim(
        &self,
        route: &Route,
        key: &Key,
        trim: Trim,
        deadline: Mono,
    ) -> Result<Vec<Change>, Failure> {
        let decision =
            self.consensus.dispatch(route, key, &Command::Trim(trim), &mut false, deadline).await?;
        Ok(decision.result.found.changes(trim.log))
    }

    fn route_of_logged(&self, log: LogId, key: &Key) -> Result<Route, Failure> {
        let map = self.consensus.maps.current();
        let keyspace = map.modes.histories.logs.get(&log).ok_or_else(switched_off)?.keyspace;
        Route::of_key(map, keyspace, key.partition_key()).ok_or_else(switched_off)
    }
}
