//! Watchers follow the feed of the keyspace, and record all that they get. [`crate::checker::watch`] makes their copies from that.
//!
//! After an error a watcher goes on with its cursor through a random node, and after a gap it begins anew. It also ends healthy
//! calls, because only a new call shows how old a mark is while clocks are wrong.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quoral_client::proto::Change;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::settings::KEYSPACE;
use super::worker::{KEY_PREFIX, number};
use crate::checker::watch::{CALL, END, ERROR, MESSAGE};
use crate::client::Client;
use crate::edn::Edn;
use crate::recorder::Recorder;

/// The longest time between two planned changes of the node, and the longest pause. Tombstones are purged sooner.
const LONGEST_TURN: Duration = Duration::from_secs(30);
/// A node promises a message within this time.
const SILENCE: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// What a watcher does between two turns.
#[derive(Debug, Clone, Copy)]
enum Habit {
    Steady,
    Restarting,
    Pausing,
}

/// The watchers of a run. They stop when this is dropped.
pub struct Watchers {
    tasks: JoinSet<()>,
    ending: watch::Sender<()>,
}

impl Watchers {
    /// `patience` is how long each watcher waits for its last mark.
    pub fn start(client: &Client, recorder: &Recorder, seed: u64, patience: Duration) -> Watchers {
        let mut rng = StdRng::seed_from_u64(seed);
        let ending = watch::Sender::new(());
        let mut tasks = JoinSet::new();
        for habit in [Habit::Steady, Habit::Restarting, Habit::Pausing] {
            let watcher = Watcher {
                habit,
                client: client.clone(),
                recorder: recorder.clone(),
                rng: StdRng::seed_from_u64(rng.random()),
                cursor: Bytes::new(),
            };
            tasks.spawn(watcher.run(ending.subscribe(), patience));
        }
        Watchers { tasks, ending }
    }

    /// Lets each watcher read up to the first mark of a new call.
    pub async fn finish(mut self) -> Result<(), String> {
        self.ending.send_replace(());
        while let Some(ended) = self.tasks.join_next().await {
            ended.map_err(|e| format!("a watcher panicked: {e}"))?;
        }
        Ok(())
    }
}

struct Watcher {
    habit: Habit,
    client: Client,
    recorder: Recorder,
    rng: StdRng,
    cursor: Bytes,
}

impl Watcher {
    async fn run(mut self, mut ending: watch::Receiver<()>, patience: Duration) {
        tokio::select! {
            () = self.take_turns() => {}
            _ = ending.changed() => {}
        }
        let is_marked = timeout(patience, self.follow(true)).await.is_ok();
        self.record(END, [("marked", is_marked.into())]);
    }

    async fn take_turns(&mut self) {
        loop {
            let _ = timeout(LONGEST_TURN.mul_f64(self.rng.random()), self.follow(false)).await;
            match self.habit {
                Habit::Steady => {}
                Habit::Restarting => self.cursor.clear(),
                Habit::Pausing => sleep(LONGEST_TURN.mul_f64(self.rng.random_range(0.5..1.0))).await,
            }
        }
    }

    async fn follow(&mut self, until_mark: bool) {
        while let Err(status) = self.call(until_mark).await {
            self.record(
                ERROR,
                [("code", format!("{:?}", status.code()).into()), ("text", status.message().into())],
            );
            if status.code() == Code::OutOfRange {
                self.cursor.clear();
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// This may be cancelled at any `await`, so none stands between recording a message and taking its cursor.
    async fn call(&mut self, until_mark: bool) -> Result<(), Status> {
        let nodes = self.client.targets.now();
        let node = nodes[self.rng.random_range(0..nodes.len())];
        self.record(
            CALL,
            [("node", format!("n{}", node + 1).into()), ("anew", self.cursor.is_empty().into())],
        );
        let mut stream = self.client.watch(node, KEYSPACE, &self.cursor).await?;
        loop {
            let next = timeout(SILENCE, stream.message())
                .await
                .map_err(|_| Status::deadline_exceeded("the node is silent"))?;
            let message = next?.ok_or_else(|| Status::unknown("the stream has ended without an error"))?;
            let changes = Edn::vector(message.changes.iter().filter_map(change));
            let mark = match message.mark_ms {
                0 => Edn::Nil,
                ms => self.recorder.time_of(UNIX_EPOCH + Duration::from_millis(ms)).into(),
            };
            self.record(MESSAGE, [("changes", changes), ("scanned", message.scanned.into()), ("mark", mark)]);
            self.cursor = message.cursor;
            if until_mark && message.mark_ms != 0 {
                return Ok(());
            }
        }
    }

    fn record(&self, f: &str, fields: impl IntoIterator<Item = (&'static str, Edn)>) {
        let name = ("watcher", Edn::keyword(format!("{:?}", self.habit).to_lowercase()));
        self.recorder.nemesis(f, Edn::map([name].into_iter().chain(fields)));
    }
}

/// `None` for the keys of audits, whose writes are not in the history.
fn change(change: &Change) -> Option<Edn> {
    let key: u64 = std::str::from_utf8(&change.key).ok()?.strip_prefix(KEY_PREFIX)?.parse().ok()?;
    // Nobody writes 0, so the checker reports it.
    Some(match &change.siblings[..] {
        [] => Edn::vector([key]),
        [one] => Edn::vector([key, number(&one.value).unwrap_or(0), one.stamp]),
        _ => Edn::vector([key, 0, 0]),
    })
}
