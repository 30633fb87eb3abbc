//! Finds other nodes at the addresses in `bootstrap.join`.
//!
//! A node that has joined knows the addresses of the others from the cluster map. But when all nodes get new addresses at
//! once, these are wrong. Then an operator gives the node the new addresses of the others in `bootstrap.join`. As long
//! as this node reaches no majority, which a change of the map needs, it asks who answers there.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::links::{Contact, Links};

/// How often the node looks.
const EVERY: Duration = Duration::from_secs(1);
/// How long an answer may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Looks for other nodes at these addresses whenever this node reaches no majority, for as long as it runs.
pub async fn look_for_others(links: Arc<Links>, contacts: Vec<String>) {
    if contacts.is_empty() {
        return std::future::pending().await;
    }
    loop {
        sleep(EVERY).await;
        let others = links.neighbours();
        let reached = others.iter().filter(|other| other.contact == Contact::Accepted).count();
        // This node is part of the majority.
        if 2 * reached >= others.len() {
            continue;
        }
        for contact in &contacts {
            let _ = timeout(ANSWER_WITHIN, links.look_at(contact)).await;
        }
    }
}
