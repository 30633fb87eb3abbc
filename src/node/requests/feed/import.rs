//! Stores whole records on their owners, for a restore, for a mirror and for the lookups of a reader.
//!
//! No hints are kept. An owner that is away gets the records by anti-entropy.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::api::feed::ImportRequest;
use crate::api::guard::AsAdmin;
use crate::feed::topology::owners_for_get;
use crate::node::peers::ask::AskError;
use crate::node::peers::refusals::Refusals;
use crate::node::requests::Coordinator;
use crate::node::requests::items;
use crate::node::store::job::{Incoming, Job, Origin};
use crate::replica::partition_copies::Condition;
use crate::ring::route::Route;
use crate::ring::transition::quorum::Quorum;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreReason};
use crate::storage::schema::{self, StoredKey};
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::{NodeId, Nodes};
use crate::types::key::{Key, Position};
use crate::types::limits::DOUBT_AFTER;
use crate::types::policy::Conflicts;
use crate::types::time::{Mono, WallMs, millis};
use crate::version::cas::outbox::Image;
use crate::version::codec;
use crate::version::record::Record;
use crate::version::restored::{Unfit, of_image, restored};

impl Coordinator {
    /// All records are checked before the first is stored.
    pub async fn import(&self, _: &AsAdmin, request: ImportRequest) -> Result<(), Failure> {
        let ImportRequest { keyspace, restoring, records, timeout } = request;
        let until = self.clock.mono() + timeout.min(self.message_age);
        let is_closed = |route: &Route| route.map.modes.restoring.get(&route.keyspace.id) == Some(&restoring);
        let route = match Route::find(self.maps.current(), &keyspace, &[]).filter(is_closed) {
            Some(route) => Some(route),
            // The keyspace may just have been made through another node.
            None => Route::find(self.maps.newest(&self.links).await, &keyspace, &[]),
        };
        let route = route.ok_or_else(|| Failure::early(Cause::UnknownKeyspace(keyspace.clone())))?;
        if !is_closed(&route) {
            return Err(Invalid::new(
                "keyspace",
                format!("{keyspace:?} is not closed for the restore {restoring:?}"),
            )
            .into());
        }
        self.import_records(&route, records, restored, until).await
    }

    /// Stores encoded records in the keyspace of `route`, after `convert` has checked them all.
    pub async fn import_records(
        &self,
        route: &Route,
        records: Vec<(Key, Bytes)>,
        convert: impl Fn(&[u8], Conflicts) -> Result<Record, Unfit>,
        until: Mono,
    ) -> Result<(), Failure> {
        let mut checked = Vec::with_capacity(records.len());
        for (at, (key, bytes)) in records.into_iter().enumerate() {
            let record = convert(&bytes, route.keyspace.conflicts)
                .map_err(|bad| Invalid::new(format!("records[{at}]"), bad.to_string()))?;
            if let Some(table) = route.map.modes.tables.get(&route.keyspace.id) {
                for live in record.live(WallMs(0)) {
                    items::check_stored(table, &key, &live.value)?;
                }
            }
            let partition = route.map.partitions.of(Position::of(&route.keyspace.name, key.partition_key()));
            checked.push((StoredKey::new(partition, route.keyspace.id, key), Arc::new(record)));
        }
        self.store_imported(route, checked, until).await
    }

    /// Gives keys of a closed `cas` keyspace these images, unless they have later ones.
    pub async fn import_images(
        &self,
        route: &Route,
        images: &[(Key, Image)],
        until: Mono,
    ) -> Result<(), Failure> {
        let mut records = Vec::with_capacity(images.len());
        for (key, image) in images {
            let partition = route.map.partitions.of(Position::of(&route.keyspace.name, key.partition_key()));
            records
                .push((StoredKey::new(partition, route.keyspace.id, key.clone()), Arc::new(of_image(image))));
        }
        self.store_imported(route, records, until).await
    }

    async fn store_imported(
        &self,
        route: &Route,
        records: Vec<(StoredKey, Arc<Record>)>,
        until: Mono,
    ) -> Result<(), Failure> {
        // The records are sent as hints, so that a node with a full disk refuses them. It would accept a repair.
        // Their date is the deadline of the import. With the current time and `hints.window_ms = 0`, they would be too old on arrival.
        let reason = StoreReason::Hint(WallMs(self.clock.wall_range().latest.0 + millis(self.left(until))));
        self.store_all(route, records, reason, |quorum| owners_for_get(quorum).max(quorum.w), until).await
    }

