//! Large transactions, which only Redis clients can send. Each block sets a range of keys to one number.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use quoral::effort::ci_effort;
use quoral::replica::hold_list::HoldList;
use quoral::types::limits::{HOLD_PATIENCE, LARGE_TRANSACTION_KEYS, LARGE_TRANSACTION_TIMEOUT};
use quoral::types::time::millis;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use turmoil::net::TcpStream;

use super::script::{Moment, RUNNER, SURVIVORS, WITNESS};
use super::stored::{entries, leftover};
use crate::cas::stage::{Stage, setup};
use crate::cluster::{Cluster, Setup};
use crate::history::Space;

const KEYSPACE: &str = "redis";

fn play(script: impl Fn(&mut Stage)) {
    for seed in crate::script::seeds() {
        println!("QUORAL_SIM_SEEDS={seed}..{}", seed + 1);
        let mut setup = Setup { sync_ms: 15, serves_redis: true, ..setup(seed, 3, 3) };
        setup.spaces.push(Arc::new(Space { name: KEYSPACE.into(), ..(*setup.spaces[1]).clone() }));
        script(&mut Stage::new(setup));
    }
}

/// Returns the lines of all replies. They end early if the connection breaks.
async fn send(node: usize, commands: String) -> Vec<String> {
    let host = format!("n{}", node + 1);
    let mut stream = TcpStream::connect((host.as_str(), 6_379)).await.expect("the node runs");
    stream.write_all(format!("{commands}\r\nQUIT\r\n").as_bytes()).await.expect("the node reads");
    let mut lines = BufReader::new(stream).lines();
    let mut replies = Vec::new();
    while let Ok(Some(line)) = lines.next_line().await {
        replies.push(line);
    }
    replies
}

/// Returns the reply to `EXEC`, which is `*1` after a commit.
async fn set(node: usize, keys: Range<usize>, number: usize) -> Option<String> {
    let pairs = String::from_iter(keys.map(|key| format!(" k{key:04} {number}")));
    send(node, format!("MULTI\r\nMSET{pairs}\r\nEXEC")).await.into_iter().nth(2)
}

async fn set_surely(node: usize, keys: Range<usize>, number: usize) {
    assert_eq!(set(node, keys, number).await.as_deref(), Some("*1"));
}

/// The different numbers that the keys have. An absent key counts as 0.
fn numbers(stage: &mut Stage, keys: Range<usize>) -> Vec<usize> {
    let count = keys.len();
    let names = String::from_iter(keys.map(|key| format!(" k{key:04}")));
    let lines = stage.operator.run(&mut stage.cluster, send(WITNESS, format!("MGET{names}")));
    let number = |line: &String| if line == "$-1" { Some(0) } else { line.parse::<usize>().ok() };
    let found = Vec::from_iter(lines.iter().filter_map(number));
    assert_eq!(found.len(), count, "{lines:?}");
    BTreeSet::from_iter(found).into_iter().collect()
}

/// Runs until the witness has all holds, or until it has lost the first of them.
fn run_until(stage: &mut Stage, keys: usize, moment: Moment) {
    let until_ms = stage.cluster.now_ms() + millis(LARGE_TRANSACTION_TIMEOUT);
    let mut most = 0;
    loop {
        stage.cluster.step();
        let holds = HoldList::stored(&*stage.cluster.hosts[WITNESS].storage).unwrap().len();
        most = holds.max(most);
        if most == keys && (moment == Moment::Held || holds < most) {
            return;
        }
        assert!(stage.cluster.now_ms() < until_ms, "{moment:?} has not come, and {holds} keys are held");
    }
}

#[test]
fn a_thousand_keys_are_whole_and_free_soon_after_their_runner_has_crashed() {
    apart!();
    play(|stage| {
        let crashes = [(1, Moment::Held, 0), (2, Moment::Releasing, 2)];
        for (number, moment, expected) in crashes.into_iter().take(ci_effort(1, 2)) {
            stage.spawn([
                async move { assert_eq!(set(RUNNER, 0..LARGE_TRANSACTION_KEYS, number).await, None) },
            ]);
            run_until(stage, LARGE_TRANSACTION_KEYS, moment);
            stage.cluster.crash(RUNNER, Cluster::LOSES_ALL, false);
            let crashed_ms = stage.cluster.now_ms();
            stage.wait_out(|stage| leftover(stage, &SURVIVORS, KEYSPACE)).unwrap();
            let took_ms = stage.cluster.now_ms() - crashed_ms;
            println!("{moment:?}: the keys were free after {took_ms} ms");
            assert!(took_ms < millis(HOLD_PATIENCE), "{moment:?}");
            assert_eq!(numbers(stage, 0..LARGE_TRANSACTION_KEYS), [expected], "{moment:?}");
            stage.cluster.bounce(RUNNER);
            stage.wait_out(Stage::unconnected).unwrap();
        }
    });
}

#[test]
fn a_commit_is_told_although_its_releases_fail() {
    apart!();
    play(|stage| {
        stage.spawn([set_surely(RUNNER, 0..300, 1)]);
        run_until(stage, 300, Moment::Releasing);
        for node in SURVIVORS {
            stage.cluster.crash(node, Cluster::LOSES_ALL, false);
        }
        stage.join();
    });
}

#[test]
fn a_large_block_commits_at_its_first_try_beside_a_client_that_counts_on_its_key() {
    apart!();
    play(|stage| {
        let is_done = Rc::new(Cell::new(false));
        let should_stop = is_done.clone();
        stage.spawn([async move {
            while !should_stop.get() {
                let replies = send(WITNESS, "INCR k0200".into()).await;
                assert!(replies[0].starts_with(':'), "{replies:?}");
            }
        }]);
        stage.operator.run(&mut stage.cluster, set_surely(RUNNER, 0..300, 1_000));
        is_done.set(true);
        stage.join();
        let service = stage.service(RUNNER);
        assert_eq!(service.coordinator.metrics.transactions.refused.get(), 0);
        assert_eq!(entries(stage, RUNNER).len(), 1, "its read has needed no transaction of its own");
        assert_eq!(numbers(stage, 0..200), [1_000]);
        assert!(numbers(stage, 200..201)[0] >= 1_000);
    });
}

/// There is no time here to await each key of a block.
#[test]
fn large_blocks_on_the_same_keys_all_commit() {
    apart!();
    play(|stage| {
        stage.spawn([set_surely(0, 0..300, 1), set_surely(1, 0..300, 2), set_surely(2, 150..450, 3)]);
        stage.join();
        let found = [0..150, 150..300, 300..450].map(|keys| numbers(stage, keys)).concat();
        assert!(matches!(found[..], [1, 1 | 3, 3] | [2, 2 | 3, 3]), "{found:?}");
    });
}
