//! Tests of `proofs.rs`.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::antientropy::shared::{Selection, shared_trees};
use crate::ring::keyspaces::KeyspaceChange;
use crate::ring::layout::NewKeyspace;
use crate::ring::samples::{changed, map};
use crate::ring::transition::tables::Owners;
use crate::storage::memory::MemoryStorage;
use crate::types::policy::Conflicts;

fn loaded(storage: &MemoryStorage, incarnation: u64, now: u64) -> Proofs {
    Proofs::load(storage, Incarnation(incarnation), WallMs(now)).expect("readable")
}

fn store(proofs: &Proofs, storage: &MemoryStorage) -> usize {
    let Some((batch, _)) = proofs.changes() else { return 0 };
    storage.write(&batch).expect("written");
    batch.writes.len()
}

#[test]
fn the_oldest_proof_counts_and_what_was_never_proved_is_oldest() {
    let mut all = ALONE;
    for (one, expected) in
        [(ALONE, ALONE), (WallMs(70), WallMs(70)), (ALONE, WallMs(70)), (WallMs(60), WallMs(60))]
    {
        add(&mut all, one);
        assert_eq!(all, expected);
    }
    add(&mut all, UNPROVED);
    assert_eq!(all, UNPROVED);
}

#[test]
fn a_partition_is_proved_when_all_pairs_are() {
    let map = map(3);
    let proofs = loaded(&MemoryStorage::default(), 1, 1_000);
    let tree_id = TreeId { partition: PartitionId(5), keyspace: KeyspaceId(map.keyspaces[0].id.0) };
    let of = |me: u64| proofs.by_partition(&map, NodeId(me))[5];
    assert_eq!((of(1), of(2), of(3)), (UNPROVED, UNPROVED, ALONE));
    proofs.prove(NodeId(2), tree_id, WallMs(80));
    assert_eq!(of(1), UNPROVED, "not yet with the third");
    proofs.prove(NodeId(3), tree_id, WallMs(90));
    proofs.prove(NodeId(3), tree_id, WallMs(40));
    assert_eq!(of(1), WallMs(80));
    // Each complete exchange turns the exchange before it into a proof.
    for (at, proved) in [(100, 80), (120, 100), (110, 120)] {
        [2, 3].into_iter().for_each(|peer| proofs.exchanged(NodeId(peer), tree_id, WallMs(at)));
        assert_eq!(of(1), WallMs(proved));
    }
    let of_keyspace_gone = TreeId { keyspace: KeyspaceId(77), ..tree_id };
    proofs.prove(NodeId(3), of_keyspace_gone, WallMs(10));
    assert_eq!((of(1), proofs.state.lock().known.len()), (WallMs(120), 2));
}

fn with_keyspace(map: &ClusterMap, n: u8) -> ClusterMap {
    let name = format!("space{}", map.keyspaces.len());
    let conflicts = Conflicts::Lww;
    let new = NewKeyspace {
        modes: Default::default(),
        name,
        conflicts,
        n: Some(n),
        r: None,
        w: None,
        sloppy: false,
        ttl_ms: None,
    };
    changed(map, KeyspaceChange::Create(new))
}

