//! Tells operators which versions of a key the nodes have.

use std::time::Duration;

use super::clients::NodeService;
use crate::api::ReplicaView;
use crate::replica::fetch;
use crate::ring::layout::{ClusterMap, Member};
use crate::rpc::messages::records::{Fetch, FetchAnswer, FetchReason};
use crate::storage::schema::StoredKey;
use crate::types::ids::NodeId;
use crate::types::time::{WallMs, millis};
use crate::version::codec;
use crate::version::record::{Payload, Record, Sibling};

/// How long an operator's request waits for another node.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// What one node has of a key.
enum Found {
    Record(Box<Record>),
    Nothing,
    Damaged,
    NoAnswer,
}

impl Found {
    fn text(&self) -> String {
        match self {
            Found::Record(record) => describe(record),
            Found::Nothing => "none".into(),
            Found::Damaged => "damaged".into(),
            Found::NoAnswer => "?".into(),
        }
    }

    /// A replica without a record is not behind a dead one, because it may have purged that.
    fn is_behind(&self, newest: &Record, is_dead: bool) -> bool {
        match self {
            Found::Record(record) => record.digest() != newest.digest(),
            Found::Nothing => !is_dead,
            Found::Damaged | Found::NoAnswer => false,
        }
    }
}

/// What repair would make of these copies.
fn merged<'a>(copies: impl Iterator<Item = &'a Found>) -> Option<Record> {
    let mut newest: Option<Record> = None;
    for copy in copies {
        match (copy, &mut newest) {
            (Found::Record(record), None) => newest = Some(Record::clone(record)),
            // All copies of a key have the same policy.
            (Found::Record(record), Some(newest)) => _ = newest.merge(record),
            (Found::Nothing | Found::Damaged | Found::NoAnswer, _) => {}
        }
    }
    newest
}

impl NodeService {
    /// What each of these nodes has of a key. If that is deleted or expired, also the earliest time of its purge.
    pub(super) async fn replicas_of(
        &self,
        map: &ClusterMap,
        homes: &[NodeId],
        fallbacks: &[NodeId],
        key: &StoredKey,
    ) -> (Vec<ReplicaView>, Option<WallMs>) {
        let mut copies = Vec::new();
        for member in homes.iter().chain(fallbacks).filter_map(|node| map.member(*node)) {
            copies.push((member, self.copy_on(member.id, !homes.contains(&member.id), key).await));
        }
        let newest = merged(copies.iter().map(|(_, found)| found));
        let now = self.coordinator.clock.wall();
        let dead_since =
            newest.as_ref().filter(|record| record.values(now).is_empty()).and_then(Record::dead_since);
        let view = |(member, found): &(&Member, Found)| {
            let is_home = homes.contains(&member.id);
            ReplicaView {
                node_id: member.id.to_string(),
                name: member.name.clone(),
                zone: member.zone.clone(),
                role: if is_home { "home" } else { "fallback" }.into(),
                state: self.state_of(member.id).into(),
                version: found.text(),
                is_stale: is_home
                    && newest.as_ref().is_some_and(|newest| found.is_behind(newest, dead_since.is_some())),
            }
        };
        let grace = self.coordinator.committer.probations().lock().times().grace;
        (
            copies.iter().map(view).collect(),
            dead_since.map(|since| WallMs(since.0.saturating_add(millis(grace)))),
        )
    }

    async fn copy_on(&self, node: NodeId, as_fallback: bool, key: &StoredKey) -> Found {
        let coordinator = &self.coordinator;
        let record: Result<Option<Record>, ()> = if node != coordinator.me {
            let request = Fetch::new(key, FetchReason::Inspect { as_fallback });
            match coordinator.links.ask(node, request, ANSWER_WITHIN).await {
                Ok(FetchAnswer::Record(bytes)) => codec::decode_record(&bytes).map(Some).map_err(|_| ()),
                Ok(FetchAnswer::Damaged(_)) => Err(()),
                Ok(FetchAnswer::Nothing | FetchAnswer::Same) => Ok(None),
                Err(_) => return Found::NoAnswer,
            }
        } else {
            let hints = coordinator.hints.clone();
            let storage_key = key.storage_key.clone();
            let read = coordinator.committer.read(ANSWER_WITHIN, move |_, storage| match as_fallback {
                true => hints.kept_for_key(storage, &storage_key),
                false => Ok(fetch::fetch(storage, &storage_key)?.map(|copy| Record::clone(&copy.record))),
            });
            let Ok(found) = read.await else { return Found::NoAnswer };
            found.map_err(|_| ())
        };
        match record {
            Ok(Some(record)) => Found::Record(Box::new(record)),
            Ok(None) => Found::Nothing,
            Err(()) => Found::Damaged,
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
