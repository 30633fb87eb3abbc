//! Sends a put of an `lww` key in several attempts with one request id, through random nodes.
//!
//! 1. The attempts up to the first acknowledgement are one operation of the history. It fails only if each of them surely had
//!    no effect.
//! 2. The other attempts are not awaited. So they are still under way when the client writes the key again.

use std::time::Duration;

use bytes::Bytes;
use quoral_client::proto::{ClockReading, PutRequest};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::worker::Worker;
use crate::client::{Answer, Wrote};

/// The most attempts of a put before its acknowledgement.
const ATTEMPTS: usize = 4;
/// After how many milliseconds without an answer the next attempt is sent. With the last one, attempts don't overlap.
const HEDGE_AFTER_MS: [u64; 5] = [0, 2, 75, 75, 60_000];
/// With `first_sent` a client promises to send no other attempt for this long.
const ALONE: Duration = Duration::from_millis(75);
/// How long a client may use the clock that a node has told it.
const CLOCK_VALID: Duration = Duration::from_secs(10);

/// The present time by the clock of the worker's node, if the worker has heard it lately.
fn node_clock(worker: &Worker) -> Option<ClockReading> {
    let (reading, heard) = worker.clocks.get(&worker.node)?;
    let passed = heard.elapsed();
    (passed < CLOCK_VALID)
        .then(|| ClockReading { at_us: reading.at_us + passed.as_micros() as u64, ..*reading })
}

/// Writes a value, first through the worker's node. `has_age` says whether the attempts have `age_ms`.
pub async fn put(worker: &mut Worker, key: u64, value: Bytes, has_age: bool) -> Answer<Wrote> {
    let params = worker.params(key, None);
    let request_id = Bytes::copy_from_slice(&worker.rng.random::<[u8; 16]>());
    let hedge_after = Duration::from_millis(*HEDGE_AFTER_MS.choose(&mut worker.rng).expect("there are some"));
    let first_sent = node_clock(worker).filter(|_| worker.rng.random_bool(0.6));
    let began = Instant::now();
    let client = worker.client.clone();
    let attempt = |node: usize, first_sent: Option<ClockReading>, delay: Duration| {
        let client = client.clone();
        let params = params.clone();
        let rest = PutRequest { value: value.clone(), request_id: request_id.clone(), ..Default::default() };
        async move {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let age_ms = has_age.then(|| began.elapsed().as_millis() as u64);
            (node, client.put_bare(node, &params, PutRequest { first_sent, age_ms, ..rest }).await)
        }
    };
    let mut running = JoinSet::new();
    running.spawn(attempt(worker.node, first_sent, Duration::ZERO));
    let mut sent = 1;
    let mut failure = Answer::Fail(String::new());
    loop {
        let ended = if sent < ATTEMPTS {
            timeout(hedge_after, running.join_next()).await.ok().flatten()
        } else {
            let Some(ended) = running.join_next().await else { return failure };
            Some(ended)
        };
        match ended.map(|ended| ended.expect("no attempt panics")) {
            Some((node, Answer::Ok(done))) => {
                worker.clocks.extend(done.clock.map(|clock| (node, (clock, Instant::now()))));
                if worker.rng.random_bool(0.2) {
                    let delay = ALONE + Duration::from_millis(worker.rng.random_range(0..2_000));
                    running.spawn(attempt(worker.any_node(), None, delay));
                }
                running.detach_all();
                return Answer::Ok(Wrote { context: done.context, stamp: done.stamp, session: Bytes::new() });
            }
            Some((_, Answer::Info(why))) => failure = Answer::Info(why),
            Some((_, Answer::Fail(why))) if matches!(failure, Answer::Fail(_)) => failure = Answer::Fail(why),
            Some((_, Answer::Fail(_))) | None => {}
        }
        if sent < ATTEMPTS {
            if first_sent.is_some() {
                sleep_until(began + ALONE).await;
            }
            running.spawn(attempt(worker.any_node(), None, Duration::ZERO));
            sent += 1;
        }
    }
}
