//! Tests of whole changes: from staging to the map that ends the change.

use std::collections::{BTreeMap, BTreeSet};

use super::conditions::Report;
use super::plans::{Departure, StagedChange};
use super::preview::Moves;
use super::quorum::Quorum;
use super::staging::{ClusterEdit, EditError};
use super::stake::Part;
use super::steps::{Reports, Steps};
use crate::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use crate::ring::layout::{ClusterMap, NewKeyspace};
use crate::ring::member::Member;
use crate::ring::partition::Partitions;
use crate::ring::preflist::{homes, preference_list};
use crate::ring::release::ReleaseLevel;
use crate::ring::samples::changed;
use crate::ring::voters::choose_voters;
use crate::types::ids::{KeyspaceId, MapVersion, NodeId, PartitionId, TreeId};
use crate::types::policy::{Conflicts, Level};

fn member(id: u64) -> Member {
    let zone = format!("z{}", id % 3);
    Member { id: NodeId(id), name: format!("n{id}"), zone, weight: 1, address: format!("h{id}:7401") }
}

fn boot(nodes: u64) -> ClusterMap {
    let nodes = (1..=nodes).map(member).collect();
    ClusterMap::bootstrap("test", Partitions::new(16).expect("valid"), nodes).expect("valid")
}

/// Nodes that do at once what the map asks of them, except those that are down.
struct World<'a> {
    map: &'a ClusterMap,
    down: BTreeSet<NodeId>,
}

impl Reports for World<'_> {
    fn is_up(&self, node: NodeId) -> bool {
        !self.down.contains(&node)
    }

    fn report(&self, node: NodeId, partition: PartitionId, keyspaces: &[KeyspaceId]) -> Report {
        let tree = TreeId { partition, keyspace: keyspaces[0] };
        let stake = self.map.stake(node, tree).expect("a member");
        match self.is_up(node) {
            true => Report {
                is_up: true,
                is_refilled: false,
                filled_since: stake.since,
                synced_in: Some(stake.epoch),
            },
            false => Report::default(),
        }
    }
}

/// Checks what must be true of every map, and of every two maps that follow each other.
fn follow(before: &ClusterMap, after: &ClusterMap) {
    assert_eq!(before.check_next(after), Ok(()));
    assert_eq!(ClusterMap::decode(&after.encode()).as_ref(), Ok(after));
    for keyspace in &after.keyspaces {
        for partition in after.partitions.all() {
            let replicas = after.replicas(keyspace, partition).expect("there");
            assert_eq!(replicas.nodes()[..], homes(after, keyspace, partition));
            for list in replicas.lists() {
                assert_eq!(list.nodes.len(), usize::from(list.quorum.n));
            }
            let list = preference_list(after, keyspace, partition);
            assert_eq!(list.homes.len() + list.fallbacks.len(), after.layout.members.len());
        }
    }
}

fn edit(map: &ClusterMap, edit: ClusterEdit) -> ClusterMap {
    let next = map.edited(&edit, Some(map.version)).expect("possible").expect("something changes");
    follow(map, &next);
    next
}

fn stage(map: &ClusterMap, changes: impl IntoIterator<Item = StagedChange>) -> ClusterMap {
    changes.into_iter().fold(map.clone(), |map, change| edit(&map, ClusterEdit::Stage(change)))
}

/// Takes steps until there is nothing to do. Returns the last map and all steps.
fn run(mut map: ClusterMap, down: &[u64]) -> (ClusterMap, Vec<Steps>) {
    let mut all = Vec::new();
    loop {
        let world = World { map: &map, down: down.iter().copied().map(NodeId).collect() };
        let Some((steps, next)) = map.next_step(&world).expect("possible") else { return (map, all) };
        follow(&map, &next);
        all.push(steps);
        map = next;
        assert!(all.len() < 10, "the change never ends: {all:?}");
    }
}

fn ids(map: &ClusterMap) -> Vec<u64> {
    map.layout.members.iter().map(|member| member.id.0).collect()
}

