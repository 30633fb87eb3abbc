//! Tests of all partition copies of a node together: what is stored, and what a restart finds.

use super::*;
use crate::ring::member::Member;
use crate::ring::preflist::homes;
use crate::ring::samples;
use crate::ring::transition::conditions::Report;
use crate::ring::transition::plans::{Departure, StagedChange};
use crate::ring::transition::staging::ClusterEdit;
use crate::ring::transition::steps::Reports;
use crate::storage::Batch;
use crate::storage::memory::MemoryStorage;

const NOW: WallMs = WallMs(1_000_000);
const ME: NodeId = NodeId(1);

/// Other nodes that have done everything.
struct Done<'a>(&'a ClusterMap);

impl Reports for Done<'_> {
    fn is_up(&self, _: NodeId) -> bool {
        true
    }

    fn report(&self, node: NodeId, partition: PartitionId, keyspaces: &[KeyspaceId]) -> Report {
        let stake = self.0.stake(node, TreeId { partition, keyspace: keyspaces[0] }).expect("a member");
        Report { is_up: true, is_refilled: false, filled_since: stake.since, synced_in: Some(stake.epoch) }
    }
}

fn edited(map: &ClusterMap, edit: &ClusterEdit) -> Arc<ClusterMap> {
    Arc::new(map.edited(edit, None).expect("possible").expect("something changes"))
}

/// The maps of a change in which this node gives everything away, without the last one.
fn leaving() -> Vec<Arc<ClusterMap>> {
    let first = Arc::new(samples::map(4));
    let staged = edited(&first, &ClusterEdit::Stage(StagedChange::Leave(ME, Departure::Leaves)));
    let copying = edited(&staged, &ClusterEdit::Commit(7));
    let mut maps = vec![first, staged, copying];
    loop {
        let last = maps.last().expect("there").clone();
        let (steps, next) = last.next_step(&Done(&last)).expect("possible").expect("it goes on");
        if steps.settles {
            return maps;
        }
        maps.push(Arc::new(next));
    }
}

fn store(copies: &mut PartitionCopies, storage: &MemoryStorage) {
    storage.write(&Batch { writes: copies.unstored() }).expect("written");
    copies.stored();
}

fn own_tree(map: &ClusterMap) -> TreeId {
    let keyspace = map.keyspace("default").expect("there");
    let owns = |partition: &PartitionId| homes(map, keyspace, *partition).contains(&ME);
    TreeId { partition: map.partitions.all().find(owns).expect("it owns some"), keyspace: keyspace.id }
}

#[test]
fn an_owner_serves_its_epoch_until_it_has_given_everything_away() {
    let storage = MemoryStorage::default();
    let maps = leaving();
    let tree = own_tree(&maps[0]);
    let mut copies = PartitionCopies::load(&storage, ME, maps[0].clone(), NOW).expect("readable");
    let serves = |copies: &PartitionCopies, map: &ClusterMap| {
        copies.check(Condition::Counts(tree, map.owners_of(tree).expect("there").epoch))
    };
    assert_eq!(serves(&copies, &maps[0]), Ok(()));
    assert_eq!(copies.unstored(), [], "nothing is stored before the first change");
    for map in &maps[1..] {
        copies.follow(map.clone(), Mono(1), NOW);
        store(&mut copies, &storage);
        let is_owner = homes(map, map.keyspace("default").expect("there"), tree.partition).contains(&ME);
        let expected = if is_owner { Ok(()) } else { Err(Refusal::NoOwner) };
        assert_eq!(serves(&copies, map), expected, "map {}", map.version);
        assert!(copies.check(Condition::Counts(tree, MapVersion(99))) == Err(Refusal::IsBehind));
    }
    assert_eq!(serves(&copies, &maps[0]), Err(Refusal::AskerIsBehind));
    // The node must hand on what it has, also after a restart.
    let last = maps.last().expect("there").clone();
    for mut copies in [copies, PartitionCopies::load(&storage, ME, last, NOW).expect("readable")] {
        let outdated = copies.outdated();
        assert!(outdated > 0, "it owned some partitions");
        let effects = copies.take_effects();
        assert_eq!(effects.iter().filter(|(_, effect)| *effect == Effect::HandOn).count(), outdated);
        for (tree, _) in effects {
            copies.step(tree, Event::HandedOn, Mono(2));
            copies.step(tree, Event::Deleted(NOW), Mono(3));
        }
        assert_eq!((copies.outdated(), copies.all.len()), (0, 0));
    }
}

