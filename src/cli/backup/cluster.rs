//! The cluster that is saved or restored.

use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::waits::for_nodes;
use crate::backup::manifest::Settings;
use crate::cli::client::{self, Access, Client};
use crate::cli::global::Global;
use crate::cli::index::new_index;
use crate::cli::output::{CliError, Exit, Op};
use crate::cli::progress::Progress;
use crate::cli::request::millis;
use crate::feed::topology::owners_for_mark;
use crate::proto;
use crate::report::status::verdict;
use crate::ring::transition::quorum::Quorum;
use crate::types::index::Index;
use crate::types::limits::INDEXES_OF_KEYSPACE;
use crate::types::time::WallMs;
use crate::version::codec::decode_record;
use crate::version::record::Live;

/// An import is a thousand writes, so it gets more time than other requests.
const IMPORT_WITHIN: Duration = Duration::from_secs(20);
const CLOCKS_AGREE_MS: u64 = 1_000;
/// A node that is down must not hold up a restore for long.
const MAP_KNOWN_WITHIN: Duration = Duration::from_secs(2);
/// Nodes that have just started need a moment to find each other.
const NODES_MEET_WITHIN: Duration = Duration::from_secs(5);
/// A status is used for a while, so that a thousand keyspaces don't ask for a thousand. A good one is out of date when a stream gives up.
const GOOD_STATUS_FOR: Duration = Duration::from_secs(30);
const BAD_STATUS_FOR: Duration = Duration::from_secs(1);
pub const ASK_EVERY: Duration = Duration::from_millis(20);

/// The time of a node that has compared its clock with another one, or has no other node. A node that has just started alone
/// tells its own clock. If that is ahead, a backup would delete older ones too soon, and a restore would leave out live values.
fn compared_time(status: &proto::StatusResponse) -> Option<WallMs> {
    let answered = status.nodes.iter().filter(|node| node.finished.is_some()).count();
    (!status.routing_only && answered >= status.nodes.len().min(2)).then_some(WallMs(status.now_ms))
}

pub struct Cluster {
    pub client: Client,
    /// Knows all nodes, so streams and imports go on when one dies.
    pub routed: quoral_client::Client,
    /// It differs after the loss of all disks, even if the configuration is the same.
    pub id: String,
    status: proto::StatusResponse,
    asked: Instant,
    /// The first [`compared_time`] that a node has told, and when.
    time: OnceLock<(WallMs, Instant)>,
    access: Access,
    /// What nodes have last said about the cluster, and when.
    views: Mutex<(Instant, Vec<proto::StatusResponse>)>,
}

async fn status(client: &Client) -> Result<proto::StatusResponse, CliError> {
    client.call_cluster(Op::Read, |mut node| async move { node.status(proto::StatusRequest {}).await }).await
}

fn nodes_up(status: &proto::StatusResponse) -> u32 {
    status.nodes.iter().filter(|node| verdict::is_up(node)).count() as u32
}

fn replicas_for_scan(n: u32, r: u32, w: u32) -> u32 {
    let [n, r, w] = [n, r, w.min(n)].map(|number| number as u8);
    owners_for_mark(Quorum { n, r, w }).into()
}

/// Whether a scan of the keyspace surely fails. A get may need more replicas than a scan, or fewer.
fn lacks_replicas(status: &proto::StatusResponse, info: &proto::KeyspaceInfo) -> bool {
    let needed = replicas_for_scan(info.n, info.r, info.w);
    let gets_fail = status.keyspaces.iter().any(|of| of.keyspace == info.name && of.unreadable > 0);
    nodes_up(status) < needed || (gets_fail && info.r <= needed)
}

fn too_few(status: &proto::StatusResponse, name: &str) -> String {
    format!(
        "too few replicas of {name:?} work: {} of {} nodes are up, and `quoral status` says more",
        nodes_up(status),
        status.nodes.len()
    )
}

async fn list_keyspaces(client: &Client) -> Result<proto::ListKeyspacesResponse, CliError> {
    client
        .call_cluster(Op::Read, |mut node| async move {
            node.list_keyspaces(proto::ListKeyspacesRequest {}).await
        })
        .await
}