fn loads(map: &ClusterMap, keyspace: &str) -> BTreeMap<u64, usize> {
    let keyspace = map.keyspace(keyspace).expect("there");
    let mut loads = BTreeMap::new();
    for node in map.partitions.all().flat_map(|partition| homes(map, keyspace, partition)) {
        *loads.entry(node.0).or_default() += 1;
    }
    loads
}

#[test]
fn three_nodes_join_in_one_change() {
    let staged = stage(&boot(3), (4..=6).map(member).map(StagedChange::Add));
    assert_eq!((ids(&staged), staged.plans.staged.len()), (vec![1, 2, 3], 3));
    let copying = edit(&staged, ClusterEdit::Commit(7));
    assert_eq!(copying.voters().count(), 3, "new members do not vote yet");
    assert_eq!(loads(&copying, "default").len(), 3, "the old owners serve alone");
    let moves = copying.moves();
    assert_eq!(moves[&NodeId(4)], Moves { gains: 8, gives: 0 });
    assert_eq!(moves.values().map(|moves| moves.gains).sum::<usize>(), 24);
    let (end, steps) = run(copying.clone(), &[]);
    let kinds: Vec<_> = steps.iter().map(|s| (s.joined > 0, s.retired > 0, s.settles)).collect();
    assert_eq!(kinds, [(true, false, false), (false, true, false), (false, false, true)]);
    assert!(loads(&end, "default").values().all(|load| *load == 8), "{:?}", loads(&end, "default"));
    assert_eq!((end.voters().count(), end.plans.change.clone()), (6, None));
    assert_eq!(copying.edited(&ClusterEdit::Commit(7), None), Ok(None), "the same commit again");
    assert_eq!(copying.edited(&ClusterEdit::Commit(8), None), Err(EditError::Busy));
}

#[test]
fn nodes_that_never_start_do_not_stop_the_cluster() {
    let staged = stage(&boot(3), (4..=6).map(member).map(StagedChange::Add));
    let copying = edit(&staged, ClusterEdit::Commit(1));
    let (stuck, steps) = run(copying, &[4, 5, 6]);
    let joining = stuck.plans.change.as_ref().expect("goes on").added.len();
    assert_eq!((joining, stuck.voters().count()), (3, 3), "{steps:?}");
    let (end, _) = run(edit(&stuck, ClusterEdit::Abort), &[4, 5, 6]);
    assert_eq!((ids(&end), end.voters().count()), (vec![1, 2, 3], 3));
}

#[test]
fn the_new_members_vote_only_when_more_than_half_of_the_voters_are_up() {
    let staged = stage(&boot(3), (4..=6).map(member).map(StagedChange::Add));
    let (end, _) = run(edit(&staged, ClusterEdit::Commit(1)), &[]);
    let down = World { map: &end, down: [1, 2, 3].map(NodeId).into() };
    assert_eq!(end.next_step(&down), Ok(None));
    let mut waiting = edit(&staged, ClusterEdit::Commit(1));
    for _ in 0..2 {
        let world = World { map: &waiting, down: BTreeSet::new() };
        waiting = waiting.next_step(&world).expect("possible").expect("joins, then retires").1;
    }
    let (still, steps) = run(waiting.clone(), &[4, 5, 6]);
    assert_eq!((still.voters().count(), steps.len()), (3, 0));
    assert_eq!(run(waiting, &[5, 6]).0.voters().count(), 6);
}

#[test]
fn a_node_leaves_and_its_id_is_banned_if_wanted() {
    for (how, banned) in [(Departure::Leaves, 0), (Departure::IsBanned, 1)] {
        let staged = stage(&boot(4), [StagedChange::Leave(NodeId(2), how)]);
        let (end, _) = run(edit(&staged, ClusterEdit::Commit(1)), &[]);
        assert_eq!((ids(&end), end.banned.len()), (vec![1, 3, 4], banned));
        let back = end.edited(&ClusterEdit::Stage(StagedChange::Add(member(2))), None);
        assert_eq!(back.is_err(), banned > 0);
    }
    let staged = stage(&boot(3), [StagedChange::Leave(NodeId(2), Departure::Leaves)]);
    let refused = staged.edited(&ClusterEdit::Commit(1), None).expect_err("too few nodes").to_string();
    assert!(
        refused.contains("2 would stay, but each key of keyspace \"default\" has 3 replicas"),
        "{refused}"
    );
}

