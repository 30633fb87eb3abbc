//! A *hold* is a small file by which a command says what it needs, so that no other one deletes it (rule 15 of `mod.rs`).
//!
//! A command that is killed leaves its hold behind, so each one expires. S3 keys may lack the right to delete. A hold is then
//! released by emptying its file, and the next backup of the same job uses that file again. Where files can't be overwritten either,
//! the holds stay until they expire. So only a command that deletes reads them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, Selection};
use super::error::BackupError;
use super::manifest::{MANIFEST_BYTES, Saved, from_json};
use super::names::{CHAINS, ChainKind, ChainName, HOLD, ManifestName, hash};
use super::observer::Observer;
use super::store::{READS_IN_FLIGHT, Store};
use crate::types::time::{WallMs, millis};

/// No backup runs for this long.
pub const BACKUP_WITHIN: Duration = Duration::from_secs(7 * 86_400);
/// A stopped restore waits for a person.
const RESTORE_WITHIN: Duration = Duration::from_secs(30 * 86_400);

/// The format of the files of holds. It stays 1, because release 0.5.0 refuses a greater one.
const FORMAT: u32 = 1;

/// The content of a hold. The names of the fields are a stored format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Needs {
    format: u32,
    pub until_ms: WallMs,
    pub chains: BTreeSet<ChainName>,
    /// A backup gives this nonce to the chains that it begins.
    pub nonce: Option<u32>,
    /// The hash of the newest manifest of a restore.
    pub restore: Option<u128>,
    /// The chains of changes, which are not in `chains`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    changes: BTreeSet<ChainName>,
    /// A restore to a moment between backups also begins at these older manifests.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    older: BTreeSet<u128>,
}

impl Needs {
    pub fn of_backup(now: WallMs, nonce: u32, chains: BTreeSet<ChainName>) -> Needs {
        Needs { nonce: Some(nonce), ..Needs::of_chains(now, BACKUP_WITHIN, chains) }
    }

    /// `manifest` is the newest one of the selection.
    pub fn of_restore(now: WallMs, manifest: ManifestName, selection: &Selection) -> Needs {
        let saved = selection.keyspaces.values().map(|(_, saved)| saved);
        let chains = saved.flat_map(Saved::chains).map(|(chain, _)| chain.clone()).collect();
        let older = selection.manifests().filter(|name| *name != manifest).map(|name| name.hash).collect();
        Needs { restore: Some(manifest.hash), older, ..Needs::of_chains(now, RESTORE_WITHIN, chains) }
    }

    fn of_chains(now: WallMs, within: Duration, all: BTreeSet<ChainName>) -> Needs {
        let (changes, chains) = all.into_iter().partition(|chain| chain.kind == ChainKind::Changes);
        Needs {
            format: FORMAT,
            until_ms: WallMs(now.0.saturating_add(millis(within))),
            chains,
            nonce: None,
            restore: None,
            changes,
            older: BTreeSet::new(),
        }
    }

    /// The hashes of the manifests at which its restore begins.
    pub fn manifests(self) -> impl Iterator<Item = u128> {
        self.restore.into_iter().chain(self.older)
    }

    pub fn has(&self, chain: &ChainName) -> bool {
        self.chains.contains(chain) || self.changes.contains(chain) || self.nonce == Some(chain.nonce)
    }
}

pub struct Hold {
    store: Store,
    name: String,
}

/// The holds of a store, with their sizes.
async fn files(store: &Store) -> Result<Vec<(Hold, u64)>, BackupError> {
    let is_hold = |name: &str| name.strip_prefix(HOLD).is_some_and(|id| u64::from_str_radix(id, 16).is_ok());
    let files = store.list(CHAINS).await?.files.into_iter().filter(|(name, _)| is_hold(name));
    Ok(files.map(|(name, size)| (Hold { store: store.clone(), name }, size)).collect())
}

