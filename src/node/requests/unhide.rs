//! Lets this replica answer gets again after it has hidden a version (rule 3 of `src/quorum/consent.rs`).
//!
//! A coordinator withdraws a firm offer that has failed. But if it dies first, the consent stays, and gets that need this replica
//! fail. So a replica that has refused a get reads the key from the other replicas. A majority has counted the stamp that such a get
//! returns. No greater offer of that write can succeed any more, and the replica withdraws its consents to them.
//!
//! If a majority hides the version, this get fails too. The replica could only go on by giving the write a new stamp, and that could
//! replace a later write. So that is left to a retry by the client.

use std::sync::Arc;
use std::time::Duration;

use super::Coordinator;
use super::read_driver::Repairs;
use crate::node::store::job::{Incoming, Origin};
use crate::replica::partition_copies::Condition;
use crate::ring::route::Route;
use crate::storage::schema::StoredKey;
use crate::types::error::Failure;
use crate::types::limits::RETRY_DELAY;
use crate::types::policy::Level;
use crate::version::codec;

/// How long the get may take.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a round. This replica refuses its own get too, so a key comes again for as long as it is hidden.
const REST: Duration = Duration::from_secs(2);

impl Coordinator {
    /// Works on the hidden keys in rounds, for as long as the node runs.
    pub async fn unhide_keys(self: Arc<Self>) {
        let hidden = &self.committer.hidden_keys;
        loop {
            hidden.added().await;
            // Usually the coordinator is alive, and ends its offer in this time.
            tokio::time::sleep(RETRY_DELAY).await;
            for key in hidden.take().iter().filter_map(|storage_key| StoredKey::of(storage_key)) {
                if let Err(failure) = self.unhide(key).await {
                    tracing::debug!(%failure, "a version stays hidden");
                }
            }
            tokio::time::sleep(REST).await;
        }
    }

    async fn unhide(self: &Arc<Self>, key: StoredKey) -> Result<(), Failure> {
        let map = self.map.borrow().clone();
        let Some(route) = Route::of_key(map, key.keyspace, key.key.partition_key()) else { return Ok(()) };
        let storage_key = key.storage_key.clone();
        let plan = self.read_plan(&route, Some(Level::Quorum), 0, &[], self.clock.mono() + TIMEOUT)?;
        let done = self.read(plan, self.key_reading(&route, key, true), Repairs::Always).await?;
        let Some(record) = done.answer else { return Ok(()) };
        let copy = Incoming {
            storage_key: storage_key.to_vec(),
            record: record.clone(),
            bytes: codec::encode_record(&record).into(),
            origin: Origin::Copy,
            old_hint: None,
            entry: None,
        };
        let ownership = Condition::Counts(route.tree(), route.owners().epoch);
        // The copy comes first, because a withdrawal lets gets see whatever version this replica has then.
        self.committer.apply_if(Some(ownership), copy).await.map_err(Failure::early)?;
        self.committer.withdraw_above(&storage_key, route.tree(), &record).await.map_err(Failure::early)
    }
}