#[test]
fn a_new_node_takes_the_place_of_a_dead_one() {
    let before = boot(5);
    let spare = Member { zone: "z2".into(), ..member(9) };
    let changes = [StagedChange::Add(spare), StagedChange::Replace { old: NodeId(2), new: NodeId(9) }];
    let copying = edit(&stage(&before, changes), ClusterEdit::Commit(1));
    let lost = loads(&before, "default")[&2];
    let moves = BTreeMap::from([
        (NodeId(2), Moves { gains: 0, gives: lost }),
        (NodeId(9), Moves { gains: lost, gives: 0 }),
    ]);
    assert_eq!(copying.moves(), moves, "nothing else moves");
    let (end, _) = run(copying, &[2]);
    assert_eq!((ids(&end), end.banned), (vec![1, 3, 4, 5, 9], [NodeId(2)].into()));
}

#[test]
fn a_node_that_takes_a_place_does_not_leave() {
    let take = |old: u64, new: u64| StagedChange::Replace { old: NodeId(old), new: NodeId(new) };
    let leave = |node: u64| StagedChange::Leave(NodeId(node), Departure::Leaves);
    // What is staged, what is staged after that, and whether it is possible.
    let cases = [
        (take(1, 2), take(2, 1), false),
        (take(1, 2), take(2, 3), false),
        (take(1, 2), leave(2), false),
        (leave(2), take(1, 2), false),
        (take(1, 2), take(1, 3), true),
        (take(1, 2), leave(1), true),
        (leave(1), take(1, 2), true),
    ];
    for (first, second, is_possible) in cases {
        let staged = stage(&boot(5), [first.clone()]);
        let found = staged.edited(&ClusterEdit::Stage(second.clone()), None);
        assert_eq!(found.is_ok(), is_possible, "{first:?}, {second:?}: {found:?}");
        if let Err(refused) = found {
            let problem = "n2 can't take the place of n1 and leave in the same change";
            assert!(refused.to_string().contains(problem), "{refused}");
        }
    }
}

#[test]
fn one_node_grows_to_three_and_shrinks_again() {
    let mut map = boot(1);
    let default = map.keyspace("default").expect("there").id;
    let three = StagedChange::Replicas(default, Quorum { n: 3, r: 2, w: 2 });
    let changes = [StagedChange::Add(member(2)), StagedChange::Add(member(3)), three];
    map = edit(&stage(&map, changes), ClusterEdit::Commit(1));
    let replicas = |map: &ClusterMap| {
        map.replicas(map.keyspace("default").expect("there"), PartitionId(0)).expect("there")
    };
    assert_eq!(replicas(&map).owners.quorum, Quorum { n: 1, r: 1, w: 1 });
    let world = World { map: &map, down: BTreeSet::new() };
    let joint = map.next_step(&world).expect("possible").expect("joins").1;
    let found = replicas(&joint);
    let second = found.second.as_ref().expect("joint");
    assert_eq!((found.owners.quorum.n, second.quorum), (1, Quorum { n: 3, r: 2, w: 2 }));
    assert_eq!((found.owners.r(Some(Level::Count(2))), second.r(Some(Level::Count(2)))), (Ok(1), Ok(2)));
    let grown = run(joint, &[]).0;
    let keyspace = grown.keyspace("default").expect("there");
    assert_eq!((keyspace.n, keyspace.r, keyspace.w), (3, 2, 2));
    let one = StagedChange::Replicas(default, Quorum { n: 1, r: 1, w: 1 });
    let away = [2, 3].map(|id| StagedChange::Leave(NodeId(id), Departure::Leaves));
    let shrinks = edit(&stage(&grown, away.into_iter().chain([one])), ClusterEdit::Commit(2));
    assert_eq!(ids(&run(shrinks, &[]).0), [1]);
}