/// The holds that count at the time `now`. One that can't be read is an error, because it may be about anything.
pub async fn holds(store: &Store, now: WallMs, releases_expired: bool) -> Result<Vec<Needs>, BackupError> {
    let listed = files(store).await?.into_iter().filter(|(_, size)| *size > 0);
    let reads = stream::iter(listed).map(|(hold, _)| async move { (hold.read().await, hold) });
    let mut holds = Vec::new();
    for (needs, hold) in reads.buffered(READS_IN_FLIGHT).collect::<Vec<_>>().await {
        match needs {
            Ok(Some(needs)) if needs.until_ms >= now => holds.push(needs),
            Ok(Some(_)) if releases_expired => hold.release().await,
            Ok(_) => {}
            Err(_) if files(store).await?.iter().all(|(other, _)| other.name != hold.name) => {}
            Err(error) => {
                let advice = "If no backup or restore runs, `quoral backup prune TARGET --keep TIME --stopped` removes this hold";
                return Err(error.with_advice(advice));
            }
        }
    }
    Ok(holds)
}

/// Also releases holds that can't be read.
pub async fn release_all(store: &Store) -> Result<(), BackupError> {
    store.remove(CHAINS, files(store).await?.into_iter().map(|(hold, _)| hold.name).collect()).await
}

impl Hold {
    /// Afterwards the caller must check that what it needs is still there. Two jobs that begin at the same moment never choose the same
    /// empty file, because each has its own names.
    pub async fn take(store: &Store, job: &str, needs: &Needs) -> Result<Hold, BackupError> {
        let own = format!("{HOLD}{:08x}", crc32fast::hash(job.as_bytes()));
        let mut names = files(store).await?.into_iter().map(|(hold, size)| (hold.name, size));
        let empty = names.find(|(name, size)| *size == 0 && name.starts_with(&own));
        let name = empty.map_or_else(|| format!("{own}{:08x}", rand::random::<u32>()), |(name, _)| name);
        Hold::write(store, name, needs).await
    }

    /// Takes the hold of a restore. A restore that goes on has the same `owner`, and so the same file. `None` if the place can't be
    /// written: it is then restored without a hold.
    pub async fn take_for_restore(
        store: &Store,
        owner: &str,
        now: WallMs,
        manifest: ManifestName,
        selection: &Selection,
        observer: &dyn Observer,
    ) -> Result<Option<Hold>, BackupError> {
        let needs = Needs::of_restore(now, manifest, selection);
        let id = hash(owner.as_bytes()) as u64;
        let hold = match Hold::write(store, format!("{HOLD}{id:016x}"), &needs).await {
            Ok(hold) => hold,
            Err(error) => {
                observer.note(&format!(
                    "restore: it can't keep other commands from deleting this backup: {error}"
                ));
                return Ok(None);
            }
        };
        let present = Catalog::list(store).await?.names;
        if let Some(gone) = selection.manifests().find(|name| !present.contains(name)) {
            hold.release().await;
            return Err(store.error(&gone.path(), "was deleted a moment ago"));
        }
        Ok(Some(hold))
    }

    async fn write(store: &Store, name: String, needs: &Needs) -> Result<Hold, BackupError> {
        let hold = Hold { store: store.clone(), name };
        let bytes = serde_json::to_vec(needs).expect("JSON can hold each field");
        store.write(&hold.path(), bytes).await.map(|()| hold)
    }

    fn path(&self) -> String {
        format!("{CHAINS}/{}", self.name)
    }

    async fn read(&self) -> Result<Option<Needs>, BackupError> {
        let bytes = self.store.read(&self.path(), MANIFEST_BYTES).await?;
        let needs = (!bytes.is_empty()).then(|| from_json(&bytes, FORMAT));
        needs.transpose().map_err(|why| self.store.error(&self.path(), why))
    }

    /// If this fails, the hold expires.
    pub async fn release(self) {
        if self.store.remove(CHAINS, vec![self.name.clone()]).await.is_err() {
            let _ = self.store.write(&self.path(), Vec::new()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_emptied_hold_serves_its_job_again_and_a_forgotten_one_expires() -> Result<(), BackupError> {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::open(dir.path(), false)?;
        let needs = Needs::of_backup(WallMs(0), 1, BTreeSet::new());
        let emptied = Hold::take(&store, "a", &needs).await?;
        store.write(&emptied.path(), Vec::new()).await?;
        for (job, is_same) in [("b", false), ("a", true), ("a", false)] {
            assert_eq!(Hold::take(&store, job, &needs).await?.name == emptied.name, is_same);
        }
        let late = WallMs(needs.until_ms.0 + 1);
        assert!(holds(&store, late, false).await?.is_empty());
        assert_eq!(holds(&store, needs.until_ms, true).await?.len(), 3);
        holds(&store, late, true).await?;
        assert!(files(&store).await?.is_empty());
        Ok(())
    }
}
