//! A node that can't be sure of an answer says so: in a sloppy scan, in a delete without a context, and about a keyspace that it does not know.

use std::sync::Arc;

use bytes::Bytes;
use quoral::proto::{
    self, batch_item, batch_status, cluster_client::ClusterClient, indexes_client::IndexesClient,
    kv_client::KvClient,
};
use quoral::types::policy::Conflicts;
use tonic::{Code, Status};

use crate::cas::stage::{self, Stage};
use crate::history::Space;
use crate::index::channel;

const CART: &str = "cart";
/// After this many milliseconds, all nodes know which others they can't reach.
const NOTICED_MS: u64 = 5_000;

/// Five nodes with a sloppy `siblings` keyspace.
struct Shop {
    stage: Stage,
    keyspace: String,
    homes: Vec<usize>,
    fallbacks: Vec<usize>,
}

impl Shop {
    fn new() -> Shop {
        let mut setup = stage::setup(1, 5, 3);
        let space = Space { conflicts: Conflicts::Siblings, sloppy: true, ..(*setup.spaces[1]).clone() };
        let keyspace = space.name.clone();
        setup.spaces[1] = Arc::new(space);
        let stage = Stage::new(setup);
        let homes = stage.homes(CART);
        let fallbacks = (0..5).filter(|node| !homes.contains(node)).collect();
        Shop { stage, keyspace, homes, fallbacks }
    }

    fn run<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        self.stage.operator.run(&mut self.stage.cluster, job)
    }

    fn stop(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.stage.cluster.crash(*node, 1, false);
        }
        self.stage.cluster.run_for(NOTICED_MS);
    }

    fn put(&mut self, node: usize, item: &'static str) {
        let keyspace = self.keyspace.clone();
        let put = proto::PutRequest { keyspace, key: CART.into(), sort: item.into(), ..Default::default() };
        self.run(async move { KvClient::new(channel(node)).put(put).await }).expect("a put");
    }

    fn get(&mut self, node: usize, item: &'static str) -> proto::GetResponse {
        let keyspace = self.keyspace.clone();
        let get = proto::GetRequest { keyspace, key: CART.into(), sort: item.into(), ..Default::default() };
        self.run(async move { KvClient::new(channel(node)).get(get).await }).expect("a get").into_inner()
    }

    fn delete_request(&self, item: &'static str, context: Bytes) -> proto::DeleteRequest {
        let keyspace = self.keyspace.clone();
        proto::DeleteRequest { keyspace, key: CART.into(), sort: item.into(), context, ..Default::default() }
    }

    /// Returns whether the answer has the flag `sloppy`.
    fn delete(&mut self, node: usize, item: &'static str, context: Bytes) -> bool {
        let delete = self.delete_request(item, context);
        self.run(async move { KvClient::new(channel(node)).delete(delete).await })
            .expect("a delete")
            .get_ref()
            .sloppy
    }

    fn scan_request(&self) -> proto::ScanRequest {
        proto::ScanRequest { keyspace: self.keyspace.clone(), key: CART.into(), ..Default::default() }
    }

    /// The items, and whether all pages have the flag `sloppy`. Each page is a call of its own, so the `limit` counts for each.
    fn scan(&mut self, node: usize, mut request: proto::ScanRequest) -> Result<(Vec<Bytes>, bool), Code> {
        let scan = async move {
            let mut items = Vec::new();
            let mut is_sloppy = true;
            loop {
                let mut pages = KvClient::new(channel(node)).scan(request.clone()).await?.into_inner();
                let page = pages.message().await?.expect("a page");
                items.extend(page.entries.into_iter().map(|entry| entry.sort));
                is_sloppy &= page.sloppy;
                if page.cursor.is_empty() {
                    return Ok((items, is_sloppy));
                }
                request.cursor = page.cursor;
            }
        };
        self.run(scan).map_err(|status: Status| status.code())
    }

    /// Scans through both fallbacks, in both directions, and with pages of several sizes.
    fn assert_cart(&mut self, items: &[&'static str], is_sloppy: bool) {
        for node in self.fallbacks.clone() {
            for (reverse, limit) in [(false, 0), (false, 1), (true, 0), (true, 2)] {
                let mut expected: Vec<Bytes> = items.iter().copied().map(Bytes::from).collect();
                if reverse {
                    expected.reverse();
                }
                let request = proto::ScanRequest { reverse, limit, ..self.scan_request() };
                assert_eq!(self.scan(node, request), Ok((expected, is_sloppy)), "{node} {reverse} {limit}");
            }
        }
    }
}

