//! Transactions on two keys (`src/quorum/transaction/mod.rs`). Each search runs until no step is left.
//!
//! Runners, finishers, drafts, receipts and the ledger's records are the real ones. A command takes effect in one step, because
//! the model in `cas` shows that Paxos gives each key one order. A command can fail and still take effect at any later time, or be sent to a
//! second coordinator. An actor may pause for ever, which is a crash.

mod actor;
mod world;

use self::Role::{Get, Job, Rival, Snapshot, Transact, Write};
use super::{assert_found, assert_sound, effort};

const TO_THE_END: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// Adds 1 to both keys. A second one is a repeat.
    Transact,
    /// Another transaction, which adds 10 to both keys.
    Rival,
    /// Adds 100 to the first key, and aborts a holder.
    Write,
    /// Reads the first key, and lets an open holder run.
    Get,
    Snapshot,
    /// Finishes the first transaction.
    Job,
}

/// What the first transaction checks of the first key, instead of adding to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Check {
    Absent,
    Written,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Setup {
    roles: &'static [Role],
    faults: u8,
    check: Option<Check>,
    /// The number of the rule that the actors break.
    broken: Option<u8>,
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
}

const fn setup(roles: &'static [Role], faults: u8) -> Setup {
    Setup { roles, faults, check: None, broken: None }
}

const CHECKED: Setup = Setup { check: Some(Check::Absent), ..setup(&[Transact, Write], 1) };
const REFUSED: Setup = Setup { check: Some(Check::Written), ..setup(&[Transact, Transact, Write], 0) };

#[test]
fn a_transaction_is_atomic_beside_writes_reads_and_the_job() {
    assert_sound(CHECKED, TO_THE_END, 100);
    assert_sound(setup(&[Transact, Write, Job], effort(0, 1)), TO_THE_END, 100);
    for roles in [&[Transact, Write], &[Transact, Get], &[Transact, Snapshot], &[Transact, Job]] {
        assert_sound(setup(roles, effort(1, 2)), TO_THE_END, 100);
    }
}

#[test]
fn repeats_and_rivals_apply_once_and_do_not_deadlock() {
    assert_sound(setup(&[Transact, Transact], effort(0, 1)), TO_THE_END, 100);
    assert_sound(setup(&[Transact, Rival], effort(0, 1)), TO_THE_END, 100);
    if effort(false, true) {
        assert_sound(REFUSED, TO_THE_END, 100);
    }
}

#[test]
fn each_rule_of_transactions_is_needed() {
    for (rule, setup, flaw) in [
        (1, setup(&[Transact, Get], 0), Flaw::Lost),
        (2, setup(&[Transact, Get], 1), Flaw::Surplus),
        (3, CHECKED, Flaw::FalseCondition),
        (4, setup(&[Transact, Write], 0), Flaw::Lost),
        (5, setup(&[Transact], 0), Flaw::WrongAnswer),
        (6, setup(&[Transact, Get], 0), Flaw::Lost),
        (7, setup(&[Transact, Get], 0), Flaw::StaleRead),
        (8, setup(&[Transact, Snapshot], 0), Flaw::TornRead),
        (9, REFUSED, Flaw::WrongAnswer),
        (10, setup(&[Transact, Rival], 0), Flaw::Deadlock),
    ] {
        assert_found(Setup { broken: Some(rule), ..setup }, TO_THE_END, flaw);
    }
    if effort(false, true) {
        assert_found(
            Setup { broken: Some(11), ..setup(&[Transact, Transact], 1) },
            TO_THE_END,
            Flaw::Surplus,
        );
    }
}
