//! Shares the notes for backups (`src/quorum/whole/notes.rs`) between this node's votes, its transactions and those who ask.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::node::host::env::Clock;
use crate::quorum::transaction::ledger::{Entry, Participant, State};
use crate::quorum::whole::census::{Noted, Voters};
use crate::quorum::whole::notes::{Notes, NotesId, Order};
use crate::ring::layout::ClusterMap;
use crate::telemetry::transactions::TransactionMetrics;
use crate::types::ids::KeyspaceId;
use crate::types::time::Mono;
use crate::version::cas::version::Register;

#[derive(Default)]
struct Shared {
    notes: Notes,
    /// `None` until a backup has asked.
    ledger: Option<KeyspaceId>,
}

/// What this node does for the backups that are running.
pub struct RunningBackups {
    clock: Arc<dyn Clock>,
    shared: Mutex<Shared>,
    /// Wakes the transactions that wait, because their pause may have ended early.
    asked: Notify,
}

impl RunningBackups {
    pub fn new(clock: Arc<dyn Clock>) -> RunningBackups {
        RunningBackups { clock, shared: Mutex::default(), asked: Notify::new() }
    }

    /// `map` must be the one under which this node votes.
    pub fn answer(&self, map: &ClusterMap, id: NotesId, order: Order) -> Option<Noted> {
        let Voters { ledger, epoch, .. } = Voters::of(map)?;
        let mut shared = self.shared.lock();
        shared.ledger = Some(ledger);
        let keys = shared.notes.answer(self.clock.mono(), id, order);
        drop(shared);
        self.asked.notify_waiters();
        Some(Noted { epoch, keys: keys? })
    }

    /// Must be called before each vote (rule 2).
    pub fn note_vote(&self, keyspace: KeyspaceId, register: &Register) {
        let mut shared = self.shared.lock();
        if shared.ledger == Some(keyspace)
            && !shared.notes.is_empty()
            && let Some(entry) = register.value().and_then(|value| Entry::decode(value))
            && matches!(entry.state, State::Committed(_))
        {
            shared.notes.note(&entry.keys);
        }
    }

    /// Frees the notes of backups that were killed.
    pub fn expire(&self) {
        self.shared.lock().notes.expire(self.clock.mono());
    }

    /// Delays a new transaction on these keys. Its wait can become shorter but never longer, and ends by `latest`.
    pub async fn await_pause(&self, keys: &[Participant], mut latest: Mono, metrics: &TransactionMetrics) {
        let began = self.clock.mono();
        let mut has_waited = false;
        loop {
            let asked = self.asked.notified();
            let now = self.clock.mono();
            let Some(until) = self.shared.lock().notes.paused_until(now, keys) else { break };
            has_waited = true;
            latest = latest.min(until);
            if tokio::time::timeout(Duration::from_micros(latest.micros_since(now)), asked).await.is_err() {
                break;
            }
        }
        if has_waited {
            metrics.paused.inc();
            let waited = Duration::from_micros(self.clock.mono().micros_since(began)).as_secs_f64();
            // The bits of floats that are not negative have the order of their values.
            metrics.pause_longest_seconds.inner().fetch_max(waited.to_bits(), Ordering::Relaxed);
        }
    }
}
