//! What a user with a few rights can reach, how a login ends, and what the audit log says about it.

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, batch_item, batch_status, session_request, session_response};
use quoral::storage::schema;
use quoral::types::key::{Key, Position};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use super::{Dialer, Secured, WITHIN};
use crate::client::{assert_refused, get, put, values};
use crate::cluster::said;

#[tokio::test]
async fn top_shows_only_the_keys_that_its_caller_may_read() {
    let secured = Secured::made(1).start_with("");
    secured.admin("keyspace create prices");
    secured.admin("put eu/dropped value --keyspace prices");
    secured.admin("keyspace drop prices --yes");
    secured.admin("keyspace create prices");
    for (user, readable) in [
        ("add watcher --monitor --write default", &[][..]),
        ("add shop --monitor --read default:eu/ --read prices", &["eu/1", "eu/sort"]),
        ("add boss --admin", &["eu/1", "eu/sort", "us/1", "us/sort"]),
    ] {
        let user = secured.user(&secured.token(user));
        secured.admin("put eu/1 value --sort eu/sort");
        secured.admin("put us/1 value --sort us/sort");
        let mut cluster = ClusterClient::new(user.channel(secured.node().client));
        let top = cluster.top(proto::TopRequest {}).await.expect("a monitor").into_inner();
        let text = format!("{top:?}");
        for key in ["eu/1", "eu/sort", "us/1", "us/sort", "eu/dropped"] {
            assert_eq!(text.contains(key), readable.contains(&key), "{key}: {text}");
        }
        assert_eq!(top.keys.len(), 2, "{text}");
        assert!(top.keys.iter().all(|row| row.key_hidden == row.key.is_empty()), "{text}");
    }
}

#[tokio::test]
async fn a_history_needs_the_right_for_all_its_keys_at_each_call() {
    let secured = Secured::made(1).start_with("[http]\napi = true");
    secured.admin("keyspace create shop --conflicts cas --history");
    secured.admin("put eu/1 private --keyspace shop");
    let [prefix, whole, all] = ["add prefix --read shop:eu/", "add whole --read shop", "add all --read *"]
        .map(|user| secured.user(&secured.token(user)));
    let status =
        async |user: &Dialer, path: &str| user.page(secured.node().http, path).await[9..12].to_owned();
    let printed = secured.admin("history show shop --from now --cursors");
    let cursor = printed.split_whitespace().last().expect("a cursor");
    let paths = ["/v1/shop:history?key=eu/1".to_owned(), format!("/v1/shop:history?cursor={cursor}")];
    for path in &paths {
        assert_eq!([status(&prefix, path).await, status(&whole, path).await], ["403", "200"], "{path}");
    }
    for path in ["/v1/default:history", "/v1/absent:history"] {
        assert_eq!(status(&whole, path).await, "403", "{path} shows whether it exists");
    }

    // A new keyspace of that name may belong to others.
    secured.admin("keyspace drop shop --yes");
    secured.admin("keyspace create shop");
    secured.admin("user grant whole --read shop");
    let [by_name, by_cursor] = &paths;
    assert_eq!([status(&whole, by_cursor).await, status(&all, by_cursor).await], ["403", "200"]);
    assert_eq!(
        [status(&whole, by_name).await, status(&all, by_name).await],
        ["400", "400"],
        "it has no history"
    );
}