#[test]
fn a_node_that_slept_through_the_whole_change_hands_on_its_copies() {
    let storage = MemoryStorage::default();
    let maps = leaving();
    let mut copies = PartitionCopies::load(&storage, ME, maps[0].clone(), NOW).expect("readable");
    copies.follow(maps.last().expect("there").clone(), Mono(1), NOW);
    assert!(copies.outdated() > 0);
    let stored = copies.unstored().len();
    assert_eq!(stored, copies.outdated(), "a crash must not make it forget that");
}

#[test]
fn a_new_owner_has_counted_only_since_it_took_over() {
    let storage = MemoryStorage::default();
    let maps = leaving();
    let last = maps.last().expect("there");
    let keyspace = last.keyspace("default").expect("there");
    let heir = NodeId(2);
    let mut copies = PartitionCopies::load(&storage, heir, maps[0].clone(), WallMs(0)).expect("readable");
    for map in &maps[1..] {
        copies.follow(map.clone(), Mono(1), NOW);
        store(&mut copies, &storage);
    }
    let restarted = PartitionCopies::load(&storage, heir, last.clone(), WallMs(0)).expect("readable");
    let mut kinds = BTreeSet::new();
    for partition in last.partitions.all() {
        let tree = TreeId { partition, keyspace: keyspace.id };
        let was_owner = homes(&maps[0], keyspace, partition).contains(&heir);
        kinds.insert(was_owner);
        for copies in [&copies, &restarted] {
            assert_eq!(copies.has_counted_since(tree, WallMs(NOW.0 - 1)), was_owner);
            assert!(copies.has_counted_since(tree, WallMs(NOW.0 + 1)));
        }
    }
    assert_eq!(kinds.len(), 2, "the node has old partitions and new ones");
}

#[test]
fn a_new_member_copies_before_it_counts() {
    let storage = MemoryStorage::default();
    let first = samples::map(3);
    let member =
        Member { id: NodeId(4), name: "n4".into(), zone: "z4".into(), weight: 1, address: "n4:7401".into() };
    let staged = edited(&first, &ClusterEdit::Stage(StagedChange::Add(member)));
    let copying = edited(&staged, &ClusterEdit::Commit(7));
    let mut copies = PartitionCopies::load(&storage, NodeId(4), copying.clone(), NOW).expect("readable");
    copies.reachable([1, 2, 3].map(NodeId).into(), Mono(1));
    let effects = copies.take_effects();
    let (tree, ticket) = effects
        .iter()
        .find_map(|(tree, effect)| match effect {
            Effect::Take(page) if page.after.is_none() => Some((*tree, page.ticket)),
            _ => None,
        })
        .expect("it takes pages");
    let version = copying.owners_of(tree).expect("there");
    assert_eq!(copies.check(Condition::Counts(tree, version.epoch)), Err(Refusal::NoOwner));
    assert_eq!(copies.check(Condition::Agrees(tree, version)), Ok(()), "it may exchange records");
    assert_eq!(copies.check(Condition::Accepts(tree, ticket)), Ok(()));
    assert_eq!(copies.check(Condition::MayPurge(tree, version.last_added)), Ok(()), "it is asked");
    copies.step(tree, Event::Page(ticket, None), Mono(2));
    assert_eq!(copies.check(Condition::Accepts(tree, ticket)), Ok(()), "the same source is compared with");
    assert!(!copies.report(tree).is_complete && copies.report(tree).filled_since.is_none());
}
