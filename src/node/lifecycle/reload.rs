//! Passes the settings that may change to a running node. `src/node/config/edits.rs` lists them.

use std::sync::atomic::Ordering;

use tokio::sync::watch;

use crate::node::config::Config;
use crate::node::service::clients::NodeService;

/// Never returns. It also applies a configuration that has come while the node was starting.
pub async fn follow(node: &NodeService, mut reloads: watch::Receiver<Config>) {
    while reloads.changed().await.is_ok() {
        let Config { limits, hints, repair, .. } = &*reloads.borrow_and_update();
        node.coordinator.admission.set_requests_limit(limits.requests_in_flight);
        node.coordinator.request_ids_max.store(limits.request_ids, Ordering::Relaxed);
        node.coordinator.hints.book().set_room(hints.target_bytes, hints.total_bytes, hints.disk_percent);
        node.standing.repairs.parts.rate.set(repair.rate_bytes);
        node.standing.disk.limit.set(repair.transfer_rate_bytes);
    }
    std::future::pending().await
}
