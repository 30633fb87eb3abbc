//! Tests what a node that lost its disk must not do before its data is back, rule by rule.

use super::*;
use crate::ring::samples;
use crate::storage::memory::MemoryStorage;
use crate::types::limits::REQUEST_MEMORY;

const ME: NodeId = NodeId(3);
const NOW: WallMs = WallMs(1_000_000);

fn map(members: u64, version: u64) -> ClusterMap {
    ClusterMap { version: MapVersion(version), ..samples::map(members) }
}

fn tree_ids(map: &ClusterMap) -> Vec<TreeId> {
    all_trees(map, ME).collect()
}

/// A node that was greeted by two others, with map versions 4 and 5 and clocks 100 and 200. Only the second
/// one knew the lost disk.
fn replaced() -> Refill {
    let refill = Refill::default();
    refill.heard(NodeId(1), false, MapVersion(4), Stamp(100));
    assert!(!refill.is_filling(), "node 1 does not know the old disk");
    refill.heard(NodeId(2), true, MapVersion(5), Stamp(200));
    assert!(refill.is_filling());
    refill
}

fn begun() -> (Refill, MemoryStorage) {
    let refill = replaced();
    let storage = MemoryStorage::default();
    storage.write(&refill.begin(NOW).expect("due")).expect("written");
    assert_eq!(refill.begin(NOW), None, "once");
    (refill, storage)
}

/// The refilled node after a crash: it knows only what it had stored.
fn restarted(storage: &MemoryStorage) -> Refill {
    Refill::load(storage).expect("it can be read")
}

#[test]
fn a_node_that_is_whole_is_asked_everything() {
    let refill = restarted(&MemoryStorage::default());
    refill.heard(NodeId(1), false, MapVersion(9), Stamp(100));
    let map = map(3, 9);
    assert!(tree_ids(&map).iter().all(|tree_id| !refill.lacks(*tree_id)));
    assert_eq!(refill.judge(tree_ids(&map)[0], &[NodeId(1), ME], ME), Fresh::Take);
    assert_eq!((refill.begin(NOW), refill.view(&map, ME)), (None, None));
    assert_eq!((refill.abstains(MapVersion(10), 3), refill.memory(NOW, None)), (None, Memory::Whole));
}

/// Test of the known failure F18: a node that lost its disk uses a tree for reads only when the tree is
/// complete again: when the node has copied all records of all other home replicas.
#[test]
fn f18_a_tree_counts_when_all_others_have_given_theirs() {
    let (refill, storage) = begun();
    let map = map(3, 7);
    let all = tree_ids(&map);
    assert_eq!(all.len(), 16);
    assert_eq!(refill.taken(NodeId(1), &all, &map, ME), None);
    assert!(all.iter().all(|tree_id| refill.lacks(*tree_id)));
    let batch = refill.taken(NodeId(2), &all[..10], &map, ME).expect("some are back");
    storage.write(&batch).expect("written");
    let lacking = |refill: &Refill| all.iter().filter(|tree_id| refill.lacks(**tree_id)).count();
    assert_eq!(lacking(&refill), 6);
    let view = refill.view(&map, ME).expect("refilled");
    assert_eq!((view.trees, view.done, view.waits_for), (16, 10, BTreeSet::from([NodeId(2)])));

    // After a restart, the trees that were complete are still complete. For the other trees, the node asks
    // all peers again.
    let refill = restarted(&storage);
    assert_eq!(lacking(&refill), 6);
    assert!(refill.wants(NodeId(1), all[10]) && !refill.wants(NodeId(1), all[9]));
    refill.taken(NodeId(2), &all[10..], &map, ME);
    assert_eq!(lacking(&refill), 6);
    let batch = refill.taken(NodeId(1), &all[10..], &map, ME).expect("all are back");
    assert!(!refill.is_filling());
    storage.write(&batch).expect("written");
    let refill = restarted(&storage);
    assert!(!refill.is_filling());
    // If another peer greets the node only now, that does not begin a second refill.
    refill.heard(NodeId(2), true, MapVersion(5), Stamp(200));
    assert!(!refill.is_filling());
}

#[test]
fn trees_of_an_old_map_are_not_all() {
    let (refill, _) = begun();
    let old = map(4, 6);
    let all = tree_ids(&old);
    for peer in [1, 2, 4] {
        refill.taken(NodeId(peer), &all, &old, ME);
    }
    assert!(refill.is_filling(), "version 6 is below the barrier, and n4 was not heard");
    assert!(all.iter().all(|tree_id| !refill.lacks(*tree_id)), "all trees of this map are back");
    refill.heard(NodeId(4), false, MapVersion(7), Stamp(1));
    refill.taken(ME, &[], &old, ME);
    assert!(refill.is_filling(), "n4 has a newer map");
    let newer = map(4, 7);
    assert!(refill.taken(ME, &[], &newer, ME).is_some());
    assert!(!refill.is_filling());
    let (refill, _) = begun();
    for peer in [1, 2, 4] {
        refill.taken(NodeId(peer), &all, &newer, ME);
    }
    assert!(!refill.is_filling(), "n4 was not heard, but the barrier is reached");
}