#[test]
fn the_oldest_proofs_are_those_that_a_look_at_each_tree_finds_while_the_map_changes() {
    let few = with_keyspace(&map(4), 2);
    let many = with_keyspace(&with_keyspace(&few, 3), 4);
    let mut moved = with_keyspace(&with_keyspace(&map(5), 3), 2);
    moved.layout.owners = Owners::Tables(moved.layout.owners.to_tables(&moved.keyspaces));
    let maps = [few, many, moved];
    let me = NodeId(2);
    let trees = |map: &ClusterMap| -> Vec<(NodeId, TreeId)> {
        let with = |peer| {
            shared_trees(map, me, peer, Selection::default()).into_iter().map(move |it| (peer, it.tree))
        };
        (3..=5).map(NodeId).flat_map(with).collect()
    };
    let proofs = loaded(&MemoryStorage::default(), 1, 1_000);
    let mut model = BTreeMap::new();
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..100 {
        for (peer, tree_id) in trees(&maps[rng.random_range(0..3)]) {
            if rng.random_bool(0.8) {
                let at = WallMs(rng.random_range(10..1_000));
                proofs.prove(peer, tree_id, at);
                model.entry((peer, tree_id)).and_modify(|known| *known = at.max(*known)).or_insert(at);
            }
        }
        let map = &maps[rng.random_range(0..3)];
        let wanted = trees(map);
        model.retain(|key, _| wanted.contains(key));
        let mut expected = vec![ALONE; 16];
        for key in wanted {
            add(&mut expected[usize::from(key.1.partition.0)], model.get(&key).copied().unwrap_or(UNPROVED));
        }
        assert_eq!(proofs.by_partition(map, me), expected);
        assert!(proofs.state.lock().known.keys().eq(model.keys()));
    }
}

/// The oldest proofs that node 1 has for the partitions 0 to 3.
fn of_first(proofs: &Proofs) -> Vec<u64> {
    proofs.by_partition(&map(3), NodeId(1)).iter().take(4).map(|at| at.0).collect()
}

#[test]
fn what_is_proved_survives_a_restart_and_nothing_else_does() {
    let storage = MemoryStorage::default();
    let keyspace = map(3).keyspaces[0].id;
    let proofs = loaded(&storage, 7, 1_000);
    assert_eq!(store(&proofs, &storage), 0);
    let prove = |proofs: &Proofs, peer: u64, partition: u16, at: u64| {
        proofs.prove(NodeId(peer), TreeId { partition: PartitionId(partition), keyspace }, WallMs(at));
    };
    for (partition, at) in [(0, 500), (1, 500), (2, 600), (3, 2_000)] {
        prove(&proofs, 2, partition, at);
        prove(&proofs, 3, partition, at);
    }
    let half = TreeId { partition: PartitionId(4), keyspace };
    proofs.exchanged(NodeId(2), half, WallMs(600));
    assert_eq!(of_first(&proofs), [500, 500, 600, 2_000]);
    assert_eq!((store(&proofs, &storage), store(&proofs, &storage)), (2, 0), "one value for each peer");
    prove(&proofs, 3, 0, 400);
    assert_eq!(store(&proofs, &storage), 0, "it was proved later");
    prove(&proofs, 3, 0, 700);
    assert_eq!(store(&proofs, &storage), 1);

    // After a restart, a proof with a time in the future is ignored. A complete exchange that was not a
    // proof yet was not stored.
    let again = loaded(&storage, 7, 1_000);
    assert_eq!(of_first(&again), [500, 500, 600, UNPROVED.0]);
    again.exchanged(NodeId(2), half, WallMs(800));
    assert_eq!(again.state.lock().known[&(NodeId(2), half)].proved, None);
    // A new incarnation of the node may have lost data, so it begins without proofs. The proofs that it
    // stores replace the old ones.
    let other = loaded(&storage, 8, 1_000);
    assert_eq!(of_first(&other), [UNPROVED.0; 4]);
    prove(&other, 3, 0, 900);
    assert_eq!(store(&other, &storage), 2);
    assert_eq!(loaded(&storage, 8, 1_000).state.lock().known.len(), 1);
}

