//! The holds for which this replica has voted, and when it tries to end them. If an attempt dies before its decision, the ledger has no
//! record that names its keys. So the job in `src/node/maintenance/holds.rs` can find them only in this list.
//!
//! A vote that adds or ends a hold stores or deletes a *pointer* in the same batch. The pointers are read once, at the start, because
//! the deleted ones would make each later scan slow.
//!
//! # Rules
//!
//! 1. A hold is due after [`HOLD_PATIENCE`], or at once if its runner has restarted. Its age counts from when this process first saw it,
//!    so no wrong clock delays the work. A runner that answers gets its timeout, up to ten seconds. Otherwise the reads for its
//!    thousand holds would slow down a transaction that is slow already.
//! 2. If a runner does not answer, its holds are due at once, up to those from the first second of its silence. A busy cluster is still
//!    voting on them when the runner is dead. Later holds show that it reaches other replicas, and its slow attempts must not all be banned.
//! 3. The first home replica that answers ends a due hold. The others try a quarter of a second later, because the first may not list it.
//! 4. A hold has one try at a time, and the pause between its tries grows with its age.
//!
//! Caveat: a copy from a hint or a repair changes no pointer. So the list can have a hold that has ended, or lack one. But a decided
//! hold is in the lists of all replicas that have voted for it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::{NodeId, Nonce};
use crate::types::limits::{HOLD_LOOK, HOLD_PATIENCE, LARGE_TRANSACTION_TIMEOUT};
use crate::types::time::Mono;
use crate::version::cas::holder::{AttemptId, Holder, RunBy};

/// Rule 2.
const LATE_VOTES: Duration = Duration::from_secs(1);
/// Rule 3. Until then a transaction on many of the held keys waits at each of them.
const OTHERS_AFTER: Duration = Duration::from_millis(250);
/// The longest pause of rule 4.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The tag and the attempt.
const PREFIX_BYTES: usize = 1 + 8;

/// The key under which a hold is listed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pointer(Vec<u8>);

impl Pointer {
    /// `None` if the attempt has opened its record, which names its keys.
    pub fn of(storage_key: &[u8], holder: &Holder) -> Option<Pointer> {
        holder.run_by?;
        Some(Pointer([&[schema::HELD_TAG][..], &holder.attempt.0.to_be_bytes(), storage_key].concat()))
    }

    pub fn key(&self) -> Vec<u8> {
        self.0.clone()
    }

    pub fn attempt(&self) -> AttemptId {
        AttemptId(u64::from_be_bytes(self.0[1..PREFIX_BYTES].try_into().expect("they are eight bytes")))
    }

    /// The storage key of the held record.
    pub fn storage_key(&self) -> &[u8] {
        &self.0[PREFIX_BYTES..]
    }
}

/// What is known of a listed hold.
#[derive(Debug, Clone, Copy)]
pub struct Listed {
    /// `None` for a hold that was stored before this process began.
    pub run_by: Option<RunBy>,
    /// When this process first saw it.
    pub since: Mono,
    /// The job leaves the hold alone until then.
    pub next_try: Mono,
}

impl Listed {
    /// For how long this process has known the hold.
    pub fn age(&self, now: Mono) -> Duration {
        Duration::from_micros(now.micros_since(self.since))
    }
}

/// The list of one node.
#[derive(Debug, Default)]
pub struct HoldList(pub BTreeMap<Pointer, Listed>);

impl HoldList {
    /// Reads the stored pointers.
    pub fn stored(storage: &dyn Storage) -> Result<Vec<Pointer>, StorageError> {
        let mut pointers = Vec::new();
        let [from, to] = [[schema::HELD_TAG], [schema::HELD_TAG + 1]];
        storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, _| {
            pointers.extend((key.len() > PREFIX_BYTES).then(|| Pointer(key.to_vec())));
            true
        })?;
        Ok(pointers)
    }

    /// Does nothing if the hold is listed.
    pub fn add(&mut self, now: Mono, pointer: Pointer, run_by: Option<RunBy>) {
        self.0.entry(pointer).or_insert(Listed { run_by, since: now, next_try: now + HOLD_LOOK });
    }

    /// The holds that have neither a running try nor a pause.
    pub fn ready(&self, now: Mono) -> Vec<(Pointer, Listed)> {
        let ready = self.0.iter().filter(|(_, listed)| listed.next_try <= now);
        ready.map(|(pointer, listed)| (pointer.clone(), *listed)).collect()
    }

    /// The hold is not ready again before [`HoldList::end_try`].
    pub fn begin_try(&mut self, pointer: &Pointer) {
        if let Some(listed) = self.0.get_mut(pointer) {
            listed.next_try = Mono(u64::MAX);
        }
    }

    /// Begins the pause of a hold that is still listed. `age` is its age at the beginning of the try.
    pub fn end_try(&mut self, now: Mono, pointer: &Pointer, age: Duration) {
        if let Some(listed) = self.0.get_mut(pointer) {
            listed.next_try = now + PAUSE_MAX.min(age / 4);
        }
    }
}

/// What this node's link to a runner shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The node is dead, hangs or is cut off.
    Silent,
    /// The node answers, and has this process.
    Answers(Option<Nonce>),
}

/// The runners that don't answer, each with the time at which this node first looked at one of its holds and noticed that.
#[derive(Debug, Default)]
pub struct SilentRunners(BTreeMap<NodeId, Mono>);

impl SilentRunners {
    /// Forgets the runners that answer again.
    pub fn refresh(&mut self, presence_of: impl Fn(NodeId) -> Presence) {
        self.0.retain(|node, _| presence_of(*node) == Presence::Silent);
    }

    /// Rules 1 to 3. `is_first` says whether this node is the first home replica of the key that answers.
    pub fn is_due(
        &mut self,
        now: Mono,
        listed: &Listed,
        presence_of: impl Fn(NodeId) -> Presence,
        is_first: impl FnOnce() -> bool,
    ) -> bool {
        let patience_ends = listed.since + HOLD_PATIENCE;
        let due = listed.run_by.map_or(patience_ends, |run_by| match presence_of(run_by.node) {
            Presence::Answers(process) if process == Some(run_by.process) => {
                listed.since + run_by.timeout.clamp(HOLD_PATIENCE, LARGE_TRANSACTION_TIMEOUT)
            }
            Presence::Answers(_) => listed.since,
            Presence::Silent => {
                let noticed = *self.0.entry(run_by.node).or_insert(now);
                let is_left = listed.since < noticed + LATE_VOTES;
                if is_left { noticed.clamp(listed.since, patience_ends) } else { patience_ends }
            }
        });
        due + OTHERS_AFTER <= now || (due <= now && is_first())
    }
}
