//! Transactions on two keys (`src/quorum/transaction/mod.rs`). Each search runs until no step is left.
//!
//! Runners, finishers, drafts, receipts and the ledger's records are the real ones. A command takes effect in one step, because
//! the model in `cas` shows that Paxos gives each key one order. A command can fail and still take effect at any later time, or be sent to a
//! second coordinator. An actor may pause for ever, which is a crash.

mod actor;
mod world;

use self::Role::{Get, Job, Purge, Rival, Script, Snapshot, Transact, Write};
use super::{assert_found, assert_sound, effort};

const TO_THE_END: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// Adds 1 to both keys. A second one is a repeat.
    Transact,
    /// Another transaction, which adds 10 to both keys.
    Rival,
    /// The same as the first, by holds that read and are then amended.
    Script,
    /// Adds 100 to the first key, and aborts a holder.
    Write,
    /// Reads the first key, and lets an open holder run.
    Get,
    /// Gets this key in both passes of a snapshot. A search has one such actor for each key, and the second pass waits for both.
    Snapshot(usize),
    /// Finishes the first transaction, if that has opened its record.
    Job,
    /// Removes the record of the first transaction with its receipts, as soon as that is allowed. Its token is then free again.
    Purge,
}

/// What the first transaction demands of the first key. It only checks that key, unless it creates it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Check {
    Absent,
    Written,
    Creates,
}

