//! Each rule of the checker finds its fault in a short history, and accepts the right history that is most like it.

use std::sync::Arc;

use quoral::types::policy::Conflicts;

use super::checker::{INVENTED, LOST, OVERDUE, Promises, RETURNED, check, writes_for_queries};
use crate::check::READER;
use crate::check::tests::{delete_at, get, nothing, put};
use crate::history::{Op, Outcome, Space};
use crate::index::promises::Query;
use crate::upkeep::SKEW_MS;

const ALL: Promises = Promises { lost_nodes: 0, expires_in_time: true };
const NONE: [&str; 0] = [];

fn breaches_in(conflicts: Conflicts, sloppy: bool, promises: Promises, ops: &[Op]) -> Vec<&'static str> {
    let space = Arc::new(Space { conflicts, sloppy, ..(*ops[0].space).clone() });
    let ops = Vec::from_iter(ops.iter().map(|op| Op { space: space.clone(), ..op.clone() }));
    check(&Vec::from_iter(&ops), promises).iter().map(|finding| finding.rule).collect()
}

fn breaches(ops: &[Op]) -> Vec<&'static str> {
    let found = breaches_in(Conflicts::Lww, false, ALL, ops);
    assert_eq!(found, breaches_in(Conflicts::Cas, false, ALL, ops));
    found
}

fn in_doubt(op: Op) -> Op {
    Op { outcome: Outcome::Unknown("LOST".into()), ..op }
}

fn refused(op: Op) -> Op {
    Op { outcome: Outcome::Refused("UNAVAILABLE".into()), ..op }
}

#[test]
fn a_value_needs_a_put_that_was_not_refused() {
    assert_eq!(breaches(&[in_doubt(put(1, 2, 7, 1)), get(3, 4, 7, 1)]), NONE);
    assert_eq!(breaches(&[refused(put(1, 2, 7, 1)), get(3, 4, 7, 1)]), [INVENTED]);
    assert_eq!(breaches(&[get(1, 2, 7, 1), put(3, 4, 7, 1)]), [INVENTED]);
}

#[test]
fn only_a_write_that_may_be_later_excuses_a_missing_value() {
    let lost = |other: Op| breaches(&[other, put(10, 20, 7, 5), nothing(30, None)]);
    assert_eq!(lost(delete_at(1, 1)), [LOST]);
    assert_eq!(lost(refused(delete_at(25, 9))), [LOST]);
    assert_eq!(lost(delete_at(40, 9)), [LOST]);
    assert_eq!(lost(delete_at(15, 9)), NONE);
    assert_eq!(lost(in_doubt(delete_at(1, 1))), NONE);
    assert_eq!(breaches(&[in_doubt(put(1, 2, 7, 1)), nothing(30, None)]), NONE);
}

#[test]
fn a_value_expires_neither_early_nor_late() {
    let brief = Op { ttl_ms: Some(10_000), ..put(0, 2, 7, 1) };
    assert_eq!(breaches(&[brief.clone(), nothing(9_990 - SKEW_MS, None)]), [LOST]);
    assert_eq!(breaches(&[brief.clone(), nothing(10_000 - SKEW_MS, None)]), NONE);
    let found_at = |ms| [brief.clone(), get(ms, ms + 1, 7, 1)];
    assert_eq!(breaches(&found_at(10_000 + SKEW_MS)), NONE);
    assert_eq!(breaches(&found_at(10_010 + SKEW_MS)), [OVERDUE]);
    let lenient = Promises { expires_in_time: false, ..ALL };
    assert_eq!(breaches_in(Conflicts::Cas, false, lenient, &found_at(99_000)), NONE);
    // The TTL of a replaced value does not count for the new one.
    assert_eq!(breaches(&[brief, put(3, 4, 8, 2), nothing(20_000, None)]), [LOST]);
}

#[test]
fn a_replaced_value_stays_away() {
    let back = get(90, 91, 7, 1);
    assert_eq!(breaches(&[put(1, 2, 7, 1), delete_at(5, 2), back.clone()]), [RETURNED]);
    assert_eq!(breaches(&[put(1, 2, 7, 1), put(5, 6, 8, 2), back.clone()]), [RETURNED, LOST]);
    assert_eq!(breaches(&[put(1, 9, 7, 1), delete_at(5, 2), back.clone()]), NONE);
    assert_eq!(breaches(&[put(1, 2, 7, 1), in_doubt(delete_at(5, 2)), back.clone()]), NONE);
    let unsure = in_doubt(put(1, 2, 7, 1));
    assert_eq!(breaches(&[unsure.clone(), delete_at(5, 2), back.clone()]), NONE);
    assert_eq!(breaches(&[unsure, get(3, 4, 7, 1), delete_at(5, 2), back]), [RETURNED]);
}

#[test]
fn only_a_context_replaces_a_sibling() {
    let blind = delete_at(5, 2);
    let covering = Op { covers: [7].into(), ..blind.clone() };
    let judged = |delete: &Op, read| {
        breaches_in(Conflicts::Siblings, false, ALL, &[put(1, 2, 7, 1), delete.clone(), read])
    };
    assert_eq!(judged(&blind, get(9, 10, 7, 1)), NONE);
    assert_eq!(judged(&blind, nothing(9, None)), [LOST]);
    assert_eq!(judged(&covering, get(9, 10, 7, 1)), [RETURNED]);
    assert_eq!(judged(&covering, nothing(9, None)), NONE);
}

#[test]
fn sloppy_writes_are_judged_after_the_faults_and_by_their_stamps() {
    let sloppy = |op| Op { is_sloppy: true, ..op };
    let last = |op| Op { client: READER, ..op };
    let judged = |has_a_copy_left, ops: &[Op]| {
        let lost_nodes = usize::from(ops[0].level) - usize::from(has_a_copy_left);
        breaches_in(Conflicts::Lww, true, Promises { lost_nodes, ..ALL }, ops)
    };
    let write = sloppy(put(3, 4, 7, 5));
    assert_eq!(judged(true, &[write.clone(), nothing(9, None)]), NONE);
    let gone = last(nothing(9, None));
    assert_eq!(judged(true, &[write.clone(), gone.clone()]), [LOST]);
    assert_eq!(judged(false, &[write.clone(), gone.clone()]), NONE);
    assert_eq!(judged(false, &[put(3, 4, 7, 5), gone.clone()]), [LOST]);
    assert_eq!(judged(true, &[delete_at(1, 6), write.clone(), gone.clone()]), NONE);
    assert_eq!(judged(true, &[delete_at(1, 4), write.clone(), gone]), [LOST]);
    let back = last(get(9, 10, 7, 5));
    assert_eq!(judged(false, &[write.clone(), delete_at(6, 6), back.clone()]), [RETURNED]);
    assert_eq!(judged(false, &[write.clone(), delete_at(6, 4), back.clone()]), NONE);
    assert_eq!(judged(false, &[write, sloppy(delete_at(6, 6)), back]), NONE);
}

#[test]
fn a_query_must_find_a_value_until_it_may_have_expired() {
    let writes = [(0, writes_for_queries(&[&Op { ttl_ms: Some(10_000), ..put(0, 2, 7, 1) }]))].into();
    let empty = |ms| Query { terms: 0..4, reverse: false, rows: Vec::new(), began: ms, ended: ms };
    assert!(empty(9_999 - SKEW_MS).judge(&writes, ..).is_err());
    assert_eq!(empty(10_000 - SKEW_MS).judge(&writes, ..), Ok(0));
}
