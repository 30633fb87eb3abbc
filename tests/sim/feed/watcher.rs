//! A client of `Watch` that records each message. After an error it goes on through the next node with its cursor, and after a
//! gap it begins again.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quoral::proto::{self, WatchFrom, feed_client::FeedClient};
use quoral::types::key::Position;
use quoral::types::time::WallMs;
use quoral::version::codec;
use quoral::version::record::Record;
use tonic::{Code, Status};

use crate::cas::client::found;
use crate::cas::history::Found;
use crate::cas::stage::Stage;
use crate::clock::now_ms;
use crate::cluster::mix;
use crate::keyspaces::channel;

/// What a change or a replica says about a key. The stamp is 0 if there is not even a tombstone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct State {
    pub values: Vec<Found>,
    pub stamp: u64,
}

impl State {
    pub fn of(record: &Record) -> State {
        let values = record.live(WallMs(0)).into_iter().map(|live| found(&quoral::wire::kv::sibling(live)));
        State { values: values.collect(), stamp: record.stamp().0 }
    }

    fn of_change(keyspace: &str, change: &proto::Change) -> State {
        if !change.record.is_empty() {
            return State::of(&codec::decode_record(&change.record).expect("a sound record"));
        }
        if change.context.is_empty() {
            return State::default();
        }
        let tag = codec::key_tag(Position::of(keyspace, &change.key), b"");
        let context = codec::decode_context(&change.context, tag).expect("a context of this key");
        State { values: change.siblings.iter().map(found).collect(), stamp: context.stamp.0 }
    }

    pub fn has(&self, value: i64) -> bool {
        self.values.iter().any(|found| found.value == value)
    }
}

/// Times are simulated milliseconds, but the mark is by the clock of the node.
#[derive(Default)]
pub struct Message {
    pub node: usize,
    pub called_ms: u64,
    pub at_ms: u64,
    /// The call had no cursor, so the copy is empty again.
    pub is_first: bool,
    pub changes: Vec<(String, State)>,
    pub mark: Option<u64>,
}

#[derive(Default)]
pub struct Watcher {
    pub key: Option<&'static str>,
    pub from_now: bool,
    pub whole: bool,
    /// The node of the next or present call.
    pub node: usize,
    /// After so many of 100 messages it changes its node without need.
    pub hops: u64,
    /// It has no call open during this time.
    pub away_ms: Range<u64>,
    pub messages: Vec<Message>,
    /// With the time and the node.
    pub errors: Vec<(u64, usize, Status)>,
}

pub type Shared = Rc<RefCell<Watcher>>;

impl Watcher {
    /// Watches the last keyspace through the first `nodes` hosts, until the simulation ends.
    pub fn start(self, stage: &mut Stage, nodes: usize) -> Shared {
        let mut request = proto::WatchRequest {
            keyspace: super::space_of(&stage.cluster).name.clone(),
            key: self.key.unwrap_or_default().into(),
            begin: if self.from_now { WatchFrom::Now } else { WatchFrom::Start }.into(),
            whole: self.whole,
            ..Default::default()
        };
        let shared = Rc::new(RefCell::new(self));
        let watcher = shared.clone();
        let work = async move {
            loop {
                if !watcher.borrow().is_away() {
                    let error = call(&watcher, &mut request).await.err();
                    if error.as_ref().is_some_and(|error| error.code() == Code::OutOfRange) {
                        request.cursor = Bytes::new();
                    }
                    let Watcher { node, errors, .. } = &mut *watcher.borrow_mut();
                    errors.extend(error.map(|error| (now_ms(), *node, error)));
                    *node = (*node + 1) % nodes;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        stage.operator.run(&mut stage.cluster, async { drop(tokio::task::spawn_local(work)) });
        shared
    }

    fn is_away(&self) -> bool {
        self.away_ms.contains(&now_ms())
    }

    pub fn wants(&self, key: &str) -> bool {
        self.key.is_none_or(|own| own == key)
    }

    /// The messages between two gaps.
    pub fn streams(&self) -> impl Iterator<Item = &[Message]> {
        self.messages.chunk_by(|_, next| !next.is_first)
    }
}

/// It needs no timeout, because the channel's keep-alive notices a dead node.
async fn call(watcher: &Shared, request: &mut proto::WatchRequest) -> Result<(), Status> {
    let node = watcher.borrow().node;
    let called_ms = now_ms();
    let mut feed = FeedClient::new(channel(&format!("n{}", node + 1)));
    let mut stream = feed.watch(request.clone()).await?.into_inner();
    while let Some(response) = stream.message().await?
        && !watcher.borrow().is_away()
    {
        let change = |change: &proto::Change| {
            (String::from_utf8_lossy(&change.key).into_owned(), State::of_change(&request.keyspace, change))
        };
        watcher.borrow_mut().messages.push(Message {
            node,
            called_ms,
            at_ms: now_ms(),
            is_first: request.cursor.is_empty(),
            changes: response.changes.iter().map(change).collect(),
            mark: Some(response.mark_ms).filter(|mark| *mark > 0),
        });
        request.cursor = response.cursor;
        if mix(called_ms, now_ms(), 0) % 100 < watcher.borrow().hops {
            break;
        }
    }
    Ok(())
}
