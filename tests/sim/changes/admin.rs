//! What an operator does to keyspaces with histories, and a cluster for short scenarios about that.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::restores_client::RestoresClient;
use quoral::proto::{self, BeginRestoreResponse, RestoredKeyspace};
use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::types::policy::first_name;
use tonic::Status;
use tonic::transport::Channel;

use super::audit::{scan, unfiled};
use super::checker::Rows;
use super::readers::Reader;
use crate::cas::client::KEYSPACE;
use crate::cas::run::unfinished_change;
use crate::cas::stage::{Stage, setup};
use crate::clock::EPOCH_MS;
use crate::cluster::Cluster;
use crate::full_disks::fill;
use crate::index::channel;
use crate::owners::member;
use crate::upkeep::SKEW_MS;

/// Creates a `cas` keyspace with a history.
pub async fn create(channel: Channel, name: &str, shards: u32) -> Result<(), Status> {
    let request = proto::CreateKeyspaceRequest {
        name: name.into(),
        conflicts: "cas".into(),
        history: true,
        history_shards: shards,
        ..Default::default()
    };
    ClusterClient::new(channel).create_keyspace(request).await.map(drop)
}

pub async fn drop_keyspace(channel: Channel, name: &str) -> Result<(), Status> {
    let request = proto::DropKeyspaceRequest { name: name.into(), ..Default::default() };
    ClusterClient::new(channel).drop_keyspace(request).await.map(drop)
}

/// `at_ms` is a simulated time. `None` means now.
pub async fn begin_restore(
    channel: Channel,
    source: &str,
    target: &str,
    at_ms: Option<u64>,
) -> Result<BeginRestoreResponse, Status> {
    let keyspaces = vec![RestoredKeyspace { source: source.into(), target: target.into() }];
    let request = proto::BeginRestoreRequest { at_ms: at_ms.map(|ms| EPOCH_MS + ms), keyspaces };
    Ok(RestoresClient::new(channel).begin_restore(request).await?.into_inner())
}

/// Waits until the running members have opened the target of a restore, and reads it.
pub fn restored(stage: &mut Stage, target: &str) -> Result<Rows, String> {
    let running = Vec::from_iter(stage.members().into_iter().filter(|node| stage.cluster.is_up(*node)));
    stage.wait_out(|stage| {
        running.iter().find_map(|node| {
            let map = stage.service(*node).maps.current();
            let is_open =
                map.keyspace(target).is_some_and(|copy| !map.modes.restoring.contains_key(&copy.id));
            (!is_open).then(|| format!("the restore into {target} has not ended: {:?}", map.modes.restores))
        })
    })?;
    let name = target.to_owned();
    let scanned =
        stage.operator.run(&mut stage.cluster, async move { scan(channel(running[0]), &name).await });
    scanned.map_err(|status| format!("{target} can't be read: {status}"))
}

/// The hidden name of a dropped keyspace, if its records are kept.
pub fn kept(cluster: &Cluster, name: &str) -> Option<String> {
    let mut keyspaces = cluster.newest_map().keyspaces.into_iter();
    keyspaces
        .find(|keyspace| keyspace.is_kept() && first_name(&keyspace.name) == name)
        .map(|found| found.name)
}

/// A simulated time, and what the keyspace had then.
pub(super) struct Mark {
    pub at_ms: u64,
    pub rows: Rows,
}

/// Three nodes at first. The calls go to the first one, which also leads the maps.
pub(super) struct Scene {
    pub stage: Stage,
}

impl Scene {
    pub fn without_history() -> Scene {
        let mut setup = setup(1, 3, 3);
        setup.upkeep.interval_ms = 1_500;
        let mut stage = Stage::new(setup);
        stage.cluster.is_watched = false;
        Scene { stage }
    }

    /// The history has one shard.
    pub fn new() -> Scene {
        let mut scene = Scene::without_history();
        Reader::open(&mut scene.stage, KEYSPACE, 0);
        scene
    }

    /// After the mark, some keys are overwritten, added and deleted. Two values are older than the history, so only the records have them.
    pub fn with_accident() -> (Scene, Mark) {
        let mut scene = Scene::without_history();
        scene.put_all(0..6, "old");
        Reader::open(&mut scene.stage, KEYSPACE, 0);
        scene.put_all(2..4, "good");
        let mark = scene.mark();
        scene.put_all(3..5, "bad");
        scene.put_all(6..7, "bad");
        scene.delete(0, "5").expect("there is no fault");
        scene.wait_until_filed(KEYSPACE);
        (scene, mark)
    }

