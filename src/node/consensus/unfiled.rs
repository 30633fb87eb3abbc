//! The keys for which this node has decided a version with an outbox, until the job that tells their filers takes them.
//!
//! Invariant: it has at most `UNFILED_KEYS` keys. A further one is left out, and the index of lingering outboxes finds it later.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::types::ids::{LogId, PartitionId};
use crate::types::key::Key;
use crate::types::limits::UNFILED_KEYS;

pub type UnfiledKeys = BTreeSet<(LogId, PartitionId, Key)>;

#[derive(Default)]
pub struct Unfiled {
    keys: Mutex<UnfiledKeys>,
    added: Notify,
}

impl Unfiled {
    pub fn add(&self, log: LogId, partition: PartitionId, key: Key) {
        let mut keys = self.keys.lock();
        if keys.len() < UNFILED_KEYS && keys.insert((log, partition, key)) {
            self.added.notify_one();
        }
    }

    /// Waits until there is a key, and takes all. If the future is dropped, no key is lost. Only one task may call this.
    pub async fn take(&self) -> UnfiledKeys {
        loop {
            let keys = std::mem::take(&mut *self.keys.lock());
            if !keys.is_empty() {
                return keys;
            }
            self.added.notified().await;
        }
    }
}
