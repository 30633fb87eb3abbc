//! The gRPC services of the client port.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tower::{Service, ServiceExt as _};

use super::cluster::ClusterService;
use super::feed::FeedService;
use super::history::HistoryService;
use super::index::IndexService;
use super::kv::KvService;
use super::restore::RestoreService;
use super::sites::SiteService;
use super::users::UsersService;
use crate::api::{
    ClusterHandler, FeedHandler, HistoryHandler, IndexHandler, KvHandler, RestoreHandler, SiteHandler,
};
use crate::proto::{
    self, cluster_server::ClusterServer, feed_server::FeedServer, histories_server::HistoriesServer,
    indexes_server::IndexesServer, kv_server::KvServer, restores_server::RestoresServer,
    sites_server::SitesServer, users_server::UsersServer,
};
use crate::types::limits::{IMPORT_BYTES, MESSAGE_BYTES_MAX, VALUE_BYTES_MAX};

/// The services whose health is reported by name.
pub const SERVICES: [&str; 2] = ["quoral.v1.Kv", "quoral.v1.Cluster"];

/// The largest message of a client: the largest value that can be configured, and room for the other fields.
const CLIENT_MESSAGE_MAX: usize = 2 * VALUE_BYTES_MAX;
/// The largest message of a health check, which needs no login, and of reflection, whose errors quote it whole. Both have only names.
const NAMES_MESSAGE_MAX: usize = 1 << 10;

/// Makes the health service. It reports the states that were set through `reporter`.
pub fn health(reporter: &HealthReporter) -> HealthServer<HealthService> {
    HealthServer::new(HealthService::from_health_reporter(reporter.clone()))
        .max_decoding_message_size(NAMES_MESSAGE_MAX)
}

/// Makes all services of the client port, which pass requests to `node`.
pub fn routes<
    H: FeedHandler + HistoryHandler + IndexHandler + RestoreHandler + SiteHandler + ClusterHandler,
>(
    node: &Arc<H>,
    reporter: &HealthReporter,
) -> ClientRoutes<H> {
    let kv = KvServer::new(KvService::new(node.clone()))
        .max_decoding_message_size(CLIENT_MESSAGE_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let others = Routes::new(ClusterServer::new(ClusterService::new(node.clone())))
        .add_service(UsersServer::new(UsersService(node.clone())))
        .add_service(FeedServer::new(FeedService(node.clone())).max_decoding_message_size(IMPORT_BYTES))
        .add_service(SitesServer::new(SiteService(node.clone())).max_decoding_message_size(IMPORT_BYTES))
        .add_service(IndexesServer::new(IndexService(node.clone())))
        .add_service(HistoriesServer::new(HistoryService(node.clone())))
        .add_service(RestoresServer::new(RestoreService(node.clone())))
        .add_service(health(reporter))
        .prepare();
    ClientRoutes { kv, others }
}

/// The gRPC reflection services are built when a client first calls one. Building them decodes all protobuf descriptors,
/// which is slow in a debug build, and the tests start many nodes that never need them.
static REFLECTION: LazyLock<Routes> = LazyLock::new(|| {
    let builder = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let v1 = builder().build_v1().expect("the descriptors are generated");
    let v1alpha = builder().build_v1alpha().expect("the descriptors are generated");
    Routes::new(v1.max_decoding_message_size(NAMES_MESSAGE_MAX))
        .add_service(v1alpha.max_decoding_message_size(NAMES_MESSAGE_MAX))
        .prepare()
});

/// Passes each call to its service. Puts and gets don't go through tonic's router, which allocates several times for a call.
pub struct ClientRoutes<H> {
    kv: KvServer<KvService<H>>,
    others: Routes,
}

impl<H> Clone for ClientRoutes<H> {
    fn clone(&self) -> ClientRoutes<H> {
        ClientRoutes { kv: self.kv.clone(), others: self.others.clone() }
    }
}

impl<H: KvHandler> Service<Request<Body>> for ClientRoutes<H> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Response<Body>, Infallible>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.kv, cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        if path.starts_with("/quoral.v1.Kv/") {
            return self.kv.call(request);
        }
        let routes = if path.starts_with("/grpc.reflection.") { &*REFLECTION } else { &self.others };
        Box::pin(routes.clone().oneshot(request))
    }
}
