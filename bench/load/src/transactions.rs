//! Transactions of two keys, for Quoral and etcd. Those that write return whether their conditions held.

use bytes::Bytes;
use quoral_client::{Action, Stamp};

use crate::clients::{Client, Result, etcd_txn};
use crate::etcd::{EtcdCompare, EtcdRequestOp};
use crate::values::value;

const ACCOUNTS: u64 = 10;

/// An absent account has 0 in both fields.
#[derive(Default)]
struct Account {
    balance: i64,
    /// Quoral's stamp, or etcd's revision.
    version: u64,
}

impl Account {
    fn parse(value: &[u8], version: u64) -> Result<Account> {
        Ok(Account { balance: std::str::from_utf8(value)?.parse()?, version })
    }
}

/// A key, and the second key that its transactions write.
pub fn two_keys(key: Bytes) -> [Bytes; 2] {
    let second = Bytes::from([&b"second-"[..], &key[..]].concat());
    [key, second]
}

/// Writes `key` and a second key, each with the condition of [`Client::put_if`].
pub async fn put_two(client: &Client, key: Bytes, value_bytes: usize, exists: bool) -> Result<bool> {
    let puts = two_keys(key).map(|key| (key.clone(), value(&key, value_bytes)));
    if let Client::Etcd(channel) = client {
        let compare = puts.clone().map(|(key, value)| EtcdCompare::value(key, exists.then_some(value)));
        let success = puts.map(|(key, value)| EtcdRequestOp::put(key, value));
        return Ok(etcd_txn(channel, compare.into(), success.into()).await?.succeeded);
    }
    let actions = puts.map(|(key, value)| {
        let put = Action::put(key, value.clone());
        if exists { put.if_value(value) } else { put.if_absent() }
    });
    Ok(client.keyspace()?.transact().actions(actions).await?.applied)
}

fn account_key(number: u64) -> Bytes {
    format!("account-{number}").into()
}

fn two_accounts(random: u64) -> [Bytes; 2] {
    let from = random % ACCOUNTS;
    let distance = 1 + random / ACCOUNTS % (ACCOUNTS - 1);
    [from, (from + distance) % ACCOUNTS].map(account_key)
}

/// Reads accounts at one instant.
async fn read(client: &Client, keys: &[Bytes]) -> Result<Vec<Account>> {
    let mut accounts = Vec::new();
    if let Client::Etcd(channel) = client {
        let gets = keys.iter().cloned().map(EtcdRequestOp::get).collect();
        for response in etcd_txn(channel, Vec::new(), gets).await?.responses {
            accounts.push(match response.range.unwrap_or_default().kvs.first() {
                Some(found) => Account::parse(&found.value, found.mod_revision)?,
                None => Account::default(),
            });
        }
    } else {
        for value in client.keyspace()?.transact_get().keys(keys.to_vec()).await? {
            accounts.push(match value {
                Some(found) => Account::parse(&found.value, found.stamp.0)?,
                None => Account::default(),
            });
        }
    }
    Ok(accounts)
}

/// Reads two accounts, and moves 1 between them if neither has changed.
pub async fn transfer(client: &Client, random: u64) -> Result<bool> {
    let keys = two_accounts(random);
    let accounts = read(client, &keys).await?;
    let balances = [accounts[0].balance - 1, accounts[1].balance + 1].map(|sum| Bytes::from(sum.to_string()));
    if let Client::Etcd(channel) = client {
        let compare = [0, 1].map(|at| EtcdCompare::revision(keys[at].clone(), accounts[at].version));
        let success = [0, 1].map(|at| EtcdRequestOp::put(keys[at].clone(), balances[at].clone()));
        return Ok(etcd_txn(channel, compare.into(), success.into()).await?.succeeded);
    }
    let actions = [0, 1].map(|at| {
        let put = Action::put(keys[at].clone(), balances[at].clone());
        match accounts[at].version {
            0 => put.if_absent(),
            stamp => put.if_stamp(Stamp(stamp)),
        }
    });
    Ok(client.keyspace()?.transact().actions(actions).await?.applied)
}

/// Moves 1 between two accounts without a read. etcd can't do that.
pub async fn transfer_by_adds(client: &Client, random: u64) -> Result<bool> {
    let [from, to] = two_accounts(random);
    Ok(client.keyspace()?.transact().actions([Action::add(from, -1), Action::add(to, 1)]).await?.applied)
}

pub async fn check_sum(client: &Client) -> Result<()> {
    let keys: Vec<Bytes> = (0..ACCOUNTS).map(account_key).collect();
    let sum: i64 = read(client, &keys).await?.iter().map(|account| account.balance).sum();
    if sum != 0 {
        return Err(format!("a transfer was applied in part: the balances add up to {sum}, not to 0").into());
    }
    Ok(())
}
