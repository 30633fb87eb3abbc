//! Keeps the record of a commit from the purge until reads have shown each key without its hold (rule 6 of
//! `src/quorum/transaction/mod.rs`). No write tells the ledger that the releases have arrived.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};

use super::parts::ReaperParts;
use crate::quorum::transaction::ledger::{Call, Entry, Participant};
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::storage::schema::StoredKey;
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::version::cas::holder::{Release, Token};
use crate::version::cas::version::Register;

/// How many keys of a batch are read at a time.
const READ_AT_ONCE: usize = 64;

/// The keys of a committed transaction.
pub(super) struct Commit {
    keys: Vec<Participant>,
    release: Release,
}

impl Commit {
    /// `None` for any other record of the ledger.
    pub fn of(storage_key: &[u8], register: &Register) -> Option<Commit> {
        let token = Token(StoredKey::of(storage_key)?.key.partition_key()[..].try_into().ok()?);
        let (keys, release) = Entry::decode(register.value()?)?.unreleased(token)?;
        Some(Commit { keys, release })
    }
}

/// Returns the tags of the commits that must stay. It releases each hold that it finds. What it has not read in time waits for the next pass.
pub(super) async fn still_needed(
    parts: &ReaperParts,
    map: &Arc<ClusterMap>,
    commits: Vec<(usize, Commit)>,
) -> BTreeSet<usize> {
    let mut keys = Vec::new();
    for (tag, Commit { keys: own, release }) in commits {
        keys.extend(own.into_iter().map(|key| (tag, key, release)));
    }
    let deadline = parts.clock.mono() + TIMEOUT_DEFAULT;
    let check = |(tag, held, release): (usize, Participant, Release)| async move {
        let is_free = async {
            if map.has_dropped(held.keyspace) {
                return Some(());
            }
            (parts.clock.mono() < deadline).then_some(())?;
            let route = Route::of_key(map.clone(), held.keyspace, held.key.partition_key())?;
            let found = (parts.read_with_hold)(route, held.key.clone(), deadline).await.ok()?;
            if found.holder().is_some_and(|holder| holder.is(&release.holder)) {
                let call = Call::Release(vec![held], release);
                parts.consensus.call(release.holder.token, &call, &mut false, deadline).await.ok()?;
            }
            Some(())
        };
        is_free.await.is_none().then_some(tag)
    };
    let results: Vec<Option<usize>> =
        stream::iter(keys).map(check).buffer_unordered(READ_AT_ONCE).collect().await;
    results.into_iter().flatten().collect()
}
