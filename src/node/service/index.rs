//! Serves queries: checks their rights and that there is room for them. Also tells operators and other nodes about this node's indexes.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;

use super::clients::NodeService;
use super::peers::Peers;
use crate::api::IndexHandler;
use crate::api::guard::AsMonitor;
use crate::api::index::{Build, IndexView, QueryPage, QueryRequest};
use crate::api::valid::Valid;
use crate::net::transport::BoxFuture;
use crate::node::host::tasks::spawn_boxed;
use crate::node::requests::Coordinator;
use crate::node::requests::query::based_on;
use crate::replica::index::{BuildStep, ListEntries, Progress};
use crate::ring::layout::Member;
use crate::rpc::messages::index::ListBuilds;
use crate::rpc::messages::{PeerRefusal, Reason, Reply};
use crate::rpc::service::Sender;
use crate::security::login::Caller;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::types::limits::{QUERY_GETS, TIMEOUT_MAX};

/// How long an operator waits for the builds of a node.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// To learn why a build waits, this reads what its next step would.
async fn own_builds(node: &Coordinator, keyspace: KeyspaceId) -> BTreeMap<MapVersion, Build> {
    let map = node.maps.current();
    let read = node.committer.read_in_background(move |_, storage| {
        let build = |id| Build {
            partitions: Progress::load(storage, id).unwrap_or_default().partitions,
            problem: BuildStep::next(storage, map.partitions, keyspace, id)
                .map_or_else(|bad| bad.to_string(), |_| String::new()),
        };
        map.modes.indexes_of(keyspace).map(|(id, _)| (id, build(id))).collect()
    });
    read.await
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
            let result = match node.admission.admit(QUERY_GETS * node.admission.usual_get()) {
                Ok(_admitted) => tracked.trace.follow(pin!(node.query_page(request))).await,
                Err(failure) => Err(failure),
            };
            tracked.finish(&result);
            entry.finish(&result);
            result
        })
    }

    fn indexes<'a>(
        &'a self,
        _: AsMonitor,
        keyspace: &'a str,
    ) -> BoxFuture<'a, Result<Vec<IndexView>, Failure>> {
        Box::pin(async move {
            let node = &self.coordinator;
            node.admission.check_serving()?;
            let map = self.maps.current();
            let unknown = || Failure::early(Cause::UnknownKeyspace(keyspace.into()));
            let keyspace = map.keyspace(keyspace).ok_or_else(unknown)?.id;
            let ask = |member: &Member| {
                let id = member.id;
                let question = based_on(map.version, ListBuilds(keyspace));
                async move {
                    match id == node.me {
                        true => Ok(own_builds(node, keyspace).await),
                        false => node.links.ask(id, question, ANSWER_WITHIN).await,
                    }
                }
            };
            // Nodes of an older release don't know the question.
            let members = if map.level.brings().indexes { &map.layout.members[..] } else { &[] };
            let answers = join_all(members.iter().map(ask).collect::<Vec<_>>()).await;
            let mut views = Vec::new();
            for (id, index) in map.modes.indexes_of(keyspace) {
                let builds = members.iter().zip(&answers).map(|(member, answer)| {
                    let build = match answer {
                        Ok(builds) => builds.get(&id).cloned().unwrap_or_default(),
                        Err(error) => Build { partitions: 0, problem: error.to_string() },
                    };
                    (member.name.clone(), build)
                });
                views.push(IndexView {
                    index: index.clone(),
                    partitions: map.partitions.count(),
                    builds: builds.collect(),
                });
            }
            Ok(views)
        })
    }
}

impl Peers {
    pub(super) fn list_entries(&self, from: &Sender, question: ListEntries, reply: Reply<ListEntries>) {
        let node = self.coordinator.clone();
        let within = from.patience().unwrap_or(TIMEOUT_MAX);
        spawn_boxed(async move {
            let listing = node.list_entries(question, within).await;
            reply.finish(listing.map_err(|why| PeerRefusal::new(Reason::NotServing, why)));
        });
    }

    pub(super) fn list_builds(&self, question: ListBuilds, reply: Reply<ListBuilds>) {
        let node = self.coordinator.clone();
        spawn_boxed(async move { reply.send(own_builds(&node, question.0).await) });
    }
}
