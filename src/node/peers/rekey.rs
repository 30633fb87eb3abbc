//! Opens this node's links again while the cluster key is replaced, so that they no longer depend on the old key.
//!
//! 1. Only the node that has opened a connection closes it, and it waits until that link is up again before it takes the next.
//!    So a coordinator lacks at most one replica for this reason.
//! 2. The link first takes no new requests, and gets the answers to its open ones. Otherwise the outcome of a forwarded
//!    write would be unknown.

use std::sync::Arc;
use std::time::Duration;

use super::links::Links;
use crate::net::tls::{TEND_EVERY, Tls};
use crate::types::limits::TIMEOUT_DEFAULT;

const TICK: Duration = Duration::from_millis(10);

/// Waits until something is true, but not for long, because the other node may have died.
async fn until(is_true: impl Fn() -> bool) {
    let wait = async {
        while !is_true() {
            tokio::time::sleep(TICK).await;
        }
    };
    let _ = tokio::time::timeout(TIMEOUT_DEFAULT, wait).await;
}

/// Like each task of a node, this never returns.
pub async fn run(tls: Arc<Tls>, links: Arc<Links>) {
    loop {
        tokio::time::sleep(TEND_EVERY).await;
        let Some(address) = tls.outdated() else { continue };
        let node = links.neighbours().into_iter().find(|other| other.address == address);
        let Some(link) = node.and_then(|node| links.up(node.id)) else {
            tls.close_outdated(&address);
            continue;
        };
        link.set_paused(true);
        until(|| link.in_flight() == 0).await;
        tls.close_outdated(&address);
        // The link needs a moment to notice that it is closed, and must take no request until then.
        tokio::time::sleep(TEND_EVERY).await;
        link.set_paused(false);
        until(|| link.is_up()).await;
    }
}
