//! What ends a watch or keeps it from beginning: gaps, wrong cursors and missing rights.

use std::os::unix::fs::PermissionsExt as _;

use quoral::net::tls::key::ClusterKeys;
use quoral_client::{Code, Credentials, NewKeyspace};

use super::{assert_fails, builder, catch_up, in_time, quoral, read, show, start, with_feed};
use crate::cluster::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_is_never_hidden() {
    let (cluster, client) = start(1, "[storage]\njournal_bytes = 4096").await;
    let keys = with_feed(&client, NewKeyspace::lww("carts")).await;
    let from_here =
        async || keys.watch().cursor(keys.watch().open().await.expect("a watch").cursor().clone());

    let behind = from_here().await;
    for n in 0..20 {
        keys.put(format!("{n:500}"), "1").await.expect("a put");
    }
    // Until the journal is trimmed, the cursor brings all changes.
    in_time(async {
        while let Ok(changes) = read(behind.clone()).await {
            assert_eq!(changes.len(), 20);
        }
    })
    .await;
    assert_fails(read(behind).await, Code::OutOfRange, "storage.journal_bytes");
    assert_eq!(read(keys.watch().from_start()).await.expect("the way out").len(), 20);

    let before = from_here().await;
    let mut open = before.clone().open().await.expect("a watch");
    client.set_feed("carts", false).await.expect("off");
    assert_fails(catch_up(&mut open).await, Code::InvalidArgument, "has no feed");
    assert_fails(
        client.ensure_keyspace(NewKeyspace::lww("carts").feed(true)).await,
        Code::InvalidArgument,
        "feed",
    );
    client.set_feed("carts", true).await.expect("on");
    client.ensure_keyspace(NewKeyspace::lww("carts")).await.expect("a feed does no harm");
    assert_fails(read(before).await, Code::OutOfRange, "switched off");

    let mut open = keys.watch().open().await.expect("a watch");
    quoral(&cluster, 0, "keyspace drop carts --yes");
    assert_fails(catch_up(&mut open).await, Code::NotFound, "carts");
    with_feed(&client, NewKeyspace::lww("carts")).await;
    assert_fails(catch_up(&mut open).await, Code::OutOfRange, "created again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_serves_only_its_own_watch() {
    let (mut cluster, client) = start(1, "").await;
    let carts = with_feed(&client, NewKeyspace::lww("carts")).await;
    let other = with_feed(&client, NewKeyspace::lww("other")).await;
    let mut open = carts.watch().open().await.expect("a watch");
    let cursor = open.cursor().clone();
    for foreign in [other.watch(), carts.watch_key("a")] {
        assert_fails(
            read(foreign.cursor(cursor.clone())).await,
            Code::InvalidArgument,
            "another keyspace or key",
        );
    }
    let mut flipped = cursor.to_vec();
    flipped[cursor.len() / 2] ^= 1;
    for bad in [vec![0], cursor[..cursor.len() - 1].to_vec(), flipped, vec![0xff; 1 << 20]] {
        assert_fails(read(carts.watch().cursor(bad)).await, Code::InvalidArgument, "cursor");
    }
    assert_fails(read(carts.watch_key(vec![1; 1_025])).await, Code::InvalidArgument, "key");
    assert_fails(read(client.session().keyspace("carts").watch()).await, Code::InvalidArgument, "session");

    // A new cluster takes the same address.
    cluster.kill_all();
    cluster.nodes[0].forget_cluster();
    cluster.nodes[0].configure("", &cluster.bootstrap().replace("partitions = 32", "partitions = 64"));
    cluster.start_all();
    let carts =
        with_feed(&builder(&cluster).connect().await.expect("a cluster"), NewKeyspace::lww("carts")).await;
    assert_fails(read(carts.watch().cursor(cursor)).await, Code::OutOfRange, "another cluster");
    assert!(catch_up(&mut open).await.expect_err("waiting can't help").is_other_cluster());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_needs_the_right_to_read_for_as_long_as_it_runs() {
    let mut cluster = Cluster::made(1);
    let secrets = ClusterKeys::generate().expect("a key");
    let key = cluster.dir.path().join("cluster.key");
    let ca = cluster.dir.path().join("ca.pem");
    std::fs::write(&key, secrets.secret_pem())
        .and_then(|()| std::fs::write(&ca, secrets.ca_pem()))
        .expect("files");
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).expect("a private file");
    cluster.nodes[0].configure("[security]\nkey_file = \"../cluster.key\"", &cluster.bootstrap());
    cluster.start_all();
    let admin = |command: &str| quoral(&cluster, 0, &format!("--key-file {} {command}", key.display()));
    admin("keyspace update default --feed");
    let added = admin("user add shop --read default:eu/");
    let login = Credentials::new().ca_file(ca).token(added.lines().next().expect("a token"));
    let shop = builder(&cluster).credentials(login).connect().await.expect("a login");
    let keys = shop.keyspace("default");

    for outside in [keys.watch(), keys.watch_key("us/1")] {
        assert_fails(read(outside).await, Code::PermissionDenied, "`read`");
    }
    assert_fails(shop.import(Default::default()).await, Code::PermissionDenied, "`admin`");
    assert_fails(shop.confirm_backup(Default::default()).await, Code::PermissionDenied, "shop");
    let mut watcher = keys.watch_key("eu/1").open().await.expect("its own key");
    admin("put eu/1 own");
    assert_eq!(show(&catch_up(&mut watcher).await.expect("a change")), "eu/1=own");

    admin("user revoke shop --read default:eu/");
    admin("put eu/1 private");
    in_time(async {
        while let Ok(page) = watcher.next().await {
            assert_eq!(page.changes, []);
        }
    })
    .await;
    assert_fails(watcher.next().await, Code::PermissionDenied, "`read`");
}
