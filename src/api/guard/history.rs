//! Checks the readers of histories. A position names no key, and grants nothing. So each call needs the right for the whole keyspace.

use super::{Entry, Guard, Permit, Permitted};
use crate::api::ScanRequest;
use crate::api::touch::{KeyRequest, Touch};
use crate::ring::layout::ClusterMap;
use crate::security::login::{Caller, Need, Target};
use crate::types::error::Failure;
use crate::types::ids::{KeyspaceId, LogId};

/// A call that reads all keys of a keyspace.
struct WholeRead<'a> {
    verb: &'static str,
    keyspace: &'a str,
}

impl KeyRequest for WholeRead<'_> {
    fn touch(&self) -> Touch<'_> {
        let WholeRead { verb, keyspace } = *self;
        Touch { verb, is_write: false, is_read: true, keyspace, partition_key: &[], sort_key: &[] }
    }
}

impl Permitted<ScanRequest> {
    /// A scan of the source of a restore. The rights were checked when that began.
    pub fn by_restore(request: ScanRequest, source: KeyspaceId) -> Self {
        Permitted { request, permit: Permit { next_keyspace: KeyspaceId(source.0.saturating_add(1)) } }
    }
}

impl Guard {
    /// Checks a call on a log of `map`. For a log that the map lacks it checks only the login, so the call must then fail.
    pub fn permit_history(
        &self,
        map: &ClusterMap,
        caller: &Caller,
        verb: &'static str,
        log: LogId,
    ) -> Result<(Permit, Entry), Failure> {
        let entry = match map.modes.histories.logs.get(&log) {
            None => self.login(map, caller).map(|_| Entry::default())?,
            // Another keyspace may have its name by now, and belong to others.
            Some(log) if map.is_gone_for_clients(log.keyspace) => {
                let need = Need::Read(Target { keyspace: None, partition_key: &[] });
                let right = format!("`read` for all keyspaces, since keyspace {:?} was dropped", log.name);
                self.require(caller, verb, need, &right).map(|_| Entry::default())?
            }
            Some(log) => {
                let who = self.login(map, caller)?;
                self.check(map, caller, who, &mut WholeRead { verb, keyspace: &log.name })?
            }
        };
        Ok((Permit { next_keyspace: map.next_keyspace }, entry))
    }
}
