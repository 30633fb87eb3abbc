//! Workloads on a keyspace with a history, and the consumer that follows it. [`crate::checker::changes`] judges what it records.
//!
//! Each call goes through a random node. After the faults the consumer reads up to a drain, and then all once more through each member.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoral_client::Error;
use quoral_client::proto::{HistoryChange, HistoryImage, HistoryOrigin, HistoryPosition};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::settings::{KEYSPACE, Settings, Work, Workload};
use super::worker::{KEY_PREFIX, Worker};
use crate::checker::Checker;
use crate::checker::changes::{CHANGES, Changes, END, ERROR};
use crate::client::{Client, Params};
use crate::edn::Edn;
use crate::recorder::Recorder;

const PAUSE: Duration = Duration::from_millis(200);

/// Another workload, whose keyspace has a history.
pub struct WithHistory {
    pub name: &'static str,
    pub about: &'static str,
    pub inner: Box<dyn Workload>,
    pub checker: Changes,
}

impl Workload for WithHistory {
    fn settings(&self) -> Settings {
        let mut settings = Settings { name: self.name, about: self.about, ..self.inner.settings() };
        settings.keyspace.history = true;
        settings
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        self.inner.step(worker, key)
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        self.inner.final_read(worker, key, node)
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        let mut all = self.inner.checkers();
        all.push(Box::new(self.checker));
        all
    }
}

/// The consumer of a run. It stops when this is dropped.
pub struct Consumer {
    task: JoinSet<()>,
    /// It takes the members that are left after the faults.
    ending: oneshot::Sender<Vec<usize>>,
}

impl Consumer {
    /// After the faults, calls may fail for as long as `patience`.
    pub fn start(client: &Client, recorder: &Recorder, seed: u64, patience: Duration) -> Consumer {
        let (ending, ended) = oneshot::channel();
        let reader = Reader {
            client: client.clone(),
            recorder: recorder.clone(),
            rng: StdRng::seed_from_u64(seed),
            shards: Vec::new(),
        };
        let mut task = JoinSet::new();
        task.spawn(reader.run(ended, patience));
        Consumer { task, ending }
    }

    /// No client may write any more.
    pub async fn finish(mut self, members: &[usize]) -> Result<(), String> {
        let _ = self.ending.send(members.to_vec());
        let ended = self.task.join_next().await.transpose();
        ended.map(drop).map_err(|e| format!("the consumer panicked: {e}"))
    }
}

struct Shard {
    start: HistoryPosition,
    next: HistoryPosition,
    /// A hash of each change that was read, with its position.
    read: Vec<u64>,
}

struct Reader {
    client: Client,
    recorder: Recorder,
    rng: StdRng,
    /// Empty until a node has told them.
    shards: Vec<Shard>,
}

impl Reader {
    async fn run(mut self, ended: oneshot::Receiver<Vec<usize>>, patience: Duration) {
        let members = tokio::select! {
            () = self.follow() => return,
            members = ended => members.unwrap_or_default(),
        };
        let mut failing_since = None;
        loop {
            match self.conclude(&members).await {
                Ok(end) => return self.recorder.nemesis(END, end),
                Err(error) if failing_since.get_or_insert_with(Instant::now).elapsed() > patience => {
                    let problem = format!("after all faults, the history can't be read: {error}");
                    return self.recorder.nemesis(END, Edn::map([("problem", Edn::from(problem))]));
                }
                Err(error) => self.note(&error),
            }
            sleep(PAUSE).await;
        }
    }

    async fn follow(&mut self) {
        loop {
            let nodes = self.client.targets.now();
            let node = nodes[self.rng.random_range(0..nodes.len())];
            // Small limits end the answers inside of pages.
            let limit = self.rng.random_range(0..20);
            if let Err(error) = self.read_on(node, limit).await {
                self.note(&error);
            }
            sleep(PAUSE).await;
        }
    }

    /// Reads each shard to its end. This may be cancelled at any `await`, so none stands between recording changes and passing them.
    async fn read_on(&mut self, node: usize, limit: u32) -> Result<(), Error> {
        if self.shards.is_empty() {
            let starts = self.client.seek_history(node, KEYSPACE).await?;
            self.shards =
                starts.into_iter().map(|start| Shard { start, next: start, read: Vec::new() }).collect();
        }
        for shard in &mut self.shards {
            loop {
                let page = self.client.read_history(node, shard.next, limit).await?;
                if !page.changes.is_empty() {
                    self.recorder.nemesis(CHANGES, Edn::vector(page.changes.iter().filter_map(change)));
                }
                shard.read.extend(page.changes.iter().map(hash));
                shard.next = page.next.unwrap_or_default();
                if page.at_end {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the value of the last event.
    async fn conclude(&mut self, members: &[usize]) -> Result<Edn, Error> {
        let first = members.first().copied().unwrap_or_default();
        let params = Params { keyspace: KEYSPACE.into(), ..Params::default() };
        let entries = self.client.scan(first, &params).await?;
        self.client.drain_history(first, KEYSPACE).await?;
        self.read_on(first, 0).await?;
        for node in members {
            if !self.tells_the_same(*node).await? {
                let problem =
                    format!("n{} tells other changes or positions than the consumer has got", node + 1);
                return Ok(Edn::map([("problem", Edn::from(problem))]));
            }
        }
        let rows = entries.iter().filter_map(|entry| {
            let sibling = entry.siblings.first()?;
            Some(Edn::vector([number_of(&entry.key.partition)?, state(sibling.stamp.0, &sibling.value)]))
        });
        Ok(Edn::map([("rows", Edn::vector(rows))]))
    }

    /// Values may still expire, so the node may have more changes.
    async fn tells_the_same(&self, node: usize) -> Result<bool, Error> {
        for shard in &self.shards {
            let mut read = Vec::new();
            let mut next = shard.start;
            loop {
                let page = self.client.read_history(node, next, 0).await?;
                read.extend(page.changes.iter().map(hash));
                next = page.next.unwrap_or_default();
                if page.at_end {
                    break;
                }
            }
            if !read.starts_with(&shard.read) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn note(&self, error: &Error) {
        let code = Edn::from(format!("{:?}", error.code));
        self.recorder.nemesis(ERROR, Edn::map([("code", code), ("text", error.to_string().into())]));
    }
}

fn hash(change: &HistoryChange) -> u64 {
    let mut hasher = DefaultHasher::new();
    change.hash(&mut hasher);
    hasher.finish()
}

/// `None` for the keys of audits, whose writes are not in the history of the run.
fn number_of(key: &Bytes) -> Option<Edn> {
    let number: u64 = std::str::from_utf8(key).ok()?.strip_prefix(KEY_PREFIX)?.parse().ok()?;
    Some(number.into())
}

fn state(stamp: u64, value: &Bytes) -> Edn {
    let text = String::from_utf8_lossy(value);
    Edn::vector([stamp.into(), text.trim_end().parse().map_or_else(|_| Edn::from(text.trim_end()), Edn::Int)])
}

fn image(image: Option<&HistoryImage>) -> Edn {
    let stamp = image.map_or(0, |image| image.stamp);
    let value = image.and_then(|image| image.value.as_ref());
    value.map_or_else(|| Edn::vector([stamp]), |sibling| state(stamp, &sibling.value))
}

fn change(change: &HistoryChange) -> Option<Edn> {
    let is_expiry = Edn::Bool(change.origin() == HistoryOrigin::Expiry);
    Some(Edn::vector([
        number_of(&change.key)?,
        image(change.old.as_ref()),
        image(change.new.as_ref()),
        is_expiry,
    ]))
}
