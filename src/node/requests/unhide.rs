//! Lets this replica answer gets again after it has hidden a version (rule 3 of `src/quorum/consent.rs`).
//!
//! A coordinator withdraws a firm offer that has failed. But if it dies first, the consent stays, and gets that need this replica
//! fail. So when a get, a copy or a repeat meets a hidden version, the replica takes these steps:
//!
//! 1. It gives the newest version of the key to all replicas, hidden or not. That may replace the hidden one. Otherwise each replica
//!    now either counts its stamp, or hides it too.
//! 2. It gets the key. A majority has counted the stamp that a get returns. No greater offer of that write can succeed any more, and the
//!    replica withdraws its consents to them.
//! 3. If that get fails, it rescues the write (`src/quorum/rescue.rs`).
//!
//! No step counts as done unless the version is no longer hidden, so each may fail, and several replicas may take them at once.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::Coordinator;
use super::put_news::{PreparedPut, PutEnd, PutTerms, Rescued};
use super::read_driver::Repairs;
use super::readings::KeyReading;
use crate::node::store::job::{Incoming, Origin};
use crate::node::store::offers::Hidden;
use crate::quorum::page::Single;
use crate::quorum::rescue::{self, Rescue};
use crate::replica::mint::Mint;
use crate::replica::partition_copies::Condition;
use crate::replica::requests::Fingerprint;
use crate::ring::route::Route;
use crate::storage::schema::StoredKey;
use crate::types::error::Failure;
use crate::types::limits::RETRY_DELAY;
use crate::types::policy::{Conflicts, Level};
use crate::version::codec;
use crate::version::dvv::Context;
use crate::version::hlc::Stamp;
use crate::version::record::Record;

/// How long each read and each rescue may take.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a round that has left a key hidden. This replica refuses its own get too, so such a key comes again.
const REST: Duration = Duration::from_secs(2);
/// One crash can hide all keys of a batch. Their rescues share syncs, and each holds a value in memory.
const KEYS_AT_ONCE: usize = 32;

impl Coordinator {
    /// Works on the hidden keys in rounds, for as long as the node runs.
    pub async fn unhide_keys(self: Arc<Self>) {
        let hidden = self.committer.hidden_keys();
        loop {
            hidden.added().await;
            // Usually the coordinator is alive, and ends its offer in this time.
            tokio::time::sleep(RETRY_DELAY).await;
            let keys: Vec<StoredKey> = hidden.take().iter().filter_map(|key| StoredKey::of(key)).collect();
            let mut is_any_left = false;
            for keys in keys.chunks(KEYS_AT_ONCE) {
                let tries: Vec<_> = keys.iter().map(|key| self.stays_hidden(key)).collect();
                is_any_left |= join_all(tries).await.contains(&true);
            }
            if is_any_left {
                tokio::time::sleep(REST).await;
            }
        }
    }

    /// Tries to unhide a key, and returns true if that has failed.
    async fn stays_hidden(self: &Arc<Self>, key: &StoredKey) -> bool {
        if let Err(failure) = self.unhide(key).await {
            tracing::debug!(%failure, "a version stays hidden");
        }
        self.committer.hidden(&key.storage_key).await.is_some()
    }

    async fn unhide(self: &Arc<Self>, key: &StoredKey) -> Result<(), Failure> {
        let map = self.map.borrow().clone();
        let Some(route) = Route::of_key(map, key.keyspace, key.key.partition_key()) else { return Ok(()) };
        if self.committer.hidden(&key.storage_key).await.is_none() {
            return Ok(());
        }
        self.spread_newest(&route, key).await;
        let Some(hidden) = self.committer.hidden(&key.storage_key).await else { return Ok(()) };
        let last =
            match self.read_at(&route, Level::Quorum, self.key_reading(&route, key.clone(), true)).await {
                Ok(record) => record,
                Err(_) => self.rescue(&route, key, &hidden).await?,
            };
        let Some(last) = last else { return Ok(()) };
        self.uncover(&route, key, last, hidden.consent).await
    }

    /// Reads the key with its hidden versions, and writes the newest one back: to all replicas, or else to a majority.
    async fn spread_newest(self: &Arc<Self>, route: &Route, key: &StoredKey) {
        let reading = KeyReading { is_repeat: true, ..self.key_reading(route, key.clone(), false) };
        for level in [Level::All, Level::Quorum] {
            // The read also fails if replicas hide what it writes back. They have stored it nevertheless.
            if self.read_at(route, level, reading.clone()).await.is_ok() {
                return;
            }
        }
    }

    async fn read_at(
        self: &Arc<Self>,
        route: &Route,
        level: Level,
        reading: KeyReading,
    ) -> Result<Single, Failure> {
        let plan = self.read_plan(route, Some(level), 0, &[], self.clock.mono() + TIMEOUT)?;
        Ok(self.read(plan, reading, Repairs::Always).await?.answer)
    }

    /// Puts the hidden value again, under its request id. Returns the hidden record if its stamp turns out to be final.
    async fn rescue(&self, route: &Route, key: &StoredKey, hidden: &Hidden) -> Result<Single, Failure> {
        let Hidden { id, version, .. } = hidden;
        let terms = PutTerms {
            level: Some(Level::Quorum),
            sloppy: Some(false),
            deadline: self.clock.mono() + TIMEOUT,
            id_span: Some(rescue::ID_AGE + TIMEOUT),
        };
        let mut plan = self.put_plan(route, &terms)?;
        if !plan.is_strict() {
            // This node is no owner any more, or the only one.
            return Ok(None);
        }
        plan.makes_offers = true;
        let write = Mint {
            storage_key: key.storage_key.clone(),
            conflicts: Conflicts::Lww,
            payload: version.payload.clone(),
            seen: Context::new(),
            above: version.stamp,
            ttl_ms: None,
            stands_in: false,
            until: Some(terms.deadline),
            lease: None,
            request: Some((*id, Fingerprint::of(&key.storage_key, &version.payload))),
        };
        let rescued = Rescued { rescue: Rescue::new(&plan, version.stamp), version: version.clone() };
        let put = PreparedPut {
            plan,
            key: key.clone(),
            write,
            route: route.clone(),
            terms,
            drawn: None,
            turn: None,
            rescued: Some(Box::new(rescued)),
        };
        let end = self.run_put(put).await?;
        self.metrics.rescues.inc();
        // If another attempt has stored a greater stamp, the next round fetches its version.
        let is_final = matches!(end, PutEnd::Repeated { stamp, .. } if stamp == version.stamp);
        Ok(is_final.then(|| Arc::new(Record::Lww(version.clone()))))
    }

    /// Stores the last version of a write, and withdraws the consents to greater stamps up to `up_to`.
    async fn uncover(
        &self,
        route: &Route,
        key: &StoredKey,
        last: Arc<Record>,
        up_to: Stamp,
    ) -> Result<(), Failure> {
        let copy = Incoming {
            storage_key: key.storage_key.to_vec(),
            record: last.clone(),
            bytes: codec::encode_record(&last).into(),
            origin: Origin::Copy,
            old_hint: None,
            entry: None,
        };
        let ownership = Condition::Counts(route.tree(), route.owners().epoch);
        // The copy comes first, because a withdrawal lets gets see whatever version this replica has then.
        self.committer.apply_if(Some(ownership), copy).await.map_err(Failure::early)?;
        self.committer
            .withdraw_above(&key.storage_key, route.tree(), &last, up_to)
            .await
            .map_err(Failure::early)
    }
}
