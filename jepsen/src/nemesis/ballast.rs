//! Data in the keyspace `default` that fills real tables, because the workloads use only a few small keys.
//!
//! Each write reaches all replicas before the next fault. So a get of any one replica must return exactly the last value, or fail.

use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::client::{Answer, Client, Params};
use crate::cluster::READY_WITHIN;
use crate::system::Error;

/// A node writes the file `stamps` only if it has 4 096 keys, and each of five nodes has three fifths of these.
const KEYS: usize = 8_000;
/// The share of the keys that each turn writes anew, so that newer tables hide older values.
const REWRITTEN: f64 = 0.1;
const IN_FLIGHT: usize = 32;
const PAUSE: Duration = Duration::from_millis(200);

/// The seed of the last value of each key. It is `None` if that value may not be on all replicas.
#[derive(Debug)]
pub struct Ballast(Vec<Option<u64>>);

impl Default for Ballast {
    fn default() -> Ballast {
        Ballast(vec![None; KEYS])
    }
}

/// `None` is a delete. Some values are large enough for tables of their own, and none can be compressed.
fn value(seed: u64) -> Option<Bytes> {
    let mut bytes = match seed % 100 {
        0..10 => return None,
        10 => vec![0_u8; 40_000],
        _ => vec![0; 700],
    };
    StdRng::seed_from_u64(seed).fill(&mut bytes[..]);
    Some(bytes.into())
}

fn params(key: usize, replicas: u32) -> Params {
    let key = format!("ballast-{key}");
    Params {
        keyspace: "default".into(),
        key,
        level: Some(replicas),
        timeout: Duration::from_secs(5),
        ..Params::default()
    }
}

async fn write(mut client: Client, node: usize, key: usize, seed: u64) -> Result<(usize, u64), Error> {
    let end = Instant::now() + READY_WITHIN;
    loop {
        let answer = match value(seed) {
            Some(value) => client.put(node, &params(key, 3), value, Bytes::new()).await,
            None => client.delete(node, &params(key, 3), Bytes::new()).await,
        };
        match answer {
            Answer::Ok(_) => return Ok((key, seed)),
            failed if Instant::now() > end => {
                return Err(Error::Unable(format!("ballast-{key}: {failed:?}")));
            }
            _ => sleep(PAUSE).await,
        }
    }
}

async fn read(
    mut client: Client,
    node: usize,
    key: usize,
    seed: u64,
    must_answer: bool,
) -> Result<(), Error> {
    let end = Instant::now() + READY_WITHIN;
    loop {
        let problem = match client.get(node, &params(key, 1)).await {
            Answer::Ok(found) if found.siblings.first().map(|(value, _)| value.clone()) == value(seed) => {
                return Ok(());
            }
            Answer::Ok(found) => format!("a wrong answer, with {} values", found.siblings.len()),
            _ if !must_answer => return Ok(()),
            failed if Instant::now() > end => format!("{failed:?}"),
            _ => {
                sleep(PAUSE).await;
                continue;
            }
        };
        return Err(Error::Unable(format!("ballast-{key} through n{}: {problem}", node + 1)));
    }
}

/// Whether the three home replicas store the same value, or none if the key is deleted. Each purges its tombstone at its own time.
fn are_whole(versions: &[&str], is_deleted: bool) -> bool {
    let fits = |version: &&str| match *version {
        "?" | "damaged" => false,
        gone if gone == "none" || gone.ends_with("(deleted)") => is_deleted,
        live => !is_deleted && live == versions[0],
    };
    versions.len() >= 3 && versions.iter().all(fits)
}

async fn inspect(client: Client, node: usize, key: usize, seed: u64) -> Result<(), Error> {
    let end = Instant::now() + READY_WITHIN;
    loop {
        let homes = client.homes(node, &params(key, 3)).await;
        let versions: Vec<&str> = homes.iter().map(|home| home.version.as_str()).collect();
        if are_whole(&versions, value(seed).is_none()) {
            return Ok(());
        }
        if Instant::now() > end {
            return Err(Error::Unable(format!(
                "the copies of ballast-{key} are not whole and equal: {homes:?}"
            )));
        }
        sleep(PAUSE).await;
    }
}

impl Ballast {
    /// Writes some keys anew, and at first all of them.
    pub async fn stir(&mut self, client: &Client, node: usize, rng: &mut StdRng) -> Result<(), Error> {
        let due: Vec<usize> =
            (0..KEYS).filter(|key| self.0[*key].is_none() || rng.random_bool(REWRITTEN)).collect();
        for keys in due.chunks(IN_FLIGHT) {
            let mut writes = JoinSet::new();
            for key in keys {
                self.0[*key] = None;
                writes.spawn(write(client.clone(), node, *key, rng.random()));
            }
            for written in writes.join_all().await {
                let (key, seed) = written?;
                self.0[key] = Some(seed);
            }
        }
        Ok(())
    }

    /// Reads all keys through a node, which prefers its own copies. Fails at the first wrong answer.
    pub async fn check(&self, client: &Client, node: usize, must_answer: bool) -> Result<(), Error> {
        self.for_each(|key, seed| read(client.clone(), node, key, seed, must_answer)).await
    }

    /// Compares the stored copies of all keys, and repairs none. A get would fall back to another replica, and a repair compares
    /// only Merkle trees, which may still have the hash of a lost record.
    pub async fn check_copies(&self, client: &Client, node: usize) -> Result<(), Error> {
        self.for_each(|key, seed| inspect(client.clone(), node, key, seed)).await
    }

    async fn for_each<F>(&self, check: impl Fn(usize, u64) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let known: Vec<(usize, u64)> = (0..KEYS).filter_map(|key| Some((key, self.0[key]?))).collect();
        for keys in known.chunks(IN_FLIGHT) {
            let reads: JoinSet<_> = keys.iter().map(|(key, seed)| check(*key, *seed)).collect();
            reads.join_all().await.into_iter().collect::<Result<(), Error>>()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_is_lost_old_or_back_from_a_delete_is_found() {
        assert!(are_whole(&["7@1"; 3], false));
        assert!(are_whole(&["7@1 (deleted)", "none", "none"], true));
        assert!(!are_whole(&["7@1", "7@1", "6@1"], false));
        for wrong in ["none", "damaged", "?", "6@1 (deleted)"] {
            assert!(!are_whole(&["7@1", wrong, "7@1"], false), "{wrong}");
            assert!(!are_whole(&[wrong; 3], false), "{wrong}");
        }
        for wrong in ["6@1", "damaged", "?"] {
            assert!(!are_whole(&[wrong, "none", "none"], true), "{wrong}");
        }
        assert!(!are_whole(&[], true));
    }
}
