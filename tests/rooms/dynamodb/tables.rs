//! Tables and their indexes in the cluster map.

use quoral::dynamodb::table::Table;
use quoral::replica::index;
use quoral::ring::keyspaces::{Edit, KeyspaceChange, KeyspaceUpdate};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::{IndexChange, ModesUpdate};
use quoral::ring::samples::{self, changed};
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage as _, Write};
use quoral::types::index::IndexId;
use quoral::types::policy::Conflicts;

/// A schema as backups store it.
const SCHEMA: &str = r#"{"id": "1", "created_ms": 1, "key": {"partition": {"name": "id", "kind": "string"}},
    "indexes": [{"name": "by_n", "key": {"partition": {"name": "n", "kind": "number"}}, "is_local": false, "is_added": false, "capacity": {}}],
    "ttl_attribute": "until", "is_protected": true, "capacity": {}, "tags": {}}"#;

pub fn table() -> Table {
    Table::from_json(SCHEMA).expect("valid").expect("a table")
}

fn modes(table: Table) -> ModesUpdate {
    ModesUpdate { table: Some(table.into()), ..ModesUpdate::default() }
}

fn create() -> KeyspaceChange {
    KeyspaceChange::Create(NewKeyspace {
        modes: modes(table()),
        ..NewKeyspace::with_defaults("t", Conflicts::Cas)
    })
}

fn replace(table: Table) -> KeyspaceChange {
    KeyspaceChange::Update("t".into(), KeyspaceUpdate { modes: modes(table), ..KeyspaceUpdate::default() })
}

fn ids(map: &ClusterMap) -> Vec<IndexId> {
    map.modes.all_indexes().map(|(_, id, _)| id).collect()
}

#[test]
fn a_table_is_stored_in_the_map_until_it_is_dropped() {
    let _guard = crate::canaries::keep_out();
    let map = changed(&samples::map(3), create());
    assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
    let unprotected = changed(&map, replace(Table { is_protected: false, ..table() }));
    assert!(changed(&unprotected, KeyspaceChange::Drop("t".into())).modes.tables.is_empty());
}

#[test]
fn an_extended_schema_is_stored_whole() {
    let _guard = crate::canaries::keep_out();
    let number = |name: &str| format!(r#"{{"name": "{name}", "kind": "number"}}"#);
    let lists = format!(r#"[{}, {}], "sort": [{}]"#, number("n"), number("m"), number("s"));
    let encrypted = SCHEMA.replace(r#""tags""#, r#""encryption": {"key": "k"}, "tags""#);
    for json in [SCHEMA.replace(&number("n"), &lists), encrypted] {
        let extended = Table::from_json(&json).expect("valid").expect("a table");
        let map = changed(&changed(&samples::map(3), create()), replace(extended));
        assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
    }
}

#[test]
fn changes_that_would_break_a_table_are_refused() {
    let _guard = crate::canaries::keep_out();
    let map = changed(&samples::map(3), create());
    let update = |ttl_ms, index| {
        KeyspaceChange::Update("t".into(), KeyspaceUpdate { ttl_ms, index, ..Default::default() })
    };
    for (map, change, part) in [
        (&map, update(Some(Some(1)), None), "UpdateTimeToLive"),
        (&map, update(None, Some(IndexChange::Drop("by_n".into()))), "UpdateTable"),
        (&map, KeyspaceChange::Drop("t".into()), "protected"),
    ] {
        let error = Edit::new(change, None).next(map).expect_err(part).to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn the_sweep_takes_a_dropped_index_but_not_one_of_a_later_map() {
    let _guard = crate::canaries::keep_out();
    let first = changed(&samples::map(3), create());
    let second = changed(&first, replace(Table { indexes: Vec::new(), ..table() }));
    let third = changed(&second, replace(table()));
    let ([dropped, ttl], [kept, later]) = (&ids(&first)[..], &ids(&third)[..]) else {
        panic!("two indexes each")
    };
    assert!(ttl == kept && dropped != later, "an index keeps its id exactly for as long as it exists");
    let storage = MemoryStorage::new();
    let writes = [dropped, ttl, later].map(|id| Write::Put(index::span(*id).from, "".into())).into();
    storage.write(&Batch { writes }).expect("written");
    let swept = index::sweep(&storage, &second, &[]).expect("readable");
    assert_eq!(swept.writes, [Write::Delete(index::span(*dropped).from)]);
    storage.write(&swept).expect("written");
    assert!(index::sweep(&storage, &second, &[]).expect("readable").is_empty());
}
