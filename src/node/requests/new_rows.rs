//! Refuses the writes that would add a row to a keyspace whose dead rows have reached their ceiling (rule 5 of
//! `src/quorum/quota.rs`). Only in such a keyspace does a write read its key for this.

use std::sync::Arc;

use futures_util::future::try_join_all;

use super::Coordinator;
use crate::api::GetRequest;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure};
use crate::types::key::Key;
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::cas::version::Register;

impl Coordinator {
    /// Fails if one of these keys has no row, and its keyspace takes no new ones.
    pub(super) async fn check_new_rows(
        self: &Arc<Self>,
        keys: &[(&Route, &Key)],
        deadline: Mono,
    ) -> Result<(), Failure> {
        let mut checks = Vec::new();
        for &(route, key) in keys {
            if !self.quotas.takes_new_rows(route) {
                checks.push(self.require_row(route, key, deadline));
            }
        }
        if !checks.is_empty() {
            // The box keeps the futures of all writes small.
            Box::pin(try_join_all(checks)).await?;
        }
        Ok(())
    }

    async fn require_row(self: &Arc<Self>, route: &Route, key: &Key, deadline: Mono) -> Result<(), Failure> {
        let has_row = match route.keyspace.conflicts {
            // A get would wait for a hold. If the replicas show no decided version, one of them has a row.
            Conflicts::Cas => {
                self.read_majority(route, key, None, deadline).await?.0 != Some(Register::ABSENT)
            }
            Conflicts::Lww | Conflicts::Siblings => {
                let get = GetRequest {
                    keyspace: route.keyspace.name.clone(),
                    key: key.clone(),
                    r: None,
                    sloppy: None,
                    session: None,
                    timeout: self.left(deadline),
                };
                // A write with a lower `w`, or a sloppy one, can succeed where this read fails.
                let Ok(found) = self.get_from(&get, route, deadline).await else { return Ok(()) };
                found.tombstone_stamp.is_some() || !found.siblings.is_empty()
            }
        };
        if !has_row {
            return Err(Failure::early(Cause::OverQuota(route.map.full_of_dead_rows(&route.keyspace))));
        }
        Ok(())
    }
}
