//! The requests of a long run, which make every kind of garbage: overwritten, expired and deleted values, small and large.

use std::time::Duration;

use bytes::Bytes;
use quoral_client::{Error, Keyspace};

use crate::values::{random_of, value};

const TTL: Duration = Duration::from_secs(20);
/// The engine keeps values of this size apart from their keys.
const LARGE_BYTES: usize = 64 << 10;
const ONE_LARGE_IN: u64 = 50;

/// Sends the request that the random number `choice` selects. A get may find nothing.
pub async fn send(keyspace: &Keyspace, key: Bytes, value_bytes: usize, choice: u64) -> Result<(), Error> {
    let is_large = random_of(&key).next().is_multiple_of(ONE_LARGE_IN);
    let put = || keyspace.put(key.clone(), value(&key, if is_large { LARGE_BYTES } else { value_bytes }));
    match choice % 10 {
        0..3 => keyspace.get(key.clone()).await.map(drop),
        3..8 => put().await.map(drop),
        8 => put().ttl(TTL).await.map(drop),
        _ => keyspace.delete(key.clone()).await.map(drop),
    }
}
