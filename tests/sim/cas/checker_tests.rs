//! Canary histories. Each differs from a correct one only in its last answer, and the checker must tell the two apart.

use super::checker::check;
use super::history::Action::{self, Delete, Get, Put, Touch, Update};
use super::history::Answer::{self, Read, Unchanged};
use super::history::Condition::{Absent, Stamp, Value};
use super::history::{Found, History, Request};

const ADD: Action = Action::Add { amount: 1, max: Some(2) };
const UNKNOWN: Answer = Answer::Unknown(String::new());

fn ask(action: Action) -> Request {
    Request::new("k", action)
}

fn applied(stamp: u64) -> Answer {
    Answer::Applied { stamp, sum: 0 }
}

fn found(value: i64, stamp: u64) -> Option<Found> {
    expiring(value, stamp, u64::MAX)
}

fn expiring(value: i64, stamp: u64, expires_ms: u64) -> Option<Found> {
    Some(Found { value, stamp, expires_ms })
}

/// An operation begins every 100 ms and takes 10 ms. Clocks are up to 200 ms ahead.
#[track_caller]
fn tells_apart(before: &[(Request, Answer)], last: &Request, right: Answer, wrong: Answer) {
    for (answer, is_right) in [(right, true), (wrong, false)] {
        let mut history = History::default();
        let all = before.iter().cloned().chain([(last.clone(), answer)]);
        for (ms, (request, answer)) in (0..).step_by(100).zip(all) {
            let operation = history.begin(ms, request);
            history.end_attempt(ms + 10, operation, 0, answer);
        }
        assert_eq!(check(&history, 200).is_ok(), is_right);
    }
}

#[test]
fn lost_writes_and_wrong_conditions_are_found() {
    let two = [(ask(Put(1)), applied(1)), (ask(Put(2)), applied(2))];
    tells_apart(&two, &ask(Get), Read(found(2, 2)), Read(found(1, 1)));
    tells_apart(&two, &ask(Get), Read(found(2, 2)), Read(None));
    tells_apart(&two, &ask(Put(3)).when(Absent), Unchanged(found(2, 2)), applied(3));
    tells_apart(&two, &ask(Delete).when(Stamp(1)), Unchanged(found(2, 2)), applied(3));
    tells_apart(&two, &ask(Delete).when(Value(2)), applied(3), Unchanged(found(2, 2)));
    tells_apart(&two, &ask(ADD), Unchanged(found(2, 2)), Answer::Applied { stamp: 3, sum: 3 });
}

#[test]
fn writes_that_take_effect_too_often_are_found() {
    tells_apart(&[(ask(ADD), UNKNOWN)], &ask(Get), Read(found(1, 2)), Read(found(2, 2)));
    let refused = Answer::Refused(tonic::Code::Unavailable, String::new());
    tells_apart(&[(ask(Put(1)), refused)], &ask(Get), Read(None), Read(found(1, 1)));
    tells_apart(&[(ask(Put(1)).when(Value(5)), Unchanged(None))], &ask(Get), Read(None), Read(found(1, 1)));
    let late = [
        (ask(Put(1)), UNKNOWN),
        (ask(Get), Read(None)),
        (ask(Get), Read(found(1, 1))),
        (ask(Delete), applied(2)),
    ];
    tells_apart(&late, &ask(Get), Read(None), Read(found(1, 3)));
}

#[test]
fn stamps_that_do_not_grow_are_found() {
    let deleted = [(ask(Put(1)), applied(1)), (ask(Delete), applied(5))];
    tells_apart(&deleted, &ask(Put(2)), applied(6), applied(5));
    tells_apart(&deleted[..1], &ask(Get), Read(found(1, 1)), Read(found(1, 2)));
}

#[test]
fn wrong_expiry_is_found() {
    let put = |ttl_ms| (ask(Put(1)).with_ttl(ttl_ms), applied(1));
    tells_apart(&[put(400)], &ask(Get), Read(expiring(1, 1, 400)), Read(None));
    tells_apart(&[put(50)], &ask(Get), Read(None), Read(expiring(1, 1, 50)));
    let expired = [put(300), (ask(Get), Read(None))];
    tells_apart(&expired, &ask(Get), Read(None), Read(expiring(1, 1, 300)));
    tells_apart(&expired, &ask(Touch).with_ttl(300), Unchanged(None), applied(2));
    let updated = [put(900), (ask(Update(2)).when(Stamp(1)), applied(2))];
    tells_apart(&updated, &ask(Get), Read(expiring(2, 2, 900)), Read(found(2, 2)));
}

#[test]
fn one_of_two_concurrent_buyers_wins_and_a_repeat_is_told_the_same() {
    let is_right = |other: Answer, repeat: Answer| {
        let mut history = History::default();
        let buyers = [1, 2].map(|value| history.begin(0, ask(Put(value)).when(Absent)));
        history.end_attempt(10, buyers[0], 0, other);
        history.end_attempt(20, buyers[1], 0, applied(1));
        history.end_attempt(30, buyers[1], 1, repeat);
        check(&history, 0).is_ok()
    };
    assert!(is_right(Unchanged(found(2, 1)), applied(1)));
    assert!(!is_right(applied(2), applied(1)));
    assert!(!is_right(Unchanged(found(2, 1)), applied(2)));
    assert!(!is_right(Unchanged(found(2, 1)), Unchanged(found(2, 1))));
}
