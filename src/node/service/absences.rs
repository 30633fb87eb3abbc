//! Tells `src/ring/automatic/absence.rs` with which members this node has no contact.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::clients::NodeService;
use crate::gossip::view::Liveness;
use crate::node::peers::links::Contact;
use crate::ring::automatic::absence::{Gone, LOOK_EVERY};
use crate::types::ids::NodeId;

impl NodeService {
    /// A link in either direction is a contact, and so is a refusal, or gossip that another member has passed on.
    fn missing_members(&self) -> BTreeMap<NodeId, Gone> {
        let links = &self.coordinator.links;
        let callers = links.callers().borrow().clone();
        let members = self.gossip.members();
        let unreached = links.neighbours().into_iter().filter(|other| {
            matches!(other.contact, Contact::Trying | Contact::Unreachable(_)) && !callers.contains(&other.id)
        });
        let gone = |node: NodeId| match members.liveness(node) {
            Some(Liveness::Alive | Liveness::Suspect) => None,
            Some(Liveness::Left) => Some((node, Gone::WithGoodbye)),
            Some(Liveness::Down) | None => Some((node, Gone::Silently)),
        };
        unreached.filter_map(|other| gone(other.id)).collect()
    }
}

/// It waits for nothing but time and changes, so it also sees a contact that lasts only a moment.
pub async fn watch(node: Arc<NodeService>) {
    let (links, metrics) = (&node.coordinator.links, &node.coordinator.metrics);
    let (mut contacts, mut callers) = (links.contacts(), links.callers());
    let mut shed = 0;
    loop {
        let has_shed = std::mem::replace(&mut shed, metrics.requests_shed.get()) != shed;
        let is_strained =
            has_shed || metrics.trends.get().write_pause.is_some() || node.standing.disks.is_full();
        let missing = node.missing_members();
        node.standing.absences.lock().look(links.now(), &missing, is_strained);
        tokio::select! {
            biased;
            Ok(()) = contacts.changed() => {}
            Ok(()) = callers.changed() => {}
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
}
