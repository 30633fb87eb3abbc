//! Sends a request to a second node when the first one is silent (a *hedge*, after Dean and Barroso, "The Tail at
//! Scale", 2013).
//!
//! A node that stands still, or that was cut off, keeps its connections open for about a second. Requests that may be
//! sent twice need not wait for that long.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::time::sleep;

use crate::error::Error;

/// The outcome of a request that was sent to one node or to two.
pub struct Hedged<T> {
    /// The first answer. If there is none, the last error.
    pub outcome: Result<T, Error>,
    /// The error of the other node, if it ended with one before the outcome was known.
    pub other_error: Option<Error>,
    /// Whether the second node has answered while the first one was still silent.
    pub is_first_silent: bool,
}

impl<T> Hedged<T> {
    fn of_one(outcome: Result<T, Error>) -> Hedged<T> {
        Hedged { outcome, other_error: None, is_first_silent: false }
    }
}

/// Waits for the first of two attempts. If it takes longer than `patience`, calls `second`, and waits for the attempt
/// that this returns as well. Without `patience` there is no second attempt.
pub async fn hedge<T, S>(
    first: impl Future<Output = Result<T, Error>>,
    patience: Option<Duration>,
    second: impl FnOnce() -> Option<S>,
) -> Hedged<T>
where
    S: Future<Output = Result<T, Error>>,
{
    let Some(patience) = patience else { return Hedged::of_one(first.await) };
    let mut first = pin!(first);
    if let Either::Left((outcome, _)) = select(first.as_mut(), pin!(sleep(patience))).await {
        return Hedged::of_one(outcome);
    }
    // The second attempt is seldom needed. It is boxed, so that it takes no room in the future of each request.
    let Some(second) = second().map(Box::pin) else { return Hedged::of_one(first.await) };
    match select(first, second).await {
        Either::Left((Ok(answer), _)) => Hedged::of_one(Ok(answer)),
        Either::Right((Ok(answer), _)) => {
            Hedged { outcome: Ok(answer), other_error: None, is_first_silent: true }
        }
        Either::Left((Err(error), second)) => {
            Hedged { outcome: second.await, other_error: Some(error), is_first_silent: false }
        }
        Either::Right((Err(error), first)) => {
            Hedged { outcome: first.await, other_error: Some(error), is_first_silent: false }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{Ready, pending, ready};

    const PATIENCE: Option<Duration> = Some(Duration::from_millis(100));

    fn failed(text: &str) -> Error {
        Error::unreachable(text)
    }

    async fn after<T>(ms: u64, outcome: T) -> T {
        sleep(Duration::from_millis(ms)).await;
        outcome
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_answers_soon_is_the_only_one() {
        let second = || -> Option<Ready<Result<i32, Error>>> { panic!("the first node has answered") };
        assert_eq!(hedge(after(99, Ok(1)), PATIENCE, second).await.outcome.expect("answered"), 1);
        assert_eq!(hedge(after(9_000, Ok(1)), None, second).await.outcome.expect("answered"), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_node_answers_for_a_silent_one() {
        let hedged = hedge(pending(), PATIENCE, || Some(ready(Ok(2)))).await;
        assert_eq!((hedged.outcome.expect("answered"), hedged.is_first_silent), (2, true));
        let hedged = hedge(after(200, Ok(1)), PATIENCE, || Some(after(200, Ok(2)))).await;
        assert_eq!(
            (hedged.outcome.expect("answered"), hedged.is_first_silent),
            (1, false),
            "it was only slow"
        );
        let nobody = || None::<Ready<Result<i32, Error>>>;
        assert_eq!(hedge(after(200, Ok(1)), PATIENCE, nobody).await.outcome.expect("answered"), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn one_failure_does_not_end_the_other_attempt() {
        for (first_ms, second_ms) in [(200, 300), (500, 100)] {
            let outcome = |ms, other| if ms < other { Err(failed("no")) } else { Ok(ms) };
            let first = after(first_ms, outcome(first_ms, second_ms + 100));
            let second = || Some(after(second_ms, outcome(second_ms + 100, first_ms)));
            let hedged = hedge(first, PATIENCE, second).await;
            assert!(hedged.outcome.is_ok() && hedged.other_error.is_some());
        }
        let both =
            hedge(after(150, Err::<i32, _>(failed("a"))), PATIENCE, || Some(ready(Err(failed("b"))))).await;
        assert!(both.outcome.is_err() && both.other_error.is_some());
    }
}
