//! Counts what transfers between a few accounts cost, if each reads its two accounts first.

use std::cell::Cell;
use std::rc::Rc;

use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, TransactAction, transact_action::Kind};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tonic::transport::Channel;

use crate::cas::client::KEYSPACE;
use crate::cas::stage::{Stage, setup};
use crate::cluster::{Setup, Weather};
use crate::index::channel;

const ACCOUNTS: u64 = 10;
const CLIENTS: u64 = 16;
const COMMITS: u64 = 50;

fn put(account: u64, value: i64, condition: Option<proto::Precondition>) -> TransactAction {
    let put = proto::TransactPut { value: value.to_string().into(), ..Default::default() };
    let key = account.to_string().into();
    TransactAction { key, condition, kind: Some(Kind::Put(put)), ..Default::default() }
}

async fn transact(kv: &mut KvClient<Channel>, actions: Vec<TransactAction>) -> bool {
    let request = proto::TransactRequest { keyspace: KEYSPACE.into(), actions, ..Default::default() };
    kv.transact(request).await.expect("there is no fault").into_inner().applied
}

/// The balances with their stamps.
async fn read(kv: &mut KvClient<Channel>, accounts: &[u64]) -> Vec<(i64, u64)> {
    let key = |account: &u64| proto::TransactKey { key: account.to_string().into(), ..Default::default() };
    let keys = accounts.iter().map(key).collect();
    let request = proto::TransactGetRequest { keyspace: KEYSPACE.into(), keys, ..Default::default() };
    let values = kv.transact_get(request).await.expect("there is no fault").into_inner().values;
    let balance = |value: proto::TransactValue| {
        let current = value.current.expect("each account has a balance");
        (current.value.escape_ascii().to_string().parse().expect("a number"), current.stamp)
    };
    values.into_iter().map(balance).collect()
}

async fn transfer_until_done(client: u64, commits: Rc<Cell<u64>>) {
    let mut rng = StdRng::seed_from_u64(client);
    let mut kv = KvClient::new(channel(client as usize % 3));
    while commits.get() < COMMITS {
        let from = rng.random_range(0..ACCOUNTS);
        let accounts = [from, (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS];
        let found = read(&mut kv, &accounts).await;
        let change = |at: usize, amount: i64| {
            let (balance, stamp) = found[at];
            put(
                accounts[at],
                balance + amount,
                Some(proto::Precondition { kind: Some(proto::precondition::Kind::Stamp(stamp)) }),
            )
        };
        if transact(&mut kv, vec![change(0, -1), change(1, 1)]).await {
            commits.set(commits.get() + 1);
        }
    }
}

#[test]
fn the_reads_of_contended_transfers_seldom_take_holds() {
    apart!();
    let weather = Weather { latency_min: 1, latency_max: 2, random_order: true, tick_ms: 1 };
    let mut stage = Stage::new(Setup { weather, sync_ms: 2, ..setup(1, 3, 3) });
    stage.cluster.is_watched = false;
    stage.operator.run(&mut stage.cluster, async {
        let actions = (0..ACCOUNTS).map(|account| put(account, 0, None)).collect();
        assert!(transact(&mut KvClient::new(channel(0)), actions).await);
    });
    let metrics = [0, 1, 2].map(|node| stage.service(node).coordinator.metrics.clone());
    let versions = || metrics.iter().map(|metrics| metrics.cas_versions.get()).sum::<u64>();
    let before = versions();
    let began = stage.cluster.now_ms();
    let commits = Rc::new(Cell::new(0));
    stage.spawn((0..CLIENTS).map(|client| transfer_until_done(client, commits.clone())));
    stage.join();
    let per_commit = (versions() - before) as f64 / commits.get() as f64;
    let prepares: u64 = metrics.iter().map(|metrics| metrics.cas_prepares.get()).sum();
    let refused: u64 = metrics.iter().map(|metrics| metrics.transactions.refused.get()).sum();
    let took_ms = stage.cluster.now_ms() - began;
    println!(
        "{} commits in {took_ms} ms: {per_commit:.1} versions each, {prepares} prepares, {refused} refused",
        commits.get()
    );
    assert!(per_commit <= 9.0);

    let all = async { read(&mut KvClient::new(channel(0)), &Vec::from_iter(0..ACCOUNTS)).await };
    let balances = stage.operator.run(&mut stage.cluster, all);
    assert_eq!(balances.iter().map(|(balance, _)| balance).sum::<i64>(), 0);
}
