//! Three replicas with the real entries, builds and query machine. A get and a write to one replica take one step.

use std::collections::BTreeSet;

use quoral::machine::Machine;
use quoral::quorum::query::{Effect, Event, Found, Listing, Need, Plan, Query};
use quoral::replica::index::{self, BuildStep, ListEntries};
use quoral::replica::stored::{self, RecordState};
use quoral::ring::layout::ClusterMap;
use quoral::ring::modes::IndexChange;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::span::successor;
use quoral::storage::{Batch, Storage, schema};
use quoral::types::ids::{KeyspaceId, NodeId, PartitionId};
use quoral::types::index::{Index, IndexId};
use quoral::types::key::Key;
use quoral::types::time::{Mono, WallMs};
use quoral::version::codec;
use quoral::version::entries::{Bounds, Filter};
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};

use super::{change, key, text_index};

const KEYSPACE: KeyspaceId = KeyspaceId(1);
pub const PARTITION: PartitionId = PartitionId(3);

pub struct World {
    pub map: ClusterMap,
    pub nodes: [MemoryStorage; 3],
    /// Changes the listing of node 0.
    pub first_says: fn(&mut Listing),
    pub filter: Filter,
    stamp: u64,
}

pub fn storage_key(key: &Key) -> Vec<u8> {
    schema::record_key(PARTITION, KEYSPACE, key)
}

/// The empty term stands for a delete.
fn payload(term: &str) -> Payload {
    if term.is_empty() {
        Payload::Tombstone
    } else {
        Payload::Value(format!(r#"{{"f":"{term}","g":"g{term}"}}"#).into())
    }
}

impl World {
    pub fn without_index() -> World {
        let map = ClusterMap { level: ReleaseLevel(8), ..samples::map(3) };
        let nodes = Default::default();
        World { map, nodes, first_says: |_| (), filter: Filter::default(), stamp: 0 }
    }

    pub fn with_index() -> World {
        let mut world = World::without_index();
        world.create("f");
        world.build();
        world
    }

    pub fn change(&mut self, index: IndexChange) {
        self.map = samples::changed(&self.map, change("default", index));
    }

    pub fn create(&mut self, field: &str) {
        self.change(IndexChange::Create(Index { field: field.into(), ..text_index() }));
    }

    pub fn index(&self) -> (IndexId, &Index) {
        self.map.modes.index(KEYSPACE, &text_index().name).expect("an index")
    }

    pub fn build_step(&self, node: usize) -> Option<BuildStep> {
        BuildStep::next(&self.nodes[node], self.map.partitions, KEYSPACE, self.index().0).ok().flatten()
    }

    pub fn finish_step(&self, node: usize, step: &BuildStep) {
        let writes = step.changes(&self.nodes[node], self.index().1).expect("readable").writes;
        self.nodes[node].write(&Batch { writes }).expect("written");
    }

    /// Each node builds as far as it can.
    pub fn build(&self) {
        for node in 0..3 {
            while let Some(step) = self.build_step(node) {
                self.finish_step(node, &step);
            }
        }
    }

    /// Writes as the commit thread does.
    pub fn write(&self, node: usize, mut batch: Batch) {
        batch.writes.extend(index::changes(&self.nodes[node], &|_| None, &self.map.modes, &batch).writes);
        self.nodes[node].write(&batch).expect("written");
    }

    pub fn store(&self, name: &str, record: &Record, nodes: &[usize]) {
        self.store_in(PARTITION, name, record, nodes);
    }

    pub fn store_in(&self, partition: PartitionId, name: &str, record: &Record, nodes: &[usize]) {
        let key = schema::record_key(partition, KEYSPACE, &key(name));
        let mut batch = Batch::new();
        batch.put(key.clone(), stored::encode(&key, None, &codec::encode_record(record)));
        nodes.iter().for_each(|node| self.write(*node, batch.clone()));
    }

    pub fn version(&mut self, term: &str) -> Record {
        self.version_of(payload(term))
    }

    pub fn version_of(&mut self, payload: Payload) -> Record {
        self.stamp += 1;
        Record::Lww(LwwVersion {
            stamp: Stamp(self.stamp),
            node: NodeId(1),
            payload,
            expires_at: None,
            request: None,
        })
    }

    pub fn put(&mut self, name: &str, term: &str, nodes: &[usize]) {
        let record = self.version(term);
        self.store(name, &record, nodes);
    }

    /// The storage keys of one node's entries and progress, for all indexes.
    pub fn entries(&self, node: usize) -> BTreeSet<Vec<u8>> {
        let mut keys = BTreeSet::new();
        let all = quoral::storage::span::Span::of_prefix(&[schema::INDEX_TAG]);
        self.nodes[node]
            .scan(all.bounds().0, all.bounds().1, false, &mut |key, _| keys.insert(key.to_vec()))
            .expect("readable");
        keys
    }

    /// Asks the last two nodes.
    fn get(&self, key: &Key) -> Found {
        let copies = self.nodes[1..].iter().filter_map(|node| match stored::place(node, &storage_key(key)) {
            Ok(RecordState::Sound(stored)) => Some(stored.record),
            _ => None,
        });
        let merged = copies.reduce(|mut one, other| one.merge(&other).map(|_| one).expect("one policy"));
        Found {
            siblings: merged.map(|record| record.live(WallMs(1))).unwrap_or_default(),
            context: "".into(),
        }
    }

    /// A node lists one entry for each page.
    pub fn list(&self, node: usize, plan: &Plan) -> Result<Listing, String> {
        let id = self.index().0;
        let request =
            ListEntries { keyspace: KEYSPACE, id, range: plan.range.clone(), reverse: plan.reverse, most: 1 };
        let (entries, more) =
            request.read(&self.nodes[node], self.map.partitions).map_err(|why| why.to_string())?;
        let mut listing = Listing { entries, more, map: self.map.version, incomplete: BTreeSet::new() };
        if node == 0 {
            (self.first_says)(&mut listing);
        }
        Ok(listing)
    }

    /// The plan of a first page.
    pub fn plan(&self) -> Plan {
        let index = self.index().1;
        let bounds = Bounds::of(index, &self.filter).expect("text");
        let replicas = self.map.replicas(&self.map.keyspaces[0], PARTITION).expect("owners");
        Plan {
            row_bytes: 0,
            index: index.clone(),
            range: bounds.entries(None),
            bounds,
            reverse: false,
            limit: 2,
            map: self.map.version,
            needs: Need::of(PARTITION, replicas, None).expect("a quorum"),
            reply_at: Mono(1),
        }
    }

    /// All rows as `term:key`. The nodes answer in their order. `None` if the query fails.
    pub fn query(&self) -> Option<Vec<String>> {
        let mut plan = self.plan();
        let mut all = Vec::new();
        loop {
            let mut machine = Query::new(plan.clone());
            let mut effects = Vec::new();
            for node in 0..3 {
                let listed = Event::Listed(NodeId(node as u64 + 1), self.list(node, &plan));
                machine.checked_step(Mono(0), listed, &mut effects);
            }
            while let Some(Effect::Get(keys)) = effects.pop_if(|effect| matches!(effect, Effect::Get(_))) {
                let got = keys.iter().map(|key| Ok(self.get(key))).collect();
                machine.checked_step(Mono(0), Event::Got(got), &mut effects);
            }
            let Some(Effect::Reply(rows, cursor)) = effects.pop() else { return None };
            all.extend(
                rows.iter().map(|row| format!("{}:{}", row.term, row.key.partition_key().escape_ascii())),
            );
            let Some(last) = cursor else { return Some(all) };
            plan.range.start = successor(&last);
        }
    }
}
