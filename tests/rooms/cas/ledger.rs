//! The decisions about the ledger of transactions that no machine makes.

use std::time::Duration;

use quoral::quorum::transaction::bans::{Ban, OwnAttempts};
use quoral::quorum::transaction::ledger::{Call, Entry, Participant, Recorded, State, Swap};
use quoral::types::ids::{KeyspaceId, NodeId, Nonce};
use quoral::types::key::Key;
use quoral::types::limits::UNRETIRED_ATTEMPTS;
use quoral::types::time::WallMs;
use quoral::version::cas::holder::{AttemptId, Holder, Release, RunBy, Token};
use quoral::version::hlc::Stamp;

fn holder(number: u64) -> Holder {
    let run_by = RunBy { node: NodeId(1), process: Nonce(1), began: WallMs(number), timeout: Duration::ZERO };
    Holder { token: Token([0; 16]), attempt: AttemptId(number), run_by: Some(run_by) }
}

fn ban(number: u64) -> Ban {
    Ban::of(AttemptId(number), holder(number).run_by.unwrap())
}

/// It has keys in the keyspaces 1 and 2, and two bans.
fn commit() -> Entry {
    let key = |keyspace| Participant { keyspace: KeyspaceId(keyspace), key: Key::new("a", "").unwrap() };
    Entry {
        attempt: AttemptId(9),
        state: State::Committed(Vec::new()),
        fingerprint: [1; 16],
        is_named: true,
        keys: vec![key(1), key(2)],
        runner: NodeId(1),
        began: WallMs(0),
        timeout: Duration::ZERO,
        commit_stamp: Some(Stamp(5)),
        bans: vec![ban(1), ban(2)],
    }
}

#[test]
fn a_process_vouches_for_no_attempt_that_runs_or_that_it_does_not_know() {
    let mut attempts = OwnAttempts::new(Nonce(1));
    attempts.begin(holder(1));
    assert!(!attempts.is_retired(&ban(1)));
    attempts.retire(holder(1));
    assert!(attempts.is_retired(&ban(1)));
    assert!(!OwnAttempts::new(Nonce(2)).is_retired(&ban(1)), "the node has restarted");

    let last = 10 + UNRETIRED_ATTEMPTS as u64;
    (10..=last).for_each(|number| attempts.begin(holder(number)));
    // The clock has stepped back.
    attempts.begin(holder(5));
    assert!([5, 10, 11, last].iter().all(|number| !attempts.is_retired(&ban(*number))));
    attempts.retire(holder(last));
    assert!(attempts.is_retired(&ban(last)));
}

#[test]
fn a_lift_keeps_the_decision_and_the_other_bans() {
    let found = Recorded { entry: commit(), stamp: Stamp(7) };
    let entry = Entry { bans: vec![ban(2)], ..commit() };
    assert_eq!(found.clone().lift(&[ban(1)]), Some(Swap { replaces: Some(Stamp(7)), entry }));
    assert_eq!(found.lift(&[ban(3)]), None);
}

#[test]
fn a_decision_is_void_only_for_another_request_and_without_all_its_keyspaces() {
    assert_eq!(commit().seen_by([1; 16], |_| true), commit());
    assert_eq!(commit().seen_by([2; 16], |keyspace| keyspace == KeyspaceId(1)), commit());
    let opened = Entry { commit_stamp: None, ..commit() };
    assert_eq!(opened.clone().seen_by([2; 16], |_| true), opened);
    let void = commit().seen_by([2; 16], |_| true);
    assert_eq!((void.state, void.bans), (State::Aborted, commit().bans));
}

#[test]
fn a_runner_retries_only_the_calls_without_which_keys_stay_held() {
    let swap = |state, commit_stamp| {
        Call::Swap(Swap { replaces: None, entry: Entry { state, commit_stamp, ..commit() } })
    };
    for (call, without_and_with_doubt) in [
        (Call::Read, [false, false]),
        (swap(State::Committed(Vec::new()), Some(Stamp(5))), [false, true]),
        (swap(State::Committed(Vec::new()), None), [true, true]),
        (Call::Release(Vec::new(), Release::dropping(holder(1))), [true, true]),
    ] {
        assert_eq!([call.is_retried(false), call.is_retried(true)], without_and_with_doubt, "{call:?}");
    }
}
