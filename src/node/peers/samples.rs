//! The links of a node that connects to nobody, for tests.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::addresses::ListedAddresses;
use super::links::{Links, LinksParts, Me, OwnIncarnation};
use crate::net::transport::TcpNetwork;
use crate::node::host::env::{ClusterClock, CommitMode, Env};
use crate::node::host::tasks::Tasks;
use crate::node::store::{self, Committer};
use crate::ring::founding::Founder;
use crate::ring::layout::ClusterMap;
use crate::storage::Storage;
use crate::telemetry::metrics::Metrics;
use crate::types::ids::{ClusterId, DiskId, Incarnation, NodeId, Nonce};
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;
use crate::version::median::Median;

/// The links, and the parts that they share with the rest of the node.
pub struct SampleNode {
    pub links: Arc<Links>,
    pub committer: Committer,
    pub clock: Arc<ClusterClock>,
    pub metrics: Arc<Metrics>,
}

/// The node 1, whose commit task runs in the test's runtime.
pub fn node(storage: Arc<dyn Storage>, map: &watch::Sender<Arc<ClusterMap>>) -> SampleNode {
    let parts = store::samples::parts(storage, map.subscribe());
    let clock = Arc::new(ClusterClock::new(parts.clock.clone(), Median::new(500, WallMs(0))));
    let metrics = parts.metrics.clone();
    let mode = CommitMode::Inline;
    let env = Env::new(clock.clone(), Arc::new(TcpNetwork), mode, 1);
    let committer = Committer::start(parts, mode, &Tasks::default()).expect("started");
    let me = Me {
        cluster: ClusterId(1),
        node: NodeId(1),
        disk: DiskId(1),
        starts: 1,
        incarnation: OwnIncarnation { number: Incarnation(1), is_new: false },
        nonce: Nonce(1),
        durable_clock: Stamp(0),
    };
    let links = Links::new(LinksParts {
        founder: Founder::new(Duration::ZERO, false),
        me,
        env,
        clock: clock.clone(),
        committer: committer.clone(),
        metrics: metrics.clone(),
        map: map.subscribe(),
        listed: ListedAddresses::default(),
        refill: Arc::default(),
        rank: watch::channel(None).1,
    });
    SampleNode { links, committer, clock, metrics }
}
