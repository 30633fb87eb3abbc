//! Lets a node find its place in the cluster by itself, if `bootstrap.rejoin` is set.
//!
//! An orchestrator gives a pod the same file at every start: when the cluster is new, when the pod has lost its volume, and when
//! it comes back after it has left or was removed. So a node without data first asks the listed nodes for their cluster map:
//!
//! | the map | the node |
//! | --- | --- |
//! | has a node with its name and its address | is that node, and is refilled |
//! | has no such node | asks to join, with a random id if `node.id` is banned or in use |
//! | does not come, or is still the first map | goes on as its file says, by the rules of `src/ring/founding.rs` |
//!
//! A node that has found its cluster is treated like one with `bootstrap.join` until it stops. Without the key a
//! node takes no id by itself, because a copied file looks the same as a lost disk.
//!
//! With `cluster.automatic`, each pod that runs should be a member. So a node that has left empties its data directory, and asks to join
//! again. A node that was removed for good does not.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};

use super::error::StartError;
use super::founding::bootstrap_map;
use super::newcomer;
use crate::node::cluster::maps::{Maps, stored_map};
use crate::node::config::Config;
use crate::node::host::datadir::{DataDir, DataDirError, aside};
use crate::node::host::env::Env;
use crate::ring::layout::ClusterMap;
use crate::storage::disk::DiskStorage;
use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::NodeId;

/// A node that still runs this long after leaving asks to join again. After a scale-down, Kubernetes stops it much sooner.
const STOPPED_WITHIN: Duration = Duration::from_secs(60);
/// How long a node with data waits at its start to hear whether it is still a member.
const MAP_WITHIN: Duration = Duration::from_secs(2);

/// The configuration with which the node starts: with its real id, and with `join` if it is none of the first nodes any more.
pub async fn place(file: &Config, env: &Env) -> Result<Config, StartError> {
    let mut config = file.clone();
    if file.bootstrap.rejoin.is_empty() {
        return Ok(config);
    }
    // A start asks these nodes only once, and for less time than a dead name server costs.
    join_all(contacts(file).iter().map(|contact| env.network.resolve(contact))).await;
    let must_join = match DataDir::read_identity(&file.node.data_dir) {
        Ok(identity) => {
            config.node.id = identity.node_id;
            identity.node_id != file.node.id
        }
        Err(DataDirError::NoIdentity(_)) => {
            let map = running_cluster(file, env).await?;
            if let Some(map) = &map {
                config.node.id = own_id(file, map).unwrap_or_else(|| NodeId(env.random().max(1)));
                config.bootstrap.cluster_id = file.bootstrap.cluster_id.or(Some(map.cluster));
            }
            map.is_some()
        }
        Err(error) => return Err(error.into()),
    };
    if must_join {
        config.bootstrap.join = contacts(file);
        config.bootstrap.nodes.clear();
    }
    Ok(config)
}

/// The id of the node in this cluster. `None` if it needs a new one.
fn own_id(file: &Config, map: &ClusterMap) -> Option<NodeId> {
    let address = file.listen.advertised_peer();
    let known = map.known_nodes().find(|node| node.name == file.node.name && node.address == address);
    let id = file.node.id;
    let is_free =
        id != NodeId::UNSET && !map.banned.contains(&id) && map.known_nodes().all(|node| node.id != id);
    known.map(|node| node.id).or(is_free.then_some(id))
}

/// Whether a data directory is left from a start that never served, as a node that the cluster does not have. That happens if
/// no listed node answered at that start, or if the node was stopped while it waited for a commit. The same holds if it has only the
/// map of a bootstrap list, which the file has replaced by `join` since. With that map the node would not ask to join.
pub async fn is_false_start(
    file: &Config,
    env: &Env,
    dir: &DataDir,
    storage: &dyn Storage,
) -> Result<bool, StartError> {
    let has_first_map = || stored_map(storage).map(|map| map.is_some_and(|map| map.origin().is_first_map));
    let has_outdated_list = !file.bootstrap.join.is_empty() && has_first_map()?;
    if dir.fresh || (file.bootstrap.rejoin.is_empty() && !has_outdated_list) {
        return Ok(false);
    }
    // A directory that has served loses its admission when a new incarnation of its data begins, so its content counts too.
    if storage.get(&schema::meta_key(schema::META_ADMITTED))?.is_some() || has_data(storage)? {
        return Ok(false);
    }
    if has_outdated_list {
        return Ok(true);
    }
    let identity = dir.identity();
    let map = running_cluster(file, env).await?;
    Ok(map.is_some_and(|map| map.cluster == identity.cluster_id && map.member(identity.node_id).is_none()))
}

/// Whether a node with the id `config.node.id` is no member in this map, and should become one again.
fn must_return(config: &Config, map: &ClusterMap) -> bool {
    let me = config.node.id;
    rejoins(config) && map.member(me).is_none() && !map.banned.contains(&me)
}

fn rejoins(config: &Config) -> bool {
    config.cluster.automatic && !config.bootstrap.rejoin.is_empty()
}