impl Cluster {
    pub async fn of(global: &Global) -> Result<Cluster, CliError> {
        Cluster::connect(&global.endpoints, global.client()?.timeout(), global.access()?).await
    }

    /// Waits up to `timeout` for a new cluster, which gets its level and its founding id a little after it is ready.
    pub async fn connect(
        endpoints: &[String],
        timeout: Duration,
        access: Access,
    ) -> Result<Cluster, CliError> {
        let client = Client::connect(endpoints, timeout, &access)?;
        let until = Instant::now() + timeout;
        loop {
            let status = status(&client).await?;
            let asked = Instant::now();
            let ids = client
                .call_cluster(
                    Op::Read,
                    |mut node| async move { node.identify(proto::IdentifyRequest {}).await },
                )
                .await?;
            if !ids.founding_id.is_empty() {
                let routed = client::routed(endpoints, timeout.max(IMPORT_WITHIN), &access)?;
                routed.refresh().await?;
                return Ok(Cluster {
                    client,
                    routed,
                    id: format!("{}-{}", ids.cluster_id, ids.founding_id),
                    time: compared_time(&status).map(|time| (time, asked).into()).unwrap_or_default(),
                    views: Mutex::new((asked, vec![status.clone()])),
                    status,
                    asked,
                    access,
                });
            }
            if asked >= until {
                return Err(CliError::new(Exit::Unavailable, "the cluster is still starting"));
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Fails if the nodes know that a scan can't succeed. A stream would try for a minute, and that for each keyspace.
    pub async fn check_readable(&self, info: &proto::KeyspaceInfo) -> Result<(), CliError> {
        self.check(|view| lacks_replicas(view, info).then(|| too_few(view, &info.name))).await
    }

    /// Fails if a scan would meet damage. Reading the feed may still work, and so does a restore that replaces the keys.
    pub async fn check_undamaged(&self, info: &proto::KeyspaceInfo) -> Result<(), CliError> {
        let is_damaged = |of: &proto::KeyspaceService| {
            of.keyspace == info.name && of.damaged > 0 && info.r <= replicas_for_scan(info.n, info.r, info.w)
        };
        let text = "it has damaged keys that can't be read: see \"A disk is damaged\" in docs/trouble.md";
        self.check(|view| view.keyspaces.iter().any(is_damaged).then(|| text.into())).await
    }

    /// Fails if too few nodes are up for the imports and the scan of a restore.
    pub async fn check_fillable(&self, name: &str, settings: &Settings) -> Result<(), CliError> {
        let needed = replicas_for_scan(settings.n, settings.r, settings.w).max(settings.w);
        let lacks_time = |view: &proto::StatusResponse| !view.routing_only && compared_time(view).is_none();
        self.check(|view| (nodes_up(view) < needed || lacks_time(view)).then(|| too_few(view, name))).await
    }

    async fn check(
        &self,
        problem: impl Fn(&proto::StatusResponse) -> Option<String>,
    ) -> Result<(), CliError> {
        let is_bad = |view: &proto::StatusResponse| problem(view).is_some();
        let (asked, views) = &mut *self.views.lock().await;
        loop {
            let fresh_for = if views.last().is_some_and(is_bad) { BAD_STATUS_FOR } else { GOOD_STATUS_FOR };
            if views.is_empty() || asked.elapsed() >= fresh_for {
                views.clear();
                // A node that is cut off misses the others, through which the scan would work.
                for endpoint in self.routed.endpoints() {
                    let Ok(client) = Client::connect(&[endpoint], self.client.timeout(), &self.access) else {
                        continue;
                    };
                    views.extend(status(&client).await);
                    if views.last().is_some_and(|view| !is_bad(view)) {
                        break;
                    }
                }
                *asked = Instant::now();
                if let Some(time) = views.last().and_then(compared_time) {
                    self.time.get_or_init(|| (time, *asked));
                }
            }
            let Some(text) = views.last().and_then(&problem) else { return Ok(()) };
            if *asked >= self.asked + NODES_MEET_WITHIN {
                return Err(CliError::new(Exit::Unavailable, text));
            }
            sleep(BAD_STATUS_FOR).await;
        }
    }

    /// The time by the nodes' clocks, which decide what has expired. It needs the right `monitor`.
    pub fn now(&self) -> WallMs {
        let (time, asked) = self.time.get().copied().unwrap_or((WallMs(self.status.now_ms), self.asked));
        WallMs(time.0.saturating_add(millis(asked.elapsed())))
    }

    /// Like `now`, but `None` without that right, or while only the clock of a single node is known.
    pub fn time(&self) -> Option<WallMs> {
        self.time.get().map(|_| self.now())
    }

    /// The time for names and manifests. `now` is late by the way of its answer, so the clock of this machine counts if both agree.
    pub fn clock(&self) -> WallMs {
        let own = super::times::now();
        self.time().filter(|time| !(time.0..time.0 + CLOCKS_AGREE_MS).contains(&own.0)).unwrap_or(own)
    }

    /// Whether all disks may have been set back since then, because no node is known to have run all that time. Without the right
    /// `monitor` this can't be told, and is false.
    pub async fn has_restarted_since(&self, time: WallMs) -> bool {
        // A node that was restarted does not know how long the others have run.
        for endpoint in self.routed.endpoints() {
            let Ok(client) = Client::connect(&[endpoint], self.client.timeout(), &self.access) else {
                continue;
            };
            let Ok(status) = status(&client).await else { continue };
            let ms = status.now_ms.saturating_sub(time.0);
            let has_run = |node: &proto::NodeStatus| node.state == "alive" && node.state_for_ms > ms;
            if status.routing_only || status.nodes.iter().any(has_run) {
                return false;
            }
        }
        true
    }

    /// How much of a scan is done after this message, from 0 to 1.
    pub fn share(&self, message: &proto::WatchResponse) -> Option<f64> {
        let is_known = message.partitions_left > 0 && self.status.partitions > 0;
        is_known.then(|| 1.0 - f64::from(message.partitions_left) / f64::from(self.status.partitions))
    }

    pub fn has_logins(&self) -> bool {
        self.status.routing_only
            || self.status.nodes.iter().flat_map(|node| &node.security).any(|of| of.mode != "off")
    }

    pub async fn members(&self) -> Result<u32, CliError> {
        let layout = self
            .client
            .call_cluster(Op::Read, |mut node| async move { node.layout(proto::LayoutRequest {}).await })
            .await?;
        Ok(layout.members.len() as u32)
    }

    pub async fn keyspaces(&self) -> Result<Vec<proto::KeyspaceInfo>, CliError> {
        Ok(list_keyspaces(&self.client).await?.keyspaces)
    }

    pub async fn indexes(&self, keyspace: &str) -> Result<Vec<Index>, CliError> {
        let listed = self.routed.keyspace(keyspace).index_definitions().await?;
        let index = |of: proto::IndexDefinition| Index {
            name: of.name,
            field: of.field,
            is_number: of.number,
            is_per_key: of.per_key,
            attributes: None,
        };
        Ok(listed.into_iter().filter_map(|info| info.index).map(index).collect())
    }

    /// Fails if `name` keeps indexes beside which these can't be declared.
    pub async fn check_declarable(&self, name: &str, is_kept: bool, saved: &[Index]) -> Result<(), CliError> {
        if saved.is_empty() {
            return Ok(());
        }
        let mut own = if is_kept { self.indexes(name).await? } else { Vec::new() };
        own.retain(|index| !saved.contains(index));
        let is_too_many = own.len() + saved.len() > INDEXES_OF_KEYSPACE;
        let clash = own.iter().find(|own| saved.iter().any(|index| index.name == own.name));
        let Some(Index { name: index, .. }) = clash.or(own.first().filter(|_| is_too_many)) else {
            return Ok(());
        };
        let text = format!(
            "index {index:?} of {name:?} is in the way of the backup's indexes: run `quoral index drop {index} --keyspace {name}` first"
        );
        Err(CliError { code: "ALREADY_EXISTS", ..CliError::new(Exit::Conflict, text) })
    }

    /// It can be repeated.
    pub async fn declare(&self, keyspace: &str, indexes: &[Index]) -> Result<(), CliError> {
        for index in indexes {
            self.routed.keyspace(keyspace).create_index(new_index(index)).await?;
        }
        Ok(())
    }

    pub async fn create(&self, request: &proto::CreateKeyspaceRequest) -> Result<(), CliError> {
        let answer = self
            .client
            .call_cluster(Op::Write, |mut node| async move { node.create_keyspace(request.clone()).await })
            .await?;
        self.await_map(answer.map_version).await;
        Ok(())
    }

    pub async fn update(&self, request: &proto::UpdateKeyspaceRequest) -> Result<(), CliError> {
        let answer =
            self.client
                .call_cluster(Op::NamedWrite, |mut node| async move {
                    node.update_keyspace(request.clone()).await
                })
                .await?;
        self.await_map(answer.map_version).await;
        Ok(())
    }

    pub async fn drop_keyspace(&self, name: &str) -> Result<(), CliError> {
        let request = &proto::DropKeyspaceRequest { name: name.into(), ..Default::default() };
        let answer = self
            .client
            .call_cluster(Op::Write, |mut node| async move { node.drop_keyspace(request.clone()).await })
            .await?;
        self.await_map(answer.map_version).await;
        Ok(())
    }

    /// Waits until the nodes that answer have this map, so that a keyspace is closed or open on all of them.
    async fn await_map(&self, version: u64) {
        let one = |endpoint| async move {
            let Ok(client) = Client::connect(&[endpoint], MAP_KNOWN_WITHIN, &self.access) else { return };
            while list_keyspaces(&client).await.is_ok_and(|list| list.map_version < version) {
                sleep(ASK_EVERY).await;
            }
        };
        let _ =
            tokio::time::timeout(MAP_KNOWN_WITHIN, join_all(self.routed.endpoints().into_iter().map(one)))
                .await;
    }

    /// Shows `visit` each record of a keyspace, which may be closed, with the values that it has at the time `now`.
    pub async fn scan(
        &self,
        keyspace: &str,
        now: WallMs,
        mut visit: impl FnMut(&proto::Change, &[Live]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let request = proto::WatchRequest {
            keyspace: keyspace.into(),
            whole: true,
            scan_only: true,
            ..Default::default()
        };
        let mut stream = self.routed.watch_raw(request);
        let mut progress = Progress::new("restore", 0.0);
        while let Some(message) = for_nodes("restore", keyspace, stream.next()).await? {
            for change in message.changes.iter().filter(|change| !change.record.is_empty()) {
                let record = decode_record(&change.record)
                    .map_err(|bad| CliError::error(format!("keyspace {keyspace:?}: {bad}")))?;
                visit(change, &record.live(now))?;
            }
            progress.tell(&format!("checking {keyspace}"), self.share(&message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_a_node_that_hears_no_other_one_does_not_count() {
        for (nodes, answering, counts) in
            [(1, 1, true), (2, 1, false), (3, 1, false), (3, 2, true), (5, 2, true)]
        {
            let node = |at| proto::NodeStatus {
                finished: (at < answering).then(Default::default),
                ..Default::default()
            };
            let status = proto::StatusResponse {
                nodes: (0..nodes).map(node).collect(),
                now_ms: 7,
                ..Default::default()
            };
            assert_eq!(compared_time(&status), counts.then_some(WallMs(7)), "{answering} of {nodes}");
        }
    }

    #[test]
    fn a_scan_is_refused_only_if_it_surely_fails() {
        for (up, r, w, unreadable, is_refused) in [
            (2, 2, 2, 0, false),
            (3, 2, 2, 1, true),
            (2, 3, 2, 1, false),
            (1, 1, 3, 0, true),
            (2, 1, 1, 0, true),
        ] {
            let status = proto::StatusResponse {
                nodes: vec![proto::NodeStatus { state: "alive".into(), ..Default::default() }; up],
                keyspaces: vec![proto::KeyspaceService { unreadable, ..Default::default() }],
                routing_only: unreadable == 0,
                ..Default::default()
            };
            let info = proto::KeyspaceInfo { n: 3, r, w, ..Default::default() };
            assert_eq!(lacks_replicas(&status, &info), is_refused, "{up} up, r = {r}, w = {w}");
        }
    }
}
