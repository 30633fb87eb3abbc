//! A node of another cluster gets an address that clients know. No request of these clients is served there.

use std::time::Duration;

use futures_util::{TryStreamExt as _, stream};
use quoral::proto::{self, cluster_client::ClusterClient};
use quoral_client::{Applied, Client, KnownCluster, RetryPolicy};
use tonic::{Code, Request, Status};

use crate::client::{self, assert_refused};
use crate::cluster::{Cluster, cli, said};

fn naming<T>(cluster: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("quoral-cluster", cluster.parse().expect("ASCII"));
    request
}

/// The name of the cluster of the only node, as calls carry it.
async fn name_of(cluster: &Cluster) -> String {
    let mut admin = ClusterClient::new(client::channel(cluster.nodes[0].client));
    let ids = admin.identify(proto::IdentifyRequest {}).await.expect("an answer").into_inner();
    format!("{}/{}", ids.cluster_id, ids.founding_id)
}

fn keys_in(cluster: &Cluster) -> usize {
    let (dump, _) = cli(&cluster.all_clients(), &["dump"]);
    assert!(dump.status.success(), "{}", said(&dump));
    String::from_utf8_lossy(&dump.stdout).lines().count()
}

#[tokio::test]
async fn each_kind_of_call_for_another_cluster_is_refused() {
    let cluster = Cluster::start(1);
    let own = name_of(&cluster).await;
    let (cluster_id, _) = own.split_once('/').expect("two ids");
    let mut kv = client::kv(cluster.nodes[0].client);
    let mut admin = ClusterClient::new(client::channel(cluster.nodes[0].client));
    for other in ["7".repeat(32), format!("{cluster_id}/{}", "7".repeat(16))] {
        let refused = |error: Option<Status>| {
            let status = error.expect("it is refused");
            assert_refused(&status, Code::Unavailable, &[&own, &other]);
            assert_eq!(status.metadata().get("quoral-cluster").expect("the node's cluster"), &own);
        };
        // A small put is a direct call, and a large one goes through tonic.
        refused(kv.put(naming(&other, client::put("k", "v"))).await.err());
        refused(kv.put(naming(&other, client::put("k", vec![0; 100_000]))).await.err());
        refused(kv.get(naming(&other, client::get("k"))).await.err());
        refused(kv.scan(naming(&other, proto::ScanRequest::default())).await.err());
        refused(kv.batch(naming(&other, proto::BatchRequest::default())).await.err());
        let request = Some(proto::session_request::Request::Put(client::put("k", "v")));
        let requests = stream::iter([proto::SessionRequest { id: 1, request }]);
        refused(kv.session(naming(&other, requests)).await.err());
        let create = proto::CreateKeyspaceRequest { name: "carts".into(), ..Default::default() };
        refused(admin.create_keyspace(naming(&other, create)).await.err());
    }
    let invalid = kv.put(naming("shop", client::put("k", "v"))).await.expect_err("this is no id");
    assert_refused(&invalid, Code::InvalidArgument, &["quoral-cluster", "shop"]);
    assert_eq!(keys_in(&cluster), 0);
    kv.put(naming(&own, client::put("a", "v"))).await.expect("both ids are right");
    kv.put(naming(cluster_id, client::put("b", "v"))).await.expect("the client knows no founding id");
    kv.put(client::put("c", "v")).await.expect("the call names no cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_follow_an_address_into_a_cluster_with_an_equal_configuration() {
    let mut cluster = Cluster::start(1);
    let first = name_of(&cluster).await;
    let known = KnownCluster::default();
    let builder = Client::builder().endpoints([cluster.nodes[0].client.to_string()]);
    let retries = RetryPolicy { backoff: Duration::from_micros(100), ..RetryPolicy::default() };
    let builder = builder.retries(retries).timeout(Duration::from_secs(30));
    let client = builder.clone().known_cluster(known.clone()).connect_lazy().expect("an address");
    let keys = client.keyspace("default");
    keys.put("k", "v").await.expect("stored");

    cluster.kill_all();
    cluster.start_all();
    keys.put("k", "w").await.expect("a restart leaves the node in its cluster");

    cluster.kill_all();
    cluster.nodes[0].forget_cluster();
    cluster.start_all();
    let second = name_of(&cluster).await;
    let sharing = builder.clone().known_cluster(known).connect_lazy().expect("an address");
    let errors = [
        keys.get("k").await.err(),
        keys.put("k", "v").await.err(),
        keys.put("k", "v").unnamed().await.err(),
        keys.batch().put("k", "v").await.err(),
        keys.scan().entries().try_next().await.err(),
        client.pipeline().put(keys.put("k", "v")).await.err(),
        sharing.keyspace("default").put("k", "v").await.err(),
    ];
    for error in errors {
        let error = error.expect("it is refused");
        assert!(error.is_other_cluster() && error.applied == Applied::No, "{error:?}");
        assert!(error.message.contains(&first) && error.message.contains(&second), "{error}");
    }
    assert_eq!(keys_in(&cluster), 0);
    let new = builder.connect().await.expect("a new client");
    new.keyspace("default").put("k", "v").await.expect("it belongs to the new cluster");
}