/// Whether the storage is that of a node that has left, and should join again. It may have been removed while it was stopped.
///
/// The first node that answers decides, so that a start waits for no other. If its map is old, the members refuse this node, which
/// then exits, and asks again at its next start.
pub async fn has_left(config: &Config, env: &Env, storage: &dyn Storage) -> Result<bool, StartError> {
    let Some(stored) = stored_map(storage)? else { return Ok(false) };
    if !rejoins(config) || stored.member(config.node.id).is_none() {
        return Ok(must_return(config, &stored));
    }
    let ask = async |contact: String| {
        let mut asking = config.clone();
        asking.bootstrap.join = vec![contact];
        let map = newcomer::newest_map(&asking, env, &mut true).await.ok().flatten().ok_or(())?.map;
        let follows = map.cluster == stored.cluster && stored.origin().may_become(map.founding());
        if follows && map.version >= stored.version { Ok(map) } else { Err(()) }
    };
    let first = select_ok(contacts(config).into_iter().map(|contact| Box::pin(ask(contact))));
    let answer = tokio::time::timeout(MAP_WITHIN, first).await;
    Ok(matches!(answer, Ok(Ok((map, _))) if must_return(config, &map)))
}

/// Empties the data directory of a node that has left. If its storage still has records or hints, it is kept if the disk has room.
pub fn start_afresh(dir: DataDir, storage: Arc<DiskStorage>) -> Result<(), StartError> {
    let keeps_writes = keeps_writes(&*storage)?;
    drop(storage);
    if !keeps_writes {
        return Ok(dir.discard()?);
    }
    let path = dir.path.clone();
    if !aside::set_aside(&path).map_err(|error| DataDirError::Io { path, error })? {
        tracing::warn!(
            "the old records are deleted, because the disk has no room for them beside the new ones"
        );
    }
    Ok(())
}

fn keeps_writes(storage: &dyn Storage) -> Result<bool, StorageError> {
    let mut is_found = false;
    for tag in [schema::RECORD_TAG, schema::HINT_TAG, schema::QUARANTINE_TAG] {
        let scanned =
            storage.scan(Bound::Included(&[tag]), Bound::Excluded(&[tag + 1]), false, &mut |_, _| {
                is_found = true;
                false
            });
        match scanned {
            Err(StorageError::Lost) => return Ok(true),
            scanned => scanned?,
        }
    }
    Ok(is_found)
}

/// Returns when the node has left, and nobody has stopped it for a while. That happens if a StatefulSet grows again during a leave.
pub async fn is_kept_after_leaving(config: &Config, maps: &Maps) {
    if maps.watch().wait_for(|map| must_return(config, map)).await.is_err() {
        return std::future::pending().await;
    }
    tokio::time::sleep(STOPPED_WITHIN).await;
}

/// Whether the storage has anything but the node's own state, such as records or hints.
fn has_data(storage: &dyn Storage) -> Result<bool, StorageError> {
    let mut has_data = false;
    let scanned = storage.scan(Bound::Unbounded, Bound::Unbounded, false, &mut |key, _| {
        has_data = key.first() != Some(&schema::META_TAG);
        !has_data
    });
    match scanned {
        Err(StorageError::Lost) => Ok(true),
        scanned => scanned.map(|()| has_data),
    }
}

/// Refuses the data directory of another node. The file can't tell its id, so its name counts.
pub fn check_name(file: &Config, dir: &DataDir, map: &ClusterMap) -> Result<(), DataDirError> {
    let (found, expected) = (dir.identity().node_id, file.node.id);
    let has_other_name = map.member(found).is_some_and(|member| member.name != file.node.name);
    if has_other_name && found != expected && expected != NodeId::UNSET {
        return Err(DataDirError::OtherNode { path: dir.path.clone(), found, expected });
    }
    Ok(())
}

/// All listed nodes but this one, unless it is the only one.
fn contacts(file: &Config) -> Vec<String> {
    let mut contacts = [file.bootstrap.join.clone(), file.bootstrap.rejoin.clone()].concat();
    contacts.sort();
    contacts.dedup();
    if contacts.len() > 1 {
        let own = file.listen.advertised_peer();
        contacts.retain(|contact| *contact != own);
    }
    contacts
}

/// The newest map of the listed nodes. One of the first nodes asks once, because all of them may be starting. It takes only a
/// decided map of the cluster that its own list makes. Any other node waits for an answer.
async fn running_cluster(file: &Config, env: &Env) -> Result<Option<ClusterMap>, StartError> {
    let mut asking = file.clone();
    asking.bootstrap.join = contacts(file);
    if !file.bootstrap.join.is_empty() {
        return Ok(Some(newcomer::wait_for_map(&asking, env).await?.map));
    }
    let own = bootstrap_map(file)?.cluster;
    // At the first start no node answers, which deserves no warning.
    let mut has_warned = true;
    let map = newcomer::newest_map(&asking, env, &mut has_warned).await?.map(|known| known.map);
    Ok(map.filter(|map| map.cluster == own && !map.origin().is_first_map))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;

    #[test]
    fn everything_but_the_own_state_is_data() {
        for tag in [schema::RECORD_TAG, schema::HINT_TAG, schema::QUARANTINE_TAG] {
            let storage = MemoryStorage::default();
            for (key, is_data) in [(schema::meta_key(schema::META_MAP), false), (vec![tag, 1], true)] {
                let mut batch = Batch::new();
                batch.put(key, vec![1]);
                storage.write(&batch).expect("written");
                assert_eq!((has_data(&storage), keeps_writes(&storage)), (Ok(is_data), Ok(is_data)));
            }
        }
    }
}
