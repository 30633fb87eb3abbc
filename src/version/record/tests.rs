//! Merges every record that a small cluster can produce, and checks the laws of merging.

use super::super::dvv::Actor;
use super::*;
use crate::types::ids::{ActorEpoch, Incarnation};
use proptest::prelude::*;
use std::collections::BTreeSet;

const REPLICAS: usize = 3;

/// One step of a small cluster. With these steps, every reachable record can be made.
#[derive(Debug, Clone)]
enum Step {
    /// A client's put (or delete) at a replica. If `blind` is set, the put has no context. Otherwise it has
    /// the context that the client remembers.
    Put { client: usize, at: usize, blind: bool, delete: bool },
    /// A client gets the record of a replica and remembers its context.
    Get { client: usize, at: usize },
    /// A replica gets the record of another replica, and merges it with its own.
    Merge { from: usize, to: usize },
    /// The last put with a request id is sent again, to a replica that does not have that put yet.
    Again { at: usize },
}

fn any_step() -> impl Strategy<Value = Step> {
    let client = 0..3usize;
    let at = 0..REPLICAS;
    prop_oneof![
        3 => (client.clone(), at.clone(), any::<bool>(), 0..5u8)
            .prop_map(|(client, at, blind, d)| Step::Put { client, at, blind, delete: d == 0 }),
        2 => (client, at.clone()).prop_map(|(client, at)| Step::Get { client, at }),
        2 => (at.clone(), at.clone()).prop_map(|(from, to)| Step::Merge { from, to }),
        1 => at.prop_map(|at| Step::Again { at }),
    ]
}

fn dot(node: usize, counter: u64) -> Dot {
    let actor = Actor { node: NodeId(node as u64), incarnation: Incarnation(1), epoch: ActorEpoch(9) };
    Dot { actor, counter }
}

/// Runs the steps, and returns every record that a replica held at any time.
fn run(steps: &[Step]) -> Vec<Record> {
    let mut held: [Option<Record>; REPLICAS] = Default::default();
    let mut minted = [0; REPLICAS];
    let mut remembered: [Context; 3] = Default::default();
    let mut last: Option<Sibling> = None;
    let mut all = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        match *step {
            Step::Put { client, at, blind, delete } => {
                minted[at] += 1;
                let past = if blind { Context::new() } else { remembered[client].clone() };
                let sibling = Sibling {
                    dot: dot(at, minted[at]),
                    past: past.clone(),
                    request: index.is_multiple_of(2).then_some(RequestId(index as u128)),
                    stamp: Stamp::at(WallMs(index as u64)),
                    payload: match delete {
                        true => Payload::Tombstone,
                        false => Payload::Value(Bytes::from(format!("v{index}"))),
                    },
                    expires_at: index.is_multiple_of(4).then_some(WallMs(index as u64 * 10)),
                };
                match &mut held[at] {
                    Some(record) => record.replace(sibling.clone()).expect("one policy"),
                    empty => *empty = Some(Record::Siblings(vec![sibling.clone()])),
                }
                remembered[client] = past;
                remembered[client].insert(sibling.dot);
                if let Some(request) = sibling.request {
                    remembered[client].insert_request(request, sibling.stamp.wall());
                    last = Some(sibling);
                }
                all.extend(held[at].clone());
            }
            Step::Again { at } => {
                let Some(sent) = last.clone().filter(|sent| {
                    let known = held[at].as_ref().map(Record::context).unwrap_or_default();
                    sent.request.is_some_and(|request| !known.has_request(request))
                }) else {
                    continue;
                };
                minted[at] += 1;
                let copy =
                    Sibling { dot: dot(at, minted[at]), stamp: Stamp::at(WallMs(index as u64)), ..sent };
                match &mut held[at] {
                    Some(record) => record.replace(copy).expect("one policy"),
                    empty => *empty = Some(Record::Siblings(vec![copy])),
                }
                all.extend(held[at].clone());
            }
            Step::Get { client, at } => {
                remembered[client] = held[at].as_ref().map(Record::context).unwrap_or_default();
            }
            Step::Merge { from, to } => {
                let Some(sent) = held[from].clone() else { continue };
                match &mut held[to] {
                    Some(record) => drop(record.merge(&sent).expect("one policy")),
                    empty => *empty = Some(sent),
                }
                all.extend(held[to].clone());
            }
        }
    }
    all
}

fn any_lww() -> impl Strategy<Value = Record> {
    // Two versions with the same stamp and node must have the same content, because a node issues each stamp
    // only once.
    (0..6u64, 0..3u64).prop_map(|(stamp, node)| {
        let payload = match stamp % 3 {
            0 => Payload::Tombstone,
            _ => Payload::Value(Bytes::from(format!("{stamp} of {node}"))),
        };
        let expires_at = (stamp % 2 == 0).then_some(WallMs(stamp));
        Record::Lww(LwwVersion {
            stamp: Stamp(stamp),
            node: NodeId(node),
            payload,
            expires_at,
            request: None,
        })
    })
}

