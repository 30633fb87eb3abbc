//! Makes a backup whole (`src/quorum/whole/mod.rs`): collects the keys that transactions change while it is made, and saves them again.
//!
//! `src/quorum/whole/rereads.rs` chooses the keys, and decides when the backup is whole. This file makes the calls and times the pauses.
//!
//! A pause lasts up to a second, and the backup gives up after ten of them. It is also not whole if a majority of a ledger partition
//! has restarted or was down, if nodes have joined or left, if the cluster has run its very first transaction, or if the backup has
//! resumed the scan of a `cas` keyspace without a feed. In those cases `create` tries again, up to twice.
//!
//! Even with `--no-pause`, a backup aborts a transaction that has held a key for three seconds, as a write would. The transaction then
//! tries again.

use std::collections::BTreeMap;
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
use crate::machine::Machine as _;
use crate::proto::{self, CatchUpState};
use crate::quorum::whole::rereads::{Effect, Event, NotedKey, Rereads};
use crate::types::ids::KeyspaceId;
use crate::types::limits::{BACKUP_PAUSE_MAX, BATCH_ITEMS};
use crate::types::time::Mono;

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

/// It copies the bytes, because slices would keep whole messages in memory.
fn key_of(noted: &proto::CatchUpKey) -> NotedKey {
    let [key, sort] = [&noted.key, &noted.sort].map(|bytes| Bytes::copy_from_slice(bytes));
    NotedKey { keyspace: KeyspaceId(noted.keyspace_id), key, sort }
}

fn wire_key(NotedKey { keyspace, key, sort }: NotedKey) -> proto::CatchUpKey {
    proto::CatchUpKey { keyspace_id: keyspace.0, key, sort }
}

/// The notes of one backup.
pub struct CatchUp<'a> {
    cluster: &'a Cluster,
    keyspace_ids: Vec<u32>,
    cursor: Bytes,
    /// Whether the nodes keep notes. They don't if the cluster has never run a transaction.
    has_notes: bool,
    rereads: Rereads,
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
            rereads: Rereads::new(BATCH_ITEMS),
            unsaved: BTreeMap::new(),
            unsaved_bytes: 0,
            is_unheard: false,
            split: None,
        };
        match this.fetch().await {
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
                if !(FEW_KEYS..before).contains(&self.rereads.noted()) {
                    break;
                }
                before = self.rereads.noted();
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
        let mut event = Event::Begin(saved.keys().copied().map(KeyspaceId).collect());
        loop {
            let effect = self.step(event).expect("each event of a pass has an effect");
            if self.unsaved_bytes >= UNSAVED_BYTES && effect != Effect::Whole {
                self.save_unsaved(saver, saved).await?;
            }
            let read = match effect {
                _ if self.split.is_some() => return Ok(true),
                Effect::Whole => return Ok(true),
                Effect::Behind { is_unheard } => {
                    self.is_unheard = is_unheard;
                    if is_unheard {
                        sleep(ASK_EVERY).await;
                    }
                    return Ok(false);
                }
                Effect::Read { keys, is_last } => self.read(keys, if is_last { pause } else { 0 }).await,
            };
            match read {
                Ok(answered) => event = answered,
                Err(split) => {
                    self.split = Some(split);
                    return Ok(true);
                }
            }
        }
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
            match self.fetch().await {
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

    /// Passes an event to the machine, and returns its effect.
    fn step(&mut self, event: Event) -> Option<Effect> {
        let mut effects = Vec::new();
        self.rereads.step(Mono(0), event, &mut effects);
        if self.rereads.bytes() > KEYS_BYTES {
            self.split = Some(Split::TooManyKeys);
        }
        effects.pop()
    }

    /// Makes a call that reads nothing, and notes its keys.
    async fn fetch(&mut self) -> Result<proto::CatchUpResponse, Split> {
        let answer = self.call(Vec::new(), 0).await?;
        self.step(Event::Noted(answer.noted.iter().map(key_of).collect()));
        Ok(answer)
    }

    /// Makes a call that reads keys, and keeps their records.
    async fn read(&mut self, keys: Vec<NotedKey>, pause: u32) -> Result<Event, Split> {
        let answer = self.call(keys.into_iter().map(wire_key).collect(), pause).await?;
        let is_quiet = matches!(answer.state(), CatchUpState::Quiet | CatchUpState::Unused);
        let mut read = Vec::new();
        for proto::CatchUpRecord { key, record } in answer.records {
            let Some(due) = key.as_ref().map(key_of).filter(|key| self.rereads.is_due(key)) else { continue };
            self.unsaved_bytes += due.bytes() + record.len();
            let NotedKey { keyspace, key, sort } = due.clone();
            let change = proto::Change { key, sort, record, ..Default::default() };
            self.unsaved.entry(keyspace.0).or_default().push(change);
            read.push(due);
        }
        Ok(Event::Answered { read, noted: answer.noted.iter().map(key_of).collect(), is_quiet })
    }

    /// Makes one call, and moves the cursor behind its keys.
    async fn call(
        &mut self,
        read: Vec<proto::CatchUpKey>,
        pause: u32,
    ) -> Result<proto::CatchUpResponse, Split> {
        let request = &proto::CatchUpRequest { read, pause, ..self.request() };
        let until = Instant::now() + RETRY_FOR;
        let answer = loop {
            match self.cluster.routed.call(Op::Read, |attempt| send(attempt, request)).await {
                Ok(answer) => break answer,
                Err(error) if is_passing(error.code) && Instant::now() < until => sleep(REST).await,
                Err(error) => return Err(Split::Failed(error.to_string())),
            }
        };
        self.cursor = Bytes::copy_from_slice(&answer.cursor);
        match answer.state() {
            CatchUpState::Lost => Err(Split::Lost),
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
