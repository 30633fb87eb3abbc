//! Starts a node from its configuration, and stops it.
//!
//! The order of a start:
//!
//! 1. [`security`] reads the cluster key. This file opens the data directory and the storage engine. It checks that both belong together, and
//!    refuses the directory of another node or cluster. [`aside`] replaces a storage that is damaged beyond repair.
//! 2. It finds the cluster map: the stored one, or on the first start the one that the bootstrap list makes. A node
//!    that joins a running cluster gets its first map from there ([`newcomer`]). With [`rejoin`] a node without data
//!    finds out by itself which of the two it is. [`note`] keeps a node that has lost its disk from founding a second cluster.
//! 3. [`node`] makes all parts of the node. [`core`] has the parts that most of the others use. [`servers`]
//!    binds the ports and answers on them.
//! 4. [`joining`] waits until the other nodes have accepted this one, and [`founding`] until it is clear whether
//!    the cluster is new. Then the node takes requests. [`readiness`] says when the next node may be stopped.
//!
//! While the node runs, [`report`] tells the other nodes about it, and this file looks for a reason why it
//! must stop by itself ([`error`] lists them). Such a reason is for example a failed disk, or another process
//! with the same node id. [`damage`] lets it start again if that heals its storage, and [`retirement`] never.
//!
//! A clean stop leaves a mark in the storage ([`run_mark`]). If the mark is missing at the next start, the node may have
//! lost its last writes, and it gives new names to its versions. So no name is used twice.
//!
//! Caveat: another node may find out that this data directory is older than what it has seen of this node.
//! Then the node begins a *new incarnation* of its data: it is admitted again, and gets its records from the other
//! replicas.

pub mod aside;
pub mod core;
pub mod damage;
pub mod error;
pub mod evidence;
pub mod founding;
pub mod joining;
pub mod local_loss;
pub mod members;
pub mod newcomer;
pub mod node;
mod note;
pub mod old_cluster;
pub mod own_address;
mod parts;
pub mod readiness;
pub mod rejoin;
mod reload;
pub mod report;
mod retirement;
mod run_mark;
pub mod security;
pub mod servers;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use self::error::StartError;
pub use self::founding::bootstrap_map;
use self::node::{Disk, Node};
use self::run_mark::RunMark;
use super::cluster::maps::{map_batch, name_batch, stored_map};
use super::host::datadir::{self, DataDir, DataDirError};
use super::host::env::Env;
use super::host::progress::Progress;
use super::store::{compactor, flusher};
use crate::net::transport::BoxFuture;
use crate::node::config::Config;
use crate::node::host::files;
use crate::replica::mint::stored_number;
use crate::ring::layout::ClusterMap;
use crate::security::login::Mode;
use crate::storage::disk::{self, DiskStorage};
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::types::ids::{ClusterId, DiskId, Incarnation, NodeId};
use crate::types::policy::Durability;

/// The cluster map to start with: the stored one. If there is none, the map of the bootstrap list is stored
/// and returned.
pub fn starting_map(storage: &dyn Storage, bootstrap: ClusterMap) -> Result<ClusterMap, StartError> {
    match stored_map(storage)? {
        Some(map) => Ok(map),
        None => {
            storage.write(&map_batch(&bootstrap))?;
            storage.sync()?;
            Ok(bootstrap)
        }
    }
}

/// A running node with its data directory. The directory stays locked as long as this exists.
struct Running {
    config: Config,
    node: Node,
    storage: Arc<DiskStorage>,
    dir: DataDir,
}

