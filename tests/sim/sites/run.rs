//! Draws the faults of a seed, and plays them.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use quoral::proto::{self, change_sites_request::Change, sites_client::SitesClient};
use quoral::types::time::WallMs;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::checker::{MarkAudit, audit_marks, check_keys};
use super::workload::{self, Fate, Ledger};
use super::{KEYSPACES, NAMES, SITE_NODES, hosts_of, in_time, mirror, node_of};
use crate::cas::run::{Played, Totals};
use crate::check::state::g5_purged;
use crate::cluster::{Cluster, Setup, Weather, mix};
use crate::draw::one_of;
use crate::keyspaces::channel;
use crate::operator::Operator;
use crate::upkeep::{Purge, Upkeep};

/// A tombstone without sites would be purged after about seven seconds.
const UPKEEP: Upkeep = Upkeep {
    interval_ms: 1_500,
    window_ms: Some(600),
    purge: Some(Purge { grace_ms: 2_700, age_ms: 1_500 }),
    ..Upkeep::USUAL
};
const FAULTS: usize = 4;
/// The calm time before each fault.
const PAUSE_MS: u64 = 2_000;
/// After the last fault, the sites must be equal and have purged all tombstones within this time.
const RECOVERY_MS: u64 = 60_000;

/// Sites and hosts are named by their indexes.
#[derive(Debug, Clone, Copy)]
enum Fault {
    MirrorCrashes,
    /// The messages between the mirror and a site are lost.
    LinkCut(usize),
    /// They are delivered when the fault ends.
    LinkHeld(usize),
    NodeCrashes(usize),
    NodeCutOff(usize),
    SiteLosesPower(usize),
}

pub struct Scenario {
    pub setup: Setup,
    /// Each with its duration in milliseconds.
    faults: Vec<(Fault, u64)>,
}

impl Scenario {
    pub fn draw(seed: u64) -> Scenario {
        let rng = &mut StdRng::seed_from_u64(mix(seed, 51, 0));
        let mut offsets = [0; 2 * SITE_NODES];
        offsets[hosts_of(rng.random_range(0..2))].fill(one_of(rng, [0, 300, 5_000]));
        let weather = Weather { latency_min: 1, latency_max: 20, random_order: true, tick_ms: 5 };
        let setup = Setup { sites: 2, sync_ms: 2, upkeep: UPKEEP, ..Setup::plain(seed, &offsets, weather) };
        let draw_fault = |_| {
            let (site, host) = (rng.random_range(0..2), rng.random_range(0..offsets.len()));
            let kinds = [
                Fault::MirrorCrashes,
                Fault::LinkCut(site),
                Fault::LinkHeld(site),
                Fault::NodeCrashes(host),
                Fault::NodeCutOff(host),
                Fault::SiteLosesPower(site),
            ];
            (one_of(rng, kinds), one_of(rng, [1_000, 4_000, 12_000]))
        };
        Scenario { setup, faults: (0..FAULTS).map(draw_fault).collect() }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "clocks {:?}, faults {:?}", self.setup.offsets, self.faults)
    }
}

async fn link_sites() {
    for (link, keyspace) in (1..).zip(KEYSPACES) {
        for site in [1, 0] {
            let other = proto::NewSite {
                name: NAMES[1 - site].into(),
                own_name: NAMES[site].into(),
                endpoints: vec![format!("{}:7400", node_of(1 - site, 0))],
            };
            let request = proto::ChangeSitesRequest {
                keyspace: keyspace.into(),
                link,
                change: Some(Change::Add(other)),
            };
            let mut node = SitesClient::new(channel(&node_of(site, 0)));
            in_time(node.change_sites(request)).await.expect("a calm cluster takes a site");
        }
    }
}

