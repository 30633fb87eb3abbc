//! How a backup reads the shards of a history. A proxy before a real node holds reads back, or acts as if a volume were dropped,
//! which a real node does only after an hour.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::OnceLock;

use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::histories_server::{Histories, HistoriesServer};
use quoral::proto::seek_history_request::Start;
use quoral::proto::{self, HistoryChange, HistoryPositions, ReadHistoryRequest, ReadHistoryResponse};
use quoral::types::time::WallMs;
use quoral::wire::history::read_position;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::Routes;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status};
use tower::ServiceExt as _;

use super::moments::{create, moment, saved};
use super::place::Place;
use super::{assert_same, content, load, start};
use crate::client::channel;
use crate::cluster::Cluster;

#[derive(Default)]
struct Trouble {
    /// No read is answered before so many shards were asked for.
    shards_at_once: usize,
    /// The first answer has only one change. Then so many changes of that shard are dropped.
    drops: usize,
    /// Whether all changes seem to come after the ends that the backup notes before it reads the records.
    is_older_than_all: bool,
}

struct Proxy {
    node: HistoriesClient<Channel>,
    trouble: Trouble,
    asked_shards: watch::Sender<BTreeSet<u32>>,
    last_dropped: OnceLock<HistoryChange>,
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Histories for Proxy {
    async fn seek_history(&self, request: Request<proto::SeekHistoryRequest>) -> Answer<HistoryPositions> {
        let mut request = request.into_inner();
        if self.trouble.is_older_than_all && request.start == Some(Start::End(true)) {
            request.start = None;
        }
        let mut answer = self.node.clone().seek_history(request).await?.into_inner();
        if let (Some(history), Some(dropped)) = (&mut answer.history, self.last_dropped.get()) {
            history.earliest_ms = Some(dropped.time_ms);
            history.earliest_stamp = dropped.new.as_ref().map(|image| image.stamp);
        }
        Ok(Response::new(answer))
    }

    async fn drain_history(&self, request: Request<proto::DrainHistoryRequest>) -> Answer<HistoryPositions> {
        self.node.clone().drain_history(request.into_inner()).await
    }

    async fn read_history(&self, request: Request<ReadHistoryRequest>) -> Answer<ReadHistoryResponse> {
        let mut request = request.into_inner();
        let from = request.from.expect("a position");
        self.asked_shards.send_modify(|shards| shards.extend([from.shard]));
        let mut asked = self.asked_shards.subscribe();
        asked.wait_for(|shards| shards.len() >= self.trouble.shards_at_once).await.expect("the proxy runs");
        match self.last_dropped.get() {
            Some(dropped) if read_position(from) <= read_position(dropped.position.expect("a position")) => {
                // The first map began no log. So the node answers as it does for a dropped volume.
                request.from = Some(proto::HistoryPosition { log: 1, ..from });
                request.until = None;
            }
            None if self.trouble.drops > 0 => {
                let all = self.node.clone().read_history(request.clone()).await?.into_inner();
                self.last_dropped.get_or_init(|| all.changes[self.trouble.drops - 1].clone());
                request.limit = 1;
            }
            Some(_) | None => {}
        }
        self.node.clone().read_history(request).await
    }

    async fn list_histories(
        &self,
        _: Request<proto::ListHistoriesRequest>,
    ) -> Answer<proto::HistoriesStatus> {
        Err(Status::unimplemented("no backup calls this"))
    }

    async fn discard_history(
        &self,
        _: Request<proto::DiscardHistoryRequest>,
    ) -> Answer<proto::DiscardHistoryResponse> {
        Err(Status::unimplemented("no backup calls this"))
    }

    async fn keep_history(
        &self,
        _: Request<proto::KeepHistoryRequest>,
    ) -> Answer<proto::KeepHistoryResponse> {
        Err(Status::unimplemented("no backup calls this"))
    }
}

/// Makes a backup of `shop` through a proxy, checks its exit code, and returns what it has said.
fn back_up(place: &Place, cluster: &Cluster, code: i32, trouble: Trouble) -> String {
    let runtime = Runtime::new().expect("a runtime");
    let address = runtime.block_on(async {
        let node = channel(cluster.nodes[0].client);
        let proxy = Proxy {
            node: HistoriesClient::new(node.clone()),
            trouble,
            asked_shards: watch::Sender::default(),
            last_dropped: OnceLock::new(),
        };
        let pass_on = tower::service_fn(move |request: axum::extract::Request| {
            let answer = node.clone().oneshot(request.map(tonic::body::Body::new));
            async move { Ok::<_, Infallible>(answer.await.expect("the node runs")) }
        });
        let router = Routes::new(HistoriesServer::new(proxy)).into_axum_router().fallback_service(pass_on);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let server = Server::builder().add_routes(Routes::from(router));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        address
    });
    place.exits(code, &format!("backup create PLACE --keyspace shop --endpoints {address}")).said
}

#[test]
fn all_shards_are_read_at_the_same_time() {
    let mut place = Place::folder();
    let cluster = start(&mut place, 1);
    create(&place, "shop");
    load(&place, "shop", 40, "old");
    let good = content(&place, "shop");
    let at = moment();
    load(&place, "shop", 40, "new");
    let said = back_up(&place, &cluster, 0, Trouble { shards_at_once: 4, ..Trouble::default() });
    assert!(!said.contains("warning"), "{said}");
    place.exits(0, &format!("backup restore PLACE --as copy --at {}", at.utc()));
    assert_same(&good, &content(&place, "copy"));
}

#[test]
fn a_backup_goes_on_behind_a_dropped_volume_unless_its_records_may_lack_those_changes() {
    let mut place = Place::folder();
    let cluster = start(&mut place, 1);
    create(&place, "shop --shards 1");
    place.all(&["put a 1 --keyspace shop", "put b 1 --keyspace shop"]);
    let too_early = moment();
    place.exits(0, "put a 2 --keyspace shop");
    let good = content(&place, "shop");
    let at = moment();
    place.exits(0, "put b 2 --keyspace shop");

    let said =
        back_up(&place, &cluster, 5, Trouble { drops: 3, is_older_than_all: true, ..Trouble::default() });
    assert!(said.contains("is saved, but it has no changes of shop"), "{said}");
    assert!(saved(&place.json("backup list PLACE"), "shop").get("changes").is_none());

    let said = back_up(&place, &cluster, 0, Trouble { drops: 3, ..Trouble::default() });
    assert!(!said.contains("warning"), "{said}");
    let backups = place.lines("backup list PLACE");
    let from = backups.iter().find_map(|backup| saved(backup, "shop")["changes"]["from_ms"].as_u64());
    assert!(from.is_some_and(|ms| too_early < WallMs(ms) && WallMs(ms) <= at), "{backups:?}");
    place.exits(3, &format!("backup restore PLACE --as copy --at {}", too_early.utc()));
    place.says(0, &format!("backup restore PLACE --as copy --at {}", at.utc()), "Restored to exactly");
    assert_same(&good, &content(&place, "copy"));
}

#[test]
fn a_backup_fails_if_changes_have_left_the_window_since_the_last_one() {
    let mut place = Place::folder();
    let cluster = start(&mut place, 1);
    create(&place, "shop --shards 1");
    place.exits(0, "backup create PLACE --keyspace shop");
    place.all(&["put a 1 --keyspace shop", "put b 1 --keyspace shop", "put c 1 --keyspace shop"]);
    let said = back_up(&place, &cluster, 5, Trouble { drops: 2, ..Trouble::default() });
    assert!(said.contains("are in no backup"), "{said}");
    place.exits(0, "backup create PLACE --keyspace shop");
}
