//! Requests that the caller builds itself.
//!
//! The retry loop is compiled once, and takes only attempts that are `Send`. Those of the caller need not be. So they run beside the
//! loop, which orders each one through a channel. These requests are never hedged, so one attempt runs at a time.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::attempt::{Attempt, Boxed};
use crate::client::Client;
use crate::error::Error;
use crate::op::Op;

/// The attempts to make, each with the channel for its outcome.
type Orders = mpsc::UnboundedReceiver<(Attempt, oneshot::Sender<Result<(), Status>>)>;

impl Client {
    /// Sends a request for which this crate has no method, with the retries, the budget and the timeout of
    /// all others.
    ///
    /// `send` is called once for each attempt, and sends the request on the connection of the [`Attempt`].
    /// `op` says whether the request may be sent again.
    ///
    /// ```no_run
    /// # async fn f(client: quoral_client::Client) -> Result<(), quoral_client::Error> {
    /// use quoral_client::{Op, proto};
    /// let key = "cart:42".into();
    /// let request = proto::ExplainRequest { keyspace: "carts".into(), key, ..Default::default() };
    /// let answer = client.call(Op::Read, |attempt| {
    ///     let request = request.clone();
    ///     async move { attempt.cluster().explain(attempt.request(request)).await }
    /// });
    /// println!("partition {}", answer.await?.partition);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn call<T, F, Fut>(&self, op: Op, send: F) -> Result<T, Error>
    where
        F: Fn(Attempt) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_within(op, self.settings().timeout, send).await
    }

    /// Does the same as [`Client::call`], with a timeout of its own for all attempts together.
    pub async fn call_within<T, F, Fut>(&self, op: Op, timeout: Duration, send: F) -> Result<T, Error>
    where
        F: Fn(Attempt) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let (mut retries, mut orders) = self.order_attempts(op, timeout);
        let mut answer = None;
        {
            let mut attempts = pin!(async {
                while let Some((attempt, outcome)) = orders.recv().await {
                    let _ = outcome.send(send(attempt).await.map(|response| answer = Some(response)));
                }
            });
            // The attempt is polled first, so that an answer that has arrived wins against the deadline.
            poll_fn(|cx| {
                let _ = attempts.as_mut().poll(cx);
                retries.as_mut().poll(cx)
            })
            .await?;
        }
        Ok(answer.expect("an attempt has succeeded").into_inner())
    }

    /// Returns the retry loop, and its orders. They end only when the loop has ended.
    #[inline(never)]
    fn order_attempts(&self, op: Op, timeout: Duration) -> (Boxed<'_, ()>, Orders) {
        let (orders, receiver) = mpsc::unbounded_channel();
        let send = move |attempt| {
            let (sender, outcome) = oneshot::channel::<Result<(), Status>>();
            let _ = orders.send((attempt, sender));
            async { outcome.await.expect("the attempts run as long as the loop").map(Response::new) }
        };
        let deadline = Instant::now() + timeout;
        let retries = async move { self.send_request(op, None, deadline, send).await.map(drop) };
        // A busy attempt may use up tokio's budget of the task at each poll. The loop must still see its deadline.
        (Box::pin(unconstrained(retries)), receiver)
    }
}
