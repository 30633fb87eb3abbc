//! An index follows its records through restarts, hints, refills and changes of the ring.

use quoral::storage::schema::INDEX_TAG;
use quoral_client::{Code, NewIndex, RetryPolicy};
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};

use super::{
    ENGINES, assert_fails, builder, built, create, fill, filled, quoral, show, start, stored,
    wait_for_exact_entries,
};
use crate::cluster::{Node, READY_WITHIN, cli, eventually, said};
use crate::lost::flip_in_tables;
use crate::members::{commit, newcomer, wait_until_staged};
use crate::scrub::stop;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn an_index_outlives_kills_and_a_lost_disk_on_both_engines() {
    for engine in ENGINES {
        let (mut cluster, client) = start(3, engine).await;
        let keys = client.keyspace("default");
        fill(&keys, 100, 0).await;
        create(&keys, NewIndex::text("dropped", "n")).await;
        cluster.nodes[2].kill();
        // The first client may still use its connection to the killed node, and it does not retry the drop of an index.
        let fresh = builder(&cluster).connect().await.expect("a node");
        fresh.keyspace("default").drop_index("dropped").await.expect("dropped");
        keys.create_index(NewIndex::number("n", "n")).await.expect("an index");
        fill(&keys, 100, 500).await;
        assert_eq!(show(keys.query("n")).await, filled(100, 500));
        let impatient =
            builder(&cluster).retries(RetryPolicy::NEVER).endpoints([cluster.nodes[0].client.to_string()]);
        let all = impatient.connect().await.expect("a node").keyspace("default").query("n").r(3);
        assert_fails(all.count().await, Code::Unavailable, "");

        cluster.nodes.iter_mut().for_each(Node::kill);
        cluster.start_all();
        built(&keys).await;
        assert_eq!(show(keys.query("n")).await, filled(100, 500));

        cluster.nodes[0].kill();
        std::fs::remove_dir_all(cluster.nodes[0].data()).expect("removed");
        cluster.nodes[0].start();
        assert_eq!(show(keys.query("n")).await, filled(100, 500));
        cluster.wait_ready();
        assert_eq!(show(keys.query("n").r(3)).await, filled(100, 500));
        cluster.nodes.iter_mut().for_each(|node| wait_for_exact_entries(node, |records| records == 100));
        cluster.check();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn queries_miss_nothing_while_partitions_move_and_entries_leave_with_them() {
    let (mut cluster, client) = start(3, "").await;
    let keys = client.keyspace("default");
    create(&keys, NewIndex::number("n", "n")).await;
    fill(&keys, 100, 0).await;
    let mut fourth = newcomer(&cluster, "n4", "00000000000000a4");
    fourth.start();
    let all = cluster.all_clients();
    wait_until_staged(&all, "n4");
    let moving = std::thread::spawn(move || commit(&all));
    while !moving.is_finished() {
        assert_eq!(show(keys.query("n")).await, filled(100, 0));
    }
    moving.join().expect("the change is complete");
    fourth.wait_ready();
    cluster.nodes.push(fourth);
    built(&keys).await;
    assert_eq!(show(keys.query("n").r(3)).await, filled(100, 0));
    cluster.nodes.iter_mut().for_each(|node| wait_for_exact_entries(node, |records| records < 100));
    assert!(quoral(&cluster, 0, "index list").contains("4 of 4 nodes"));
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_brings_the_indexes_back() {
    let (cluster, client) = start(1, "").await;
    let keys = client.keyspace("default");
    create(&keys, NewIndex::number("n", "n")).await;
    fill(&keys, 20, 0).await;
    let place = cluster.dir.path().join("backups");
    quoral(&cluster, 0, &format!("backup create {}", place.display()));
    keys.drop_index("n").await.expect("dropped");
    quoral(&cluster, 0, &format!("backup restore {} --keyspace default --as old", place.display()));

    let (other, _) = start(1, "").await;
    quoral(&other, 0, "index create n --field other");
    assert!(
        quoral(&other, 4, &format!("backup restore {}", place.display()))
            .contains("`quoral index drop n --keyspace default` first")
    );
    quoral(&other, 0, "put still open");
    assert!(quoral(&other, 4, &format!("backup restore {}", place.display())).contains("is not empty"));

    quoral(&cluster, 0, &format!("backup restore {} --replace-default", place.display()));
    for keys in [client.keyspace("old"), keys] {
        built(&keys).await;
        assert_eq!(show(keys.query("n")).await, filled(20, 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_damaged_block_of_entries_is_built_again_and_a_drop_removes_all() {
    let (mut cluster, client) = start(1, "").await;
    let keys = client.keyspace("default");
    create(&keys, NewIndex::text("i", "f")).await;
    // Compression gains nothing on such terms, so the tables have them as they are.
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let mut terms = Vec::from_iter((0..256).map(|_| Alphanumeric.sample_string(&mut random, 200)));
    terms.sort();
    keys.put("k", format!("{{\"f\":{terms:?}}}")).await.expect("a put");
    let node = &mut cluster.nodes[0];
    stop(node);
    flip_in_tables(node, &Vec::from_iter(terms[128][100..116].bytes().map(|byte| byte + 1)));
    node.start();
    let count = || {
        let (output, _) = cli(&[node.client], &["query", "i", "--count"]);
        if output.status.success() { Ok(said(&output)) } else { Err(said(&output)) }
    };
    assert_eq!(eventually(READY_WITHIN, count).trim(), "256", "no answer lacks rows");

    keys.drop_index("i").await.expect("dropped");
    eventually(READY_WITHIN, || {
        node.kill();
        let left = stored(node, INDEX_TAG).len();
        node.start();
        node.wait_ready();
        if left == 0 { Ok(()) } else { Err(format!("{left} entries")) }
    });
}
