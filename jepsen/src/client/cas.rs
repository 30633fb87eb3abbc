//! Writes to a `cas` keyspace as bare gRPC calls, so that the caller chooses the request id and `first_attempt`.

use bytes::Bytes;
use quoral_client::proto::{self, ConditionalResponse, precondition};
use quoral_client::{Attempt, Op};
use tonic::{Response, Status};

use super::{Answer, Client, PATIENCE, Params, call_answer};

/// How a write changes its key.
#[derive(Debug, Clone)]
pub enum Mutation {
    /// `PutIf`, or a plain `Put` if there is no condition.
    Put(Bytes),
    /// `DeleteIf`, or a plain `Delete` if there is no condition.
    Delete,
    /// The bounds are those of the sum.
    Add { amount: i64, min: Option<i64>, max: Option<i64> },
    /// Needs a time to live.
    Touch,
}

/// What all attempts of a write have in common.
#[derive(Debug, Clone)]
pub struct CasRequest {
    pub params: Params,
    pub mutation: Mutation,
    pub condition: Option<precondition::Kind>,
    pub id: [u8; 16],
}

impl Client {
    /// Sends one attempt through a node. A failed condition is [`Answer::Ok`].
    pub async fn attempt(
        &self,
        node: usize,
        write: &CasRequest,
        is_first: bool,
    ) -> Answer<ConditionalResponse> {
        let send = |attempt| call(attempt, write.clone(), is_first);
        call_answer(self.nodes[node].call_within(Op::Write, write.params.timeout + PATIENCE, send).await)
    }

    /// What each home replica of a key has stored. This repairs nothing. It is empty if the node does not answer.
    pub async fn homes(&self, node: usize, params: &Params) -> Vec<proto::ReplicaView> {
        let send = |attempt: Attempt| async move {
            let Params { keyspace, key, .. } = params.clone();
            let request = proto::ExplainRequest { keyspace, key: key.into(), ..Default::default() };
            attempt.cluster().explain(attempt.request(request)).await
        };
        let answer = self.admins[node].call_within(Op::Read, params.timeout + PATIENCE, send).await;
        answer.unwrap_or_default().replicas.into_iter().filter(|replica| replica.role == "home").collect()
    }
}

async fn call(
    attempt: Attempt,
    write: CasRequest,
    first_attempt: bool,
) -> Result<Response<ConditionalResponse>, Status> {
    let keyspace = write.params.keyspace;
    let key = write.params.key.into();
    let request_id = Bytes::copy_from_slice(&write.id);
    let timeout_ms = attempt.timeout_ms();
    let ttl_ms = write.params.ttl.map_or(0, |ttl| ttl.as_millis() as u64);
    let condition = write.condition.map(|kind| proto::Precondition { kind: Some(kind) });
    let applied = |stamp| ConditionalResponse { applied: true, stamp, ..Default::default() };
    let mut kv = attempt.kv();
    match write.mutation {
        Mutation::Put(value) => {
            let rest = proto::PutRequest { value, ttl_ms, ..Default::default() };
            let put = proto::PutRequest { keyspace, key, timeout_ms, request_id, first_attempt, ..rest };
            if condition.is_none() {
                return Ok(kv.put(attempt.request(put)).await?.map(|done| applied(done.stamp)));
            }
            kv.put_if(attempt.request(proto::PutIfRequest { put: Some(put), condition, keep_ttl: false }))
                .await
        }
        Mutation::Delete => {
            let rest = proto::DeleteRequest::default();
            let delete =
                proto::DeleteRequest { keyspace, key, timeout_ms, request_id, first_attempt, ..rest };
            if condition.is_none() {
                return Ok(kv.delete(attempt.request(delete)).await?.map(|done| applied(done.stamp)));
            }
            kv.delete_if(attempt.request(proto::DeleteIfRequest { delete: Some(delete), condition })).await
        }
        Mutation::Add { amount, min, max } => {
            let rest = proto::AddRequest { amount, min, max, ttl_ms, ..Default::default() };
            let add = proto::AddRequest { keyspace, key, timeout_ms, request_id, first_attempt, ..rest };
            kv.add(attempt.request(add)).await
        }
        Mutation::Touch => {
            let rest = proto::TouchRequest { ttl_ms, condition, ..Default::default() };
            let touch = proto::TouchRequest { keyspace, key, timeout_ms, request_id, first_attempt, ..rest };
            kv.touch(attempt.request(touch)).await
        }
    }
}