/// The cluster to which a new data directory will belong. Sets `config.node.id`, if the node joins a running cluster
/// and the configuration leaves the id to the data directory.
async fn own_cluster(config: &mut Config, env: &Env) -> Result<ClusterId, StartError> {
    if config.bootstrap.join.is_empty() {
        return Ok(bootstrap_map(config)?.cluster);
    }
    let (cluster, node) = match DataDir::read_identity(&config.node.data_dir) {
        Ok(identity) => (identity.cluster_id, identity.node_id),
        Err(DataDirError::NoIdentity(_)) => {
            // A random id is 0 too seldom to matter, but then it would mean that there is none.
            let node =
                if config.node.id == NodeId::UNSET { NodeId(env.random().max(1)) } else { config.node.id };
            (newcomer::cluster_to_join(config, env, node).await?, node)
        }
        Err(error) => return Err(error.into()),
    };
    if config.node.id == NodeId::UNSET {
        config.node.id = node;
    }
    Ok(cluster)
}

/// The cluster map to start with: the stored one, or else the first one. A node that joins a running cluster gets its
/// first map when it is a member.
async fn own_map(
    config: &Config,
    env: &Env,
    storage: &dyn Storage,
    cluster: ClusterId,
) -> Result<ClusterMap, StartError> {
    if let Some(stored) = stored_map(storage)? {
        return Ok(stored);
    }
    let config = &mut config.clone();
    if datadir::aside::exists(&config.node.data_dir) {
        // The cluster exists, and may have outgrown the bootstrap list.
        config.bootstrap.join = aside::contacts(config);
    }
    let first = match config.bootstrap.join.is_empty() {
        true => ClusterMap { cluster, ..bootstrap_map(config)? },
        false => {
            let known = newcomer::wait_for_membership(config, env, cluster, storage).await?;
            if !known.cluster_name.is_empty() {
                storage.write(&name_batch(&known.cluster_name))?;
            }
            known.map
        }
    };
    env.raise_level(first.level).await?;
    starting_map(storage, first)
}

/// Everything that a node needs to start. Its data directory is locked, and nothing says yet that a node runs on it.
struct Prepared {
    config: Config,
    env: Env,
    dir: DataDir,
    storage: Arc<DiskStorage>,
    map: ClusterMap,
}

/// Opens the data directory, and finds the cluster map. If the node joins a running cluster, this waits for an operator.
/// It can be interrupted at any time.
async fn prepare(file: Config, first_env: &Env) -> Result<Prepared, StartError> {
    let mut env = first_env.clone();
    if let Err(DataDirError::NoIdentity(_)) = DataDir::read_identity(&file.node.data_dir) {
        check_ports(&file, &env).await?;
    }
    let mut config = rejoin::place(&file, &env).await?;
    let made = own_cluster(&mut config, &env).await?;
    let path = &config.node.data_dir;
    let node = config.node.id;
    let mut dir = DataDir::open(path, made, node, || DiskId(env.random()), env.clock.wall())?;
    env = env.with_mark(dir.level_mark());
    old_cluster::mark_before_opening(&dir)?;
    let storage = Arc::new(sound_storage(&dir, &config, &env).await?);
    env.engine = disk::engine_in(&dir.storage_path());
    let or_restart = |error| or_restart(error, &*storage);
    check_disk(&mut dir, &*storage, &env).map_err(or_restart)?;
    if rejoin::has_left(&config, &env, &*storage).await.map_err(or_restart)? {
        tracing::warn!(%node, "this node has left the cluster: it asks to join again, with an empty storage");
        rejoin::start_afresh(dir, storage)?;
        return Box::pin(prepare(file, first_env)).await;
    }
    if rejoin::is_false_start(&file, &env, &dir, &*storage).await.map_err(or_restart)? {
        tracing::warn!(%node, "the data directory has never served, and does not fit the cluster: it is made anew");
        drop(storage);
        dir.discard()?;
        return Box::pin(prepare(file, first_env)).await;
    }
    retirement::check(&dir)?;
    let cluster = dir.identity().cluster_id;
    let map = own_map(&config, &env, &*storage, cluster).await.map_err(or_restart)?;
    if map.access.is_locked && config.security.mode == Mode::Off {
        return Err(StartError::Locked);
    }
    security::check_exposure(&config, &map)?;
    rejoin::check_name(&file, &dir, &map)?;
    check_cluster(&config, &*storage, &map, made).map_err(or_restart)?;
    old_cluster::mark_at_start(&dir, &*storage, &map).map_err(or_restart)?;
    match local_loss::mend(&*storage, &map, env.clock.wall()) {
        Ok(0) => {}
        Ok(ranges) => tracing::warn!(ranges, "damaged keys that are no records were dropped or are rebuilt"),
        // More damage has shown on the way, in the node's own state.
        Err(StorageError::Lost) if local_loss::own_state_damage(&*storage)?.is_some() => {
            return Err(StartError::Restart);
        }
        Err(error) => return Err(error.into()),
    }
    for warning in config.overruled_by(&map) {
        tracing::warn!("{warning}");
    }
    if cluster != made && config.bootstrap.partitions == map.partitions.count() {
        tracing::info!("bootstrap.nodes has changed since the cluster was made; only its addresses are used");
    }
    Ok(Prepared { config, env, dir, storage, map })
}

