//! Throws the outboxes of closed logs away. Otherwise one would stay until its key's next write, and keep a deleted key from its purge.
//!
//! The hidden index finds them within seconds (`src/node/history/lingering.rs`). But it leaves the map with its log, and a node may be
//! down for longer than that. So the scrub brings those that it meets too.

use std::sync::Arc;

use futures_util::future::join_all;

use super::Consensus;
use crate::ring::route::Route;
use crate::types::ids::{KeyspaceId, LogId};
use crate::types::key::Key;
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::outbox::Trim;
use crate::version::hlc::Stamp;

const DISCARDS_AT_ONCE: usize = 64;

impl Consensus {
    /// It leaves an outbox alone unless the map of this node shows that its log is closed or gone. What fails, or has no time left, must
    /// be found again.
    pub async fn discard_outboxes(self: &Arc<Self>, outboxes: &[(LogId, KeyspaceId, Key)], deadline: Mono) {
        for some in outboxes.chunks(DISCARDS_AT_ONCE) {
            if self.acceptor.clock.mono() < deadline {
                join_all(some.iter().map(|outbox| self.discard_outbox(outbox, deadline))).await;
            }
        }
    }

    async fn discard_outbox(self: &Arc<Self>, outbox: &(LogId, KeyspaceId, Key), deadline: Mono) {
        let (log, keyspace, ref key) = *outbox;
        let map = self.maps.current();
        let is_open = map.modes.histories.open_log(keyspace).is_some_and(|(open, _)| open == log);
        if is_open || map.version.0 < log.0 {
            return;
        }
        let Some(route) = Route::of_key(map, keyspace, key.partition_key()) else { return };
        let trim = Command::Trim(Trim { log, up_to: Stamp(u64::MAX) });
        let _ = Box::pin(self.dispatch(&route, key, &trim, &mut false, deadline)).await;
    }
}