fn suffer(cluster: &mut Cluster, fault: Fault, duration_ms: u64) {
    let seed = mix(cluster.setup.seed, 53, cluster.now_ms());
    match fault {
        Fault::MirrorCrashes => cluster.sim.crash(mirror::HOST),
        Fault::LinkCut(site) => {
            for turn in 0..SITE_NODES {
                cluster.sim.partition(mirror::HOST, node_of(site, turn));
            }
        }
        Fault::LinkHeld(site) => {
            for turn in 0..SITE_NODES {
                cluster.sim.hold(mirror::HOST, node_of(site, turn));
            }
        }
        Fault::NodeCrashes(host) => cluster.crash(host, seed, false),
        Fault::NodeCutOff(host) => cluster.cut_off(host),
        Fault::SiteLosesPower(site) => {
            for host in hosts_of(site) {
                cluster.crash(host, Cluster::LOSES_ALL, true);
            }
        }
    }
    cluster.run_for(duration_ms);
    cluster.heal();
    if let Fault::MirrorCrashes = fault {
        cluster.sim.bounce(mirror::HOST);
    }
}

fn has_tombstones(cluster: &Cluster) -> bool {
    cluster.hosts.iter().any(|host| !g5_purged(host.id, &*host.storage, WallMs(u64::MAX)).is_empty())
}

/// Waits until the keys are right. They must still be right when the tombstones are purged.
fn recover(cluster: &mut Cluster, operator: &Operator, ledger: &Ledger) -> Result<(), String> {
    let deadline_ms = cluster.now_ms() + RECOVERY_MS;
    while let Err(problem) = operator.run(cluster, check_keys(ledger.borrow().clone())) {
        if cluster.now_ms() > deadline_ms {
            return Err(problem);
        }
        cluster.run_for(3_000);
    }
    while has_tombstones(cluster) {
        if cluster.now_ms() > deadline_ms {
            return Err("tombstones are not purged".into());
        }
        cluster.run_for(500);
    }
    operator.run(cluster, check_keys(ledger.borrow().clone()))
}

pub fn run(scenario: &Scenario) -> Played {
    crate::log::begin();
    let cluster = &mut Cluster::new(scenario.setup.clone());
    cluster.until_ready(10_000);
    let operator = Operator::new(cluster);
    operator.run(cluster, link_sites());
    cluster.run_for(1_000);
    mirror::start(cluster);

    let chaos_ms: u64 = scenario.faults.iter().map(|(_, duration_ms)| PAUSE_MS + duration_ms).sum();
    let until_ms = cluster.now_ms() + chaos_ms;
    let ledger = workload::new_ledger();
    let audit = Rc::new(RefCell::new(MarkAudit::default()));
    for site in [0, 1] {
        let offset_ms = scenario.setup.offsets[hosts_of(site).start];
        let writer = workload::write(scenario.setup.seed, site, until_ms, ledger.clone());
        let auditor = audit_marks(site, offset_ms, ledger.clone(), audit.clone());
        operator.run(cluster, async {
            tokio::task::spawn_local(writer);
            tokio::task::spawn_local(auditor);
        });
    }
    for (fault, duration_ms) in &scenario.faults {
        cluster.run_for(PAUSE_MS);
        suffer(cluster, *fault, *duration_ms);
    }
    // The last calls of the clients end meanwhile.
    cluster.run_for(5_000);
    let recovered = recover(cluster, &operator, &ledger);

    let audit = audit.take();
    let deleted = ledger.borrow().iter().filter(|entry| entry.fate == Fate::Deleted).count() as u64;
    let mut totals = Totals::default();
    totals.add("keys", ledger.borrow().len() as u64);
    totals.add("deleted", deleted);
    totals.add("purged", cluster.purged());
    totals.add("behind_marks", audit.keys);
    totals.add("simulated_ms", cluster.now_ms());
    let verdict = match (audit.wrong, cluster.seen_wrong.first()) {
        (Some(wrong), _) => Err(wrong),
        (None, Some(finding)) => Err(finding.to_string()),
        (None, None) if audit.keys == 0 => Err("no watermark has passed a key".into()),
        (None, None) => recovered,
    };
    (totals, verdict)
}
