//! Which bans leave the ledger, and which stay.

use std::ops::Bound;

use quoral::storage::Storage as _;

use super::client::{KEYSPACE, send};
use super::script::{KEYS, Moment, RUNNER, SURVIVORS, Script, WITNESS, play, put_both};
use super::stored::{entries, registers};
use crate::cas::stage::Stage;

fn wait_for_bans(script: &mut Script, expected: usize) {
    let problem = |stage: &Stage| {
        let stored: usize = entries(stage, WITNESS).iter().map(|entry| entry.bans.len()).sum();
        let counted = stage.service(WITNESS).coordinator.metrics.transactions.bans.get() as usize;
        ([stored, counted] != [expected; 2])
            .then(|| format!("{stored} bans are stored, and {counted} counted"))
    };
    script.stage.wait_out(problem).unwrap();
}

#[test]
fn the_ban_of_a_runner_that_was_cut_off_is_removed() {
    apart!();
    play(|script| {
        let sent = send(script.stage.client.with_timeout(1_000), RUNNER, put_both(1));
        script.stage.spawn([async { assert!(sent.await.is_err()) }]);
        let has_hold =
            |stage: &Stage, node| registers(stage, node, KEYSPACE).iter().any(|one| one.hold.is_some());
        while !SURVIVORS.iter().any(|node| has_hold(&script.stage, *node)) {
            script.stage.cluster.step();
        }
        script.stage.cluster.cut_off(RUNNER);
        // The runner gives up meanwhile, and never learns of its ban.
        script.stage.cluster.run_for(12_000);
        wait_for_bans(script, 1);
        script.stage.cluster.rejoin(RUNNER);
        script.stage.join();
        wait_for_bans(script, 0);
        // The first transaction of the script has left one record.
        let has_more =
            |stage: &Stage| stage.members().into_iter().find(|node| entries(stage, *node).len() > 1);
        script
            .stage
            .wait_out(|stage| has_more(stage).map(|node| format!("node {node} keeps the record")))
            .unwrap();
        assert_eq!(script.snapshot(), [0; 2]);
        script.ask(put_both(1));
        assert_eq!(script.snapshot(), [1; 2]);
    });
}

#[test]
fn the_ban_of_a_living_runner_stays_if_its_commit_got_no_answer() {
    apart!();
    play(|script| {
        let sent = send(script.stage.client.with_timeout(1_000), RUNNER, put_both(1));
        script.stage.spawn([async { assert!(sent.await.is_err_and(|failure| failure.may_apply)) }]);
        while script.holds() < KEYS.len() {
            script.stage.cluster.step();
        }
        // The next thing that the runner sends is its commit.
        let metrics = script.stage.service(RUNNER).coordinator.metrics.clone();
        let sendings = || metrics.forwarded.get() + metrics.cas_versions.get();
        let before = sendings();
        while sendings() == before {
            script.stage.cluster.step();
        }
        script.stage.cluster.cut_off(RUNNER);
        script.stage.cluster.run_for(12_000);
        script.stage.cluster.rejoin(RUNNER);
        script.stage.join();
        script.stage.wait_out(Stage::unconnected).unwrap();
        // The replicas ask the runner several times.
        script.stage.cluster.run_for(7_000);
        wait_for_bans(script, 1);
        assert_eq!(script.snapshot(), [0; 2]);
    });
}

#[test]
fn the_ban_of_a_crashed_runner_stays_and_has_the_size_that_the_manual_gives() {
    apart!();
    play(|script| {
        script.strand(put_both(0xA7), Moment::Held);
        script.restart_runner();
        wait_for_bans(script, 1);
        script.stage.cluster.run_for(5_000);
        wait_for_bans(script, 1);

        // The keys of the record and of its entry in the index contain the request id.
        let mut sizes = Vec::new();
        let storage = &*script.stage.cluster.hosts[WITNESS].storage;
        let scanned = storage.scan(Bound::Unbounded, Bound::Unbounded, false, &mut |key, value| {
            if key.windows(16).any(|part| part == [0xA7; 16]) {
                sizes.push(key.len() + value.len());
            }
            true
        });
        scanned.expect("memory can be read");
        println!("a ban is stored in rows of {sizes:?} bytes");
        // The id of a real node has more digits, which take about 30 bytes.
        assert!(sizes.len() == 2 && (320..370).contains(&sizes.iter().sum::<usize>()), "{sizes:?}");
    });
}
