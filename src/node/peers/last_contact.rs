//! Stores when each other node was last connected to this one, so that `status` still knows after a restart how long a node is down.
//!
//! Caveat: if a node went down while this one was stopped, the time is that of the stop.

use std::collections::{BTreeMap, BTreeSet};

use crate::node::store::Committer;
use crate::node::store::job::Job;
use crate::replica::mint::stored_number;
use crate::storage::{Batch, Storage, schema};
use crate::types::ids::NodeId;
use crate::types::time::WallMs;

fn name(node: NodeId) -> String {
    format!("{}{node}", schema::META_LAST_CONTACTS)
}

/// `None` says that the node is connected now. An earlier time must not stay, because this process may be killed.
pub fn note(committer: &Committer, node: NodeId, ended: Option<WallMs>) {
    let key = schema::meta_key(&name(node));
    let mut batch = Batch::new();
    match ended {
        Some(at) => batch.put(key.clone(), schema::seal(&key, &at.0.to_be_bytes())),
        None => batch.delete(key),
    }
    committer.submit(Job::Write(batch, Box::new(|_| {})));
}

/// When the last connection of each of these nodes has ended, as far as that is known.
pub async fn of(committer: &Committer, nodes: BTreeSet<NodeId>) -> BTreeMap<NodeId, WallMs> {
    if nodes.is_empty() {
        return BTreeMap::new();
    }
    let read = move |_: &Committer, storage: &dyn Storage| {
        let ended =
            |node| Some((node, WallMs(stored_number(storage, &name(node)).ok().filter(|ms| *ms > 0)?)));
        nodes.iter().copied().filter_map(ended).collect()
    };
    committer.read_in_background(read).await
}
