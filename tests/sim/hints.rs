//! When a replica gets its hint.

use std::time::Duration;

use quoral::types::limits::HINT_SILENT_AFTER;

use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 3, random_order: false, tick_ms: 1 };

/// The connection to a silent node breaks only after about a second.
#[test]
fn a_silent_replica_gets_its_hints_before_its_connection_breaks() {
    apart!();
    let mut cluster = Cluster::new(Setup::plain(1, &[0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    cluster.run_for(100);
    cluster.cut_off(2);
    let (names, recorder) = (cluster.node_names(), cluster.recorder.clone());
    let space = cluster.setup.spaces[0].clone();
    cluster.client("client", async move {
        let mut client = Client::new(1, &names, Duration::from_millis(200), recorder);
        for number in 0..10 {
            let key = format!("k{number}");
            assert!(
                client.put(&Ask { node: 0, space: space.clone(), key, timeout_ms: 5_000, level: None }).await
            );
        }
    });
    cluster.run_clients();
    cluster.run_for(u64::try_from(HINT_SILENT_AFTER.as_millis()).expect("short") + 50);
    assert_eq!(cluster.hints(), 10);
}
