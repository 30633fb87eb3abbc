//! The bytes of a connection without a login, to a node that requires one.
//!
//! The first byte chooses the port, and whether the others come from the network or from inside a TLS connection. A fuzzer
//! can't finish a handshake, so the second way begins after it. Parts follow, with a pause after each.

use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use quoral::api::Guarded;
use quoral::api::guard::Guard;
use quoral::frontend::admission::CallAdmission;
use quoral::frontend::grpc::call::Call;
use quoral::frontend::grpc::direct::{DirectAnswer, DirectCall, DirectCalls};
use quoral::frontend::grpc::goaway::GoAway;
use quoral::frontend::grpc::http2::{self, KeepAlive, Services};
use quoral::frontend::grpc::{malformed, server};
use quoral::frontend::http::health::{self, HttpState, Reader};
use quoral::frontend::http::routes::HttpRoutes;
use quoral::frontend::http::server as http_server;
use quoral::net::transport::Connection;
use quoral::ring::access::{Access, Right, Token, TokenHash};
use quoral::ring::layout::{ClusterMap, Member};
use quoral::ring::partition::Partitions;
use quoral::security::login::{Credential, Mode, Transport};
use quoral::telemetry::process::Port;
use quoral::types::ids::{NodeId, TokenId};
use quoral::types::limits::LOGIN_WITHIN;
use quoral::types::time::{WallMs, WallRange};
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio::sync::{mpsc, watch};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic_health::server::HealthReporter;
use tower::ServiceExt as _;

use super::checks::NOW;
use super::parts::Parts;
use super::secure::{PORTS, STRANGER, TLS, block_on};

const PAUSE: Duration = Duration::from_millis(700);
/// The time for the TLS handshake, the time for the login, and the time to leave. A real port counts the first two as one.
const CLOSED_WITHIN: Duration = LOGIN_WITHIN.saturating_mul(2).saturating_add(Duration::from_secs(2));
/// Pings come too late to be the reason why a stranger's connection is closed.
const ALIVE: KeepAlive = KeepAlive { interval: CLOSED_WITHIN.saturating_mul(2), timeout: CLOSED_WITHIN };

/// A map with an administrator. No token is known to have this hash.
static MAP: LazyLock<Arc<ClusterMap>> = LazyLock::new(|| {
    let member = Member {
        id: NodeId(1),
        name: "n1".into(),
        zone: "z1".into(),
        weight: 100,
        address: "n1:7401".into(),
    };
    let map = ClusterMap::bootstrap("fuzz", Partitions::new(16).expect("a power of two"), vec![member]);
    let token = Token { id: TokenId(1), user: "root".into(), created: WallMs(1), expires: None };
    let access = Access {
        users: [("root".into(), [Right::Admin].into())].into(),
        tokens: [(TokenHash([7; 32]), token)].into(),
        ..Access::default()
    };
    Arc::new(ClusterMap { access: Arc::new(access), ..map.expect("valid") })
});

/// Stands for all handlers, and notes which ones were reached.
#[derive(Clone)]
struct Handlers {
    guard: Arc<Guard>,
    reached: Arc<Mutex<Vec<String>>>,
}

impl Handlers {
    fn note(&self, handler: &str) {
        self.reached.lock().expect("no panic while it is held").push(handler.into());
    }
}

impl DirectCalls for Handlers {
    async fn run(&self, _: &Call, _: DirectCall) -> Result<DirectAnswer, Status> {
        self.note("a direct call");
        Err(Status::not_found("there are no records"))
    }
}

impl Guarded for Handlers {
    fn guard(&self) -> &Guard {
        &self.guard
    }
}

impl HttpState for Handlers {
    fn ready(&self, _: Reader) -> Result<String, String> {
        self.note("/readyz");
        Ok("ready".into())
    }

    fn metrics(&self) -> String {
        self.note("/metrics");
        String::new()
    }
}

/// No handler but the health checks is reached, and the ports for clients and nodes close the connection in time.
pub fn run(data: &[u8]) {
    for handler in reached(data, Mode::Required) {
        let is_health = handler == "/readyz" || handler.starts_with("/grpc.health.v1.Health/");
        assert!(is_health, "a stranger has reached {handler}");
    }
}

/// The handlers that an input reaches if logins are checked in this mode.
pub fn reached(data: &[u8], mode: Mode) -> Vec<String> {
    let guard = Guard {
        mode,
        map: watch::channel(MAP.clone()).1,
        now: Box::new(|| WallRange::exact(NOW)),
        may_be_behind: Box::new(|| false),
        audit: Arc::default(),
    };
    let handlers = Handlers { guard: Arc::new(guard), reached: Arc::default() };
    let mut parts = Parts(data);
    let way = usize::from(parts.byte()) % 5;
    let port = PORTS[way % 3];
    let is_closed = block_on(async {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(serve(port, way >= 3, Connection::new(far, STRANGER), handlers.clone()));
        tokio::time::timeout(CLOSED_WITHIN, talk(near, parts)).await.is_ok()
    });
    // The HTTP port keeps a connection until it needs the permit.
    assert!(is_closed || port == Port::Http || mode != Mode::Required, "a stranger stays connected");
    handlers.reached.lock().expect("no panic while it is held").clone()
}

/// Sends the parts, and returns when the node has closed the connection.
async fn talk(stream: DuplexStream, mut parts: Parts<'_>) {
    let (mut answers, mut requests) = tokio::io::split(stream);
    let send = async {
        while !parts.0.is_empty() && requests.write_all(parts.part()).await.is_ok() {
            tokio::time::sleep(PAUSE).await;
        }
        std::future::pending().await
    };
    let mut nowhere = tokio::io::sink();
    tokio::select! {
        biased;
        () = send => {}
        _ = tokio::io::copy(&mut answers, &mut nowhere) => {}
    }
}

async fn serve(port: Port, is_decrypted: bool, mut connection: Connection, handlers: Handlers) {
    if is_decrypted {
        connection.caller.transport = Transport::Tls;
    } else {
        let Some(accepted) = TLS.accept(port, connection).await else { return };
        connection = accepted;
    }
    assert_eq!(connection.caller.credential, Credential::None);
    match port {
        Port::Redis | Port::Dynamodb => unreachable!("it has a target of its own"),
        Port::Peer => panic!("the peer port has accepted a stranger"),
        Port::Http => {
            let (accepted, connections) = mpsc::channel(1);
            accepted.send(connection).await.expect("there is room");
            http_server::serve(
                connections,
                Arc::new(HttpRoutes { pages: health::router(Arc::new(handlers)), api: None }),
                GoAway::default(),
            )
            .await;
        }
        Port::Client => {
            let (direct, guard) = (handlers.clone(), handlers.guard.clone());
            let note = move |request: Request<Body>| {
                handlers.note(request.uri().path());
                request
            };
            let all = server::health(&HealthReporter::new()).map_request(note);
            let all = tower::util::MapResponse::new(all, malformed::as_invalid);
            let services = Services { all, direct, check: Box::new(|_| Ok(())), guard };
            let admission = Arc::new(CallAdmission::new(16, 1 << 20));
            http2::serve(tokio_stream::iter([connection]), services, admission, ALIVE, GoAway::default())
                .await;
        }
    }
}
