//! Opens this node's links again while the cluster key is replaced, so that they no longer depend on the old key.
//!
//! Only the node that has opened a connection closes it, and it waits until that link is up again before it closes the next.
//! So a coordinator lacks at most one replica for this reason.

use std::sync::Arc;
use std::time::Duration;

use super::links::Links;
use crate::net::tls::{TEND_EVERY, Tls};

/// How long the next link waits for the one before, whose node may have died meanwhile.
const BACK_WITHIN: Duration = Duration::from_secs(10);

/// Like each task of a node, this never returns.
pub async fn run(tls: Arc<Tls>, links: Arc<Links>) {
    let links_up = || links.neighbours().iter().filter(|other| links.up(other.id).is_some()).count();
    loop {
        tokio::time::sleep(TEND_EVERY).await;
        if !tls.is_using_new_key() {
            continue;
        }
        let before = links_up();
        if tls.close_outdated() {
            let is_back = async {
                // The first pause also lets the link notice that it is closed.
                tokio::time::sleep(TEND_EVERY).await;
                while links_up() < before {
                    tokio::time::sleep(TEND_EVERY).await;
                }
            };
            let _ = tokio::time::timeout(BACK_WITHIN, is_back).await;
        }
    }
}
