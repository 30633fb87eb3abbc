//! A discard deletes a history and the records that are kept for it, and ends the restores that need them.

use std::ops::Bound;

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::restores_client::RestoresClient;
use quoral::proto::{ListRestoresRequest, StatusRequest};
use quoral::report::status::notes;
use quoral::ring::histories::Fate;
use quoral::storage::Storage as _;
use quoral::types::log_position::VolumeNumber;
use quoral::types::policy::volume_name;
use tonic::Code;

use super::admin::{Scene, kept};
use super::audit::Audit;
use super::readers::Reader;
use crate::cas::client::KEYSPACE;
use crate::cas::run::Totals;
use crate::cas::stage::Stage;
use crate::cluster::Cluster;
use crate::index::channel;
use crate::transactions::stored::registers;

const OTHER: &str = "stock";
const SECRET: &str = "a value that must be erased";
/// The pages are deleted in runs of 32.
const PAGES: usize = 40;

/// The pages of all histories that a node stores.
fn pages(stage: &Stage, node: usize) -> usize {
    let records = registers(stage, node, &volume_name(VolumeNumber(1)));
    records.iter().filter(|record| record.value().is_some()).count()
}

/// Looks at all that the nodes store, also at their hints.
fn secret_left(stage: &Stage) -> Option<String> {
    stage.cluster.hosts.iter().find_map(|host| {
        let mut found = None;
        let mut look = |key: &[u8], value: &[u8]| {
            if value.windows(SECRET.len()).any(|some| some == SECRET.as_bytes()) {
                found = Some(format!("{} has the value under {}", host.name, key.escape_ascii()));
            }
            found.is_none()
        };
        host.storage.scan(Bound::Unbounded, Bound::Unbounded, false, &mut look).expect("memory can be read");
        found
    })
}

fn unerased(stage: &Stage) -> Option<String> {
    let map = stage.cluster.newest_map();
    let (_, log) = map.modes.histories.newest_log_named(KEYSPACE).expect("it stays until its volume goes");
    (log.fate != Some(Fate::Erased)).then(|| format!("the log is {:?}", log.fate))
}

/// `disturb` is called after the discard, with the number of pages that each node has had before it.
fn discard_beside_another_history(disturb: impl FnOnce(&mut Stage, usize)) {
    let mut scene = Scene::without_history();
    scene.create(OTHER);
    scene.put(OTHER, "key", "1");
    scene.wait_until_filed(OTHER);
    scene.stage.wait_out(Stage::unequal).expect("all replicas get the pages");
    let of_other = pages(&scene.stage, 0);

    Reader::open(&mut scene.stage, KEYSPACE, 0);
    while pages(&scene.stage, 0) < of_other + PAGES {
        scene.put_all(0..2, SECRET);
    }
    scene.drop_keyspace();
    scene.stage.wait_out(Stage::unequal).expect("all replicas get the pages");
    let of_both = pages(&scene.stage, 0);
    assert!(secret_left(&scene.stage).is_some());

    scene.discard(false).expect("no restore runs");
    assert_eq!(kept(&scene.stage.cluster, KEYSPACE), None);
    disturb(&mut scene.stage, of_both);
    scene.stage.wait_out(unerased).expect("the leading node deletes the pages");
    scene.stage.cluster.heal();
    let left = |stage: &Stage| stage.unconnected().or_else(|| stage.unequal()).or_else(|| secret_left(stage));
    scene.stage.wait_out(left).expect("all replicas delete the pages and the records");
    assert_eq!([0, 1, 2].map(|node| pages(&scene.stage, node)), [of_other; 3]);
    let other = Audit::new(OTHER, true).judge(&mut scene.stage, None, &mut Totals::default());
    assert_eq!(other.map(|logged| logged.changes.len()), Ok(1));
}

#[test]
fn a_discard_beside_another_history_leaves_nothing_of_its_own() {
    apart!();
    discard_beside_another_history(|_, _| {});
}

#[test]
fn another_node_finishes_an_erasure_whose_node_has_died() {
    apart!();
    discard_beside_another_history(|stage, of_both| {
        // The node dies within the first run, so the pages that are left have gaps.
        while pages(stage, 1) == of_both {
            stage.cluster.step();
        }
        stage.cluster.crash(0, Cluster::LOSES_ALL, false);
        stage.cluster.run_for(1_000);
        assert!(pages(stage, 1) > PAGES / 2, "the node has died too late");
    });
}

#[test]
fn a_discard_ends_a_restore_only_if_it_is_told_to_and_the_restore_says_so() {
    apart!();
    let (mut scene, good) = Scene::with_accident();
    scene.begin_stuck_restore("copy", good.at_ms);
    let problems = |scene: &mut Scene| {
        let listed =
            scene.run(async { RestoresClient::new(channel(1)).list_restores(ListRestoresRequest {}).await });
        Vec::from_iter(
            listed.expect("all nodes run").into_inner().restores.into_iter().map(|one| one.problem),
        )
    };
    let refusal = scene.discard(false).expect_err("the restore needs the history");
    assert_eq!(refusal.code(), Code::InvalidArgument, "{refusal}");
    assert_eq!(problems(&mut scene), [""]);

    scene.discard(true).expect("the map fits into the reserve");
    scene.stage.cluster.heal();
    // The target must stay closed, although the disks have room for it now.
    scene.stage.cluster.run_for(2_000);
    let problem = format!("the history of {KEYSPACE:?} was discarded");
    assert_eq!(problems(&mut scene), [problem.as_str()]);
    let status = scene.run(async { ClusterClient::new(channel(2)).status(StatusRequest {}).await });
    let said = notes::text(status.expect("all nodes run").get_ref());
    assert!(said.contains(&format!("the restore of keyspace copy has failed, because {problem}")), "{said}");
}
