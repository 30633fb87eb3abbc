//! Makes a backup whole (`src/quorum/whole/mod.rs`): collects the keys that transactions change while it is made, and saves them again.
//!
//! Invariant: each key that the nodes have named is in `due` or `noted`, until a later call has read it.
//!
//! A pause lasts up to a second, and the backup gives up after ten of them. It is also not whole if a majority of a ledger partition
//! has restarted or was down, if nodes have joined or left, if the cluster has run its very first transaction, or if the backup has
//! resumed the scan of a `cas` keyspace without a feed. In those cases `create` tries again, up to twice.
//!
//! Even with `--no-pause`, a backup aborts a transaction that has held a key for three seconds, as a write would. The transaction then
//! tries again.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quoral_client::{Attempt, Code};
use tokio::time::{Instant, sleep};

use super::cluster::{ASK_EVERY, Cluster};
use super::save::Saver;
use crate::backup::manifest::Saved;
use crate::cli::output::{CliError, Op};
use crate::proto::{self, CatchUpState};
use crate::types::limits::{BACKUP_PAUSE_MAX, BATCH_ITEMS};

/// How often the notes are fetched while keyspaces are saved. This also keeps the nodes from forgetting them.
const FETCH_EVERY: Duration = Duration::from_secs(1);
/// With so few keys left to read, a pause is worth trying.
const FEW_KEYS: usize = 100;
/// The backup stays as it is after so many pauses.
const PAUSES: u32 = 10;
/// Between two pauses the delayed transactions get this time to finish. A failed call is repeated after it too.
const REST: Duration = Duration::from_millis(500);
/// A call is repeated for this long, which is enough to abort the transaction of a dead node.
const RETRY_FOR: Duration = Duration::from_secs(10);
/// The memory for keys that wait to be read. It has room for about two million short ones.
const KEYS_BYTES: usize = 256 << 20;
/// The memory of such a key, without its bytes.
const KEY_OVERHEAD: usize = 112;
/// Records wait in memory up to this size, so that no file is written during a usual pause.
const UNSAVED_BYTES: usize = 16 << 20;

/// Why a backup is not known to be whole.
pub enum Split {
    Lost,
    Resumed,
    TooManyKeys,
    Busy,
    Failed(String),
}

impl fmt::Display for Split {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Split::Lost => {
                "the nodes have lost track of the transactions, because of restarts, absent nodes, new owners or a first transaction"
            }
            Split::Resumed => "it has resumed the scan of a keyspace without a feed",
            Split::TooManyKeys => {
                "transactions have changed too many keys meanwhile; `quoral keyspace update NAME --feed` makes backups shorter"
            }
            Split::Busy => "transactions never came to rest",
            Split::Failed(why) => why.as_str(),
        })
    }
}

/// A key with the id of its keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct NotedKey {
    keyspace_id: u32,
    key: Bytes,
    sort: Bytes,
}

impl NotedKey {
    /// These are copies, because slices would keep whole messages in memory.
    fn of(noted: &proto::CatchUpKey) -> NotedKey {
        let [key, sort] = [&noted.key, &noted.sort].map(|bytes| Bytes::copy_from_slice(bytes));
        NotedKey { keyspace_id: noted.keyspace_id, key, sort }
    }

    fn bytes(&self) -> usize {
        KEY_OVERHEAD + self.key.len() + self.sort.len()
    }
}

/// The notes of one backup.
pub struct CatchUp<'a> {
    cluster: &'a Cluster,
    keyspace_ids: Vec<u32>,
    cursor: Bytes,
    /// Whether the nodes keep notes. They don't if the cluster has never run a transaction.
    has_notes: bool,
    /// The keys of the present pass, and those of the next one.
    due: BTreeSet<NotedKey>,
    noted: BTreeSet<NotedKey>,
    key_bytes: usize,
    /// What was read again, in its order, by the id of the keyspace.
    unsaved: BTreeMap<u32, Vec<proto::Change>>,
    unsaved_bytes: usize,
    /// Whether the last pass has failed only because too few nodes answered.
    is_unheard: bool,
    /// Once this is set, the backup can't become whole.
    split: Option<Split>,
}

