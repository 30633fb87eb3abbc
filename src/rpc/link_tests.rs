//! A link without a connection, for tests. They fill it, and look at the peer requests that leave it.

use super::*;
use crate::rpc::messages::status::Ping;

/// A link that is up and has as many open requests as it may have.
pub fn full_link() -> (PeerLink, LinkQueue) {
    let (link, queue) = new_link();
    link.set_up();
    while link.ask(Ping, None, |_| {}).is_ok() {}
    assert_eq!(link.in_flight(), LINK_OPS);
    queue.take_sent();
    (link, queue)
}

impl PeerLink {
    /// Answers the oldest open request, so that the link has room for another one.
    pub fn make_room(&self) {
        let oldest = self.shared.in_flight.lock().requests.keys().next().copied();
        let id = oldest.expect("a request is open");
        self.answered(proto::Answer { id, kind: Some(answer::Kind::Pong(true)) });
    }
}

impl LinkQueue {
    /// The requests that were sent since the last call.
    pub fn take_sent(&self) -> Vec<operation::Kind> {
        let mut receiver = self.receiver.try_lock().expect("there is no connection");
        std::iter::from_fn(|| receiver.try_recv().ok()).filter_map(|sent| sent.operation.kind).collect()
    }
}
