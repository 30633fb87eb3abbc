//! A put whose attempts have one request id, and may overlap.
//!
//! The operation ends with the first acknowledgement, as it does for a real client. So its other attempts are still under way
//! when the client sends its next requests.

use std::time::Duration;

use bytes::Bytes;
use quoral::proto::{PutRequest, PutResponse};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{Ask, Client, not_written};
use crate::history::{Action, Outcome};

/// With `first_sent` a client promises to send no other attempt for this long.
const ALONE: Duration = Duration::from_millis(75);

/// How a client sends one put.
#[derive(Debug, Clone)]
pub struct Attempts {
    /// The node of each attempt. Those that are left after an acknowledgement get none.
    pub nodes: Vec<usize>,
    /// The next attempt is sent after this time, or when one has failed.
    pub hedge_after: Duration,
    /// Whether the first attempt has `first_sent`, if the client knows the clock of its node.
    pub has_first_sent: bool,
    /// Whether each attempt has `age_ms`.
    pub has_age: bool,
    /// One more attempt goes to this node, so long after the acknowledgement.
    pub straggler: Option<(usize, Duration)>,
}

impl Client {
    /// Writes a new value without a context. Returns how many attempts were sent until one was acknowledged, if one was.
    pub async fn put_in_attempts(&mut self, ask: &Ask, attempts: &Attempts) -> Option<usize> {
        let value = self.recorder.new_value();
        let number = self.begin(ask, Action::Put(value), Default::default());
        self.recorder.named(number);
        let request_id = Bytes::copy_from_slice(&u128::from(value).to_be_bytes());
        let request = PutRequest { request_id, ..self.put_message(ask, value, Bytes::new()) };
        let began = Instant::now();
        let sender = self.clone();
        let send = |node: usize, first_sent, delay: Duration| {
            let client = sender.clone();
            let ask = Ask { node, ..ask.clone() };
            let request = request.clone();
            let has_age = attempts.has_age;
            async move {
                sleep(delay).await;
                let age_ms = has_age.then(|| began.elapsed().as_millis() as u64);
                (node, client.attempt(&ask, PutRequest { first_sent, age_ms, ..request }).await)
            }
        };
        let mut running = JoinSet::new();
        let mut sent = 0;
        let mut failure = Outcome::Waiting;
        let acknowledged = loop {
            if let Some(&node) = attempts.nodes.get(sent) {
                let first_sent = self.clock_of(node).filter(|_| sent == 0 && attempts.has_first_sent);
                if sent > 0 && attempts.has_first_sent {
                    sleep_until(began + ALONE).await;
                }
                running.spawn(send(node, first_sent, Duration::ZERO));
                sent += 1;
            }
            let ended = if sent < attempts.nodes.len() {
                let hedge_at = Instant::now() + attempts.hedge_after;
                let Ok(ended) = timeout_at(hedge_at, running.join_next()).await else { continue };
                ended
            } else {
                running.join_next().await
            };
            match ended.map(|ended| ended.expect("no attempt panics")) {
                Some((node, Ok(done))) => break Some((node, done)),
                // One attempt that may have been applied leaves the whole write in doubt.
                Some((_, Err(_))) if matches!(failure, Outcome::Unknown(_)) => {}
                Some((_, Err(outcome))) => failure = outcome,
                None => break None,
            }
        };
        let Some((node, done)) = acknowledged else {
            self.settle_write(ask, number, Default::default(), Err(failure));
            return None;
        };
        if let Some(clock) = done.clock {
            self.clocks.insert(node, (clock, Instant::now()));
        }
        if let Some((node, delay)) = attempts.straggler {
            running.spawn(send(node, None, delay.max(ALONE)));
        }
        running.detach_all();
        self.settle_write(ask, number, [value].into(), Ok((done.context, done.stamp, done.session)));
        Some(sent)
    }

    async fn attempt(&self, ask: &Ask, request: PutRequest) -> Result<PutResponse, Outcome> {
        match self.call(ask, self.kv(ask).put(request)).await {
            Some(Ok(done)) => Ok(done.into_inner()),
            Some(Err(status)) => Err(not_written(&status)),
            None => Err(Outcome::Unknown("no answer".into())),
        }
    }
}