#[test]
fn a_new_number_of_replicas_does_not_undo_an_update_of_the_keyspace() {
    let update = |map: &ClusterMap, r: Option<u8>, w: Option<u8>| {
        let update = KeyspaceUpdate { r, w, ..KeyspaceUpdate::default() };
        let next = changed(map, KeyspaceChange::Update("default".into(), update));
        follow(map, &next);
        next
    };
    for (n, planned, expected) in [(5, (3, 4), (1, 3)), (1, (1, 1), (1, 1))] {
        let map = boot(5);
        let default = map.keyspace("default").expect("there").id;
        let staged = stage(&map, [StagedChange::Replicas(default, Quorum { n, r: planned.0, w: planned.1 })]);
        let staged = update(&staged, Some(1), None);
        let copying = edit(&staged, ClusterEdit::Commit(1));
        let (end, _) = run(update(&copying, None, Some(3)), &[]);
        let keyspace = end.keyspace("default").expect("there");
        assert_eq!((keyspace.n, (keyspace.r, keyspace.w)), (n, expected));
    }
}

#[test]
fn an_aborted_change_goes_back_and_keeps_the_old_owners() {
    let before = boot(4);
    let staged = stage(&before, [StagedChange::Add(member(5))]);
    let copying = edit(&staged, ClusterEdit::Commit(1));
    let world = World { map: &copying, down: BTreeSet::new() };
    let joint = copying.next_step(&world).expect("possible").expect("joins").1;
    let (end, steps) = run(edit(&joint, ClusterEdit::Abort), &[]);
    assert_eq!(loads(&end, "default"), loads(&before, "default"));
    assert!(steps[0].went_back > 0 && steps[1].aborted > 0 && steps[2].settles, "{steps:?}");
    assert_eq!(ids(&end), [1, 2, 3, 4]);
    assert_eq!(end.edited(&ClusterEdit::Abort, None), Err(EditError::Idle));
}

#[test]
fn an_abort_takes_back_replicas_that_some_partitions_have_already() {
    let before = boot(6);
    let default = before.keyspace("default").expect("there").id;
    let replicas = |n| StagedChange::Replicas(default, Quorum { n, r: n / 2 + 1, w: n / 2 + 1 });
    let copying = edit(&stage(&before, [replicas(5)]), ClusterEdit::Commit(1));
    let sizes = |map: &ClusterMap| {
        let keyspace = map.keyspace("default").expect("there");
        let lists = map.partitions.all().map(|partition| homes(map, keyspace, partition).len());
        lists.collect::<BTreeSet<usize>>()
    };
    let (stuck, _) = run(copying, &[6]);
    assert_eq!(sizes(&stuck), [3, 5].into(), "the others wait for n6");
    assert!(stuck.can_abort());
    let aborted = edit(&stuck, ClusterEdit::Abort);
    let wide = NewKeyspace { n: Some(5), ..NewKeyspace::with_defaults("wide", Conflicts::Lww) };
    let aborted = aborted.with_keyspace(wide).expect("valid");
    let (end, steps) = run(aborted, &[6]);
    assert_eq!((sizes(&end), end.plans.change.clone()), ([3].into(), None), "{steps:?}");
    let keyspace = end.keyspace("default").expect("there");
    assert_eq!((keyspace.n, keyspace.r, keyspace.w), (3, 2, 2));
    let owners = |map: &ClusterMap| -> Vec<BTreeSet<NodeId>> {
        map.partitions.all().map(|partition| homes(map, keyspace, partition).into_iter().collect()).collect()
    };
    let moved = owners(&before).into_iter().zip(owners(&end)).filter(|(before, now)| before != now).count();
    assert_eq!(moved, 0, "the old owners are left");

    let (fewer, _) = run(edit(&stage(&before, [replicas(1)]), ClusterEdit::Commit(2)), &[6]);
    assert_eq!(sizes(&fewer), [1, 3].into());
    assert_eq!(fewer.edited(&ClusterEdit::Abort, None), Err(EditError::TooLate));
}

