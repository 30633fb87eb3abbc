//! Requests about indexes. A page of a query is a bare gRPC call, so that each one can go through another node.

use quoral_client::proto::{self, QueryRequest, QueryResponse};
use quoral_client::{Attempt, Entry, Error, Op};

use super::{Answer, Client, PATIENCE, Params, call_answer};

impl Client {
    /// Declares an index of the numbers in the field `f`, unless it exists.
    pub async fn create_index(&self, node: usize, params: &Params, name: &str) -> Answer<()> {
        let index =
            proto::IndexDefinition { name: name.into(), field: "f".into(), number: true, per_key: false };
        let request = proto::CreateIndexRequest { keyspace: params.keyspace.clone(), index: Some(index) };
        let send = |attempt: Attempt| {
            let request = attempt.request(request.clone());
            async move { attempt.indexes().create_index(request).await }
        };
        call_answer(self.admins[node].call_within(Op::Write, params.timeout + PATIENCE, send).await.map(drop))
    }

    /// Drops an index through a node.
    pub async fn drop_index(&self, node: usize, params: &Params, name: &str) -> Answer<()> {
        let request = proto::DropIndexRequest { keyspace: params.keyspace.clone(), name: name.into() };
        let send = |attempt: Attempt| {
            let request = attempt.request(request.clone());
            async move { attempt.indexes().drop_index(request).await }
        };
        call_answer(self.admins[node].call_within(Op::Write, params.timeout + PATIENCE, send).await.map(drop))
    }

    /// Reads one page of a query.
    pub async fn query(
        &self,
        node: usize,
        params: &Params,
        request: &QueryRequest,
    ) -> Result<QueryResponse, Error> {
        let send = |attempt: Attempt| {
            let keyspace = params.keyspace.clone();
            let request = QueryRequest { keyspace, timeout_ms: attempt.timeout_ms(), ..request.clone() };
            async move { attempt.indexes().query(attempt.request(request)).await }
        };
        self.nodes[node].call_within(Op::Read, params.timeout + PATIENCE, send).await
    }

    /// Reads the whole keyspace.
    pub async fn scan(&self, node: usize, params: &Params) -> Result<Vec<Entry>, Error> {
        let mut pages = self.nodes[node].keyspace(params.keyspace.as_str()).scan().pages();
        let mut entries = Vec::new();
        while let Some(page) = pages.next().await? {
            entries.extend(page.entries);
        }
        Ok(entries)
    }
}