/// Fails if a port is taken. That is checked before a data directory is made: another port for nodes gives another
/// cluster id, and the directory would then be refused.
async fn check_ports(config: &Config, env: &Env) -> Result<(), StartError> {
    let listen = &config.listen;
    let mut held = Vec::new();
    for (field, at) in config.ports() {
        let bound = env.network.listen(at).await;
        held.push(bound.map_err(|error| StartError::Port { field, at, error: error.to_string() })?);
    }
    let gossip = env.network.bind(listen.peer).await.map(drop);
    gossip.map_err(|error| StartError::Port {
        field: "listen.peer",
        at: listen.peer,
        error: error.to_string(),
    })
}

/// Opens the storage. If the node can't know any more what it has promised, the storage is replaced by an empty one first.
async fn sound_storage(dir: &DataDir, config: &Config, env: &Env) -> Result<DiskStorage, StartError> {
    let damage = match open_storage(dir, config, env) {
        Ok(storage) => match local_loss::own_state_damage(&storage)? {
            Some(damage) if !is_foreign(dir, &storage) => damage,
            _ => return Ok(storage),
        },
        Err(error @ StorageError::Corrupt(_)) => error.to_string(),
        Err(error) => return Err(error.into()),
    };
    aside::replace(config, env, dir, damage).await?;
    Ok(open_storage(dir, config, env)?)
}

/// Whether [`check_disk`] will refuse the storage as that of another data directory.
fn is_foreign(dir: &DataDir, storage: &dyn Storage) -> bool {
    stored_number(storage, schema::META_DISK).is_ok_and(|id| id != 0 && DiskId(id) != dir.disk_id)
}

/// Tables are opened lazily, so any read of a start may be the first to meet a damaged one. Then the next start gets further.
fn or_restart(error: StartError, storage: &dyn Storage) -> StartError {
    match storage.upkeep().map(|upkeep| upkeep.salvage()) {
        Some(Ok(true)) => StartError::Restart,
        Some(Err(StorageError::Full)) => StartError::DiskFull,
        _ => error,
    }
}

/// Opens the storage of a data directory, or makes one.
fn open_storage(dir: &DataDir, config: &Config, env: &Env) -> Result<DiskStorage, StorageError> {
    let (path, wanted) = (dir.storage_path(), config.storage.engine);
    if let Some(engine) = disk::engine_in(&path).filter(|engine| *engine != wanted) {
        tracing::info!("this data directory keeps its storage engine {engine}; a new one would get {wanted}");
    }
    let table_files = files::for_tables(env.files);
    let cache_bytes = config.storage.cache_bytes;
    let threads = config.runtime.threads;
    disk::open(
        &path,
        disk::Options { engine: wanted, cache_bytes, table_files, segment_bytes: None, threads },
    )
}

