//! Gets of a `cas` key, and the look at its replicas at the end of a run.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::memory::Seen;
use crate::client::Answer;
use crate::edn::Edn;
use crate::workload::worker::{Worker, number};

/// How long repair may take to make the replicas of all keys equal.
const EQUAL_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

/// Remembers a value for later conditions, and returns it for the history.
pub fn see(worker: &mut Worker, key: u64, value: &Bytes, stamp: u64) -> Edn {
    worker.cas.seen.extend(number(value).map(|value| (key, Seen { value, stamp })));
    let text = String::from_utf8_lossy(value);
    text.trim_end().parse().map_or_else(|_| Edn::from(text.trim_end()), Edn::Int)
}

/// Returns whether there was an answer.
pub async fn read(worker: &mut Worker, key: u64) -> bool {
    worker.invoke("read", key, Edn::Nil, &[]);
    let answer = worker.get(key, None).await;
    let Answer::Ok(found) = &answer else {
        worker.complete("read", key, Edn::Nil, &answer, &[]);
        return false;
    };
    let (value, stamp) = match found.siblings.first() {
        Some((value, stamp)) => (see(worker, key, value, *stamp), *stamp),
        None => (Edn::Nil, found.tombstone.unwrap_or(0)),
    };
    worker.complete("read", key, value, &answer, &[("stamp", Edn::from(stamp))]);
    true
}

/// Records the stamp and the ballot that each home replica has stored, as soon as they are equal. A get can't show that, because it
/// only asks a majority. It does nothing if the last call had the same key.
pub async fn read_replicas(worker: &mut Worker, key: u64) {
    if worker.cas.compared.replace(key) == Some(key) {
        return;
    }
    let params = worker.params(key, None);
    let homes = loop {
        let began = Instant::now();
        let homes = worker.client.homes(worker.node, &params).await;
        let is_equal = !homes.is_empty()
            && homes.iter().all(|home| home.version != "?" && home.version == homes[0].version);
        if is_equal || worker.cas.waited > EQUAL_WITHIN {
            break homes;
        }
        tokio::time::sleep(POLL).await;
        worker.cas.waited += began.elapsed();
    };
    let mut record = |replica: &str, version: &str| {
        let fields = [("final", Edn::Bool(true)), ("replica", Edn::from(replica))];
        let answer = if version == "?" { Answer::Fail("no answer".into()) } else { Answer::Ok(()) };
        worker.invoke("read", key, Edn::Nil, &fields);
        worker.complete("read", key, Edn::from(version), &answer, &fields);
    };
    homes.iter().for_each(|home| record(&home.name, &home.version));
    if homes.is_empty() {
        record("any", "?");
    }
}