/// The lost disk may have acknowledged writes that this node does not know. The clocks of the other replicas
/// are above their stamps, so the stamps of new writes must be above these clocks.
#[test]
fn a_fresh_write_is_stamped_above_what_the_lost_disk_may_have_known() {
    let (refill, storage) = begun();
    let map = map(4, 7);
    let tree_id = tree_ids(&map)[0];
    let homes = [NodeId(1), NodeId(2), ME];
    assert_eq!(refill.judge(tree_id, &homes, ME), Fresh::Above(Stamp(200)));
    // A later greeting of a peer does not change the limit for stamps, because the node may already have
    // acknowledged writes with the earlier limit.
    refill.heard(NodeId(1), false, MapVersion(4), Stamp(900));
    assert_eq!(refill.judge(tree_id, &homes, ME), Fresh::Above(Stamp(200)));
    assert_eq!(refill.judge(tree_id, &[NodeId(1), NodeId(4), ME], ME), Fresh::NotYet);
    assert_eq!(restarted(&storage).judge(tree_id, &homes, ME), Fresh::NotYet, "clocks are not stored");
    for peer in [1, 2, 4] {
        refill.taken(NodeId(peer), &[tree_id], &map, ME);
    }
    assert_eq!(refill.judge(tree_id, &homes, ME), Fresh::Take);
}

#[test]
fn what_was_remembered_is_forgotten_for_ten_minutes() {
    let refill = replaced();
    assert_eq!(refill.memory(NOW, Some(Duration::ZERO)), Memory::Lost);
    let (refill, storage) = begun();
    let memory = u64::try_from(REQUEST_MEMORY.as_millis()).expect("small");
    for refill in [refill, restarted(&storage)] {
        assert_eq!(refill.memory(WallMs(NOW.0 + memory), None), Memory::Lost);
        let of_age = |ms| refill.memory(WallMs(NOW.0 + 50), Some(Duration::from_millis(ms)));
        assert_eq!([of_age(49), of_age(50)], [Memory::Short, Memory::Lost]);
        assert_eq!(refill.memory(WallMs(NOW.0 + memory + 1), None), Memory::Whole);
    }
}

#[test]
fn it_votes_on_no_map_that_the_lost_disk_may_have_voted_on() {
    assert!(replaced().abstains(MapVersion(1_000), 3).is_some(), "the last such version is not known");
    let (refill, storage) = begun();
    for refill in [refill, restarted(&storage)] {
        assert_eq!(refill.barrier(), Some(MapVersion(7)));
        for (asked, abstains) in [(2, true), (6, true), (7, true), (8, false)] {
            assert_eq!(refill.abstains(MapVersion(asked), 3).is_some(), abstains, "{asked}");
        }
        assert_eq!(refill.abstains(MapVersion(6), 2), None, "the other member remembers its votes");
    }
}

#[test]
fn who_said_that_it_is_refilled_is_asked_last_for_a_while() {
    let refill = Refill::default();
    let at = Mono(5_000_000);
    refill.refused_by(NodeId(1), at);
    assert!(refill.is_asked_last(NodeId(1), at) && !refill.is_asked_last(NodeId(2), at));
    assert!(!refill.is_asked_last(NodeId(1), at + ASKED_LAST));
}

/// A tree that is received in pages is compared with no other replica until that has ended.
#[test]
fn an_incomplete_tree_is_held_back_until_its_records_were_received() {
    let map = map(3, 7);
    let all = tree_ids(&map);
    assert!(!Refill::default().is_held_back(all[0]), "the disk was not lost");
    let (refill, _) = begun();
    let lacking = refill.lacking(&map, ME);
    assert_eq!(lacking.len(), 16);
    assert!(lacking.iter().all(|(_, others)| others.iter().collect::<BTreeSet<_>>().len() == 2));
    assert!(all.iter().all(|tree_id| refill.is_held_back(*tree_id)));
    refill.hold_back(all[0], false);
    refill.hold_back(all[1], false);
    refill.hold_back(all[1], true);
    assert_eq!([0, 1, 2].map(|at| refill.is_held_back(all[at])), [false, true, true]);
    for peer in [1, 2] {
        refill.taken(NodeId(peer), &all[..2], &map, ME);
    }
    assert!(!refill.is_held_back(all[1]) && refill.is_held_back(all[2]));
    assert_eq!(refill.lacking(&map, ME).len(), 14);
    // The disk is lost once more.
    refill.begin_incarnation();
    assert!(all.iter().all(|tree_id| refill.is_held_back(*tree_id)));
}
