//! Judges a group of accounts. They begin absent, which counts as a balance of 0.
//!
//! 1. A read of all accounts finds the sum 0.
//! 2. No balance is below [`LOWEST`].
//! 3. A balance has each transfer once that was acknowledged before the read, and any of those that were unfinished. A transfer
//!    that is lost or applied twice keeps the sum, so only this rule finds it.

use std::collections::BTreeSet;

use super::operation::{Breach, GROUP, Operation};

pub const LOWEST: i64 = -40;

pub fn check<'a>(operations: &[&'a Operation]) -> Result<(), Breach<'a>> {
    for read in operations.iter().filter(|one| one.is_done()) {
        check_read(read, operations).map_err(|problem| Breach { problem, operations: vec![*read] })?;
    }
    Ok(())
}

fn check_read(read: &Operation, operations: &[&Operation]) -> Result<(), String> {
    let mut sum = 0;
    for (account, value) in &read.reads {
        let balance = value.first().copied().unwrap_or(0);
        if balance < LOWEST {
            return Err(format!("overdraft: account {account} has {balance}"));
        }
        let possible = possible_balances(*account, read, operations);
        if !possible.contains(&balance) {
            return Err(format!("wrong balance: account {account} has {balance}, not one of {possible:?}"));
        }
        sum += balance;
    }
    if read.reads.len() as u64 == GROUP && sum != 0 {
        return Err(format!("wrong sum: the balances add up to {sum}, not to 0"));
    }
    Ok(())
}

fn possible_balances(account: u64, read: &Operation, operations: &[&Operation]) -> BTreeSet<i64> {
    let mut acknowledged = 0;
    let mut unfinished = BTreeSet::from([0]);
    for transfer in operations.iter().filter(|one| one.may_have_happened() && !read.precedes(one)) {
        let Some(amount) = transfer.writes.get(&account) else { continue };
        if transfer.precedes(read) {
            acknowledged += amount;
        } else {
            unfinished = unfinished.into_iter().flat_map(|sum| [sum, sum + amount]).collect();
        }
    }
    unfinished.into_iter().map(|sum| acknowledged + sum).collect()
}
