//! Answers the offers of other coordinators, and the requests of nodes that take over this node's part in them.

use std::sync::Arc;

use super::replica::Replica;
use crate::node::host::tasks::spawn_boxed;
use crate::node::store::job::{Job, OfferedWrite, VoteTo};
use crate::quorum::consent;
use crate::rpc::messages::offers::{AwaitPuts, ListConsents, Offer, Terms};
use crate::rpc::messages::{Reply, VoteReply};
use crate::rpc::service::Sender;
use crate::types::ids::TreeId;

impl Replica {
    /// Votes on an offer for a key of this tree, and stores its version if the vote says so.
    pub fn offer(self: &Arc<Self>, from: &Sender, tree: TreeId, offer: Offer, reply: VoteReply) {
        let Offer { storage_key, terms: Terms { kind, stamp, id, fingerprint, age }, version } = offer;
        let epoch = from.owners.expect("each request in a frame names the owners").epoch;
        let offer = consent::Offer { kind, stamp, has_version: version.is_some() };
        let offerer = consent::Offerer::PeerPut(from.nonce);
        let write = OfferedWrite { storage_key, tree, epoch, id, fingerprint, age, offer, offerer, version };
        let Some(version) = &write.version else {
            return self.committer.submit(Job::Offer(write, VoteTo::Peer(reply)));
        };
        self.admission.note_served();
        let has_value = version.has_value;
        let bytes = version.record().len();
        self.check_room(from, write.storage_key.clone(), has_value, bytes, move |replica, room| match room {
            Ok(()) => replica.committer.submit(Job::Offer(write, VoteTo::Peer(reply))),
            Err(refusal) => reply.finish(Err(refusal)),
        });
    }

    /// Answers with the open firm consents in some trees.
    pub fn list_consents(&self, request: &ListConsents, reply: Reply<ListConsents>) {
        reply.send(self.committer.firm_consents(&request.0));
    }

    /// Answers when the puts that are open now have an outcome.
    pub fn await_puts(&self, reply: Reply<AwaitPuts>) {
        let open_puts = self.committer.open_puts.clone();
        spawn_boxed(async move {
            open_puts.wait().await;
            reply.send(());
        });
    }
}
