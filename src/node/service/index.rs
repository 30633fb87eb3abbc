//! Checks the rights for queries and for changes of indexes, and tells operators and other nodes how far the indexes are built.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;

use super::clients::{NodeService, serve};
use super::peers::Peers;
use crate::api::index::{IndexView, QueryPage, QueryRequest};
use crate::api::valid::Valid;
use crate::api::{ChangeKeyspaceError, ClusterHandler as _, IndexHandler};
use crate::net::transport::BoxFuture;
use crate::node::host::tasks::spawn_boxed;
use crate::node::requests::query::based_on;
use crate::replica::index::ListEntries;
use crate::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate, Precondition};
use crate::ring::layout::{ClusterMap, Member};
use crate::ring::modes::IndexChange;
use crate::rpc::messages::index::ListBuilds;
use crate::rpc::messages::{PeerRefusal, Reason, Reply};
use crate::rpc::service::Sender;
use crate::security::login::Caller;
use crate::types::error::{Failure, Invalid};
use crate::types::index::{Build, Index, IndexId};
use crate::types::limits::{QUERY_GETS, SCAN_PAGE_BYTES, TIMEOUT_MAX};
use crate::types::policy::check_long_name;

/// How long an operator waits for the builds of a node.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The name of a member, and its builds or why it has not answered.
type Builds = (String, Result<BTreeMap<IndexId, Build>, String>);

pub(super) fn index_views(map: &ClusterMap, members: &[Builds]) -> Vec<IndexView> {
    let view = |(keyspace, id, index): (_, IndexId, &Index)| {
        let build = |(name, builds): &Builds| {
            let build = builds.as_ref().map(|builds| builds.get(&id).cloned().unwrap_or_default());
            (name.clone(), build.map_err(String::clone))
        };
        Some(IndexView {
            keyspace: map.keyspace_by_id(keyspace).filter(|known| !known.is_internal())?.name.clone(),
            index: index.clone(),
            partitions: map.partitions.count(),
            builds: members.iter().map(build).collect(),
        })
    };
    map.modes.all_indexes().filter_map(view).collect()
}

impl NodeService {
    /// Members with an older map fetch this one first.
    pub(super) async fn builds(&self, map: &ClusterMap) -> Vec<Builds> {
        let node = &self.coordinator;
        let ask = async |member: &Member| {
            let builds = match member.id == node.me {
                true => Ok(node.metrics.indexes.builds.lock().clone()),
                false => node.links.ask(member.id, based_on(map.version, ListBuilds), ANSWER_WITHIN).await,
            };
            (member.name.clone(), builds.map_err(|error| error.to_string()))
        };
        join_all(map.layout.members.iter().map(ask)).await
    }
}

fn check(keyspace: &str, change: &IndexChange) -> Result<(), Invalid> {
    check_long_name("keyspace", keyspace)?;
    match change {
        IndexChange::Create(index) => index.validate(),
        IndexChange::Drop(name) => check_long_name("name", name),
    }
}

impl IndexHandler for NodeService {
    fn query_page<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<QueryRequest>,
    ) -> BoxFuture<'a, Result<QueryPage, Failure>> {
        Box::pin(async move {
            let (request, entry) = self.guard.permit(caller, request)?;
            let node = &self.coordinator;
            let tracked = node.track_query(&request, request.permit());
            let usual = node.admission.usual_get();
            // The machine runs no more gets at once than fill a page.
            let admitted = node.admission.admit((QUERY_GETS * usual).min(SCAN_PAGE_BYTES + usual));
            serve(tracked, [entry], admitted, pin!(node.query_page(request))).await.result
        })
    }

    fn change_index<'a>(
        &'a self,
        caller: &'a Caller,
        keyspace: &'a str,
        change: IndexChange,
    ) -> BoxFuture<'a, Result<u64, ChangeKeyspaceError>> {
        Box::pin(async move {
            let what = match change {
                IndexChange::Create(_) => "create index",
                IndexChange::Drop(_) => "drop index",
            };
            let by = self.guard.admin(caller, what).map_err(ChangeKeyspaceError::Failed)?;
            check(keyspace, &change).map_err(ChangeKeyspaceError::Invalid)?;
            let update = KeyspaceUpdate { index: Some(change), ..KeyspaceUpdate::default() };
            let (_, version) = self
                .change_keyspace(by, KeyspaceChange::Update(keyspace.into(), update), Precondition::default())
                .await?;
            // Each node that answers has fetched the map, so the client can go on through any of them.
            self.builds(&self.maps.current()).await;
            Ok(version)
        })
    }

    fn list_indexes<'a>(
        &'a self,
        caller: &'a Caller,
        keyspace: &'a str,
        with_builds: bool,
    ) -> BoxFuture<'a, Result<Vec<IndexView>, Failure>> {
        Box::pin(async move {
            if with_builds {
                self.guard.monitor(caller, "list indexes")?;
            }
            self.coordinator.admission.check_serving()?;
            let map = self.maps.current();
            let known = self.guard.know(&map, caller, "list indexes", keyspace);
            self.maps.confirmed(&self.coordinator.links, map.version, known).await?;
            let builds = if with_builds { self.builds(&map).await } else { Vec::new() };
            let mut views = index_views(&map, &builds);
            views.retain(|view| view.keyspace == keyspace);
            Ok(views)
        })
    }
}

impl Peers {
    pub(super) fn list_entries(&self, from: &Sender, request: ListEntries, reply: Reply<ListEntries>) {
        let node = self.coordinator.clone();
        let within = from.patience().unwrap_or(TIMEOUT_MAX);
        spawn_boxed(async move {
            let listing = node.list_entries(request, within).await;
            reply.finish(listing.map_err(|why| PeerRefusal::new(Reason::NotServing, why)));
        });
    }

    pub(super) fn list_builds(&self, reply: Reply<ListBuilds>) {
        reply.send(self.coordinator.metrics.indexes.builds.lock().clone());
    }
}
