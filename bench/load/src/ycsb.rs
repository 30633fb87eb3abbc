//! YCSB's workloads A, B and E, in the shape that `quoral bench` gives them.
//!
//! In A and B each record has a partition key of its own. In E each partition key begins with 100 records, and a scan reads
//! the newest ones. Neither set shares a key with the other operations, whose values have another length.

use std::time::UNIX_EPOCH;

use bytes::Bytes;

use crate::clients::{Client, Result};
use crate::keys::Keys;
use crate::values::value;
use crate::workload::{Distribution, Draw, Operation, SCAN_ROWS_MAX, Workload};

const VALUE_BYTES: usize = 1_000;

/// Writes the record with this number for A and B, and the one for E. Each set has `records` of them.
pub async fn fill(client: &mut Client, number: u64, records: u64) -> Result<()> {
    put(client, number).await?;
    insert(client, number % partitions(records), number / partitions(records)).await
}

/// Sends one request of a workload. It is an error if a read finds less than `fill` has written.
pub async fn send(client: &mut Client, workload: Workload, keys: &mut Keys) -> Result<()> {
    let (records, seed) = (keys.filled as u64, keys.random.next());
    let mut draw = Draw::new(workload, Distribution::Zipfian, seed);
    match draw.operation() {
        Operation::Put => put(client, draw.below(records)).await,
        Operation::Get => client.get(record_key(draw.below(records))).await,
        // The time makes the row newer than those of earlier runs.
        Operation::Insert => {
            insert(client, seed % partitions(records), UNIX_EPOCH.elapsed()?.as_micros() as u64).await
        }
        Operation::Scan => {
            let rows = draw.rows().min(records);
            let found = client.scan(partition_key(draw.below(partitions(records))), rows).await?;
            if found as u64 == rows {
                Ok(())
            } else {
                Err(format!("a scan found {found} of {rows} rows").into())
            }
        }
        Operation::GetPut | Operation::Renew | Operation::Delete => {
            Err("the workloads A, B and E lack this operation".into())
        }
    }
}

async fn put(client: &mut Client, number: u64) -> Result<()> {
    let key = record_key(number);
    client.put(key.clone(), value(&key, VALUE_BYTES)).await
}

async fn insert(client: &Client, partition: u64, row: u64) -> Result<()> {
    let (key, sort) = (partition_key(partition), row.to_be_bytes());
    let value = value(&[&key[..], &sort].concat(), VALUE_BYTES);
    client.put_sorted(key, &sort, value).await
}

fn partitions(records: u64) -> u64 {
    (records / SCAN_ROWS_MAX).max(1)
}

fn record_key(number: u64) -> Bytes {
    format!("user-{number:08}").into()
}

fn partition_key(number: u64) -> Bytes {
    format!("thread-{number:08}").into()
}