#[tokio::test]
async fn nothing_outside_the_granted_prefix_can_be_reached() {
    let secured = Secured::made(1).start_with("");
    let at = secured.node().client;
    secured.admin("keyspace create prices");
    let shop = secured.user(&secured.token("add shop --read default:eu/ --write default:eu/"));
    let mut kv = KvClient::new(shop.channel(at));
    let mut admin = KvClient::new(secured.showing(secured.read("cluster.key")).channel(at));
    // A key before the prefix, in the same one of the 32 partitions.
    let partition = |key: &str| Position::of("default", key.as_bytes()).0 >> 59;
    let foreign =
        (0..).map(|n| format!("as/{n}")).find(|key| partition(key) == partition("eu/1")).expect("a key");
    admin.put(put(&*foreign, "private")).await.expect("an administrator");
    for sort in ["a", "b"] {
        kv.put(proto::PutRequest { sort: sort.into(), ..put("eu/1", "own") }).await.expect("its own key");
    }

    let refused = kv.put(put(&*foreign, "changed")).await.expect_err("outside");
    assert_refused(&refused, Code::PermissionDenied, &["\"shop\"", "`write`", "\"default\""]);
    let mut in_keyspace = async |name: &str| {
        let refused =
            kv.get(proto::GetRequest { keyspace: name.into(), ..get("eu/1") }).await.expect_err("outside");
        (refused.code(), refused.message().replace(name, ""))
    };
    assert_eq!(in_keyspace("prices").await, in_keyspace("absent").await, "the error shows whether it exists");

    let items = [
        batch_item::Request::Put(put("eu/2", "own")),
        batch_item::Request::Put(put(&*foreign, "changed")),
        batch_item::Request::Get(get(&*foreign)),
    ];
    let items = items.map(|request| proto::BatchItem { request: Some(request) }).into();
    let statuses = kv
        .batch(proto::BatchRequest { items, ..Default::default() })
        .await
        .expect("a batch")
        .into_inner()
        .statuses;
    let code = |status: proto::BatchStatus| match status.outcome {
        Some(batch_status::Outcome::Error(error)) => Code::from_i32(error.code.cast_signed()),
        _ => Code::Ok,
    };
    assert_eq!(
        Vec::from_iter(statuses.into_iter().map(code)),
        [Code::Ok, Code::PermissionDenied, Code::PermissionDenied]
    );

    let everything = kv.scan(proto::ScanRequest::default()).await.expect_err("more than the prefix");
    assert_refused(&everything, Code::PermissionDenied, &["all keys"]);
    let scan = proto::ScanRequest { key: "eu/1".into(), limit: 1, ..Default::default() };
    let page = kv.scan(scan.clone()).await.expect("a scan").into_inner().message().await.expect("a page");
    let cursor = page.expect("a page").cursor;
    let after = schema::record_suffix(&Key::new("eu/1", "a").expect("a key"));
    let head =
        cursor.strip_suffix(&[&[after.len() as u8], &after[..]].concat()[..]).expect("it ends with the key");
    let forged = kv.scan(proto::ScanRequest { cursor: [head, &[0]].concat().into(), ..scan.clone() }).await;
    assert_refused(
        &forged.expect_err("it begins before the key"),
        Code::InvalidArgument,
        &["outside the scan"],
    );
    kv.scan(proto::ScanRequest { cursor, ..scan }).await.expect("its own cursor");
    assert_eq!(values(admin.get(get(&*foreign)).await.expect("a get").get_ref()), ["private"]);

    // The request ids of two callers don't meet, and each one's own are still recognized.
    let named =
        |key: &str, value: &str| proto::PutRequest { request_id: vec![7; 16].into(), ..put(key, value) };
    admin.put(named(&foreign, "private")).await.expect("a new id");
    let first = kv.put(named("eu/3", "own")).await.expect("a new id for this user").into_inner();
    assert_eq!(kv.put(named("eu/3", "own")).await.expect("a repeat").into_inner().stamp, first.stamp);

    let mut cluster = ClusterClient::new(shop.channel(at));
    let keyspaces =
        cluster.list_keyspaces(proto::ListKeyspacesRequest {}).await.expect("a list").into_inner().keyspaces;
    assert_eq!(Vec::from_iter(keyspaces.iter().map(|keyspace| &keyspace.name)), ["default"]);
    let status = cluster.status(proto::StatusRequest {}).await.expect("a status").into_inner();
    let (node_id, client_address) = (secured.node().id.clone(), at.to_string());
    let routing = proto::NodeStatus { node_id, client_address, state: "alive".into(), ..Default::default() };
    assert_eq!((status.routing_only, status.nodes, status.keyspaces), (true, vec![routing], vec![]));

    secured.admin("user grant shop --read prices");
    let price = proto::GetRequest { keyspace: "prices".into(), ..get("milk") };
    kv.get(price.clone()).await.expect("granted, on the same connection");
    secured.admin("keyspace update prices --audit writes");
    admin.get(price.clone()).await.expect("not audited");
    admin
        .put(proto::PutRequest { keyspace: "prices".into(), ..put("milk\n", "a value") })
        .await
        .expect("audited");
    secured.admin("keyspace drop prices --yes");
    secured.admin("keyspace create prices");
    assert_eq!(kv.get(price).await.expect_err("another keyspace").code(), Code::PermissionDenied);

    assert_eq!(secured.audited(&["drop keyspace", "prices", "cluster key", "\"ok\""]).len(), 1);
    assert_eq!(secured.audited(&["change user", "shop: gets read prices"]).len(), 1);
    assert_eq!(
        secured.audited(&["\"shop\"", "\"put\"", "refused", "127.0.0.1:"]).len(),
        1,
        "the second one is counted"
    );
    let [line] = &secured.audited(&["\"key\":"])[..] else { panic!("{}", secured.read("n1/audit")) };
    assert_eq!([&line["what"], &line["key"], &line["outcome"]], ["put", "milk\\n", "ok"]);
    assert!(!secured.read("n1/audit").contains("a value"));
}

