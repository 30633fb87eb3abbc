//! Decides whether a failed request is sent again, and when. The code is pure: the time and the random
//! numbers are arguments.
//!
//! To which endpoint a retry goes is decided in [`route`](crate::route).
//!
//! Invariants:
//! 1. An [`Op::Write`] is sent again only if the error says that it was surely not applied. Reads, and writes
//!    with a request id, are also sent again when an answer was lost.
//! 2. No attempt begins when there is too little time left for an answer.
//! 3. A retry that costs a node work is paid for from the [`Budget`]. In the long run such retries add a fixed
//!    share to the number of requests and no more, so they can't make an overload much worse. After a refused
//!    connection the retry is free, since no node did any work.
//! 4. There is one exception to that share. Each request has one free retry if its node [has gone away](is_node_gone),
//!    and another endpoint may work. The budget would be too small for this case, because hundreds of requests may
//!    fail together. These retries add little load, because the other nodes only do the work of the missing one.
//! 5. A request is not sent again if a node refused its content, for example an invalid field or an unknown
//!    keyspace, or if it refused the caller.

use std::time::Duration;

use crate::error::{Applied, Code, Error, Reached, is_refusal};
pub use crate::op::Op;

/// How often and how soon a request is sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The largest number of attempts for one request, including the first. 1 means no retries.
    pub attempts: u32,
    /// The longest pause before the first retry. This bound doubles with each retry; the pause is a random
    /// part of it.
    pub backoff: Duration,
    /// The greatest value of that bound, however many retries there are.
    pub backoff_max: Duration,
    /// Whether to retry even after every endpoint has refused the request or the connection. If `false`, the
    /// request fails then, unless in this round a connection broke or an answer did not come.
    pub persist: bool,
}

impl Default for RetryPolicy {
    /// Up to ten attempts. The pauses are up to 20 ms at first and up to 1 s in the end, together about 2 s
    /// on average. The request's deadline may end them earlier.
    fn default() -> RetryPolicy {
        RetryPolicy {
            attempts: 10,
            backoff: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            persist: true,
        }
    }
}

impl RetryPolicy {
    /// Sends each request once, to one endpoint. This is useful for tests that record what a single request
    /// did.
    pub const NEVER: RetryPolicy =
        RetryPolicy { attempts: 1, backoff: Duration::ZERO, backoff_max: Duration::ZERO, persist: false };

    /// The pause after a number of attempts: "full jitter", as in Marc Brooker's "Exponential Backoff And
    /// Jitter" (AWS Architecture Blog, 2015). `random` is between 0 and 1.
    pub(crate) fn pause(&self, attempts: u32, random: f64) -> Duration {
        let doublings = attempts.saturating_sub(1).min(20);
        let bound = self.backoff.saturating_mul(1 << doublings).min(self.backoff_max);
        bound.mul_f64(random.clamp(0.0, 1.0))
    }
}

/// An attempt needs at least this much time. With less it would probably end before its answer, and then it
/// would be unknown whether a write was applied that could have failed with a clear "not applied".
const ATTEMPT_MIN: Duration = Duration::from_millis(50);

/// Whether another attempt may begin, for a request that had `time_total` at its start.
pub fn has_time_for_attempt(time_left: Duration, time_total: Duration) -> bool {
    time_left > ATTEMPT_MIN.min(time_total / 4)
}

/// The state of a request after a failed attempt.
#[derive(Debug, Clone, Copy)]
pub struct RequestState {
    /// The kind of the request.
    pub op: Op,
    /// How many attempts of the request were made.
    pub attempts: u32,
    /// The time until the request's deadline.
    pub time_left: Duration,
    /// The time that the request had when it began.
    pub time_total: Duration,
    /// Whether an endpoint is left that was not tried in this round and is not known to be unreachable. A
    /// round ends when every endpoint was tried.
    pub has_untried_endpoint: bool,
    /// Whether in this round a connection broke or an answer did not come.
    pub lost_an_answer: bool,
    /// Whether the node of an earlier attempt [had gone away](is_node_gone), in any round.
    pub has_failed_over: bool,
    /// For how long no other attempt may follow one whose answer was lost.
    pub alone_left: Duration,
    /// A new random number between 0 and 1, which decides the length of the pause.
    pub random: f64,
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Give up and return the error to the caller.
    Stop,
    /// Send the request again after a pause.
    Again {
        /// How long to wait before the request is sent again.
        after: Duration,
        /// Whether the retry must be paid for from the [`Budget`]. If the budget is empty, give up.
        costs: bool,
    },
}

