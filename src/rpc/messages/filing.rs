//! The peer request that brings keys to the filer of a shard (`src/history/mod.rs`).

use serde::{Deserialize, Serialize};

use super::cas::encode;
use super::feed::{decode, postcard_request};
use super::peer_request::{PeerRefusal, PeerRequest, on_keyspace};
use crate::proto::{self, answer, operation};
use crate::types::ids::{KeyspaceId, LogId};
use crate::types::key::Key;
use crate::types::limits::{PARTITION_KEY_BYTES, REPORT_KEYS, SORT_KEY_BYTES};
use crate::types::log_position::Shard;

/// Each key has two lengths beside its bytes. The rest is room for the other fields.
const BODY_BYTES: usize = REPORT_KEYS * (PARTITION_KEY_BYTES + SORT_KEY_BYTES + 8);

/// Names keys of one shard that may have changes. The answer is false if the sender should try again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChanges {
    pub log: LogId,
    pub shard: Shard,
    pub keys: Vec<Key>,
    /// Whether the answer waits until the changes are in pages.
    pub waits: bool,
}

impl FileChanges {
    pub(super) fn read(body: &[u8]) -> Result<FileChanges, PeerRefusal> {
        let request =
            decode::<FileChanges>(body, BODY_BYTES).filter(|request| request.keys.len() <= REPORT_KEYS);
        request
            .ok_or_else(|| PeerRefusal::bad_request("the keys for a filer can't be decoded, or are too many"))
    }
}

postcard_request!(FileChanges, bool, 1);