#[tokio::test]
async fn a_stream_ends_when_its_token_is_revoked_or_expires() {
    let mut secured = Secured::made(3).start_with("");
    let token = secured.token("add shop --write default:eu/");
    let open = async |secured: &Secured, token: &str| {
        let (send, requests) = mpsc::channel(2);
        let mut kv = KvClient::new(secured.user(token).channel(secured.cluster.nodes[1].client));
        (send, kv.session(ReceiverStream::new(requests)).await.map(tonic::Response::into_inner))
    };
    let (send, answers) = open(&secured, &token).await;
    let mut answers = answers.expect("a valid token");
    for (key, is_allowed) in [("eu/1", true), ("us/1", false)] {
        let request = Some(session_request::Request::Put(put(key, "v")));
        send.send(proto::SessionRequest { id: 1, request }).await.expect("it is open");
        let outcome = answers.message().await.expect("an answer").and_then(|answer| answer.outcome);
        assert_eq!(matches!(outcome, Some(session_response::Outcome::Put(_))), is_allowed, "{outcome:?}");
    }

    // On a busy machine the token may expire before the stream is open.
    let (_send, brief) = open(&secured, &secured.token("token add shop --expires 2s")).await;
    let end = match brief {
        Ok(mut answers) => tokio::time::timeout(WITHIN, answers.message()).await.expect("in time").err(),
        Err(refusal) => Some(refusal),
    };
    assert_refused(&end.expect("an error"), Code::Unauthenticated, &["\"shop\" has expired"]);

    secured.cluster.nodes[2].kill();
    // The repeat must not say that there is no such token, while n3 would accept it.
    for _ in 0..2 {
        let revoked = secured.try_admin(&format!("user token revoke shop {}", &token[4..12]));
        assert!(revoked.status.code() == Some(6) && said(&revoked).contains("n3"), "{}", said(&revoked));
    }
    assert_eq!(secured.try_admin("user token revoke shop 00000000").status.code(), Some(3));
    let end = tokio::time::timeout(WITHIN, answers.message()).await.expect("in time");
    assert_refused(&end.expect_err("revoked"), Code::Unauthenticated, &["revoked"]);
    assert_eq!(open(&secured, &token).await.1.err().map(|status| status.code()), Some(Code::Unauthenticated));
}

