//! Keeps new `lww` versions from gets while their stamps are on trial (`src/quorum/put/trial.rs`).
//!
//! The commit thread withholds each `lww` version that it makes, before any reader can find it. A get that finds such a
//! version waits until the write has a final stamp or has ended. Then it is given the last version of that write.
//!
//! If a write fails during its trial, its stamp stays *undecided*: it may be too low. A repeated write must know that
//! (`src/quorum/inquiry.rs`).
//!
//! All this is only in memory. A write ends with the process of its coordinator, and gets no new stamp after that. The
//! next process does not know which trials had ended, so it treats all older stamps of this node as undecided.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::replica::mint::Minted;
use crate::types::ids::{NodeId, RequestId};
use crate::version::hlc::Stamp;
use crate::version::record::Record;

/// The most undecided stamps that are remembered.
const UNDECIDED_MAX: usize = 100_000;
/// The most gets that wait for one version. Further ones ask other replicas.
const WAITING_MAX: usize = 1_024;

/// The gets that wait for a version. Each is sent the encoded record that it may show.
type Waiting = Vec<oneshot::Sender<Bytes>>;

/// The versions that this node withholds.
#[derive(Debug)]
pub struct Withheld {
    me: NodeId,
    /// No earlier process of this node has issued a greater stamp.
    before_start: Stamp,
    /// A node never issues a stamp twice, so the stamp names the version.
    versions: Mutex<BTreeMap<Stamp, Waiting>>,
    undecided: Mutex<BTreeSet<(Stamp, RequestId)>>,
    replacements: AtomicU64,
}

impl Withheld {
    /// Nothing is withheld. `me` is this node, and `before_start` is the stored bound of its clock.
    pub fn new(me: NodeId, before_start: Stamp) -> Withheld {
        Withheld {
            me,
            before_start,
            versions: Mutex::default(),
            undecided: Mutex::default(),
            replacements: AtomicU64::new(0),
        }
    }

    /// Whether an earlier process of this node can have issued the stamp.
    pub fn is_before_start(&self, stamp: Stamp) -> bool {
        stamp <= self.before_start
    }

    /// Whether this process has issued the stamp, and its trial is going on or has ended without a result.
    pub fn is_undecided(&self, stamp: Stamp, id: RequestId) -> bool {
        let is_on_trial = self.versions.lock().contains_key(&stamp);
        is_on_trial || self.undecided.lock().contains(&(stamp, id))
    }

    /// The stamp of a record, if it is an `lww` version that this node has made.
    pub fn own_stamp(&self, record: &Record) -> Option<Stamp> {
        match record {
            Record::Lww(version) if version.node == self.me => Some(version.stamp),
            _ => None,
        }
    }

    /// Whether this record is withheld.
    pub fn contains(&self, record: &Record) -> bool {
        self.own_stamp(record).is_some_and(|stamp| self.versions.lock().contains_key(&stamp))
    }

    /// If the version with this stamp is withheld, returns a receiver for the record to show in its place. The receiver
    /// fails if this node has no such record, or if too many gets wait.
    pub fn wait_for(&self, stamp: Stamp) -> Option<oneshot::Receiver<Bytes>> {
        let mut versions = self.versions.lock();
        let waiting = versions.get_mut(&stamp)?;
        let (send, receive) = oneshot::channel();
        if waiting.len() < WAITING_MAX {
            waiting.push(send);
        }
        Some(receive)
    }

    /// Counts the writes that have replaced a withheld version. The number grows before such a version is forgotten here.
    pub fn replacements(&self) -> u64 {
        self.replacements.load(Ordering::SeqCst)
    }
}

/// The versions that one write has made. If the write must begin again, it recognizes its own versions by this.
///
/// The versions are withheld until they are released or abandoned, or until the last clone is dropped. A job that may
/// still make a version has a clone.
#[derive(Debug, Clone, Default)]
pub struct OwnVersions(Arc<Mutex<Made>>);

#[derive(Debug, Default)]
struct Made {
    stamps: Vec<Stamp>,
    request: Option<RequestId>,
    /// The last version, if this node has stored it as a record. A fallback keeps only a hint.
    last: Option<Bytes>,
    /// Where the versions are withheld, if they are.
    withheld: Option<Arc<Withheld>>,
    was_refused: bool,
}

impl OwnVersions {
    /// Adds a version, and calls `write` to store it. If that fails, nothing is added.
    pub fn add<E>(
        &self,
        withheld: &Arc<Withheld>,
        minted: &Minted,
        write: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut made = self.0.lock();
        let is_lww = minted.dot.is_none();
        if is_lww {
            withheld.versions.lock().insert(minted.stamp, Waiting::new());
            made.withheld = Some(withheld.clone());
        }
        write().inspect_err(|_| drop(withheld.versions.lock().remove(&minted.stamp)))?;
        made.stamps.push(minted.stamp);
        made.request = minted.entry.map(|entry| entry.id);
        made.last = minted.change.map(|_| minted.record.clone());
        Ok(())
    }

    /// Whether the write has made no version yet.
    pub fn is_empty(&self) -> bool {
        self.0.lock().stamps.is_empty()
    }

    /// Notes that the commit thread has refused a drawn stamp of the write.
    pub fn note_refusal(&self) {
        self.0.lock().was_refused = true;
    }

    /// See [`OwnVersions::note_refusal`].
    pub fn was_refused(&self) -> bool {
        self.0.lock().was_refused
    }

    /// Whether the write has made a version with this stamp.
    pub fn contains(&self, stamp: Stamp) -> bool {
        self.0.lock().stamps.contains(&stamp)
    }

    /// Lets gets see the last version, because its stamp is final.
    pub fn release(&self) {
        self.0.lock().release();
    }

    /// Lets gets see the last version, because its trial does not go on.
    pub fn abandon(&self) {
        self.0.lock().abandon();
    }
}

impl Made {
    fn abandon(&mut self) {
        if let Some(withheld) = &self.withheld {
            let mut undecided = withheld.undecided.lock();
            undecided.extend(self.stamps.last().copied().zip(self.request));
            if undecided.len() > UNDECIDED_MAX {
                undecided.pop_first();
            }
        }
        self.release();
    }

    fn release(&mut self) {
        let Some(withheld) = self.withheld.take() else { return };
        if self.stamps.len() > 1 {
            withheld.replacements.fetch_add(1, Ordering::SeqCst);
        }
        for get in self.stamps.iter().filter_map(|stamp| withheld.versions.lock().remove(stamp)).flatten() {
            if let Some(record) = &self.last {
                // The get may have ended.
                let _ = get.send(record.clone());
            }
        }
    }
}

impl Drop for Made {
    fn drop(&mut self) {
        self.abandon();
    }
}
