//! Backups under transfers between two keyspaces restore the right sum.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::future::join_all;
use quoral_client::{Action, Op, proto};

use super::place::Place;
use super::stops::connect;
use super::{WITHIN, content, load, start, values};
use crate::cluster::eventually;

pub const ACCOUNTS: usize = 30;

/// Stops the transfers, also if the test fails.
pub struct Stop<'a>(pub &'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Moves money from `fed` to `plain`, so that any part of a transfer changes the sum.
#[tokio::main(flavor = "current_thread")]
pub async fn transfer(place: &Place, is_stopped: &AtomicBool, done: &AtomicUsize) {
    let fed = &connect(place).await.keyspace("fed");
    let client = |first: usize| async move {
        for account in
            (first..ACCOUNTS).step_by(3).cycle().take_while(|_| !is_stopped.load(Ordering::Relaxed))
        {
            let key = format!("k{account}");
            let actions = [Action::add(key.clone(), -1), Action::add(key, 1).keyspace("plain")];
            if fed.transact().actions(actions).await.is_ok() {
                done.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    join_all((0..3).map(client)).await;
}

/// Asks for a pause, as a backup does that is killed in the next moment.
#[tokio::main(flavor = "current_thread")]
async fn pause_and_leave(place: &Place) {
    let client = connect(place).await;
    let mut request = proto::CatchUpRequest { keyspace_ids: vec![2, 3], pause: 1, ..Default::default() };
    for _ in 0..2 {
        let sent = &request;
        let answer = client.call(Op::Read, |attempt| async move {
            attempt.feed().catch_up(attempt.request(sent.clone())).await
        });
        request.cursor = answer.await.expect("an answer").cursor;
    }
}

/// Returns the sum, and whether the restore has warned.
fn restore(place: &Place, backup: &serde_json::Value, number: usize) -> (i64, bool) {
    let mut sum = 0;
    let mut has_warned = false;
    for name in ["fed", "plain"] {
        let at = backup["ended"].as_str().expect("a time");
        let ended =
            place.exits(0, &format!("backup restore PLACE --keyspace {name} --as {name}{number} --at {at}"));
        has_warned |= ended.said.contains("may have a part of a transaction");
        let rows = content(place, &format!("{name}{number}"));
        sum += rows.values().map(|row| values(row)[0].parse::<i64>().expect("a number")).sum::<i64>();
    }
    (sum, has_warned)
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_backup_has_whole_transactions_or_fails() {
    let mut place = Place::folder();
    let mut cluster = start(&mut place, 3);
    place.all(&["keyspace create fed --conflicts cas --feed", "keyspace create plain --conflicts cas"]);
    for name in ["fed", "plain"] {
        load(&place, name, ACCOUNTS, "0");
    }
    let mut backups = vec![place.json("backup create PLACE")];
    let is_stopped = AtomicBool::new(false);
    let done = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let _stop = Stop(&is_stopped);
        scope.spawn(|| transfer(&place, &is_stopped, &done));
        let await_transfers = || {
            let wanted = done.load(Ordering::Relaxed) + 10;
            eventually(WITHIN, || {
                (done.load(Ordering::Relaxed) >= wanted).then_some(()).ok_or("too few".into())
            });
        };
        await_transfers();
        pause_and_leave(&place);
        await_transfers();
        backups.push(place.json("backup create PLACE"));
        backups.push(place.json("backup create PLACE --full"));
        cluster.nodes[2].kill();
        await_transfers();
        backups.push(place.json("backup create PLACE"));
    });
    cluster.nodes[2].start();
    cluster.wait_ready();
    assert_eq!(backups[1]["keyspaces"][1]["kind"], "incremental");
    for (number, backup) in backups.iter().enumerate() {
        assert_eq!(backup["whole"], true, "{backup}");
        assert_eq!(restore(&place, backup, number), (0, false), "{backup}");
    }
    let listed = place.exits(0, "backup list PLACE").stdout;
    assert!(listed.lines().all(|line| line.ends_with("WHOLE") || line.ends_with("yes")), "{listed}");

    // Without its manifest, a backup looks like one that was stopped. Its scan is older than the notes of the next command.
    let stop_a_scan = |target: &str| {
        let stopped = place.json(&format!("backup create {target} --keyspace plain"));
        let manifest = place.dir.path().join(target).join(stopped["manifest"].as_str().expect("a name"));
        std::fs::remove_file(manifest).expect("removed");
    };
    stop_a_scan("paused");
    place.says(0, "backup create paused --keyspace plain", "one more follows");
    assert_eq!(
        Vec::from_iter(place.lines("backup list paused").iter().map(|one| one["whole"] == true)),
        [false, true]
    );
    stop_a_scan("unpaused");
    place.says(5, "backup create unpaused --keyspace plain --no-pause", "may have a part of a transaction");
    place.says(3, "backup restore unpaused --as doubted", "There is no whole backup");
    place.says(0, "backup restore unpaused --as doubted --allow-split", "may have a part of a transaction");
    stop_a_scan("endless");
    let mut job = place.spawn_job("backup create endless --keyspace plain --no-pause --every 100ms");
    job.await_note("may have a part of a transaction");
    job.await_backup(&place, "endless", 1);
}