#[test]
fn a_sloppy_scan_of_one_key_merges_the_hints_of_fallbacks_and_says_so() {
    apart!();
    let mut shop = Shop::new();
    let homes = shop.homes.clone();
    let fallback = shop.fallbacks[0];
    for item in ["apples", "bread", "tea"] {
        shop.put(homes[0], item);
    }
    shop.delete(homes[0], "bread", Bytes::new());
    shop.assert_cart(&["apples", "tea"], false);

    // The last home replica would leave out its tombstone, which no fallback has.
    shop.stop(&homes[1..]);
    shop.assert_cart(&["apples", "tea"], true);

    shop.stop(&homes[..1]);
    shop.assert_cart(&[], true);
    for item in ["", "eggs", "milk", "milk\0", "salt"] {
        shop.put(fallback, item);
    }
    assert!(shop.delete(fallback, "salt", Bytes::new()));
    shop.assert_cart(&["", "eggs", "milk", "milk\0"], true);
    let with_prefix = proto::ScanRequest { prefix: "e".into(), ..shop.scan_request() };
    assert_eq!(shop.scan(fallback, with_prefix), Ok((vec!["eggs".into()], true)));
    let strict = proto::ScanRequest { sloppy: Some(false), ..shop.scan_request() };
    assert_eq!(shop.scan(fallback, strict), Err(Code::Unavailable));
    let whole = proto::ScanRequest { key: Bytes::new(), ..shop.scan_request() };
    assert_eq!(shop.scan(fallback, whole.clone()), Err(Code::Unavailable));
    assert_eq!(
        shop.scan(fallback, proto::ScanRequest { sloppy: Some(true), ..whole }),
        Err(Code::InvalidArgument)
    );

    shop.stage.cluster.heal();
    shop.stage.wait_out(Stage::unconnected).expect("the home replicas are back");
    shop.stage.wait_out(Stage::unequal).expect("the hints are delivered");
    shop.assert_cart(&["", "apples", "eggs", "milk", "milk\0", "tea"], false);
}

#[test]
fn a_delete_without_a_context_deletes_all_siblings_and_one_that_has_seen_nothing_spares_them() {
    apart!();
    let mut shop = Shop::new();
    for (node, item) in [(shop.homes[0], "milk"), (shop.fallbacks[0], "eggs")] {
        let nothing = shop.get(node, item).context;
        shop.put(node, item);
        shop.put(node, item);
        shop.delete(node, item, nothing);
        assert_eq!(shop.get(node, item).siblings.len(), 2);
        assert!(!shop.delete(node, item, Bytes::new()));
        assert!(!shop.get(node, item).found);

        shop.put(node, item);
        let request = Some(batch_item::Request::Delete(shop.delete_request(item, Bytes::new())));
        let batch = proto::BatchRequest { items: vec![proto::BatchItem { request }], ..Default::default() };
        shop.run(async move { KvClient::new(channel(node)).batch(batch).await }).expect("a batch");
        assert!(!shop.get(node, item).found);
    }
}

#[test]
fn a_put_with_the_context_of_a_repeated_delete_spares_what_came_in_between() {
    apart!();
    let mut shop = Shop::new();
    let node = shop.homes[0];
    let delete =
        proto::DeleteRequest { request_id: vec![7; 16].into(), ..shop.delete_request("milk", Bytes::new()) };
    let mut context = Bytes::new();
    for _ in 0..2 {
        shop.put(node, "milk");
        let delete = delete.clone();
        let answer = shop.run(async move { KvClient::new(channel(node)).delete(delete).await });
        context = answer.expect("a delete").into_inner().context;
    }
    let keyspace = shop.keyspace.clone();
    let put =
        proto::PutRequest { keyspace, key: CART.into(), sort: "milk".into(), context, ..Default::default() };
    shop.run(async move { KvClient::new(channel(node)).put(put).await }).expect("a put");
    assert_eq!(shop.get(node, "milk").siblings.len(), 2);
}

