//! Finds the history that a caller names. The calls that then read it check the rights for its changes.

use super::clients::NodeService;
use crate::api::history::FoundLog;
use crate::node::history::pages::no_longer_kept;
use crate::ring::histories::Log;
use crate::ring::layout::ClusterMap;
use crate::security::login::Caller;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::LogId;
use crate::types::policy::Conflicts;
use crate::wire::history_cursor;

impl NodeService {
    pub(super) async fn find_log(
        &self,
        caller: &Caller,
        keyspace: &str,
        id: Option<LogId>,
    ) -> Result<FoundLog, Failure> {
        let mut map = self.maps.current();
        self.guard.login(&map, caller)?;
        let clock_skew = self.history.clock_skew();
        if let Some(id) = id {
            let map = self.history.map_for(id).await?;
            let log = map.modes.histories.logs.get(&id).ok_or_else(no_longer_kept)?.clone();
            return Ok(FoundLog { id, log, map, clock_skew });
        }
        // Another node may just have switched the history on.
        if meant_log(&map, keyspace).is_none_or(|(_, log)| log.has_ended()) {
            map = self.maps.newest(&self.coordinator.links).await;
        }
        if let Some((id, log)) = meant_log(&map, keyspace) {
            return Ok(FoundLog { id, log: log.clone(), map: map.clone(), clock_skew });
        }
        self.guard.know_table(&map, caller, "history", keyspace)?;
        let refusal = Err(why_not(&map, keyspace));
        // No newer map gives such a keyspace a history.
        if map.keyspace(keyspace).is_some_and(|known| known.conflicts != Conflicts::Cas) {
            return refusal;
        }
        self.maps.confirmed(&self.coordinator.links, map.version, refusal).await
    }
}

/// The newest log with this name, unless it is of a dropped keyspace whose name another one has now.
fn meant_log<'a>(map: &'a ClusterMap, name: &str) -> Option<(LogId, &'a Log)> {
    let newest = map.modes.histories.newest_log_named(name);
    newest.filter(|(_, log)| map.keyspace(name).is_none_or(|known| known.id == log.keyspace))
}

fn why_not(map: &ClusterMap, name: &str) -> Failure {
    let Some(keyspace) = map.keyspace(name) else {
        return Failure::early(Cause::UnknownKeyspace(name.into()));
    };
    let mut problem = format!("{name:?} {}", map.history_lack(keyspace));
    if let Some((id, _)) = map.modes.histories.newest_log_named(name) {
        let cursor = history_cursor::start_of(id.0);
        problem = format!(
            "{problem}. The history of the dropped keyspace with this name begins at the cursor {cursor}"
        );
    }
    Invalid::new("keyspace", problem).into()
}
