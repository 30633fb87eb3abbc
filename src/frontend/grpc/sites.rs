//! `quoral.v1.Sites`: turns the messages of mirrors and of `quoral site` into validated requests.

use std::sync::Arc;

use tonic::{Request, Response, Status};

use super::call::split;
use super::cluster::change_status;
use super::convert;
use super::feed::keyed;
use crate::api::feed::{Marks, SiteImport};
use crate::api::{SiteHandler, valid};
use crate::proto::{self, change_sites_request::Change, sites_server::Sites};
use crate::ring::sites::{Site, SiteChange};
use crate::types::error::Invalid;
use crate::types::ids::LinkId;
use crate::types::time::WallMs;

/// The gRPC service of one node.
pub struct SiteService<H>(pub Arc<H>);

#[tonic::async_trait]
impl<H: SiteHandler> Sites for SiteService<H> {
    async fn change_sites(
        &self,
        request: Request<proto::ChangeSitesRequest>,
    ) -> Result<Response<proto::ChangeSitesResponse>, Status> {
        let (call, proto::ChangeSitesRequest { keyspace, link, change }) = split(request)?;
        let by = self.0.guard().admin(&call.caller, "change sites").map_err(|f| convert::status(&f))?;
        let change = match change.ok_or_else(|| convert::invalid(Invalid::new("change", "is missing")))? {
            Change::Add(proto::NewSite { name, own_name, endpoints }) => {
                SiteChange::Add(LinkId(link), Site { name, own_name, endpoints, added: WallMs(0) })
            }
            Change::Remove(_) => SiteChange::Remove(LinkId(link)),
        };
        let keyspace = valid::keyspace(keyspace).map_err(convert::invalid)?;
        let map_version = self.0.change_sites(by, keyspace, change).await.map_err(change_status)?;
        Ok(Response::new(proto::ChangeSitesResponse { map_version }))
    }

    async fn import_from_site(
        &self,
        request: Request<proto::ImportFromSiteRequest>,
    ) -> Result<Response<proto::ImportResponse>, Status> {
        let (call, proto::ImportFromSiteRequest { keyspace, link, records, read_at_ms }) = split(request)?;
        let keyspace = valid::keyspace(keyspace).map_err(convert::invalid)?;
        let by = self.0.guard().mirror(&call.caller, keyspace).map_err(|f| convert::status(&f))?;
        let request = SiteImport {
            link: LinkId(link),
            records: keyed(records)?,
            read_at: WallMs(read_at_ms),
            timeout: valid::timeout(0, call.time),
        };
        let request = request.validate().map_err(convert::invalid)?;
        self.0.import_from_site(by, request).await.map_err(|f| convert::status(&f))?;
        Ok(Response::new(proto::ImportResponse {}))
    }

    async fn confirm_site(
        &self,
        request: Request<proto::ConfirmSiteRequest>,
    ) -> Result<Response<proto::ConfirmSiteResponse>, Status> {
        let (call, proto::ConfirmSiteRequest { keyspace, link, sent_ms, received_ms }) = split(request)?;
        let keyspace = valid::keyspace(keyspace).map_err(convert::invalid)?;
        let by = self.0.guard().mirror(&call.caller, keyspace).map_err(|f| convert::status(&f))?;
        let [sent, received] = [sent_ms, received_ms].map(|ms| (ms > 0).then_some(WallMs(ms)));
        let now = self.0.confirm_site(by, LinkId(link), Marks { sent, received }).await;
        Ok(Response::new(proto::ConfirmSiteResponse { now_ms: now.map_err(|f| convert::status(&f))?.0 }))
    }
}
