//! A link without a connection, for tests. They fill it, and look at the peer requests that leave it.

use super::*;
use crate::rpc::messages::status::Ping;

/// A link that is up and has as many open requests as it may have.
pub fn full_link() -> PeerLink {
    let link = new_link(Default::default());
    link.set_up();
    while link.ask(Ping, None, |_| {}).is_ok() {}
    assert_eq!(link.in_flight(), LINK_OPS);
    link.take_sent();
    link
}

impl PeerLink {
    /// Answers the oldest open request, so that the link has room for another one.
    pub fn make_room(&self) {
        let oldest = self.shared.in_flight.lock().requests.keys().next().copied();
        let id = oldest.expect("a request is open");
        self.answered(id, End::Answer(proto::answer::Kind::Pong(true)));
    }

    /// The requests that were sent since the last call.
    pub fn take_sent(&self) -> Vec<operation::Kind> {
        let envelopes = std::mem::take(&mut self.shared.outbox.lock().envelopes);
        envelopes.into_iter().flat_map(|envelope| envelope.operations).filter_map(|sent| sent.kind).collect()
    }
}
