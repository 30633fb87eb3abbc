//! Rights and tokens during a partition. The nodes require logins, but have no key, because TLS would make runs differ.

use std::sync::Arc;
use std::time::Duration;

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::users_client::UsersClient;
use quoral::proto::{self, get_request, put_request, session_request, session_response};
use quoral::ring::access::{Access, Right, Scope, Token};
use quoral::ring::layout::ClusterMap;
use quoral::rpc::link;
use quoral::security::login::Mode;
use quoral::security::token::Secret;
use quoral::storage::schema;
use quoral::types::ids::TokenId;
use quoral::types::time::WallMs;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};

use crate::check::state::holding;
use crate::cluster::{Cluster, Setup, Weather};
use crate::net::SimNetwork;

/// The ids of the two tokens.
const ROOT: u8 = 1;
const SHOP: u8 = 2;
/// An answer that needs no other node takes at most this long.
const AT_ONCE: Duration = Duration::from_millis(50);

pub fn secret(id: u8) -> Secret {
    Secret::new(TokenId(id.into()), [id; 32])
}

/// `root` is an administrator. `shop` may read and write the keys of `default` that begin with `eu/`.
fn users(map: &ClusterMap) -> Access {
    let scope = Scope { keyspace: Some(map.keyspaces[0].id), prefix: "eu/".into() };
    let shop = [Right::Read(scope.clone()), Right::Write(scope)];
    let token = |(id, user): (u8, &str)| {
        (secret(id).hash(), Token { id: secret(id).id, user: user.into(), created: WallMs(0), expires: None })
    };
    Access {
        users: [("root".into(), [Right::Admin].into()), ("shop".into(), shop.into())].into(),
        tokens: [(ROOT, "root"), (SHOP, "shop")].map(token).into(),
        ..Access::default()
    }
}

pub fn by<M>(token: u8, message: M) -> Request<M> {
    let mut request = Request::new(message);
    let header = format!("Bearer {}", secret(token).reveal());
    request.metadata_mut().insert("authorization", header.parse().expect("ASCII"));
    request
}

fn channel(node: &str) -> Channel {
    link::channel(Arc::new(SimNetwork::default()), &format!("{node}:7400")).expect("a valid address")
}

/// One acknowledgement is enough, so that a node that is cut off can succeed.
fn write(key: &'static str) -> proto::PutRequest {
    let acks = Some(put_request::Acks::W(1));
    proto::PutRequest { key: key.into(), value: "milk".into(), acks, ..Default::default() }
}

