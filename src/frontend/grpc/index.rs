//! `quoral.v1.Indexes`: turns messages into validated requests.

use std::sync::Arc;

use tonic::{Request, Response, Status};

use super::call::split;
use super::cluster::change_status;
use super::convert;
use crate::api::index::{IndexView, QueryRequest};
use crate::api::valid::{self, Valid};
use crate::api::{IndexHandler, ScanEntry};
use crate::frontend::admission::hold;
use crate::proto::query_request::Answers;
use crate::proto::{self, indexes_server::Indexes};
use crate::quorum::query::Row;
use crate::ring::modes::IndexChange;
use crate::security::login::Caller;
use crate::types::error::Invalid;
use crate::types::index::{Build, Index};
use crate::types::policy::Level;
use crate::version::entries::Filter;
use crate::wire::kv;

/// The gRPC service of one node.
pub struct IndexService<H>(pub Arc<H>);

fn query_request(
    message: proto::QueryRequest,
    of_call: Option<std::time::Duration>,
) -> Result<Valid<QueryRequest>, Invalid> {
    let proto::QueryRequest {
        keyspace,
        key,
        index,
        eq,
        prefix,
        start,
        end,
        limit,
        reverse,
        cursor,
        answers,
        timeout_ms,
    } = message;
    let r = match answers {
        Some(Answers::R(count)) => Some(Level::Count(count)),
        Some(Answers::RLevel(name)) => Some(kv::level("r", name)?),
        None => None,
    };
    QueryRequest {
        keyspace,
        index,
        partition_key: Some(key).filter(|key| !key.is_empty()),
        filter: Filter { eq, prefix, start, end },
        limit: (limit > 0).then_some(limit),
        reverse,
        cursor,
        of_table: None,
        r,
        timeout: valid::timeout(timeout_ms, of_call),
    }
    .validate()
}

fn row(Row { term, key, found }: Row) -> proto::QueryRow {
    let entry = kv::scan_entry(ScanEntry { key, siblings: found.siblings.into(), context: found.context });
    proto::QueryRow { term, entry: Some(entry) }
}

/// HTTP makes its JSON from the same message as the command line.
pub fn info(IndexView { index, partitions, builds, .. }: IndexView) -> proto::IndexInfo {
    let Index { name, field, is_number: number, is_per_key: per_key, .. } = index;
    let builds = builds.into_iter().map(|(node, build)| {
        let Build { partitions: partitions_built, problem } =
            build.unwrap_or_else(|problem| Build { partitions: 0, problem });
        proto::IndexBuild { node, partitions_built, partitions, problem }
    });
    proto::IndexInfo {
        index: Some(proto::IndexDefinition { name, field, number, per_key }),
        builds: builds.collect(),
    }
}

impl<H: IndexHandler> IndexService<H> {
    async fn change(&self, caller: &Caller, keyspace: String, change: IndexChange) -> Result<u64, Status> {
        let keyspace = valid::keyspace(keyspace).map_err(convert::invalid)?;
        self.0.change_index(caller, &keyspace, change).await.map_err(change_status)
    }
}

#[tonic::async_trait]
impl<H: IndexHandler> Indexes for IndexService<H> {
    async fn query(
        &self,
        request: Request<proto::QueryRequest>,
    ) -> Result<Response<proto::QueryResponse>, Status> {
        let (call, message) = split(request)?;
        let request = query_request(message, call.time).map_err(convert::invalid)?;
        let page = self.0.query_page(&call.caller, request).await.map_err(|f| convert::status(&f))?;
        let bytes = page.rows.iter().map(Row::bytes).sum();
        let held = hold(&*self.0, Some(&call.admitted), bytes).map_err(|f| convert::status(&f))?;
        let rows = page.rows.into_iter().map(row).collect();
        let mut response =
            Response::new(proto::QueryResponse { rows, cursor: page.cursor.unwrap_or_default() });
        response.extensions_mut().insert(held);
        Ok(response)
    }

    async fn create_index(
        &self,
        request: Request<proto::CreateIndexRequest>,
    ) -> Result<Response<proto::CreateIndexResponse>, Status> {
        let (call, proto::CreateIndexRequest { keyspace, index }) = split(request)?;
        let proto::IndexDefinition { name, field, number, per_key } = index.unwrap_or_default();
        let index = Index { name, field, is_number: number, is_per_key: per_key, attributes: None };
        let map_version = self.change(&call.caller, keyspace, IndexChange::Create(index)).await?;
        Ok(Response::new(proto::CreateIndexResponse { map_version }))
    }

    async fn list_indexes(
        &self,
        request: Request<proto::ListIndexesRequest>,
    ) -> Result<Response<proto::ListIndexesResponse>, Status> {
        let (call, proto::ListIndexesRequest { keyspace, builds }) = split(request)?;
        let keyspace = valid::keyspace(keyspace).map_err(convert::invalid)?;
        let views =
            self.0.list_indexes(&call.caller, &keyspace, builds).await.map_err(|f| convert::status(&f))?;
        Ok(Response::new(proto::ListIndexesResponse { indexes: views.into_iter().map(info).collect() }))
    }

    async fn drop_index(
        &self,
        request: Request<proto::DropIndexRequest>,
    ) -> Result<Response<proto::DropIndexResponse>, Status> {
        let (call, proto::DropIndexRequest { keyspace, name }) = split(request)?;
        let map_version = self.change(&call.caller, keyspace, IndexChange::Drop(name)).await?;
        Ok(Response::new(proto::DropIndexResponse { map_version }))
    }
}
