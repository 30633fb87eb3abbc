//! Backups under transfers, while one fault follows the other. A seed fixes the faults, but not the moments at which they strike.
//!
//! The clocks are right here. `tests/rooms/model/whole.rs` tries the orders of messages.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quoral::effort::effort;
use quoral::types::time::WallMs;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use serde_json::Value;

use super::moments::{create, saved, sum};
use super::place::Place;
use super::whole::{ACCOUNTS, Stop, transfer};
use super::{WITHIN, load, start_with};
use crate::cluster::{Cluster, eventually, listed};
use crate::link::Link;
use crate::refill::lose_disk;

/// Each kind of fault but a lost disk comes in so many.
const ROUND: usize = 7;

/// The nodes reach each other through the links. Clients reach them directly.
fn start_behind_links(place: &mut Place) -> (Cluster, Vec<Link>) {
    let mut cluster = Cluster::made(3);
    let links = Vec::from_iter(cluster.nodes.iter().map(|node| Link::to_peer(node.peer)));
    let linked = || cluster.nodes.iter().zip(&links);
    let lines: String = linked().map(|(node, link)| listed(&node.id, &node.name, link.address)).collect();
    for (node, link) in linked() {
        let bootstrap = format!("partitions = 32\nnodes = [\n{lines}]\n");
        node.configure(&format!("advertise_peer = \"{}\"", link.address), &bootstrap);
    }
    cluster.start_all();
    place.use_cluster(&cluster);
    (cluster, links)
}

/// A node behind a link that is cut can still call the others. But they can't call it, and it gets no gossip.
fn cut(links: &[Link], lasts: Duration) {
    links.iter().for_each(Link::cut);
    std::thread::sleep(lasts);
    links.iter().for_each(Link::mend);
}

/// Causes one fault after the other, and counts those that it has healed.
fn disturb(cluster: &mut Cluster, links: &[Link], is_stopped: &AtomicBool, faults: &AtomicUsize) {
    let mut random = StdRng::seed_from_u64(0);
    while !is_stopped.load(Ordering::Relaxed) {
        let node = random.random_range(0..cluster.nodes.len());
        let lasts = Duration::from_millis(random.random_range(200..3_000));
        let number = faults.load(Ordering::Relaxed);
        match number % ROUND {
            // This comes only once, because a refill takes over a minute.
            _ if number == effort(usize::MAX, ROUND) => {
                lose_disk(cluster, node);
                cluster.nodes[node].start();
                eventually(2 * WITHIN, || cluster.nodes[node].ready());
            }
            0 | 2 => {
                cluster.nodes[node].kill();
                std::thread::sleep(lasts);
                cluster.nodes[node].start();
            }
            1 | 3 => {
                cluster.nodes[node].freeze();
                std::thread::sleep(lasts);
                cluster.nodes[node].signal(Signal::CONT);
            }
            4 => cut(&links[node..=node], lasts),
            5 => cut(links, lasts),
            _ => {
                cluster.kill_all();
                cluster.start_all();
            }
        }
        cluster.wait_ready();
        faults.fetch_add(1, Ordering::Relaxed);
    }
}

/// The last time before the end of a backup's changes, where a commit is most likely to be missed. `None` if a keyspace lacks it.
fn last_cut(backup: &Value) -> Option<WallMs> {
    let until = |name| saved(backup, name)["changes"]["until_ms"].as_u64();
    Some(WallMs(until("fed")?.min(until("plain")?) - 1))
}

#[test]
#[ignore = "long: ./check full runs it"]
fn whole_backups_and_cuts_under_faults_keep_the_sum_of_transfers() {
    let (wanted_whole, wanted_cuts) = effort((6, 3), (200, 50));
    let mut place = Place::folder();
    let (mut cluster, links) = start_behind_links(&mut place);
    create(&place, "fed --feed");
    create(&place, "plain");
    for name in ["fed", "plain"] {
        load(&place, name, ACCOUNTS, "0");
    }
    let is_stopped = AtomicBool::new(false);
    let (transfers, faults) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let (mut whole, mut cuts) = (Vec::new(), Vec::new());
    let mut tries = 0;
    std::thread::scope(|scope| {
        let _stop = Stop(&is_stopped);
        scope.spawn(|| transfer(&place, &is_stopped, &transfers));
        let disturber = scope.spawn(|| disturb(&mut cluster, &links, &is_stopped, &faults));
        while whole.len() < wanted_whole
            || cuts.len() < wanted_cuts
            || faults.load(Ordering::Relaxed) < effort(ROUND, 2 * ROUND)
        {
            // Transfers that were under way may have committed before the last backup. So this waits for more than those.
            let wanted = transfers.load(Ordering::Relaxed) + 5;
            eventually(WITHIN, || {
                (transfers.load(Ordering::Relaxed) >= wanted).then_some(()).ok_or("too few transfers".into())
            });
            tries += 1;
            let options = if tries % 10 == 0 { " --full" } else { "" };
            let ended = place.run(&format!("backup create PLACE -o json{options}"));
            assert!(!disturber.is_finished(), "a node has not come back");
            assert!(tries <= 20 + 4 * whole.len().min(cuts.len()), "most backups fail: {}", ended.said);
            // The command makes a second backup if it has resumed a scan.
            let (Some(0 | 5), Some(line)) = (ended.code, ended.stdout.lines().last()) else { continue };
            let backup: Value = serde_json::from_str(line).expect("JSON");
            if backup["whole"] == true {
                whole.push(WallMs(backup["ended_ms"].as_u64().expect("a time")));
            }
            cuts.extend(last_cut(&backup));
        }
    });
    drop(cluster);
    println!("{tries} tries, {} whole backups, {} cuts, {faults:?} faults", whole.len(), cuts.len());

    let _judge = start_with(&mut place, 1, "interval");
    let some_cuts = Vec::from_iter(cuts.iter().copied().step_by(cuts.len() / wanted_cuts));
    for (times, wanted) in [(whole, wanted_whole), (some_cuts, wanted_cuts)] {
        let mut sums = Vec::new();
        for at in times {
            let said = place.exits(0, &format!("backup restore PLACE --at {}", at.utc())).said;
            assert!(!said.contains("part of a transaction"), "{said}");
            let received = sum(&place, "plain");
            assert_eq!(received + sum(&place, "fed"), 0, "{said}");
            assert!(Some(&received) > sums.last(), "{received} after {sums:?}: {said}");
            sums.push(received);
            place.all(&["keyspace drop fed --yes", "keyspace drop plain --yes"]);
        }
        assert!(sums.len() >= wanted, "only {} were restored", sums.len());
    }
}