#[test]
fn an_abort_restores_weights_and_zones() {
    let changes = [StagedChange::Weight(NodeId(1), 3), StagedChange::Zone(NodeId(2), "new".into())];
    let before = boot(4);
    let copying = edit(&stage(&before, changes.clone()), ClusterEdit::Commit(1));
    let is_changed = |map: &ClusterMap| map.layout.members != before.layout.members;
    assert!(is_changed(&copying) && is_changed(&run(copying.clone(), &[]).0));
    let (end, _) = run(edit(&copying, ClusterEdit::Abort), &[]);
    assert!(!is_changed(&end));
}

#[test]
fn the_cluster_goes_back_by_itself_if_the_new_owners_die() {
    let staged = stage(&boot(3), (4..=6).map(member).map(StagedChange::Add));
    let copying = edit(&staged, ClusterEdit::Commit(1));
    let world = World { map: &copying, down: BTreeSet::new() };
    let joint = copying.next_step(&world).expect("possible").expect("joins").1;
    let world = World { map: &joint, down: [4, 5, 6].map(NodeId).into() };
    let (steps, back) = joint.next_step(&world).expect("possible").expect("goes back");
    assert!(steps.went_back > 0, "{steps:?}");
    let joint = |map: &ClusterMap| {
        let keyspace = map.keyspace("default").expect("there");
        map.partitions
            .all()
            .filter(|at| map.replicas(keyspace, *at).is_some_and(|r| r.second.is_some()))
            .count()
    };
    assert!(joint(&back) < joint(world.map));
    assert_eq!(run(back, &[]).0.voters().count(), 6, "it goes on when they are back");
}

#[test]
fn keyspaces_come_and_go_during_a_change() {
    let staged = stage(&boot(4), [StagedChange::Add(member(5))]);
    let copying = edit(&staged, ClusterEdit::Commit(1));
    let new = copying.with_keyspace(NewKeyspace::with_defaults("carts", Conflicts::Lww)).expect("valid");
    follow(&copying, &new);
    let carts = new.keyspace("carts").expect("there").clone();
    assert!(!loads(&new, "carts").contains_key(&5), "a node that joins may never start");
    let stake = new.stake(NodeId(3), TreeId { partition: PartitionId(0), keyspace: carts.id });
    let joins = new.partitions.all().find_map(|partition| {
        let stake = new.stake(NodeId(5), TreeId { partition, keyspace: carts.id })?;
        (stake.part == Part::Copies).then_some(stake)
    });
    assert!(joins.is_some_and(|stake| stake.since > Some(stake.born)), "its empty copy is not complete");
    assert!(stake.is_some_and(|stake| stake.since == Some(stake.born)), "this one has all records");
    let moved = new.moved_partitions();
    assert_eq!(moved, copying.moved_partitions(), "a new keyspace does not hide how far the change is");
    let (end, _) = run(new.clone(), &[]);
    assert_eq!(loads(&end, "default").len(), 5);
    assert_eq!(loads(&end, "carts"), loads(&end, "default"), "it moves with the others");
    let (back, _) = run(edit(&new, ClusterEdit::Abort), &[5]);
    assert_eq!((loads(&back, "carts").len(), ids(&back)), (4, vec![1, 2, 3, 4]));
    let aborted = edit(&copying, ClusterEdit::Abort);
    let late = aborted.with_keyspace(NewKeyspace::with_defaults("late", Conflicts::Lww)).expect("valid");
    follow(&aborted, &late);
    assert_eq!(ids(&run(late, &[5]).0), [1, 2, 3, 4], "node 5 does not join any more, and gets nothing");
    let spec = NewKeyspace { n: Some(5), ..NewKeyspace::with_defaults("wide", Conflicts::Lww) };
    let wide = end.with_keyspace(spec).expect("valid");
    follow(&end, &wide);
    assert_eq!(loads(&wide, "wide").values().sum::<usize>(), 5 * 16);
}