#[test]
fn a_peer_that_may_have_lost_what_was_proved_is_forgotten() {
    let storage = MemoryStorage::default();
    let keyspace = map(3).keyspaces[0].id;
    let tree_id = TreeId { partition: PartitionId(0), keyspace };
    let proofs = loaded(&storage, 7, 1_000);
    [2, 3].iter().for_each(|peer| proofs.prove(NodeId(*peer), tree_id, WallMs(500)));
    store(&proofs, &storage);
    storage.write(&proofs.forget(NodeId(3))).expect("written");
    assert_eq!(of_first(&proofs)[0], UNPROVED.0);
    let again = loaded(&storage, 7, 1_000);
    assert_eq!(again.state.lock().known.keys().collect::<Vec<_>>(), [&(NodeId(2), tree_id)]);

    // Node 9 is not in the cluster map, so its proofs are deleted when proofs are stored the next time.
    proofs.prove(NodeId(9), tree_id, WallMs(500));
    store(&proofs, &storage);
    of_first(&proofs);
    store(&proofs, &storage);
    assert_eq!(loaded(&storage, 7, 1_000).state.lock().known.len(), 1);
    // A stored value that can't be decoded is ignored, and deleted when proofs are stored the next time.
    let key = key_of((NodeId(2), keyspace));
    let mut batch = Batch::new();
    batch.put(key.clone(), b"junk");
    storage.write(&batch).expect("written");
    let again = loaded(&storage, 7, 1_000);
    assert_eq!(again.state.lock().known.len(), 0);
    assert_eq!(store(&again, &storage), 1);
    assert_eq!(storage.get(&key), Ok(None));
}

#[test]
fn what_was_not_stored_is_stored_later() {
    let proofs = loaded(&MemoryStorage::default(), 7, 1_000);
    let tree_id = TreeId { partition: PartitionId(0), keyspace: KeyspaceId(1) };
    proofs.prove(NodeId(2), tree_id, WallMs(500));
    let (batch, changed) = proofs.changes().expect("a change");
    assert!(proofs.changes().is_none());
    proofs.not_stored(changed);
    assert_eq!(proofs.changes().map(|(batch, _)| batch), Some(batch));
}

#[test]
fn an_empty_keyspace_has_one_proof_until_one_of_its_trees_is_compared() {
    let storage = MemoryStorage::default();
    let keyspace = map(3).keyspaces[0].id;
    let empty = BTreeSet::from([keyspace]);
    let tree_id = TreeId { partition: PartitionId(1), keyspace };
    let proofs = loaded(&storage, 7, 1_000);
    proofs.prove(NodeId(2), tree_id, WallMs(100));
    assert_eq!(of_first(&proofs), [UNPROVED.0; 4]);
    proofs.prove_empty(NodeId(2), &empty, WallMs(500));
    assert_eq!(of_first(&proofs), [UNPROVED.0; 4], "not yet with the third");
    proofs.prove_empty(NodeId(3), &empty, WallMs(600));
    assert_eq!((of_first(&proofs), proofs.state.lock().known.len()), (vec![500; 4], 0));
    store(&proofs, &storage);

    let again = loaded(&storage, 7, 1_000);
    assert_eq!(of_first(&again), [500; 4]);
    again.prove(NodeId(2), tree_id, WallMs(700));
    assert_eq!(of_first(&again), [500, 600, 500, 500]);
    store(&again, &storage);
    storage.write(&again.forget(NodeId(3))).expect("written");
    for proofs in [again, loaded(&storage, 7, 1_000)] {
        assert_eq!(of_first(&proofs), [UNPROVED.0; 4]);
        proofs.prove_empty(NodeId(3), &empty, WallMs(800));
        assert_eq!(of_first(&proofs), [500, 700, 500, 500]);
    }
}

#[test]
fn the_proof_of_an_empty_keyspace_stands_for_no_other_and_goes_with_its_keyspace() {
    let two = with_keyspace(&map(3), 3);
    let proofs = loaded(&MemoryStorage::default(), 7, 1_000);
    assert_eq!(proofs.by_partition(&two, NodeId(2))[0], UNPROVED);
    let prove = |at, keyspace: usize| {
        proofs.prove_empty(NodeId(3), &BTreeSet::from([two.keyspaces[keyspace].id]), WallMs(at));
        proofs.by_partition(&two, NodeId(2))[0]
    };
    assert_eq!([prove(500, 1), prove(600, 0)], [UNPROVED, WallMs(500)]);
    assert_eq!(proofs.by_partition(&map(3), NodeId(2))[0], WallMs(600));
    proofs.prove_empty(NodeId(3), &BTreeSet::from([two.keyspaces[1].id]), WallMs(700));
    assert_eq!(proofs.state.lock().empty.len(), 1);
}