/// Three records of one key that replicas can hold, though perhaps at different times.
pub(in crate::version) fn three_records() -> impl Strategy<Value = [Record; 3]> {
    let siblings = (proptest::collection::vec(any_step(), 1..40), any::<[prop::sample::Index; 3]>())
        .prop_filter_map("no record was made", |(steps, picks)| {
            let all = run(&steps);
            (!all.is_empty()).then(|| picks.map(|pick| pick.get(&all).clone()))
        });
    prop_oneof![3 => siblings, 1 => [any_lww(), any_lww(), any_lww()]]
}

fn merged(a: &Record, b: &Record) -> Record {
    let mut both = a.clone();
    let changed = both.merge(b).expect("one policy");
    assert_eq!(changed, both != *a, "merge returns whether it changed the record");
    both
}

/// What identifies a version, for each of the two conflict policies.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Id {
    Lww(Stamp, NodeId),
    /// If the version has a request id, the set of versions that it replaced is part of its name. The digest
    /// of a record treats it in the same way.
    Sibling(Dot, Option<Context>),
}

fn ids(record: &Record) -> BTreeSet<Id> {
    match record {
        Record::Cas(_) => unreachable!("these tests make none"),
        Record::Lww(v) => [Id::Lww(v.stamp, v.node)].into(),
        Record::Siblings(set) => {
            let past = |s: &Sibling| s.request.map(|_| s.past.clone());
            set.iter().map(|s| Id::Sibling(s.dot, past(s))).collect()
        }
    }
}

#[test]
fn versions_that_replace_each_other_leave_the_newest_one() {
    let version = |own: Dot, covered: Dot, stamp: u64| {
        let mut past = Context::new();
        past.insert(covered);
        let payload = Payload::Value(Bytes::from_static(b"v"));
        Sibling { dot: own, past, request: None, stamp: Stamp(stamp), payload, expires_at: None }
    };
    let older = Record::Siblings(vec![version(dot(2, 1), dot(1, 1), 5)]);
    let newer = Record::Siblings(vec![version(dot(1, 1), dot(2, 1), 6)]);
    for (mine, theirs, changes) in [(&older, &newer, true), (&newer, &older, false)] {
        let mut merged = mine.clone();
        assert_eq!(merged.merge(theirs), Ok(changes));
        assert_eq!(merged, newer, "in either order");
        assert_eq!(merged.problem(), None);
    }
}

/// Two coordinators stored the same write. After merging it is one version, and a write that replaced one
/// copy has replaced both.
#[test]
fn a_write_that_was_stored_twice_is_one_version() {
    let copy = |at: usize, stamp: u64| Sibling {
        dot: dot(at, 1),
        past: Context::new(),
        request: Some(RequestId(7)),
        stamp: Stamp::at(WallMs(stamp)),
        payload: Payload::Value(Bytes::from_static(b"v")),
        expires_at: None,
    };
    let first = Record::Siblings(vec![copy(1, 5)]);
    let second = Record::Siblings(vec![copy(2, 6)]);
    let both = merged(&first, &second);
    assert_eq!((both.versions(), merged(&second, &first)), (1, both.clone()));
    let mut newer = Sibling { dot: dot(0, 1), past: second.context(), request: None, ..copy(0, 7) };
    newer.past.insert(dot(2, 1));
    let newer = Record::Siblings(vec![newer]);
    for late in [&first, &second, &both] {
        assert_eq!(merged(&newer, late), newer, "neither copy comes back");
        assert_eq!(merged(late, &newer), newer);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn merge_is_commutative_associative_and_idempotent([a, b, c] in three_records()) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a.clone());
        prop_assert_eq!(merged(&merged(&a, &b), &b), merged(&a, &b));
    }

    #[test]
    fn a_merge_of_reachable_records_breaks_no_invariant([a, b, c] in three_records()) {
        for record in [&a, &merged(&a, &b), &merged(&merged(&a, &b), &c)] {
            prop_assert_eq!(record.problem(), None);
        }
    }

    /// The merged record has exactly the versions that no version of either record has replaced.
    #[test]
    fn merge_drops_only_versions_that_were_replaced([a, b, _] in three_records()) {
        if let (Record::Siblings(left), Record::Siblings(right)) = (&a, &b) {
            let all = || left.iter().chain(right);
            let named = |s: &Sibling| all().filter(|t| t.is_same_write_as(s)).map(|t| t.dot).min();
            let gone = |s: &Sibling| all().any(|t| t.replaces(s) && !t.is_same_write_as(s));
            let expected: BTreeSet<Dot> = all().filter(|s| !gone(s)).filter_map(named).collect();
            let Record::Siblings(got) = merged(&a, &b) else { panic!("the policy changed") };
            prop_assert_eq!(got.iter().map(|s| s.dot).collect::<BTreeSet<_>>(), expected);
        } else {
            prop_assert!(merged(&a, &b) == a || merged(&a, &b) == b);
            prop_assert!(merged(&a, &b).stamp() == a.stamp().max(b.stamp()));
        }
    }

    /// The context of a record never gets smaller. So a node that continues its dots above the context never
    /// repeats a dot. For a write that was stored twice, the context may have only one of the dots, but then
    /// it has the request id.
    #[test]
    fn the_context_of_a_merged_record_contains_those_of_both_records([a, b, c] in three_records()) {
        let both = merged(&a, &b).context();
        let mut joined = a.context();
        joined.join(&b.context());
        let covers = |context: &Context, s: &Sibling| {
            context.covers(&s.dot) || s.request.is_some_and(|request| context.has_request(request))
        };
        for record in [&a, &b, &c] {
            let Record::Siblings(set) = record else { continue };
            prop_assert!(set.iter().all(|s| covers(&both, s) == covers(&joined, s)));
        }
        let mut with_joined = joined.clone();
        with_joined.join(&both);
        prop_assert_eq!(with_joined, joined);
    }

    #[test]
    fn digests_are_equal_exactly_when_the_names_of_the_versions_are([a, b, c] in three_records()) {
        for (left, right) in [(&a, &b), (&b, &c), (&a, &merged(&a, &b)), (&a, &a)] {
            prop_assert_eq!(left.digest() == right.digest(), ids(left) == ids(right));
        }
    }

    /// Test of the known failure F08: readers get the same from an expired version as from a tombstone, and
    /// both records have the same digest.
    #[test]
    fn f08_an_expired_version_is_a_tombstone_to_every_reader([a, _, _] in three_records(), now in 0..400u64) {
        let now = WallMs(now);
        let mut emptied = a.clone();
        let empty = |payload: &mut Payload, expires_at: Option<WallMs>| {
            if expires_at.is_some_and(|at| at <= now) {
                *payload = Payload::Tombstone;
            }
        };
        match &mut emptied {
Record::Cas(_) => unreachable!("these tests make none"),
            Record::Lww(v) => empty(&mut v.payload, v.expires_at),
            Record::Siblings(set) => set.iter_mut().for_each(|s| empty(&mut s.payload, s.expires_at)),
        }
        prop_assert_eq!(a.live(now), emptied.live(now));
        prop_assert_eq!(a.digest(), emptied.digest(), "repair must not see a difference");
        prop_assert_eq!(a.context(), emptied.context());
        let both = merged(&emptied, &a);
        prop_assert_eq!(both.live(now), a.live(now), "a merge must not bring the value back");
        prop_assert!(a.live(now).iter().all(|l| l.expires_at.is_none_or(|at| now < at)));
    }
}