/// Starts a node. From here on it must be stopped properly, so that its next start knows that nothing was lost.
async fn start(prepared: Prepared) -> Result<Running, StartError> {
    let Prepared { config, env, mut dir, storage, map } = prepared;
    let or_restart = |error| or_restart(error, &*storage);
    let disk = begin_incarnation(&mut dir, &*storage, &env, config.node.durability).map_err(or_restart)?;
    let (node, name, cluster) = (config.node.id, &config.node.name, map.cluster);
    tracing::info!(%node, %name, %cluster, map = %map.version, "starting");
    let own_data = newcomer::warn_of_own_data(config.clone(), env.clone(), cluster);
    let engine = env.engine;
    let node = Node::start(env, &config, storage.clone(), disk, map).await.map_err(or_restart)?;
    node.tasks().spawn("own data", own_data);
    let coordinator = &node.service().coordinator;
    coordinator.committer.load_stamps(&dir.storage_path());
    let clock = coordinator.clock.clone();
    let metrics = coordinator.metrics.clone();
    if let Some(engine) = engine {
        metrics.storage_info.get_or_create(&[("engine", engine.to_string())]).set(1);
    }
    node.tasks().spawn("flusher", flusher::run(clock.clone(), storage.clone()));
    let least = config.storage.compact_bytes;
    node.tasks().spawn("compactor", compactor::run(clock, storage.clone(), least, metrics));
    Ok(Running { config, node, storage, dir })
}

/// Runs a node until the future `shutdown` ends, or until the node must stop by itself. `progress` is told how far the start has come.
///
/// `reloads` has the configuration, and later each one that was read again.
///
/// An `async fn` is compiled in the crate that awaits it. The box keeps the node's code in this crate, which is optimized.
#[inline(never)]
pub fn run(
    mut reloads: watch::Receiver<Config>,
    progress: watch::Sender<Progress>,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), StartError>> {
    Box::pin(async move {
        let config = reloads.borrow_and_update().clone();
        let mut env = security::surroundings(&config)?;
        env.progress = progress;
        let result = tokio::select! {
            result = Box::pin(run_in(config, reloads, &env, shutdown)) => result,
            error = security::tend(env.clone()) => Err(error),
        };
        env.audit.flush();
        result
    })
}

async fn run_in(
    config: Config,
    reloads: watch::Receiver<Config>,
    env: &Env,
    mut shutdown: BoxFuture<'static, ()>,
) -> Result<(), StartError> {
    let prepared = tokio::select! {
        prepared = prepare(note::applied(config), env) => prepared?,
        () = &mut shutdown => return Ok(()),
    };
    let mut running = start(prepared).await?;
    let result = tokio::select! {
        result = serve(&running.config, &running.node, &mut running.dir) => result,
        () = damage::watch(&running.config, &running.node, &running.storage) => Err(StartError::Restart),
        () = rejoin::is_kept_after_leaving(&running.config, &running.node.service().maps) => Err(StartError::Restart),
        () = reload::follow(running.node.service(), reloads) => Ok(()),
        () = &mut shutdown => Ok(()),
    };
    if matches!(result, Ok(()) | Err(StartError::Restart)) {
        tracing::info!("stopping");
        running.node.drain().await;
        // Other nodes may still send writes.
        let committer = running.node.service().coordinator.committer.clone();
        committer.stop().await;
        // After a failed sync the disk may lack versions that other nodes have. Then the stop must count as unclean.
        if !committer.has_failed() {
            committer.store_last_regions();
            RunMark::Stopped.store(&*running.storage)?;
        }
        if let Err(error) = running.storage.close() {
            // Nothing is lost: the next start reads the log.
            tracing::warn!(%error, "the commit log can't be emptied now, so the next start reads it");
        } else if !committer.has_failed() {
            committer.save_stamps(&running.dir.storage_path());
        }
    }
    // A signal that has come meanwhile would be lost in the restart.
    if matches!(result, Err(StartError::Restart))
        && tokio::time::timeout(Duration::ZERO, shutdown).await.is_ok()
    {
        return Ok(());
    }
    if let Err(StartError::Retired(reason)) = &result {
        retirement::mark(&running.dir, reason);
    }
    // A peer that was away has found out late that this data directory is too old. That must be stored now:
    // the node's clock has gone on, so the peer could not see it at the next start.
    if let Err(StartError::Outlived { above, .. }) = &result {
        renew(&running.node, &mut running.dir, *above).await?;
    }
    if let Err(StartError::Refused { is_older_copy: true, .. }) = &result {
        let committer = &running.node.service().coordinator.committer;
        committer.write(evidence::of_older_copy(committer.storage())?).await?;
    }
    if let Err(StartError::FoundedTwice { .. }) = &result
        && let Err(cause) =
            running.node.service().coordinator.committer.write(founding::claimant_batch()).await
    {
        tracing::warn!(?cause, "at its next start this node serves until the other cluster greets it again");
    }
    result
}

