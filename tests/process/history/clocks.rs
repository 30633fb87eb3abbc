//! Restores after the wall clock of a node was a day ahead. The clock of the command line stays right.

use quoral::clock::{Clock as _, SystemClock};
use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::{HistoryShards, SeekHistoryRequest};
use quoral::types::time::WallMs;

use super::dropped::{faketime, set_clocks, start};
use crate::client::channel;
use crate::cluster::{Cluster, READY_WITHIN, eventually};
use crate::feed::quoral;

/// A time after all that has happened, and before all that follows.
fn moment() -> WallMs {
    let clock = SystemClock::default();
    let at = clock.wall();
    eventually(READY_WITHIN, || (clock.wall() > at).then_some(()).ok_or("the same millisecond".into()));
    at
}

#[tokio::main(flavor = "current_thread")]
async fn jumps(cluster: &Cluster) -> usize {
    let shards = Some(HistoryShards { keyspace: "shop".into(), ..Default::default() });
    let mut client = HistoriesClient::new(channel(cluster.nodes[0].client));
    let found = client.seek_history(SeekHistoryRequest { shards, ..Default::default() }).await;
    found
        .expect("the node runs")
        .into_inner()
        .clock_steps
        .iter()
        .filter(|step| step.from_ms != step.to_ms)
        .count()
}

#[test]
fn histories_and_backups_restore_the_times_around_a_clock_that_was_ahead() {
    let Some(library) = faketime() else { return };
    let cluster = start(&library, &["FAKETIME_DONT_FAKE_MONOTONIC=1"]);
    let run = |line: &str| quoral(&cluster, 0, line);
    let jump = |days: u32, steps: usize| {
        set_clocks(&cluster, days);
        eventually(READY_WITHIN, || (jumps(&cluster) >= steps).then_some(()).ok_or("no step".into()));
    };
    let folder = cluster.dir.path().join("backups").display().to_string();
    run("keyspace create shop --conflicts cas --history");
    run("put --keyspace shop k good");
    let before = moment();
    run(&format!("backup create {folder} --keyspace shop"));
    jump(1, 1);
    run("put --keyspace shop k misdated");
    let during = moment();
    jump(0, 2);
    let after = moment();
    run(&format!("backup create {folder} --keyspace shop"));
    run("put --keyspace shop k later");

    for (name, command) in
        [("a", "history restore shop".to_owned()), ("b", format!("backup restore {folder}"))]
    {
        for (at, value) in [(before, "good"), (after, "misdated")] {
            let said = run(&format!("{command} --at {} --as {name}{value} --output json", at.utc()));
            assert!(said.replace(' ', "").contains(r#""exact_within_ms":500"#), "{said}");
            assert_eq!(run(&format!("get --keyspace {name}{value} k")).trim(), value, "{command}");
        }
        let refused = format!("{command} --at {} --as {name}", during.utc());
        assert!(quoral(&cluster, if name == "a" { 2 } else { 3 }, &refused).contains("a clock was wrong"));
    }
}