async fn put(node: &str, token: u8, key: &'static str) -> Code {
    let answer = KvClient::new(channel(node)).put(by(token, write(key))).await;
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

async fn get(node: &str, key: &'static str) -> Code {
    let answers = Some(get_request::Answers::R(1));
    let request = proto::GetRequest { key: key.into(), answers, ..Default::default() };
    let answer = KvClient::new(channel(node)).get(by(SHOP, request)).await;
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// An open stream of `shop`.
struct Session {
    requests: mpsc::Sender<proto::SessionRequest>,
    answers: Streaming<proto::SessionResponse>,
}

impl Session {
    async fn open(node: &str) -> Session {
        let (requests, stream) = mpsc::channel(1);
        let answers = KvClient::new(channel(node)).session(by(SHOP, ReceiverStream::new(stream))).await;
        Session { requests, answers: answers.expect("a stream").into_inner() }
    }

    async fn put(&mut self, key: &'static str) -> Code {
        let request = Some(session_request::Request::Put(write(key)));
        self.requests.send(proto::SessionRequest { id: 1, request }).await.expect("it is open");
        match self.answers.message().await.expect("it is open").and_then(|answer| answer.outcome) {
            Some(session_response::Outcome::Put(_)) => Code::Ok,
            Some(session_response::Outcome::Error(error)) => Code::from_i32(error.code.cast_signed()),
            other => panic!("not the answer to a put: {other:?}"),
        }
    }

    /// The stream ends although no request is sent.
    async fn assert_ends(mut self, within: Duration) {
        let end = timeout(within, self.answers.message()).await.expect("the stream ends in time");
        assert_eq!(end.map_err(|status| status.code()), Err(Code::Unauthenticated));
    }
}

/// The lines in which `status` names the nodes that still accept a revoked token.
async fn revocation_notes() -> Vec<String> {
    let status = ClusterClient::new(channel("n2")).status(by(ROOT, proto::StatusRequest {})).await;
    let notes = status.expect("an answer").into_inner().security_notes;
    notes.into_iter().filter(|note| note.contains("revoked")).collect()
}

async fn work_and_revoke() {
    for node in ["n1", "n2", "n3"] {
        assert_eq!([put(node, SHOP, "eu/1").await, get(node, "eu/1").await], [Code::Ok; 2]);
        assert_eq!([put(node, SHOP, "us/1").await, get(node, "us/1").await], [Code::PermissionDenied; 2]);
        assert_eq!(put(node, SHOP + 1, "eu/unknown-token").await, Code::Unauthenticated);
    }
    let (mut in_majority, mut cut_off) = (Session::open("n2").await, Session::open("n3").await);
    assert_eq!(in_majority.put("eu").await, Code::PermissionDenied);
    assert_eq!(in_majority.put("eu/2").await, Code::Ok);

    turmoil::partition("n3", "n1");
    turmoil::partition("n3", "n2");
    let revoke = proto::RevokeTokenRequest { name: "shop".into(), token_id: secret(SHOP).id.to_string() };
    let revoked = UsersClient::new(channel("n1")).revoke_token(by(ROOT, revoke)).await;
    assert_eq!(revoked.expect("a majority decides").into_inner().nodes_behind, ["n3"]);
    in_majority.assert_ends(AT_ONCE).await;
    for node in ["n1", "n2"] {
        assert_eq!(put(node, SHOP, "eu/revoked").await, Code::Unauthenticated);
    }
    assert_eq!([cut_off.put("eu/cut-off").await, get("n3", "eu/cut-off").await], [Code::Ok; 2]);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(cut_off.put("us/cut-off").await, Code::Unavailable, "n3 can't rule out a new right");
    assert!(matches!(&revocation_notes().await[..], [note] if note.contains("accepted by n3.")));

    turmoil::repair("n3", "n1");
    turmoil::repair("n3", "n2");
    cut_off.assert_ends(Duration::from_secs(10)).await;
    assert_eq!(put("n3", SHOP, "eu/healed").await, Code::Unauthenticated);
    assert_eq!(put("n3", ROOT, "us/root").await, Code::Ok);
    let noticed = async {
        while !revocation_notes().await.is_empty() {
            sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(Duration::from_secs(10), noticed).await.expect("`status` stops naming n3");
}

#[test]
fn a_revoked_token_ends_at_once_in_the_majority_and_elsewhere_after_the_heal() {
    apart!();
    for seed in crate::seeds().unwrap_or(0..2) {
        println!("seed {seed}");
        let weather = Weather { latency_min: 1, latency_max: 10, random_order: true, tick_ms: 1 };
        let setup = Setup { mode: Mode::Required, ..Setup::plain(seed, &[0; 3], weather) };
        let mut cluster = Cluster::with_access(setup, users);
        cluster.until_ready(10_000);
        cluster.client("shop", work_and_revoke());
        cluster.run_clients();
        let key = |stored: Vec<u8>| {
            let (.., key) = schema::split_record_key(&stored).expect("the key of a record");
            key.partition_key().escape_ascii().to_string()
        };
        let keys = |cluster: &Cluster| -> Vec<_> {
            let all = cluster.hosts.iter().map(|host| holding(&*host.storage).into_keys().map(key));
            all.map(std::collections::BTreeSet::from_iter).collect()
        };
        // A refused write in a hint would reach a replica together with the accepted ones.
        let accepted = ["eu/1", "eu/2", "eu/cut-off", "us/root"].map(String::from);
        let until = cluster.now_ms() + 20_000;
        while cluster.hints() > 0 || keys(&cluster) != vec![accepted.clone().into(); 3] {
            assert!(cluster.now_ms() < until, "the nodes have {:?}", keys(&cluster));
            cluster.run_for(100);
        }
        assert!(cluster.seen_wrong.is_empty(), "{:?}", cluster.seen_wrong);
    }
}