#[test]
fn a_version_expires_exactly_at_its_time() {
    let payload = Payload::Value(Bytes::from_static(b"x"));
    let v = LwwVersion {
        stamp: Stamp(1),
        node: NodeId(1),
        payload,
        expires_at: Some(WallMs(100)),
        request: None,
    };
    let record = Record::Lww(v);
    assert_eq!(record.live(WallMs(99)).len(), 1);
    assert!(record.live(WallMs(100)).is_empty());
}

#[test]
fn records_of_two_policies_are_never_merged() {
    let payload = Payload::Tombstone;
    let lww = Record::Lww(LwwVersion {
        stamp: Stamp(1),
        node: NodeId(1),
        payload,
        expires_at: None,
        request: None,
    });
    let mut siblings = run(&[Step::Put { client: 0, at: 0, blind: true, delete: false }]).remove(0);
    let before = siblings.clone();
    let refused = siblings.merge(&lww).expect_err("two policies");
    assert_eq!((refused.have, refused.got), (Conflicts::Siblings, Conflicts::Lww));
    assert_eq!(siblings, before);
}

#[test]
fn each_broken_invariant_is_found_and_named() {
    let version = |at: usize, counter: u64, past: &[Dot]| {
        let mut context = Context::new();
        past.iter().for_each(|d| context.insert(*d));
        let payload = Payload::Tombstone;
        Sibling {
            dot: dot(at, counter),
            past: context,
            request: None,
            stamp: Stamp(0),
            payload,
            expires_at: None,
        }
    };
    let problem = |set: Vec<Sibling>| Record::Siblings(set).problem();
    assert_eq!(problem(vec![version(0, 1, &[]), version(1, 1, &[])]), None);
    assert_eq!(problem(vec![]), Some("a record without a version"));
    let out_of_order = Some("siblings out of order");
    assert_eq!(problem(vec![version(1, 1, &[]), version(0, 1, &[])]), out_of_order);
    assert_eq!(problem(vec![version(0, 1, &[]), version(0, 1, &[])]), out_of_order);
    assert_eq!(problem(vec![version(0, 0, &[])]), Some("a context that is not canonical"));
    let covered = Some("a sibling that another covers");
    assert_eq!(problem(vec![version(0, 1, &[]), version(1, 1, &[dot(0, 1)])]), covered);
    assert_eq!(problem(vec![version(0, 1, &[dot(0, 1)])]), covered, "its own past contains it");
    let named = |at: usize| Sibling { request: Some(RequestId(7)), ..version(at, 1, &[]) };
    assert_eq!(problem(vec![named(0), named(1)]), Some("one request id on two siblings"));
    let mut newer = version(1, 1, &[]);
    newer.past.insert_request(RequestId(7), WallMs(1));
    assert_eq!(problem(vec![named(0), newer]), covered, "by its request id");
}
