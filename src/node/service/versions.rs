//! Tells operators which versions of a key a node has.

use std::time::Duration;

use super::clients::NodeService;
use crate::replica::fetch;
use crate::rpc::messages::records::{Fetch, FetchAnswer, FetchReason};
use crate::storage::schema::StoredKey;
use crate::types::ids::NodeId;
use crate::version::codec;
use crate::version::record::{Payload, Record, Sibling};

/// How long an operator's request waits for another node.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

impl NodeService {
    /// The versions of a key on one node, for people. `?` means that the node does not answer.
    pub(super) async fn version_on(&self, node: NodeId, as_fallback: bool, key: &StoredKey) -> String {
        let coordinator = &self.coordinator;
        let record: Result<Option<Record>, ()> = if node != coordinator.me {
            let request = Fetch::new(key, FetchReason::Inspect { as_fallback });
            match coordinator.links.ask(node, request, ANSWER_WITHIN).await {
                Ok(FetchAnswer::Record(bytes)) => codec::decode_record(&bytes).map(Some).map_err(|_| ()),
                Ok(FetchAnswer::Damaged(_)) => Err(()),
                Ok(FetchAnswer::Nothing | FetchAnswer::Same) => Ok(None),
                Err(_) => return "?".into(),
            }
        } else {
            let hints = coordinator.hints.clone();
            let storage_key = key.storage_key.clone();
            let read = coordinator.committer.read(ANSWER_WITHIN, move |_, storage| match as_fallback {
                true => hints.kept_for_key(storage, &storage_key),
                false => Ok(fetch::fetch(storage, &storage_key)?.map(|copy| Record::clone(&copy.record))),
            });
            let Ok(found) = read.await else { return "?".into() };
            found.map_err(|_| ())
        };
        match record {
            Ok(Some(record)) => describe(&record),
            Ok(None) => "none".into(),
            Err(()) => "damaged".into(),
        }
    }
}

/// The versions of a record, for people: `stamp@node`, `stamp@ballot`, or one dot for each sibling. `(deleted)` marks a
/// tombstone.
fn describe(record: &Record) -> String {
    let mark = |payload: &Payload| if *payload == Payload::Tombstone { " (deleted)" } else { "" };
    match record {
        Record::Lww(v) => format!("{}@{}{}", v.stamp, v.node, mark(&v.payload)),
        Record::Cas(v) => {
            let held = if v.register.hold.is_some() { " (held)" } else { "" };
            format!("{}@{}{}{held}", v.register.stamp, v.ballot, mark(&v.register.payload))
        }
        Record::Siblings(set) => {
            let one = |s: &Sibling| {
                let actor = s.dot.actor;
                format!("{}:{}.{}{}", actor.node, actor.epoch, s.dot.counter, mark(&s.payload))
            };
            set.iter().map(one).collect::<Vec<_>>().join(", ")
        }
    }
}
