//! The requests of these workloads as bare gRPC calls, so that the caller decides about each attempt.

use bytes::Bytes;
use quoral_client::proto::{self, Sibling, TransactAction, kv_client::KvClient, transact_action::Kind};
use tonic::Status;
use tonic::transport::Channel;

#[derive(Debug, Clone)]
pub enum Request {
    Get(Bytes),
    /// The action as a write of a single key, without a request id. A put or a delete needs a condition.
    Write(TransactAction),
    TransactGet(Vec<Bytes>),
    Transact {
        actions: Vec<TransactAction>,
        id: [u8; 16],
    },
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Response {
    /// Whether a condition did not hold.
    pub is_refused: bool,
    pub values: Vec<Option<Sibling>>,
    pub results: Vec<proto::TransactResult>,
}

/// One attempt through one node.
pub struct Call {
    pub kv: KvClient<Channel>,
    /// It carries the login.
    pub envelope: tonic::Request<()>,
    pub keyspace: String,
    pub timeout_ms: u64,
}

impl Call {
    pub async fn send(self, request: Request) -> Result<Response, Status> {
        let mut response = Response::default();
        match request {
            Request::Get(key) => response.values.push(self.get(key).await?),
            Request::Write(action) => response.is_refused = !self.write(action).await?,
            Request::TransactGet(keys) => response.values = self.transact_get(keys).await?,
            Request::Transact { actions, id } => {
                let Call { mut kv, envelope, keyspace, timeout_ms } = self;
                let request_id = Bytes::copy_from_slice(&id);
                let message = proto::TransactRequest { keyspace, actions, timeout_ms, request_id };
                let done = kv.transact(envelope.map(|()| message)).await?.into_inner();
                response.is_refused = !done.applied;
                response.results = done.results;
            }
        }
        Ok(response)
    }

    async fn get(self, key: Bytes) -> Result<Option<Sibling>, Status> {
        let Call { mut kv, envelope, keyspace, timeout_ms } = self;
        let message = proto::GetRequest { keyspace, key, timeout_ms, ..Default::default() };
        Ok(kv.get(envelope.map(|()| message)).await?.into_inner().siblings.pop())
    }

    async fn transact_get(self, keys: Vec<Bytes>) -> Result<Vec<Option<Sibling>>, Status> {
        let Call { mut kv, envelope, keyspace, timeout_ms } = self;
        let keys = keys.into_iter().map(|key| proto::TransactKey { key, ..Default::default() }).collect();
        let message = proto::TransactGetRequest { keyspace, keys, timeout_ms };
        let found = kv.transact_get(envelope.map(|()| message)).await?.into_inner();
        Ok(found.values.into_iter().map(|value| value.current).collect())
    }

    /// Returns whether the write was applied.
    async fn write(self, action: TransactAction) -> Result<bool, Status> {
        let Call { mut kv, envelope, keyspace, timeout_ms } = self;
        let TransactAction { key, condition, kind, .. } = action;
        let done = match kind {
            Some(Kind::Put(proto::TransactPut { value, ttl_ms, keep_ttl })) => {
                let put = Some(proto::PutRequest {
                    keyspace,
                    key,
                    value,
                    ttl_ms,
                    timeout_ms,
                    ..Default::default()
                });
                kv.put_if(envelope.map(|()| proto::PutIfRequest { put, condition, keep_ttl })).await?
            }
            Some(Kind::Delete(_)) => {
                let delete = Some(proto::DeleteRequest { keyspace, key, timeout_ms, ..Default::default() });
                kv.delete_if(envelope.map(|()| proto::DeleteIfRequest { delete, condition })).await?
            }
            Some(Kind::Add(proto::TransactAdd { amount, min, .. })) => {
                let add = proto::AddRequest { keyspace, key, amount, min, timeout_ms, ..Default::default() };
                kv.add(envelope.map(|()| add)).await?
            }
            Some(Kind::Check(_)) | None => unreachable!("only a transaction has checks"),
        };
        Ok(done.into_inner().applied)
    }
}
