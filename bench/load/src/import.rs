//! Fills Quoral's keyspace `default` as a restore does, which is much cheaper than puts. The keys come in no order of
//! the storage, so the engine has the same merges to do as after puts.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use prost::encoding::encode_varint;
use quoral_client::proto::{ImportRequest, UpdateKeyspaceRequest, WholeRecord};
use quoral_client::{Attempt, Client, Error, Op};
use tokio::task::JoinSet;

use crate::key;

const KEYSPACE: &str = "default";
const RESTORE: &str = "bench";
/// The most that one import may have.
const RECORDS: usize = 1_000;
/// Most data of a real cluster is older than the ten minutes in which a write may be repeated, and a refill stores that data more cheaply.
const AGE: Duration = Duration::from_hours(1);
const IN_FLIGHT: usize = 4;
/// A node refuses imports while its merges are behind. That must not end a long fill.
const RETRIES: usize = 60;

/// Writes the keys with these numbers. After an error the keyspace stays closed until a later call succeeds.
pub async fn fill(
    endpoints: &[String],
    numbers: Range<usize>,
    value: impl Fn(&[u8]) -> Bytes,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let client = Client::builder().endpoints(endpoints).timeout(Duration::from_secs(20)).hedge_after(None);
    let client = client.connect().await?;
    set_restoring(&client, RESTORE).await?;
    let mut imports = JoinSet::new();
    for first in numbers.clone().step_by(RECORDS) {
        // A stamp has the milliseconds above a counter of 16 bits.
        let stamps = ((SystemTime::UNIX_EPOCH.elapsed()? - AGE).as_millis() as u64) << 16..;
        let records = (first..numbers.end).take(RECORDS).zip(stamps);
        let records = records.map(|(number, stamp)| record(key(number), stamp, &value)).collect();
        if imports.len() == IN_FLIGHT
            && let Some(ended) = imports.join_next().await
        {
            ended??;
        }
        let request = ImportRequest { keyspace: KEYSPACE.into(), records, restoring: RESTORE.into() };
        imports.spawn(import(client.clone(), request));
    }
    while let Some(ended) = imports.join_next().await {
        ended??;
    }
    Ok(set_restoring(&client, "").await?)
}

async fn import(client: Client, request: ImportRequest) -> Result<(), Error> {
    for _ in 0..RETRIES {
        let Err(error) = client.import(request.clone()).await else { return Ok(()) };
        eprintln!("an import is repeated: {error}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    client.import(request).await
}

async fn set_restoring(client: &Client, restoring: &str) -> Result<(), Error> {
    let send = |attempt: Attempt| {
        let restoring = Some(restoring.into());
        let update = UpdateKeyspaceRequest { name: KEYSPACE.into(), restoring, ..Default::default() };
        async move { attempt.cluster().update_keyspace(attempt.request(update)).await }
    };
    client.call(Op::NamedWrite, send).await.map(drop)
}

/// An `lww` record in format 1 of src/version/codec.rs. Backups have this format, so every later release reads it.
fn record(key: Bytes, stamp: u64, value: impl Fn(&[u8]) -> Bytes) -> WholeRecord {
    const LWW: u64 = 0;
    const NODE: u64 = 1;
    const VALUE: u64 = 0;
    let value = value(&key);
    let mut record = Vec::with_capacity(value.len() + 32);
    record.extend(b"R\x01");
    for field in [LWW, stamp, NODE, VALUE, value.len() as u64] {
        encode_varint(field, &mut record);
    }
    record.extend_from_slice(&value);
    // The version has no time of expiry and no request id.
    record.extend([0, 0]);
    WholeRecord { key, record: record.into(), ..Default::default() }
}
