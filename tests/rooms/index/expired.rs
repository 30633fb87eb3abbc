//! Which entries of expired values a replica leaves out of its listing.

use quoral::replica::dead_walk::SharedSpans;
use quoral::replica::index::ListEntries;
use quoral::replica::live_entries::LiveEntries;
use quoral::replica::stored;
use quoral::storage::{Batch, Storage as _, schema};
use quoral::types::ids::{KeyspaceId, NodeId};
use quoral::types::key::{Key, Position};
use quoral::types::time::WallMs;
use quoral::version::entries::{Bounds, Filter};
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};

use super::world::World;

/// How many entries a replica lists that has so many expired values.
fn listed_of(expired: usize) -> usize {
    let mut world = World::without_index();
    let partitions = world.map.partitions;
    let keyspace = KeyspaceId(1);
    let record = Record::Lww(LwwVersion {
        stamp: Stamp(1),
        node: NodeId(1),
        payload: Payload::Value(r#"{"f":"term"}"#.into()),
        expires_at: Some(WallMs(1)),
        request: None,
    });
    let mut batch = Batch::new();
    for number in 0..expired {
        let key = Key::new(number.to_string(), "").expect("a valid key");
        let partition = partitions.of(Position::of("default", key.partition_key()));
        let storage_key = schema::record_key(partition, keyspace, &key);
        batch.put(storage_key.clone(), stored::encode_unmarked(&storage_key, &record));
    }
    world.nodes[0].write(&batch).expect("written");
    world.create("f");
    world.build();

    let (id, index) = world.index();
    let range = Bounds::of(index, &Filter::default()).expect("valid").entries(None);
    let request = ListEntries { keyspace, id, range, reverse: false, most: 10 };
    let live = LiveEntries {
        partitions,
        keyspace: "default",
        index,
        now: WallMs(2),
        spans: &SharedSpans::default(),
    };
    live.list(&world.nodes[0], &request, &|| false).expect("listed").0.len()
}

#[test]
fn only_a_lone_entry_is_listed_without_a_look_at_its_record() {
    assert_eq!([1, 2, 30].map(listed_of), [1, 0, 0]);
}
