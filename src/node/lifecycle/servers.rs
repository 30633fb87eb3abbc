//! The servers of a node: gRPC for clients and operators, gRPC for other nodes, HTTP, and the protocols of Redis and DynamoDB.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use tower::util::MapResponse;

use super::error::StartError;
use super::readiness::{HAS_LINKS, Ready};
use crate::frontend::admission::CallAdmission;
use crate::frontend::grpc::goaway::GoAway;
use crate::frontend::grpc::http2::{self, KeepAlive, Services};
use crate::frontend::grpc::identity;
use crate::frontend::grpc::kv::KvService;
use crate::frontend::grpc::{malformed, server};
use crate::frontend::http::kv::KvApi;
use crate::frontend::http::origin::OwnHosts;
use crate::frontend::redis::creator::KeyspaceCreator;
use crate::frontend::{dynamodb, http, redis};
use crate::net::connections::BoundedListener;
use crate::net::tls::Tls;
use crate::node::config::{Config, RedisConfig};
use crate::node::host::env::Env;
use crate::node::host::files::{self, Shares};
use crate::node::host::tasks::Tasks;
use crate::node::service::clients::NodeService;
use crate::node::service::peers::Peers;
use crate::ring::layout::ClusterMap;
use crate::rpc::{link, service};
use crate::security::login::Mode;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::process::Port;
use crate::types::limits::TIMEOUT_MAX;

/// With `http.api`, one of this many connections for clients belongs to the HTTP port.
const HTTP_API_PART: usize = 5;
/// The same for `redis.listen`. Most Redis clients open a connection for each request in flight.
const REDIS_PART: usize = 2;
/// The same for `dynamodb.listen`, of the connections that these two leave.
const DYNAMODB_PART: usize = 2;

/// The ports of a node. They are bound before anything else is done.
pub struct Ports {
    client: BoundedListener,
    peer: BoundedListener,
    http: BoundedListener,
    tls: Option<Arc<Tls>>,
    hosts: OwnHosts,
    /// How many connections of the HTTP port may read and write keys. It is 0 without `http.api`.
    api_permits: usize,
    redis: Option<(BoundedListener, RedisConfig)>,
    dynamodb: Option<(BoundedListener, dynamodb::PortSettings)>,
}

/// Which of the optional interfaces get a part of the connections for clients.
#[derive(Clone, Copy)]
struct Interfaces {
    has_http_api: bool,
    has_redis: bool,
    has_dynamodb: bool,
}

impl Interfaces {
    fn api_permits(self, shares: Shares) -> usize {
        if self.has_http_api { shares.client / HTTP_API_PART } else { 0 }
    }

    fn permits(self, shares: Shares, port: Port) -> usize {
        let redis = if self.has_redis { shares.client / REDIS_PART } else { 0 };
        let others = shares.client - self.api_permits(shares) - redis;
        let dynamodb = if self.has_dynamodb { others / DYNAMODB_PART } else { 0 };
        match port {
            Port::Client => others - dynamodb,
            Port::Peer => shares.peer,
            Port::Http => shares.http + self.api_permits(shares),
            Port::Redis => redis,
            Port::Dynamodb => dynamodb,
        }
    }
}

/// Binds the ports. Their limits follow the cluster map.
pub async fn bind(
    env: &Env,
    config: &Config,
    maps: watch::Receiver<Arc<ClusterMap>>,
    metrics: &Metrics,
) -> Result<Ports, StartError> {
    let files = env.files;
    files::check(files, maps.borrow().layout.members.len())?;
    let shares = move || {
        let map = maps.borrow();
        // A node that waits for its join asks for the map again and again.
        files::divide(files, map.layout.members.len() + map.plans.newcomers().count())
    };
    let first_shares = shares();
    let interfaces = Interfaces {
        has_http_api: config.http.api,
        has_redis: config.redis.listen.is_some(),
        has_dynamodb: config.dynamodb.listen.is_some(),
    };
    let listen = async |field: &'static str, at: SocketAddr, port: Port| {
        let bound = env.network.listen(at).await;
        let bound = bound.map_err(|error| StartError::Port { field, at, error: error.to_string() })?;
        let shares = shares.clone();
        // The HTTP API keeps its first permits. If its port shrank, it could take the connections of the health checks.
        let limit =
            move || interfaces.permits(if port == Port::Http { first_shares } else { shares() }, port);
        Ok::<_, StartError>(BoundedListener::new(bound, port, limit, &metrics.process))
    };
    let for_clients = |port: BoundedListener| {
        if config.security.mode == Mode::Required { port.requiring_logins() } else { port }
    };
    let dynamodb = match config.dynamodb.listen {
        Some(at) => Some(for_clients(listen("dynamodb.listen", at, Port::Dynamodb).await?)),
        None => None,
    };
    let redis = match config.redis.listen {
        Some(at) => Some(for_clients(listen("redis.listen", at, Port::Redis).await?)),
        None => None,
    };
    let dynamodb_settings = dynamodb::PortSettings {
        origins: dynamodb::Origins(config.dynamodb.cors_origins.clone()),
        has_encrypted_disks: config.dynamodb.encrypted_disks,
        is_strict: config.dynamodb.strict,
    };
    Ok(Ports {
        client: for_clients(listen("listen.client", config.listen.client, Port::Client).await?),
        redis: redis.map(|port| (port, config.redis.clone())),
        dynamodb: dynamodb.map(|port| (port, dynamodb_settings)),
        tls: env.tls.clone(),
        peer: listen("listen.peer", config.listen.peer, Port::Peer).await?,
        http: listen("listen.http", config.listen.http, Port::Http).await?,
        hosts: OwnHosts::new([config.own_names(), config.http.hosts.clone()].concat()),
        api_permits: interfaces.api_permits(first_shares),
    })
}

