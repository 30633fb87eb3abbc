//! Keeps the rank of this node's data directory (`src/ring/disks.rs`), and finds out that it is retired.
//!
//! A retired directory gets the file `retired`, and no node starts on it again. Without that file, a restart
//! would let it serve for as long as it reaches no node that knows better.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::time::Duration;

use super::error::StartError;
use crate::canary::{self, Canary};
use crate::node::cluster::maps::Maps;
use crate::node::host::datadir::{DataDir, DataDirError, RETIRED};
use crate::node::peers::links::{Contact, Links};
use crate::replica::stored::LoadError;
use crate::ring::disks::Rank;
use crate::storage::{Batch, Storage, schema};
use crate::types::ids::Incarnation;

/// How often a new directory looks whether it has the newest map.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The rank of the directory. `None` if it was never admitted.
pub fn stored_rank(storage: &dyn Storage) -> Result<Option<Rank>, LoadError> {
    let key = schema::meta_key(schema::META_RANK);
    let Some(value) = storage.get(&key)? else { return Ok(None) };
    let damaged = |problem: String| LoadError::Damaged(format!("the rank of its directory: {problem}"));
    let body = schema::open(&key, &value).map_err(|bad| damaged(bad.to_string()))?;
    postcard::from_bytes(body).map(Some).map_err(|bad| damaged(bad.to_string()))
}

/// Gives a rank to a directory that a release below level 16 has admitted. That must be durable before a start
/// raises its incarnation.
pub fn rank_older_directory(storage: &dyn Storage, incarnation: Incarnation) -> Result<(), StartError> {
    let is_admitted = storage.get(&schema::meta_key(schema::META_ADMITTED))?.is_some();
    if is_admitted && stored_rank(storage)?.is_none() {
        let mut batch = Batch::new();
        put_rank(&mut batch, Rank::LEAST.for_incarnation(incarnation));
        storage.write(&batch)?;
        storage.sync()?;
    }
    Ok(())
}

/// The rank with which the directory serves from now on.
pub async fn rank_at_admission(maps: &Maps, links: &Links) -> Option<Rank> {
    let stored = *maps.rank.borrow();
    if stored.is_some() || canary::is_on(Canary::RetiredDiskServes) {
        return stored;
    }
    // An older map may not know that the id has left and joined again.
    while maps.is_behind(links) {
        maps.suspect_stale();
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Some(maps.current().floor(maps.me).for_incarnation(links.incarnation().number))
}

/// Adds the write of the rank to a batch.
pub fn put_rank(batch: &mut Batch, rank: Rank) {
    let key = schema::meta_key(schema::META_RANK);
    // A Vec grows as needed, and numbers can always be serialized.
    let body = postcard::to_stdvec(&rank).expect("a Vec takes it");
    batch.put(key.clone(), schema::seal(&key, &body));
}

/// Why the directory of a node that serves is retired, if the map or a peer says so.
pub fn notice(maps: &Maps, links: &Links) -> Option<StartError> {
    if canary::is_on(Canary::RetiredDiskServes) {
        return None;
    }
    if maps.is_retired() {
        let reason = "the cluster map says that a later data directory took the place of this one: it is \
                      retired. To use this machine again, start it on an empty directory";
        return Some(StartError::Retired(reason.into()));
    }
    links.neighbours().into_iter().find_map(|other| match other.contact {
        Contact::Refused(refusal) if refusal.is_retired => {
            Some(StartError::Retired(format!("refused by node {}: {}", other.id, refusal.reason)))
        }
        _ => None,
    })
}

/// Notes in the directory that it is retired. The file names the disk, so it does not concern an empty storage.
pub fn mark(dir: &DataDir, reason: &str) {
    let write = || {
        let mut file = File::create(dir.path.join(RETIRED))?;
        write!(file, "{}\n{reason}", dir.disk_id)?;
        file.sync_all()?;
        File::open(&dir.path)?.sync_all()
    };
    if let Err(error) = write() {
        tracing::warn!(%error, "at its next start this node serves until another node refuses it again");
    }
}

/// Refuses a directory that is marked as retired.
pub fn check(dir: &DataDir) -> Result<(), StartError> {
    let path = dir.path.join(RETIRED);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(DataDirError::Io { path, error }.into()),
    };
    match text.split_once('\n') {
        Some((disk, reason)) if disk.parse() == Ok(dir.disk_id) => {
            Err(StartError::Retired(reason.to_owned()))
        }
        _ => Ok(()),
    }
}