/// Whether it is safe and useful to send a request again after this error.
pub(crate) fn may_repeat(op: Op, error: &Error) -> bool {
    let is_overloaded = error.code == Code::ResourceExhausted && error.retry_after.is_some();
    match error.reached {
        Reached::Nobody => true,
        // The connection may have broken while the client checked the node's cluster, before the request was sent.
        Reached::Connection => op != Op::Write || error.applied == Applied::No,
        Reached::Node if is_overloaded => op != Op::Write || error.applied == Applied::No,
        Reached::Node if is_refusal(error.code) => false,
        Reached::Node if op == Op::Write => error.code == Code::Unavailable && error.applied == Applied::No,
        Reached::Node => matches!(
            error.code,
            Code::Unavailable | Code::DeadlineExceeded | Code::Internal | Code::Unknown | Code::Aborted
        ),
    }
}

/// Whether the node seems to have gone away: its connection broke, it did not answer in time, or it refused the request without
/// asking any replica. A node does the last while it starts or shuts down. It also does so when disks are full, and the client
/// can't tell these cases apart. Such a refusal costs a node very little.
pub fn is_node_gone(error: &Error) -> bool {
    match error.reached {
        Reached::Nobody => false,
        Reached::Connection => true,
        Reached::Node => error.code == Code::Unavailable && error.required == 0,
    }
}

/// Decides what to do after an attempt has failed with `error`.
pub fn decide(policy: &RetryPolicy, request: &RequestState, error: &Error) -> Decision {
    let all_have_refused = !request.has_untried_endpoint && !request.lost_an_answer;
    let is_final = all_have_refused && !policy.persist;
    if request.attempts >= policy.attempts || is_final || !may_repeat(request.op, error) {
        return Decision::Stop;
    }
    let jitter = policy.pause(request.attempts, request.random);
    let after = match error.retry_after {
        // Clients that were refused together get the same delay. The jitter keeps them from coming back
        // together.
        Some(delay) => delay + jitter,
        // No node did any work and another node may be up, so there is no reason to wait.
        None if error.reached == Reached::Nobody && request.has_untried_endpoint => Duration::ZERO,
        None => jitter,
    };
    let after = if error.reached == Reached::Connection { after.max(request.alone_left) } else { after };
    if !has_time_for_attempt(request.time_left.saturating_sub(after), request.time_total) {
        return Decision::Stop;
    }
    let is_free_failover = is_node_gone(error) && request.has_untried_endpoint && !request.has_failed_over;
    let costs = error.reached != Reached::Nobody && !is_free_failover;
    Decision::Again { after, costs }
}

/// A budget counts in thousandths of a retry.
const ONE_RETRY: u32 = 1_000;

/// Limits retries to a share of all requests. Each request adds a part of a retry to the budget, up to a
/// maximum. Each retry takes a whole one out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    available: u32,
    max: u32,
    earned_per_request: u32,
}

impl Budget {
    /// Makes a full budget. `share` is the number of retries that each request adds, from 0 to 1. `burst` is
    /// the largest number of retries that can be saved up.
    pub fn new(share: f64, burst: u32) -> Budget {
        let max = burst.saturating_mul(ONE_RETRY);
        // After the clamp the number is between 0 and 1 000, so the conversion loses nothing.
        let earned_per_request = (share.clamp(0.0, 1.0) * f64::from(ONE_RETRY)) as u32;
        Budget { available: max, max, earned_per_request }
    }

    /// Adds to the budget what one new request earns.
    pub fn earn(&mut self) {
        self.available = self.available.saturating_add(self.earned_per_request).min(self.max);
    }

    /// Takes one retry out of the budget. Returns `false`, and takes nothing, if there is less than one.
    pub fn spend(&mut self) -> bool {
        let Some(rest) = self.available.checked_sub(ONE_RETRY) else { return false };
        self.available = rest;
        true
    }

    /// Does the same as [`Budget::spend`] for a *hedge*: a request that another node gets because the first one is silent.
    /// Hedges leave half of the largest budget alone. Otherwise a slow cluster would use up the budget, and a request
    /// whose node dies could not be sent again.
    pub fn spend_on_hedge(&mut self) -> bool {
        self.available.saturating_sub(ONE_RETRY) >= self.max / 2 && self.spend()
    }
}

#[cfg(test)]
#[path = "retry_tests.rs"]
mod tests;