#[test]
fn a_lone_replica_takes_a_delete_with_a_w_of_one_and_a_needless_change_and_names_a_mistake() {
    apart!();
    let mut shop = Shop::new();
    let node = shop.homes[0];
    let plain = shop.delete_request("milk", Bytes::new());
    let is_delete_sloppy = |shop: &mut Shop| {
        let acks = Some(proto::delete_request::Acks::W(1));
        let delete = proto::DeleteRequest { acks, sloppy: Some(false), ..plain.clone() };
        let answer = shop.run(async move { KvClient::new(channel(node)).delete(delete).await });
        answer.expect("a delete").get_ref().sloppy
    };
    assert!(!is_delete_sloppy(&mut shop), "it reads from the keyspace's r while that is possible");
    shop.put(node, "milk");
    shop.stop(&Vec::from_iter((0..5).filter(|other| *other != node)));
    assert!(is_delete_sloppy(&mut shop));

    let update = proto::UpdateKeyspaceRequest {
        name: shop.keyspace.clone(),
        sloppy: Some(true),
        ..Default::default()
    };
    shop.run(async move { ClusterClient::new(channel(node)).update_keyspace(update).await })
        .expect("no change");

    let add =
        proto::AddRequest { keyspace: plain.keyspace, key: CART.into(), amount: 1, ..Default::default() };
    let answer = shop.run(async move { KvClient::new(channel(node)).add(add).await });
    assert_eq!(answer.expect_err("it needs a cas keyspace").code(), Code::InvalidArgument);
}

/// The codes with which a node answers several kinds of calls about a keyspace.
async fn codes(node: usize, name: &'static str) -> [Code; 8] {
    fn code<T>(answer: Result<T, Status>) -> Code {
        answer.map_or_else(|status| status.code(), |_| Code::Ok)
    }
    let mut kv = KvClient::new(channel(node));
    let mut cluster = ClusterClient::new(channel(node));
    let get = proto::GetRequest { keyspace: name.into(), key: CART.into(), ..Default::default() };
    let put = proto::PutRequest { keyspace: name.into(), key: CART.into(), ..Default::default() };
    let scan = proto::ScanRequest { keyspace: name.into(), ..Default::default() };
    let items = vec![proto::BatchItem { request: Some(batch_item::Request::Get(get.clone())) }];
    let batch = kv.batch(proto::BatchRequest { items, ..Default::default() }).await.expect("a batch");
    let of_item = match &batch.get_ref().statuses[0].outcome {
        Some(batch_status::Outcome::Error(error)) => Code::from_i32(error.code.cast_signed()),
        _ => Code::Ok,
    };
    let keys = vec![proto::TransactKey { key: CART.into(), ..Default::default() }];
    let transaction = proto::TransactGetRequest { keyspace: name.into(), keys, ..Default::default() };
    let indexes = proto::ListIndexesRequest { keyspace: name.into(), ..Default::default() };
    let explain = proto::ExplainRequest { keyspace: name.into(), key: CART.into(), ..Default::default() };
    let update = proto::UpdateKeyspaceRequest { name: name.into(), r: Some(3), ..Default::default() };
    [
        of_item,
        code(kv.get(get).await),
        code(kv.put(put).await),
        code(kv.scan(scan).await),
        code(kv.transact_get(transaction).await),
        code(IndexesClient::new(channel(node)).list_indexes(indexes).await),
        code(cluster.explain(explain).await),
        code(cluster.update_keyspace(update).await),
    ]
}

#[test]
fn only_a_node_that_has_heard_a_majority_says_that_there_is_no_such_keyspace() {
    apart!();
    let Stage { operator, mut cluster, .. } = Stage::new(stage::setup(1, 3, 3));
    assert_eq!(operator.run(&mut cluster, codes(2, "copy")), [Code::NotFound; 8]);

    // At first the node still believes in its links, as it does after a pause.
    cluster.cut_off(2);
    assert_eq!(operator.run(&mut cluster, codes(2, "copy")), [Code::Unavailable; 8]);
    cluster.run_for(NOTICED_MS);
    assert_eq!(operator.run(&mut cluster, codes(2, "copy")), [Code::Unavailable; 8]);
    assert_eq!(operator.run(&mut cluster, codes(0, "copy")), [Code::NotFound; 8]);
}
