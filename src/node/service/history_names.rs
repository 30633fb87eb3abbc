//! Finds the history that a caller names. The calls that then read it check the rights for its changes.

use super::clients::NodeService;
use crate::api::history::FoundLog;
use crate::node::history::pages::no_longer_kept;
use crate::ring::layout::ClusterMap;
use crate::security::login::Caller;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::LogId;
use crate::types::policy::Conflicts;

impl NodeService {
    pub(super) async fn find_log(
        &self,
        caller: &Caller,
        keyspace: &str,
        id: Option<LogId>,
    ) -> Result<FoundLog, Failure> {
        let mut map = self.maps.current();
        self.guard.login(&map, caller)?;
        if let Some(id) = id {
            let map = self.history.map_for(id).await?;
            let log = map.modes.histories.logs.get(&id).ok_or_else(no_longer_kept)?.clone();
            return Ok(FoundLog { id, log, map });
        }
        // Another node may just have switched the history on.
        if map.modes.histories.newest_log_named(keyspace).is_none_or(|(_, log)| log.is_closed()) {
            map = self.maps.newest(&self.coordinator.links).await;
        }
        if let Some((id, log)) = map.modes.histories.newest_log_named(keyspace) {
            return Ok(FoundLog { id, log: log.clone(), map: map.clone() });
        }
        self.guard.know_table(&map, caller, "history", keyspace)?;
        Err(why_not(&map, keyspace))
    }
}

fn why_not(map: &ClusterMap, name: &str) -> Failure {
    let Some(keyspace) = map.keyspace(name) else {
        return Failure::early(Cause::UnknownKeyspace(name.into()));
    };
    let advice = match keyspace.conflicts {
        Conflicts::Cas => format!("`quoral keyspace update {name} --history` keeps its changes from now on"),
        Conflicts::Lww | Conflicts::Siblings => {
            "only a `cas` keyspace can have one, but `quoral watch` tells which keys change".to_owned()
        }
    };
    Invalid::new("keyspace", format!("{name:?} has no history: {advice}")).into()
}