/// Keyspaces that were saved, by their ids.
pub type SavedById = BTreeMap<u32, Saved>;

impl<'a> CatchUp<'a> {
    /// Must return before these `cas` keyspaces are read.
    pub async fn begin(cluster: &'a Cluster, keyspace_ids: Vec<u32>) -> CatchUp<'a> {
        let mut this = CatchUp {
            cluster,
            keyspace_ids,
            cursor: Bytes::new(),
            has_notes: false,
            due: BTreeSet::new(),
            noted: BTreeSet::new(),
            key_bytes: 0,
            unsaved: BTreeMap::new(),
            unsaved_bytes: 0,
            is_unheard: false,
            split: None,
        };
        match this.call(Vec::new(), 0).await {
            Ok(answer) => this.has_notes = answer.state() != CatchUpState::Unused,
            Err(split) => this.split = Some(split),
        }
        this
    }

    /// Fetches the notes for as long as `work` runs.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.keep_fetching() => match never {},
        }
    }

    /// Adds to the chains what transactions have changed. Returns why the backup is not whole, and fails only if a file can't be written.
    pub async fn finish(
        mut self,
        saver: &Saver<'_>,
        saved: &mut SavedById,
        may_pause: bool,
    ) -> Result<Option<Split>, CliError> {
        if saved.is_empty() {
            self.end().await;
            return Ok(None);
        }
        if self.has_notes && saved.values().any(|saved| saver.has_resumed_scan(saved)) {
            self.split = Some(Split::Resumed);
        }
        let result = self.catch_up(saver, saved, may_pause).await;
        self.end().await;
        result?;
        saver.append_all(saved, self.unsaved).await?;
        Ok(self.split)
    }

    /// Ends the pause, and frees the notes. If this fails, the nodes do both by themselves.
    async fn end(&self) {
        if self.has_notes {
            let request = &proto::CatchUpRequest { end: true, ..self.request() };
            let send = |attempt| send(attempt, request);
            let _ = self.cluster.routed.call_within(Op::Read, FETCH_EVERY, send).await;
        }
    }

    async fn catch_up(
        &mut self,
        saver: &Saver<'_>,
        saved: &mut SavedById,
        may_pause: bool,
    ) -> Result<(), CliError> {
        let pauses = if may_pause { 1..=PAUSES } else { 0..=0 };
        for pause in pauses {
            if pause > 1 {
                sleep(REST).await;
            }
            // Each pass reads what has changed during the one before. They get shorter until the load sets a limit.
            let mut before = usize::MAX;
            loop {
                if self.pass(saver, saved, 0).await? {
                    return Ok(());
                }
                if !(FEW_KEYS..before).contains(&self.noted.len()) {
                    break;
                }
                before = self.noted.len();
            }
            // The pause begins at the end of its first pass.
            let mut ends = None;
            while ends.is_none_or(|ends| Instant::now() < ends) {
                if self.pass(saver, saved, pause).await? {
                    return Ok(());
                }
                ends.get_or_insert(Instant::now() + BACKUP_PAUSE_MAX);
            }
        }
        // New notes may find a majority, with nodes that have come back.
        self.split = Some(if self.is_unheard { Split::Lost } else { Split::Busy });
        Ok(())
    }

    /// Reads all keys that are noted so far. Returns whether the backup is whole now, or can't become so.
    async fn pass(&mut self, saver: &Saver<'_>, saved: &mut SavedById, pause: u32) -> Result<bool, CliError> {
        self.due = std::mem::take(&mut self.noted);
        self.due.retain(|noted| saved.contains_key(&noted.keyspace_id));
        self.key_bytes = self.due.iter().map(NotedKey::bytes).sum();
        while self.split.is_none() {
            let key = |noted: &NotedKey| {
                let NotedKey { keyspace_id, key, sort } = noted.clone();
                proto::CatchUpKey { keyspace_id, key, sort }
            };
            let read = self.due.iter().take(BATCH_ITEMS).map(key).collect();
            // An earlier pause would run out during the reads.
            let pause = if self.due.len() <= BATCH_ITEMS { pause } else { 0 };
            let has_read_all = self.noted.is_empty();
            match self.call(read, pause).await {
                Ok(answer) if self.due.is_empty() => {
                    let is_quiet = matches!(answer.state(), CatchUpState::Quiet | CatchUpState::Unused);
                    self.is_unheard = !is_quiet && answer.noted.is_empty();
                    if self.is_unheard {
                        sleep(ASK_EVERY).await;
                    }
                    if self.unsaved_bytes < UNSAVED_BYTES || (is_quiet && has_read_all) {
                        return Ok(is_quiet && has_read_all);
                    }
                    return self.save_unsaved(saver, saved).await.map(|()| false);
                }
                Ok(_) if self.unsaved_bytes >= UNSAVED_BYTES => self.save_unsaved(saver, saved).await?,
                Ok(_) => {}
                Err(split) => self.split = Some(split),
            }
        }
        Ok(true)
    }

    async fn save_unsaved(&mut self, saver: &Saver<'_>, saved: &mut SavedById) -> Result<(), CliError> {
        let unsaved = std::mem::take(&mut self.unsaved);
        self.unsaved_bytes = 0;
        self.during(saver.append_all(saved, unsaved)).await
    }

    /// It may be dropped at any time, because the cursor moves only with an answer.
    async fn keep_fetching(&mut self) -> Infallible {
        let mut has_more = false;
        while self.has_notes && self.split.is_none() {
            if !has_more {
                sleep(FETCH_EVERY).await;
            }
            has_more = false;
            match self.call(Vec::new(), 0).await {
                Ok(answer) => has_more = answer.noted.len() >= FEW_KEYS,
                // The notes may outlast this trouble.
                Err(Split::Failed(_)) => {}
                Err(split) => self.split = Some(split),
            }
        }
        std::future::pending().await
    }

    fn request(&self) -> proto::CatchUpRequest {
        proto::CatchUpRequest {
            keyspace_ids: self.keyspace_ids.clone(),
            cursor: self.cursor.clone(),
            ..Default::default()
        }
    }

    /// Makes one call, and takes its records and keys.
    async fn call(
        &mut self,
        read: Vec<proto::CatchUpKey>,
        pause: u32,
    ) -> Result<proto::CatchUpResponse, Split> {
        let request = &proto::CatchUpRequest { read, pause, ..self.request() };
        let until = Instant::now() + RETRY_FOR;
        let mut answer = loop {
            match self.cluster.routed.call(Op::Read, |attempt| send(attempt, request)).await {
                Ok(answer) => break answer,
                Err(error) if error.code == Code::Unimplemented => {
                    return Err(Split::Failed("the cluster has nodes of an older release".into()));
                }
                Err(error) if is_passing(error.code) && Instant::now() < until => sleep(REST).await,
                Err(error) => return Err(Split::Failed(error.to_string())),
            }
        };
        self.cursor = Bytes::copy_from_slice(&answer.cursor);
        for proto::CatchUpRecord { key, record } in answer.records.drain(..) {
            let Some(read) = key.and_then(|key| self.due.take(&NotedKey::of(&key))) else { continue };
            self.key_bytes -= read.bytes();
            self.unsaved_bytes += read.bytes() + record.len();
            let change = proto::Change { key: read.key, sort: read.sort, record, ..Default::default() };
            self.unsaved.entry(read.keyspace_id).or_default().push(change);
        }
        for noted in answer.noted.iter().map(NotedKey::of) {
            let bytes = noted.bytes();
            if !self.due.contains(&noted) && self.noted.insert(noted) {
                self.key_bytes += bytes;
            }
        }
        match answer.state() {
            CatchUpState::Lost => Err(Split::Lost),
            _ if self.key_bytes > KEYS_BYTES => Err(Split::TooManyKeys),
            CatchUpState::Behind | CatchUpState::Quiet | CatchUpState::Unused => Ok(answer),
        }
    }
}

fn is_passing(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted)
}

async fn send(
    attempt: Attempt,
    request: &proto::CatchUpRequest,
) -> Result<tonic::Response<proto::CatchUpResponse>, tonic::Status> {
    attempt.feed().catch_up(attempt.request(request.clone())).await
}
