//! Reports the state of this node: to the other nodes by gossip, and in the metrics.

use std::sync::Arc;
use std::time::Duration;

use crate::api::feed::SiteStatus;
use crate::gossip::digest::NodeReport;
use crate::node::host::env::{Clock as _, ClusterClock};
use crate::node::requests::Coordinator;
use crate::node::service::clients::NodeService;
use crate::ring::layout::ClusterMap;
use crate::rpc::link::Heard;
use crate::rpc::messages::disk::{AskDisk, DiskReport};
use crate::telemetry::disk_forecast::DiskHistory;
use crate::telemetry::keyspaces::SiteLag;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::trends::Trends;
use crate::types::time::{WallMs, WallRange};

/// How often a node reports its state.
const REPORT_PERIOD: Duration = Duration::from_secs(1);

/// The log message about a clock that differs from the cluster's time by `error_ms` milliseconds. The number
/// is positive if the clock is ahead.
fn clock_problem(error_ms: i64) -> String {
    let side = if error_ms > 0 { "ahead of" } else { "behind" };
    format!(
        "this machine's clock is {} ms {side} the other nodes' clocks: the node uses their time. Check the \
         machine's time service (NTP)",
        error_ms.unsigned_abs()
    )
}

/// The log message about clocks between which this node can't decide. `None` if it has no doubt, or has heard no other clock yet.
fn clock_doubt(WallRange { earliest, latest, .. }: WallRange) -> Option<String> {
    (WallMs(0) < earliest && earliest < latest).then(|| {
        format!(
            "the time is {} or {}, and too few nodes run to tell which clock is wrong: values expire late until \
             then. Check the time service (NTP) of each machine",
            earliest.utc(),
            latest.utc()
        )
    })
}

fn site_lag(SiteStatus { keyspace, site, marks, .. }: SiteStatus, now: WallMs) -> SiteLag {
    let age =
        |mark: Option<WallMs>| Duration::from_millis(now.0.saturating_sub(mark.unwrap_or(site.added).0));
    SiteLag { keyspace, outgoing: age(marks.sent), incoming: age(marks.received), site: site.name }
}

/// Asks the nodes that have refused a value whether they are still full. A put that found this out could stay on a minority.
/// A full node sends no values, so it asks all members.
fn ask_full_disks(coordinator: &Coordinator, map: &ClusterMap) {
    let now = coordinator.clock.mono();
    let mut nodes = coordinator.disks.refusing(now);
    if coordinator.disks.is_full() {
        nodes =
            map.layout.members.iter().map(|member| member.id).filter(|id| *id != coordinator.me).collect();
    }
    for node in nodes {
        let disks = coordinator.disks.clone();
        let note = move |heard: Heard<DiskReport>| match heard.answer {
            Ok(report) if report.is_full => disks.refused_by(node, now),
            Ok(_) => disks.has_room(node),
            Err(_) => {}
        };
        // A node that can't be asked is soon forgotten.
        let _ = coordinator.links.ask_then(node, AskDisk, Some(now + REPORT_PERIOD), note);
    }
}

/// Adds the present use of the disk to its history. The node's files take `own_bytes`.
fn trends(coordinator: &Coordinator, history: &mut DiskHistory, own_bytes: u64) -> Trends {
    let mut disk = None;
    if let Some(space) = coordinator.committer.storage().disk_space() {
        history.note(coordinator.clock.mono(), space);
        disk = history.forecast(space, own_bytes);
    }
    let backlogs = coordinator.metrics.workers.backlogs();
    Trends { backlogs, write_pause: coordinator.admission.write_pause(), disk }
}

/// Reports for as long as the node runs.
pub async fn run(service: Arc<NodeService>, clock: Arc<ClusterClock>, metrics: Arc<Metrics>) {
    let coordinator = &service.coordinator;
    let mut maps = service.maps.watch();
    let mut was_in_doubt = false;
    let mut disk_history = DiskHistory::default();
    let mut known: Option<Arc<ClusterMap>> = None;
    let mut map_digest = [0; 16];
    loop {
        let map = maps.borrow_and_update().clone();
        // Both take longer with each keyspace, so an idle node does not repeat them.
        if known.replace(map.clone()).is_none_or(|known| !Arc::ptr_eq(&known, &map)) {
            map_digest = map.digest();
            // Each volume of the histories has a new name, and would leave its own series behind.
            let lasting = map.keyspaces.iter().filter(|keyspace| !keyspace.is_volume());
            metrics.keyspaces.set_names(lasting.map(|keyspace| keyspace.name.as_str()));
        }
        let disk_bytes = coordinator.disks.check(coordinator.committer.storage(), &metrics);
        ask_full_disks(coordinator, &map);
        coordinator.links.measure_distances();
        let distances = coordinator.links.distances().clone();
        coordinator.choice.lock().set_distances(distances);
        metrics.trends.set(trends(coordinator, &mut disk_history, disk_bytes));
        let load = coordinator.admission.requests();
        metrics.map_version.set(map.version.0);
        metrics.members.set(map.layout.members.len() as u64);
        service.standing.backups.show(&metrics);
        let lag = |of| site_lag(of, clock.wall());
        metrics.keyspaces.set_site_lags(service.standing.sites.all().into_iter().map(lag).collect());
        service.record_history(&map);
        let clock_error = clock.error_ms();
        metrics.clock_error_seconds.set(clock_error as f64 / 1e3);
        let is_newly_wrong = metrics.clock_error.set(clock_error) == 0 && clock_error != 0;
        let doubt = clock_doubt(clock.wall_range());
        match &doubt {
            Some(doubt) if !was_in_doubt => tracing::warn!("{doubt}"),
            None if is_newly_wrong => tracing::warn!("{}", clock_problem(clock_error)),
            _ => {}
        }
        was_in_doubt = doubt.is_some();
        let last = coordinator.committer.with_minter(|minter| minter.clock().last().wall());
        let ahead_ms = last.0.saturating_sub(clock.wall().0);
        metrics.stamps_ahead.set(ahead_ms);
        metrics.stamps_ahead_seconds.set(ahead_ms as f64 / 1e3);
        let published = service.gossip.publish(NodeReport {
            map_version: map.version,
            map_digest,
            client_address: service.client_address.clone(),
            durability: service.durability.to_string(),
            disk_bytes,
            hints: coordinator.hints.count(),
            load: u32::try_from(load).unwrap_or(u32::MAX),
        });
        if let Err(invalid) = published {
            tracing::error!(%invalid, "the state of this node can't be reported");
        }
        tokio::select! {
            biased;
            changed = maps.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(REPORT_PERIOD) => {}
        }
    }
}
