//! What `WATCH` remembers for the next transaction of its connection.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::scope::{Scope, error_of};
use crate::redis::reply::Reply;
use crate::types::error::Failure;
use crate::types::key::Key;
use crate::types::limits::TRANSACTION_WIDTH;
use crate::version::hlc::Stamp;

/// The reply to `EXEC` after a `WATCH` that was refused, or could not read a key.
pub const WATCH_FAILED: Reply =
    Reply::Error(Bytes::from_static(b"EXECABORT Transaction discarded because WATCH has failed."));
const OTHER_DATABASE: &str = "CROSSSLOT WATCH and its transaction must use the same database";

/// The stamp that `WATCH` has read. It stays empty if the read fails. `EXEC` has the same key, so it runs after that read.
pub type Watched = Arc<OnceLock<Stamp>>;

/// The keys of `WATCH`, with what was read of each.
pub type WatchedKeys = BTreeMap<Bytes, Watched>;

/// All that a connection watches.
#[derive(Default)]
pub enum Watch {
    #[default]
    Nothing,
    Keys {
        database: usize,
        keys: WatchedKeys,
    },
    /// `WATCH` was refused. A client that ignores that must not get a transaction without it.
    Refused,
}

impl Watch {
    /// Adds the keys of one `WATCH`, and returns them for [`read`].
    pub fn add(&mut self, scope: &Scope, names: &[Bytes]) -> Result<WatchedKeys, Reply> {
        if let Watch::Refused = self {
            return Err(Reply::error("ERR an earlier WATCH was refused, so UNWATCH must come first"));
        }
        let mut keys = std::mem::replace(self, Watch::Refused).into_keys(scope)?;
        let mut added = WatchedKeys::new();
        for name in names {
            Key::new(name.clone(), Bytes::new()).map_err(|invalid| error_of(&invalid.into()))?;
            added.insert(name.clone(), keys.entry(name.clone()).or_default().clone());
            scope.check_key_count(keys.len())?;
        }
        *self = Watch::Keys { database: scope.database, keys };
        Ok(added)
    }

    /// The keys that a transaction in this scope must find unchanged.
    pub fn into_keys(self, scope: &Scope) -> Result<WatchedKeys, Reply> {
        match self {
            Watch::Nothing => Ok(WatchedKeys::new()),
            Watch::Keys { database, keys } if database == scope.database => Ok(keys),
            Watch::Keys { .. } => Err(Reply::error(OTHER_DATABASE)),
            Watch::Refused => Err(WATCH_FAILED),
        }
    }
}

/// Notes the stamp of each key. A key that is watched already keeps its first one.
pub async fn read(scope: &Scope, keys: WatchedKeys) -> Result<Reply, Failure> {
    let keys = Vec::from_iter(keys);
    for some in keys.chunks(TRANSACTION_WIDTH) {
        let mut reads = Vec::new();
        for (key, watched) in some {
            reads.push(read_key(scope, key, watched));
        }
        try_join_all(reads).await?;
    }
    Ok(Reply::OK)
}

async fn read_key(scope: &Scope, key: &Bytes, watched: &Watched) -> Result<(), Failure> {
    let stamp = scope.get(Key::new(key.clone(), Bytes::new())?).await?.stamp;
    watched.get_or_init(|| stamp);
    Ok(())
}