#[test]
fn an_edit_names_the_map_that_it_was_planned_on() {
    let map = boot(3);
    let change = ClusterEdit::Stage(StagedChange::Weight(NodeId(1), 2));
    let wanted = MapVersion(9);
    assert_eq!(map.edited(&change, Some(wanted)), Err(EditError::Moved { wanted, now: MapVersion(1) }));
    assert_eq!(map.edited(&ClusterEdit::Commit(1), None), Err(EditError::NothingStaged));
    let staged = edit(&map, change.clone());
    assert_eq!(staged.edited(&change, None), Ok(None), "it is staged already");
    let other = edit(&staged, ClusterEdit::Stage(StagedChange::Weight(NodeId(1), 3)));
    assert_eq!(other.plans.staged, [StagedChange::Weight(NodeId(1), 3)]);
    assert!(edit(&other, ClusterEdit::Clear).plans.staged.is_empty());
}

#[test]
fn voters_are_spread_over_the_zones() {
    let members: Vec<Member> = (1..=30).map(member).collect();
    let voters = choose_voters(&members, &[28, 29, 30].map(NodeId).into());
    let mut zones: BTreeMap<u64, usize> = BTreeMap::new();
    voters.iter().for_each(|id| *zones.entry(id.0 % 3).or_default() += 1);
    assert_eq!(zones.into_values().collect::<Vec<_>>(), [3, 3, 3]);
    assert!([28, 29, 30].iter().all(|id| voters.contains(&NodeId(*id))), "present voters stay");
}

#[test]
fn a_voter_refuses_a_map_that_skips_a_phase() {
    let staged = stage(&boot(3), [StagedChange::Add(member(4))]);
    let copying = edit(&staged, ClusterEdit::Commit(1));
    let world = World { map: &copying, down: BTreeSet::new() };
    let joint = copying.next_step(&world).expect("possible").expect("joins").1;
    let skipping = ClusterMap { version: copying.version, layout: joint.layout.clone(), ..joint };
    assert!(staged.check_next(&skipping).is_err());
}

#[test]
fn operators_name_nodes_by_name_id_or_the_beginning_of_an_id() {
    let stage =
        ClusterEdit::Stage(StagedChange::Add(Member { name: "new".into(), ..member(0xab00_0000_0000_0000) }));
    let map = boot(3).edited(&stage, None).expect("valid").expect("it is new");
    assert_eq!(map.find_node("leave", "n2"), Ok(NodeId(2)));
    assert_eq!(map.find_node("leave", "0000000000000003"), Ok(NodeId(3)));
    assert_eq!(map.find_node("leave", "ab"), Ok(NodeId(0xab00_0000_0000_0000)));
    assert_eq!(map.find_node("leave", "new"), Ok(NodeId(0xab00_0000_0000_0000)));
    for (text, problem) in
        [("00", "several"), ("x", "no node is \"x\"; there are n1, n2, n3, new"), ("", "no node")]
    {
        let refused = map.find_node("leave", text).expect_err(text).to_string();
        assert!(refused.starts_with("leave: ") && refused.contains(problem), "{refused}");
    }
    let taken = ClusterEdit::Stage(StagedChange::Add(Member { name: "n1".into(), ..member(9) }));
    assert!(
        map.edited(&taken, None)
            .expect_err("the name is taken")
            .to_string()
            .contains("another node is called")
    );
    let moves = map.preview().expect("possible").moves();
    assert_eq!(
        moves.values().map(|moves| moves.gains).sum::<usize>(),
        moves[&NodeId(0xab00_0000_0000_0000)].gains
    );
}

#[path = "growth_tests.rs"]
mod growth;