    pub fn run<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        self.stage.operator.run(&mut self.stage.cluster, job)
    }

    pub fn put(&mut self, keyspace: &str, key: &str, value: impl Into<Bytes>) {
        let request = proto::PutRequest {
            keyspace: keyspace.into(),
            key: key.to_owned().into(),
            value: value.into(),
            ..Default::default()
        };
        self.run(async { KvClient::new(channel(0)).put(request).await }).expect("there is no fault");
    }

    pub fn put_all(&mut self, keys: std::ops::Range<usize>, value: &'static str) {
        for key in keys {
            self.put(KEYSPACE, &key.to_string(), value);
        }
    }

    pub fn delete(&mut self, node: usize, key: &str) -> Result<(), Status> {
        let key = key.to_owned().into();
        let request = proto::DeleteRequest { keyspace: KEYSPACE.into(), key, ..Default::default() };
        self.run(async move { KvClient::new(channel(node)).delete(request).await }).map(drop)
    }

    pub fn rows(&mut self) -> Rows {
        self.run(async { scan(channel(0), KEYSPACE).await }).expect("the keyspace can be read")
    }

    /// No write is so near to the mark that a restore may put it on the wrong side.
    pub fn mark(&mut self) -> Mark {
        self.stage.cluster.run_for(SKEW_MS + 50);
        let at_ms = self.stage.cluster.now_ms();
        self.stage.cluster.run_for(SKEW_MS + 50);
        Mark { at_ms, rows: self.rows() }
    }

    pub fn wait_until_filed(&mut self, keyspace: &str) {
        self.stage.wait_out(|stage| unfiled(stage, keyspace)).expect("the changes are filed");
    }

    pub fn create(&mut self, name: &'static str) {
        self.run(async move { create(channel(0), name, 1).await }).expect("the name is free");
    }

    /// Returns its hidden name.
    pub fn drop_keyspace(&mut self) -> String {
        self.run(async { drop_keyspace(channel(0), KEYSPACE).await }).expect("a majority decides the map");
        kept(&self.stage.cluster, KEYSPACE).expect("its history can restore it")
    }

    pub fn discard(&mut self, end_restores: bool) -> Result<(), Status> {
        let request =
            proto::DiscardHistoryRequest { keyspace: KEYSPACE.into(), only_ended: false, end_restores };
        self.run(async { HistoriesClient::new(channel(0)).discard_history(request).await }).map(drop)
    }

    pub fn begin_restore(&mut self, target: &'static str, at_ms: Option<u64>) {
        let begun = self.run(async move { begin_restore(channel(0), KEYSPACE, target, at_ms).await });
        begun.expect("the time is in the window");
    }

    /// The restore stays in its scan until the cluster is healed, because the disks have no room for the copy.
    pub fn begin_stuck_restore(&mut self, target: &'static str, at_ms: u64) {
        self.fill_disks(3);
        self.begin_restore(target, Some(at_ms));
    }

    pub fn restored(&mut self, target: &str) -> Rows {
        restored(&mut self.stage, target).unwrap_or_else(|why| panic!("{why}"))
    }

    pub fn restore(&mut self, target: &'static str, at_ms: Option<u64>) -> Rows {
        self.begin_restore(target, at_ms);
        self.restored(target)
    }

    /// Leaves the first nodes only their reserves, and waits until they know that.
    pub fn fill_disks(&mut self, nodes: usize) {
        for node in 0..nodes {
            fill(&self.stage.cluster, node);
        }
        let has_room = |stage: &Stage, node| !stage.service(node).coordinator.committer.disks().is_full();
        let noticed = self.stage.wait_out(|stage| {
            (0..nodes).find(|node| has_room(stage, *node)).map(|node| format!("n{} has room", node + 1))
        });
        noticed.expect("the nodes look at their disks");
    }

    /// Lets time pass for the wall clocks and for the volumes. The nodes are stopped meanwhile, so they see no clock jump.
    pub fn pass_time(&mut self, ms: u64) {
        let cluster = &mut self.stage.cluster;
        for host in 0..cluster.hosts.len() {
            cluster.crash(host, Cluster::LOSES_ALL, false);
            cluster.setup.offsets[host] += ms;
        }
        cluster.heal();
        cluster.hosts[0].passed_ms.store(ms, Ordering::Relaxed);
        let unaged = |stage: &Stage| {
            let is_waiting = stage.cluster.hosts[0].passed_ms.load(Ordering::Relaxed) > 0;
            is_waiting.then(|| "the volumes have their old ages".into())
        };
        self.stage.wait_out(|stage| stage.unconnected().or_else(|| unaged(stage))).expect("the nodes start");
    }

    pub fn add_node(&mut self) {
        let cluster = &self.stage.cluster;
        let new = member(cluster.hosts.len() as u64);
        let id = new.id;
        cluster.hosts[0].edit(ClusterEdit::Stage(StagedChange::Add(new)));
        cluster.hosts[0].edit(ClusterEdit::Commit(cluster.now_ms()));
        let taken = self
            .stage
            .wait_out(|stage| stage.cluster.newest_map().member(id).is_none().then(|| "no member".into()));
        taken.expect("the cluster takes the node");
        let map = self.stage.cluster.newest_map();
        self.stage.cluster.add_node(&map);
        self.stage.wait_out(|stage| unfinished_change(stage).or_else(|| stage.unfilled())).expect("it joins");
    }
}
