//! Sends the requests of the workloads of transactions.

use quoral_client::{Attempt, Op};
use tonic::Code;

use super::{Client, PATIENCE, Params, words};
use crate::transactions::request::{Call, Request};
use crate::transactions::sender::{Failure, Reply};

impl Client {
    /// Sends one attempt through a node. Only the keyspace and the timeout of `params` are used.
    pub(crate) async fn send(self, node: usize, params: Params, request: Request) -> Reply {
        let send = |attempt: Attempt| {
            let call = Call {
                kv: attempt.kv(),
                envelope: attempt.request(()),
                keyspace: params.keyspace.clone(),
                timeout_ms: attempt.timeout_ms(),
            };
            let sent = Box::pin(call.send(request.clone()));
            async move { sent.await.map(tonic::Response::new) }
        };
        let answer = self.nodes[node].call_within(Op::Write, params.timeout + PATIENCE, send).await;
        answer.map_err(|error| {
            if error.code == Code::InvalidArgument {
                self.servers.surprise::<()>(node, &words(&error));
            }
            Failure { may_apply: !error.surely_not_applied(), why: words(&error) }
        })
    }
}