#[tokio::test]
async fn a_write_that_tells_what_is_there_needs_both_rights() {
    use crate::cas::{add, put_if};
    let secured = Secured::made(1).start_with("");
    secured.admin("keyspace create cas --conflicts cas");
    let shop = secured.user(&secured.token("add shop --read cas:r --write cas:w --write cas:rw"));
    let mut kv = KvClient::new(shop.channel(secured.node().client));
    for (key, lacking) in [("r", "`write`"), ("w", "`read`")] {
        let create = put_if(key, "1", proto::precondition::Kind::Absent(true));
        assert_refused(&kv.put_if(create).await.expect_err(key), Code::PermissionDenied, &[lacking]);
        assert_refused(&kv.add(add(key, 1)).await.expect_err(key), Code::PermissionDenied, &[lacking]);
    }
    assert!(kv.add(add("rw", 1)).await.expect("both rights").into_inner().applied);
    kv.put(proto::PutRequest { keyspace: "cas".into(), ..put("w", "1") }).await.expect("it tells nothing");
}

/// The guard replaces a user's request id by a hash, which no longer shows that a library has made it.
#[tokio::test]
async fn a_users_delete_with_an_empty_context_and_a_timed_id_deletes_nothing() {
    let secured = Secured::made(1).start_with("");
    secured.admin("keyspace create carts --conflicts siblings");
    let shop = secured.user(&secured.token("add shop --read carts --write carts"));
    let mut kv = KvClient::new(shop.channel(secured.node().client));
    kv.put(proto::PutRequest { keyspace: "carts".into(), ..put("ada", "tea") }).await.expect("a put");
    let now_ms = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_millis() as u64;
    let timed = [&[0x51, 0xC5][..], &now_ms.to_be_bytes()[2..], &[7; 8]].concat();
    for (request_id, left) in [(timed, 1), (Vec::new(), 0)] {
        let (keyspace, key) = ("carts".into(), "ada".into());
        let delete =
            proto::DeleteRequest { keyspace, key, request_id: request_id.into(), ..Default::default() };
        kv.delete(delete).await.expect("a delete");
        let found =
            kv.get(proto::GetRequest { keyspace: "carts".into(), ..get("ada") }).await.expect("a get");
        assert_eq!(found.into_inner().siblings.len(), left);
    }
}

#[tokio::test]
async fn a_transaction_that_lacks_a_right_for_one_key_changes_nothing() {
    use proto::transact_action::Kind;
    let secured = Secured::made(1).start_with("");
    secured.admin("keyspace create shop --conflicts cas");
    let token = secured.token("add clerk --read shop:own --write shop:own --read shop:r --write shop:w");
    let mut kv = KvClient::new(secured.user(&token).channel(secured.node().client));
    let action = |key: &'static str, kind: &Kind, has_condition: bool| {
        let absent = proto::Precondition { kind: Some(proto::precondition::Kind::Absent(true)) };
        let condition = has_condition.then_some(absent);
        proto::TransactAction { key: key.into(), kind: Some(kind.clone()), condition, ..Default::default() }
    };
    let add = Kind::Add(proto::TransactAdd { amount: 1, ..Default::default() });
    let delete = Kind::Delete(proto::TransactDelete {});
    let check = Kind::Check(proto::TransactCheck {});
    for (second, missing_right) in [
        (action("r", &delete, false), Some("`write`")),
        (action("w", &delete, true), Some("`read`")),
        (action("w", &add, false), Some("`read`")),
        (action("w", &check, true), Some("`read`")),
        (action("r", &check, true), None),
        (action("w", &delete, false), None),
    ] {
        let actions = vec![action("own", &add, false), second];
        let answer = kv
            .transact(proto::TransactRequest { keyspace: "shop".into(), actions, ..Default::default() })
            .await;
        match missing_right {
            Some(right) => assert_refused(&answer.expect_err(right), Code::PermissionDenied, &[right]),
            None => assert!(answer.expect("allowed").into_inner().applied),
        }
    }
    assert_eq!(secured.admin("get own --keyspace shop"), "2");
    let keys = ["own", "w"].map(|key| proto::TransactKey { key: key.into(), ..Default::default() }).into();
    let read =
        kv.transact_get(proto::TransactGetRequest { keyspace: "shop".into(), keys, timeout_ms: 0 }).await;
    assert_refused(
        &read.expect_err("one key is not readable"),
        Code::PermissionDenied,
        &["`read`", "key \"w\""],
    );
}