/// How often a running node is asked whether it must stop by itself.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Waits until the other nodes have admitted this one. They may first require that it begins a new incarnation of
/// its data.
async fn admitted(node: &Node, dir: &mut DataDir) -> Result<(), StartError> {
    while let Err(error) = node.admitted().await {
        let StartError::Outlived { above, .. } = &error else { return Err(error) };
        tracing::warn!(%error, "a new life of the data begins");
        renew(node, dir, *above).await?;
    }
    Ok(())
}

/// Begins a new incarnation of the data. Its number is greater than `above`, the last one that a peer knows.
async fn renew(node: &Node, dir: &mut DataDir, above: Incarnation) -> Result<(), StartError> {
    let next = Incarnation(above.max(dir.incarnation).0.saturating_add(1));
    dir.set_incarnation(next)?;
    node.begin_incarnation(next).await
}

/// Takes requests as soon as the node is admitted. Returns when the node must stop by itself.
async fn serve(config: &Config, node: &Node, dir: &mut DataDir) -> Result<(), StartError> {
    let admitted = async {
        tokio::select! {
            admitted = admitted(node, dir) => admitted?,
            never = note::pass_request_on(config, &node.service().standing.links) => return never,
        }
        // A node that began with an empty directory has got the map of its cluster only now.
        let map = node.service().maps.current();
        security::check_exposure(config, &map)?;
        note::keep(config, map.cluster);
        node.open().await;
        std::future::pending().await
    };
    let problem = async {
        loop {
            if let Some(problem) = node.problem() {
                return Err(problem);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    tokio::select! {
        refused = admitted => refused,
        problem = problem => problem,
    }
}

/// Checks that the files of the storage engine belong to the data directory in which they are. If they have
/// no disk id, they are new. If the directory was used before, its data is lost then. So it gets a new disk
/// id, by which the other nodes notice the loss.
fn check_disk(dir: &mut DataDir, storage: &dyn Storage, env: &Env) -> Result<(), StartError> {
    let key = schema::meta_key(schema::META_DISK);
    let bad = |problem: String| StartError::Damaged(format!("{}: {problem}", dir.storage_path().display()));
    if let Some(value) = storage.get(&key)? {
        let body = schema::open(&key, &value).map_err(|damaged| bad(format!("its disk id: {damaged}")))?;
        let found = body.try_into().map(|body| DiskId(u64::from_be_bytes(body)));
        return match found {
            Ok(found) if found == dir.disk_id => Ok(()),
            Ok(found) => {
                Err(bad(format!("belongs to data directory {found}, identity.toml says {}", dir.disk_id)))
            }
            Err(_) => Err(bad("its disk id is damaged".into())),
        };
    }
    if !dir.fresh {
        let disk = DiskId(env.random());
        let now = env.clock.wall();
        tracing::warn!(
            old = %dir.disk_id,
            new = %disk,
            "the storage is empty: the data that was in this directory is lost"
        );
        dir.renew(disk, Incarnation(now.0.max(dir.incarnation.0 + 1)))?;
    }
    let mut batch = Batch::new();
    batch.put(key.clone(), schema::seal(&key, &dir.disk_id.0.to_be_bytes()));
    storage.write(&batch)?;
    Ok(storage.sync()?)
}

/// Refuses the data of a cluster whose name or id is not the one in the configuration, and stores the name.
///
/// `made` is the cluster that the bootstrap list of the configuration makes. The list may have been corrected
/// after the directory was made. So a directory that has served may belong to another cluster than `made`.
fn check_cluster(
    config: &Config,
    storage: &dyn Storage,
    map: &ClusterMap,
    made: ClusterId,
) -> Result<(), StartError> {
    let name = &config.bootstrap.cluster;
    let found = map.cluster;
    let path = config.node.data_dir.clone();
    let is_admitted = storage.get(&schema::meta_key(schema::META_ADMITTED))?.is_some();
    if found != made && !is_admitted && !datadir::aside::exists(&path) {
        return Err(DataDirError::NeverServed { path, found, expected: made }.into());
    }
    let refuse = |expected: String| Err(DataDirError::OtherCluster { path, found, expected }.into());
    if let Some(id) = config.bootstrap.cluster_id.filter(|id| *id != found) {
        return refuse(format!("{id} (bootstrap.cluster_id)"));
    }
    if !config.bootstrap.join.is_empty() {
        // Such a node takes its cluster from the nodes that it asks, not from a name.
        return Ok(());
    }
    let key = schema::meta_key(schema::META_CLUSTER);
    let stored = storage.get(&key)?;
    let is_its_name = match &stored {
        // If the name is damaged, the check is skipped. It only protects from mistakes in the configuration.
        Some(value) => schema::open(&key, value).map_or(true, |stored| stored == name.as_bytes()),
        // An older release stored no name.
        None => config.bootstrap.cluster_id.is_some() || map.may_be_named(name),
    };
    if !is_its_name {
        return refuse(format!("{name:?} (bootstrap.cluster)"));
    }
    if stored.is_none() {
        storage.write(&name_batch(name))?;
        storage.sync()?;
    }
    Ok(())
}

/// Prepares the data directory for this run, and marks the run as begun.
///
/// The data gets a new incarnation if the last run may have lost writes that it had acknowledged.
///
/// Versions get names of a new incarnation after each unclean stop. The node may have sent versions that it had
/// not synced yet, or the disk may be a copy that was taken while the node ran.
/// With the old names, the node could give a new version the name of another one
/// that other replicas hold, and one of the two would be lost (F12). The incarnation of the data stays the
/// same in this case. If the data is older than what the other nodes have seen, they notice it themselves.
fn begin_incarnation(
    dir: &mut DataDir,
    storage: &dyn Storage,
    env: &Env,
    durability: Durability,
) -> Result<Disk, StartError> {
    retirement::rank_older_directory(storage, dir.incarnation)?;
    let last = RunMark::load(storage)?;
    let now = env.clock.wall().0;
    if last == Some(RunMark::SyncsAtIntervals) {
        let next = Incarnation(now.max(dir.incarnation.0 + 1));
        tracing::warn!(incarnation = %next, "the last stop was unclean and not everything was synced");
        dir.set_incarnation(next)?;
    }
    let mut names = dir.incarnation.0.max(stored_number(storage, schema::META_NAMES)?);
    if last.is_some_and(|last| last != RunMark::Stopped) {
        names = now.max(names + 1);
    }
    let is_admitted = storage.get(&schema::meta_key(schema::META_ADMITTED))?.is_some();
    let mark = if is_admitted { RunMark::serving(durability) } else { RunMark::SyncsAlways };
    let starts = 1 + stored_number(storage, schema::META_STARTS)?;
    let mut batch = Batch::new();
    for (name, number) in [(schema::META_STARTS, starts), (schema::META_NAMES, names)] {
        let key = schema::meta_key(name);
        batch.put(key.clone(), schema::seal(&key, &number.to_be_bytes()));
    }
    storage.write(&batch)?;
    mark.store(storage)?;
    Ok(Disk { id: dir.disk_id, incarnation: dir.incarnation, names: Incarnation(names), starts })
}

#[cfg(test)]
#[path = "startup_tests.rs"]
mod tests;