/// A rule, or a part of one, in the order of `src/quorum/transaction/mod.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    BanBeforeDrop,
    BanBesideDecision,
    HoldHasOneId,
    CheckHolds,
    DecisionIsConditional,
    RefusalAsksLedger,
    FeedAwaitsReleases,
    PurgeReadsKeys,
    ReadAsksLedger,
    ReadIsRepeated,
    SnapshotAsksLedger,
    SnapshotHasTwoPasses,
    PassesAreApart,
    RefusalIsRecorded,
    KeysAreAwaitedInOrder,
    DoubtNeedsBan,
    BansStay,
    LiftAsksRunner,
    DoubtKeepsBan,
    AmendsOwnHold,
    CommitAwaitsAmendments,
    HoldsTellStamps,
    /// This rule is for opened records.
    RecordOutlivesHolds,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Setup {
    roles: &'static [Role],
    faults: u8,
    check: Option<Check>,
    /// How many of [`actor::Actor::steps_of_dead_runner`] the data has at the start.
    left_steps: usize,
    has_feed: bool,
    is_id_final: bool,
    /// Otherwise a ban is removed as soon as that is allowed, which is the worst case for a late commit, and takes fewer states.
    lifts_at_any_time: bool,
    broken: Option<Rule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Flaw {
    /// A key has a change twice, or one that was not committed.
    Surplus,
    /// A key has neither a committed change nor its hold.
    Lost,
    FalseCondition,
    WrongAnswer,
    StaleRead,
    TornRead,
    Deadlock,
    HoldLeft,
    BanLeft,
    LowStamp,
}

const fn setup(roles: &'static [Role], faults: u8) -> Setup {
    Setup {
        roles,
        faults,
        check: None,
        left_steps: 0,
        has_feed: false,
        is_id_final: true,
        lifts_at_any_time: false,
        broken: None,
    }
}

const CHECKED: Setup = Setup { check: Some(Check::Absent), ..setup(&[Transact, Write], 1) };
const REFUSED: Setup = Setup { check: Some(Check::Written), ..setup(&[Transact, Transact, Write], 0) };

const CREATED: Setup =
    Setup { check: Some(Check::Creates), is_id_final: false, ..setup(&[Transact, Transact], 0) };
const SNAPSHOT: Setup = setup(&[Transact, Snapshot(0), Snapshot(1)], 0);
const FED: Setup = Setup { has_feed: true, ..setup(&[Transact, Transact], 0) };

#[test]
fn a_transaction_is_atomic_beside_writes_and_reads() {
    assert_sound(CHECKED, TO_THE_END, 100);
    for roles in [&[Transact, Write], &[Transact, Get]] {
        assert_sound(setup(roles, effort(1, 2)), TO_THE_END, 100);
    }
}

#[test]
fn two_equal_passes_of_gets_are_a_snapshot() {
    assert_sound(Setup { faults: effort(1, 2), ..SNAPSHOT }, TO_THE_END, 100);
    assert_sound(setup(&[Transact, Snapshot(0), Snapshot(1), Purge], 0), TO_THE_END, 100);
    if effort(false, true) {
        assert_sound(setup(&[Transact, Rival, Snapshot(0), Snapshot(1)], 0), TO_THE_END, 100);
        assert_sound(setup(&[Script, Snapshot(0), Snapshot(1)], 1), TO_THE_END, 100);
    }
}

#[test]
fn repeats_and_rivals_apply_once_and_do_not_deadlock() {
    assert_sound(setup(&[Transact, Transact], effort(0, 1)), TO_THE_END, 100);
    assert_sound(setup(&[Transact, Rival], effort(0, 1)), TO_THE_END, 100);
    assert_sound(CREATED, TO_THE_END, 100);
    assert_sound(FED, TO_THE_END, 100);
    if effort(false, true) {
        assert_sound(REFUSED, TO_THE_END, 100);
    }
}

#[test]
fn the_purge_takes_nothing_that_is_still_needed() {
    for roles in [&[Transact, Write, Purge], &[Transact, Get, Purge]] {
        assert_sound(setup(roles, effort(0, 1)), TO_THE_END, 100);
    }
    assert_sound(setup(&[Transact, Transact, Purge], effort(0, 1)), TO_THE_END, 100);
    if effort(false, true) {
        assert_sound(setup(&[Transact, Transact, Write, Purge], 0), TO_THE_END, 100);
    }
}

#[test]
fn a_ban_may_be_removed_at_any_time_after_its_attempt_has_retired() {
    for setup in [setup(&[Transact, Write], effort(0, 1)), setup(&[Transact, Write, Purge], 0)] {
        assert_sound(Setup { lifts_at_any_time: true, ..setup }, TO_THE_END, 100);
    }
}

#[test]
fn amended_holds_lose_no_write() {
    assert_sound(setup(&[Script, Write], effort(1, 2)), TO_THE_END, 100);
    assert_sound(setup(&[Script, Rival], effort(0, 1)), TO_THE_END, 100);
    if effort(false, true) {
        assert_sound(setup(&[Script, Rival, Write], 0), TO_THE_END, 100);
    }
}

fn assert_needed(rule: Rule, setup: Setup, flaw: Flaw) {
    assert_found(Setup { broken: Some(rule), ..setup }, TO_THE_END, flaw);
}

#[test]
fn each_rule_of_transactions_is_needed() {
    for (rule, setup, flaw) in [
        (Rule::HoldHasOneId, setup(&[Transact, Get], 1), Flaw::Surplus),
        (Rule::CheckHolds, CHECKED, Flaw::FalseCondition),
        (Rule::DecisionIsConditional, setup(&[Transact, Write], 0), Flaw::Lost),
        (Rule::ReadAsksLedger, setup(&[Transact, Get], 0), Flaw::StaleRead),
        (Rule::SnapshotAsksLedger, SNAPSHOT, Flaw::StaleRead),
        (Rule::SnapshotHasTwoPasses, SNAPSHOT, Flaw::TornRead),
        (Rule::PassesAreApart, SNAPSHOT, Flaw::TornRead),
        (Rule::RefusalIsRecorded, REFUSED, Flaw::WrongAnswer),
        (Rule::KeysAreAwaitedInOrder, setup(&[Transact, Rival], 0), Flaw::Deadlock),
        (Rule::BanBeforeDrop, setup(&[Transact, Write], 0), Flaw::Lost),
        (Rule::RefusalAsksLedger, CREATED, Flaw::WrongAnswer),
        (Rule::FeedAwaitsReleases, FED, Flaw::WrongAnswer),
        (Rule::PurgeReadsKeys, setup(&[Transact, Write, Purge], 0), Flaw::Lost),
        (Rule::ReadIsRepeated, setup(&[Transact, Get, Purge], 0), Flaw::StaleRead),
        (Rule::DoubtNeedsBan, setup(&[Transact], 1), Flaw::WrongAnswer),
        (Rule::BansStay, setup(&[Transact, Write, Purge], 0), Flaw::Lost),
        (Rule::LiftAsksRunner, setup(&[Transact, Write], 0), Flaw::Lost),
        (Rule::DoubtKeepsBan, setup(&[Transact, Write], 1), Flaw::Lost),
        (Rule::CommitAwaitsAmendments, setup(&[Script], 0), Flaw::Lost),
        (Rule::HoldsTellStamps, setup(&[Transact], 0), Flaw::LowStamp),
    ] {
        assert_needed(rule, setup, flaw);
    }
    if effort(false, true) {
        assert_needed(Rule::BanBesideDecision, setup(&[Transact, Transact, Write, Purge], 0), Flaw::Lost);
        assert_needed(Rule::AmendsOwnHold, setup(&[Script, Rival, Write], 0), Flaw::Lost);
    }
}

#[test]
fn an_opened_transaction_of_old_data_ends_whole() {
    // Only the job releases the keys that no request meets.
    let searches: [&[Role]; 5] =
        [&[Write, Job], &[Get, Job], &[Transact, Job], &[Rival, Job], &[Snapshot(0), Snapshot(1), Job]];
    for left_steps in 1..=5 {
        for roles in searches {
            assert_sound(Setup { left_steps, ..setup(roles, effort(0, 1)) }, TO_THE_END, 3);
        }
    }
    let committed = Setup { left_steps: 4, ..setup(&[Get, Job], 0) };
    assert_needed(Rule::RecordOutlivesHolds, committed, Flaw::Lost);
    assert_needed(Rule::ReadAsksLedger, committed, Flaw::StaleRead);
}
