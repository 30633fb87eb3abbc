//! What a client does with a group of accounts or of lists.

use quoral_client::proto::precondition::Kind as Condition;
use quoral_client::proto::{self, Sibling, TransactAction, transact_action::Kind};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::bank::LOWEST;
use super::model::Model;
use super::operation::{GROUP, Operation, keys_of};
use super::sender::{Sender, numbers, read, write};

const DELETE: Kind = Kind::Delete(proto::TransactDelete {});

/// Makes one request, or a read and a write that depends on it.
pub async fn step(sender: &mut impl Sender, group: u64, model: Model) {
    let mut keys = Vec::from_iter(keys_of(group));
    keys.shuffle(sender.rng());
    let choice = sender.rng().random_range(0..12);
    let change = match (model, choice) {
        (_, 0..2) => return drop(read(sender, &keys).await),
        (_, 2..4) => return drop(read(sender, &keys[..1]).await),
        (Model::Bank, 4..8) => Some(transfer(sender, keys[0], keys[1])),
        (Model::Bank, 8..10) => close(sender, keys[0], keys[1]).await,
        (Model::Bank, _) => rewrite(sender, keys[0]).await,
        (Model::Lists, 4) => append(sender, &keys[..1]).await,
        (Model::Lists, 5..10) => append(sender, &keys[..2]).await,
        (Model::Lists, _) => append(sender, &keys[..3]).await,
    };
    if let Some(Change { operation, actions }) = change {
        write(sender, operation, actions).await;
    }
}

/// The actions of a write, and what they mean to a checker.
#[derive(Default)]
struct Change {
    operation: Operation,
    actions: Vec<TransactAction>,
}

impl Change {
    fn push(&mut self, sender: &impl Sender, key: u64, kind: Kind, condition: Option<Condition>) {
        self.operation.group = key / GROUP;
        let condition = condition.map(|kind| proto::Precondition { kind: Some(kind) });
        let key = sender.key_name(key);
        self.actions.push(TransactAction { key, condition, kind: Some(kind), ..Default::default() });
    }

    /// Adds an action on the condition that the key is as it was found.
    fn if_unchanged(&mut self, sender: &impl Sender, key: u64, kind: Kind, found: Option<&Sibling>) {
        let condition = found.map_or(Condition::Absent(true), |found| Condition::Stamp(found.stamp));
        self.push(sender, key, kind, Some(condition));
        self.operation.reads.insert(key, numbers(found));
    }

    fn add(&mut self, sender: &impl Sender, account: u64, amount: i64) {
        let add = proto::TransactAdd { amount, min: Some(LOWEST), ..Default::default() };
        self.push(sender, account, Kind::Add(add), None);
        self.operation.writes.insert(account, amount);
    }
}

fn put(numbers: &[i64]) -> Kind {
    let words: Vec<String> = numbers.iter().map(i64::to_string).collect();
    Kind::Put(proto::TransactPut { value: words.join(" ").into(), ..Default::default() })
}

/// It has no stamps as conditions, so only its request id keeps a repeat from being applied.
fn transfer(sender: &mut impl Sender, from: u64, to: u64) -> Change {
    let amount: i64 = sender.rng().random_range(1..=25);
    let mut change = Change::default();
    change.add(sender, from, -amount);
    change.add(sender, to, amount);
    change
}

/// Moves a whole balance, and deletes its account or leaves a 0 there.
async fn close(sender: &mut impl Sender, from: u64, to: u64) -> Option<Change> {
    let found = read(sender, &[from]).await?.pop()?;
    let balance: i64 = numbers(found.as_ref()).iter().sum();
    let kind = if sender.rng().random_bool(0.5) { DELETE } else { put(&[0]) };
    let mut change = Change::default();
    change.if_unchanged(sender, from, kind, found.as_ref());
    change.operation.writes.insert(from, -balance);
    change.add(sender, to, balance);
    Some(change)
}

/// A write of one key that keeps its balance. If it replaced a hold, half of a transfer would be lost.
async fn rewrite(sender: &mut impl Sender, account: u64) -> Option<Change> {
    let mut change = Change::default();
    if sender.rng().random_bool(0.3) {
        change.add(sender, account, 0);
        return Some(change);
    }
    let found = read(sender, &[account]).await?.pop()?;
    let balance: i64 = numbers(found.as_ref()).iter().sum();
    let kind = if found.is_some() && balance == 0 { DELETE } else { put(&[balance]) };
    change.if_unchanged(sender, account, kind, found.as_ref());
    change.operation.writes.insert(account, 0);
    Some(change)
}

/// Appends to the first list and to some of the others. The rest are only checked, which would show write skew.
async fn append(sender: &mut impl Sender, keys: &[u64]) -> Option<Change> {
    let values = read(sender, keys).await?;
    let element = sender.new_element();
    let mut change = Change::default();
    for (key, found) in keys.iter().copied().zip(values) {
        let kind = if key == keys[0] || sender.rng().random_bool(0.6) {
            change.operation.writes.insert(key, element);
            put(&[numbers(found.as_ref()), vec![element]].concat())
        } else {
            Kind::Check(proto::TransactCheck {})
        };
        change.if_unchanged(sender, key, kind, found.as_ref());
    }
    Some(change)
}