/// How often a connection of a client is checked, and how long its answer may take. On a slow network the ping waits behind
/// large messages, which may be on their way for as long as the longest request.
const CLIENTS_ALIVE: KeepAlive = KeepAlive { interval: Duration::from_secs(10), timeout: TIMEOUT_MAX };

/// The objects that answer the calls.
pub struct Handlers {
    /// For clients and operators.
    pub clients: Arc<NodeService>,
    /// For other nodes.
    pub peers: Arc<Peers>,
    /// For health checks and metrics.
    pub probes: Arc<Ready>,
    /// Decides which calls of clients are accepted.
    pub call_admission: Arc<CallAdmission>,
    /// Ends the connections of clients.
    pub go_away: GoAway,
    /// How often the connections of other nodes are checked.
    pub vigil: Arc<link::Vigil>,
}

/// Starts the servers. Health checks say that the node does not serve clients yet.
pub async fn serve(
    ports: Ports,
    handlers: Handlers,
    [client_health, peer_health]: &[HealthReporter; 2],
    tasks: &Tasks,
) {
    for name in server::SERVICES.into_iter().chain(["", HAS_LINKS]) {
        client_health.set_service_status(name, ServingStatus::NotServing).await;
    }
    peer_health.set_service_status(service::SERVICE, ServingStatus::Serving).await;
    let routes = server::routes(&handlers.clients, client_health);
    let peers = service::builder()
        .add_service(service::server(handlers.peers))
        .add_service(server::health(peer_health));
    if let Some((port, settings)) = ports.dynamodb {
        let routes = dynamodb::Port::new(
            settings,
            handlers.clients.clone(),
            handlers.call_admission.clone(),
            handlers.probes.clone(),
        );
        let (connections, accept) = port.into_channel(ports.tls.clone());
        tasks.spawn("dynamodb connections", accept);
        tasks.spawn(
            "dynamodb server",
            http::server::serve(connections, Arc::new(routes), handlers.go_away.clone()),
        );
    }
    let pages = http::health::router(handlers.probes)
        .merge(http::page::router(handlers.clients.clone(), ports.hosts.clone()));
    let api = (ports.api_permits > 0).then(|| {
        KvApi::new(handlers.clients.clone(), handlers.call_admission.clone(), ports.hosts, ports.api_permits)
    });
    if let Some((port, config)) = ports.redis {
        let (node, admission) = (handlers.clients.clone(), handlers.call_admission.clone());
        let creator = KeyspaceCreator::new(handlers.clients.clone(), config.databases.len());
        let server = redis::scope::Server {
            node,
            admission,
            databases: config.databases,
            creator: config.create_keyspaces.then_some(creator),
            is_cluster: config.cluster,
            loose_transactions: config.loose_transactions,
            ordered_pipelines: config.ordered_pipelines,
            scripts: Default::default(),
            turns: Default::default(),
            warned_of_size: Default::default(),
        };
        let (connections, accept) = port.into_channel(ports.tls.clone());
        tasks.spawn("redis connections", accept);
        tasks.spawn("redis server", redis::serve(connections, server, handlers.go_away.clone()));
    }
    let (connections, accept) = ports.client.into_channel(ports.tls.clone());
    tasks.spawn("client connections", accept);
    let services = Services {
        all: MapResponse::new(routes, malformed::as_invalid),
        direct: KvService::new(handlers.clients.clone()),
        guard: handlers.clients.guard.clone(),
        check: Box::new(move |headers| identity::check(&*handlers.clients, headers)),
    };
    let clients = http2::serve(
        ReceiverStream::new(connections),
        services,
        handlers.call_admission,
        CLIENTS_ALIVE,
        handlers.go_away.clone(),
    );
    tasks.spawn("client server", clients);
    let (connections, accept) = ports.peer.into_channel(ports.tls.clone());
    tasks.spawn("peer connections", accept);
    tasks.spawn("peer server", async move {
        let connections = ReceiverStream::new(connections)
            .map(|accepted| std::io::Result::Ok(link::watched(accepted, handlers.vigil.clone())));
        if let Err(error) = peers.serve_with_incoming(connections).await {
            tracing::error!(%error, "the server for peers failed");
        }
    });
    let (connections, accept) = ports.http.into_channel(ports.tls);
    tasks.spawn("http connections", accept);
    let routes = Arc::new(http::routes::HttpRoutes { pages, api });
    tasks.spawn("http server", http::server::serve(connections, routes, handlers.go_away));
}