    /// Succeeds if `needed` owners of each list have each record. It waits for all that are not silent, so that none falls behind.
    pub(super) async fn store_all(
        &self,
        route: &Route,
        records: Vec<(StoredKey, Arc<Record>)>,
        reason: StoreReason,
        needed: fn(Quorum) -> u8,
        until: Mono,
    ) -> Result<(), Failure> {
        let (send, mut answers) = mpsc::unbounded_channel();
        let mut routes = BTreeMap::new();
        let mut open: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut acks = Vec::with_capacity(records.len());
        for (at, (key, record)) in records.iter().enumerate() {
            let (partition, _) =
                schema::split_range(&key.storage_key).expect("the key of a record begins with its tree");
            let route = &*routes.entry(partition).or_insert_with(|| route.in_partition(partition));
            let copy =
                Outgoing { route, key, record, bytes: codec::encode_record(record).into(), reason, until };
            for node in route.homes.iter().copied() {
                let send = send.clone();
                *open.entry(node).or_default() += 1;
                self.store_at(node, &copy, move |result| drop(send.send((at, node, result))));
            }
            acks.push((partition, Nodes::new()));
        }
        drop(send);
        let shortfall = |acks: &[(_, Nodes)]| {
            let lists = acks.iter().flat_map(|(partition, acks)| {
                routes[partition].replicas.lists().map(move |list| (list, acks))
            });
            let counts = lists.map(|(list, acks)| {
                (list.nodes.iter().filter(|node| acks.contains(node)).count(), needed(list.quorum))
            });
            counts.map(|(has, needs)| (has as u32, u32::from(needs))).find(|(has, needs)| has < needs)
        };
        let mut problems = BTreeMap::new();
        while self.clock.mono() < until {
            let Ok(answer) = tokio::time::timeout(DOUBT_AFTER, answers.recv()).await else {
                if open.iter().all(|(node, left)| *left == 0 || self.links.is_silent(*node))
                    && shortfall(&acks).is_none()
                {
                    break;
                }
                continue;
            };
            let Some((at, node, result)) = answer else { break };
            open.entry(node).and_modify(|left| *left -= 1);
            match result {
                Ok(()) => acks[at].1.push(node),
                Err(problem) => drop(problems.insert(node, problem)),
            }
        }
        let Some((received, required)) = shortfall(&acks) else { return Ok(()) };
        let mut refusals = Refusals::default();
        problems.iter().for_each(|(node, problem)| refusals.add(*node, problem));
        let failure =
            Failure { applied: Applied::Maybe, required, received, ..Failure::early(Cause::TooFewAcks) };
        Err(refusals.explain(failure, &route.map))
    }

    fn store_at(
        &self,
        node: NodeId,
        copy: &Outgoing<'_>,
        done: impl Fn(Result<(), String>) + Clone + Send + 'static,
    ) {
        let Outgoing { route, key, record, ref bytes, reason, until } = *copy;
        if node != self.me {
            let request = BasedOn { owners: route.owners(), request: Store::new(key, bytes.clone(), reason) };
            let heard = done.clone();
            let sent = self.links.ask_then(node, request, Some(until), move |answer| {
                heard(answer.answer.map(drop).map_err(|why| AskError::from(why).to_string()));
            });
            return sent.unwrap_or_else(|error| done(Err(error.to_string())));
        }
        let done =
            move |result: Result<(), Cause>| done(result.map_err(|cause| Failure::early(cause).problem()));
        if self.clock.mono() >= until {
            return done(Err(Cause::TooFewAcks));
        }
        if reason != StoreReason::Witnessed
            && record.has_value()
            && let Err(cause) = self.committer.check_room(bytes.len())
        {
            return done(Err(cause));
        }
        let storage_key = key.storage_key.to_vec();
        let incoming = Incoming {
            storage_key,
            record: record.clone(),
            bytes: bytes.clone(),
            origin: Origin::Copy,
            old_hint: None,
            entry: None,
        };
        let job = Job::Apply(incoming, Box::new(move |result| done(result.map(drop))));
        self.committer.submit_if(Condition::Agrees(route.tree(), route.owners()), job);
    }
}

struct Outgoing<'a> {
    route: &'a Route,
    key: &'a StoredKey,
    record: &'a Arc<Record>,
    bytes: Bytes,
    reason: StoreReason,
    until: Mono,
}
