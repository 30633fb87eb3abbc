//! The items of a DynamoDB table, and the writes that audits and probes make in each workload.
//!
//! These writes use gRPC also for a table. A node whose clock is hours off refuses signed requests, although the table is writable.

use bytes::Bytes;
use quoral_client::{Attempt, Op, proto};
use serde_json::{Value, json};

use super::{Answer, Client, PATIENCE, Params, call_answer};

/// The item that stores a value under a key. Its names are sorted, as gRPC requires.
pub fn item(key: &str, value: &[u8]) -> Value {
    json!({"digits": {"S": String::from_utf8_lossy(value)}, "id": {"S": key}})
}

impl Client {
    /// Writes a value without a context. A table gets it as an item.
    pub async fn overwrite(&mut self, node: usize, params: &Params, value: Bytes) -> Answer<()> {
        if !self.has_table {
            return self.put(node, params, value, Bytes::new()).await.map(drop);
        }
        let send = |attempt: Attempt| {
            let put = proto::PutRequest {
                keyspace: params.keyspace.clone(),
                key: params.key.clone().into(),
                value: item(&params.key, &value).to_string().into(),
                timeout_ms: attempt.timeout_ms(),
                ..Default::default()
            };
            let request = proto::PutTypedRequest { put: Some(put), r#type: "item".into() };
            async move { attempt.kv().put_typed(attempt.request(request)).await }
        };
        call_answer(self.nodes[node].call_within(Op::Write, params.timeout + PATIENCE, send).await.map(drop))
    }
}
