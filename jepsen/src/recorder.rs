//! Records the history of a run, with one clock and in one order.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime};

use crate::edn::Edn;
use crate::history::{Event, History, Kind, Process};

struct Recorded {
    began: Instant,
    events: Vec<Event>,
    next_value: u64,
}

/// The recorder that all clients and nemeses share. Clones record into the same history.
#[derive(Clone)]
pub struct Recorder(Arc<Mutex<Recorded>>);

impl Default for Recorder {
    fn default() -> Recorder {
        Recorder(Arc::new(Mutex::new(Recorded { began: Instant::now(), events: Vec::new(), next_value: 0 })))
    }
}

/// More fields of an event, by name.
pub type Extra = BTreeMap<String, Edn>;

impl Recorder {
    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event with the present time.
    pub fn record(&self, process: Process, kind: Kind, f: &str, value: Edn, extra: Extra) {
        let mut recorded = self.lock();
        // The clock is read while the lock is held, so that times have the same order as indices.
        let time = u64::try_from(recorded.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let index = recorded.events.len() as u64;
        recorded.events.push(Event { index, time, process, kind, f: f.to_owned(), value, extra });
    }

    /// Adds an event of a nemesis.
    pub fn nemesis(&self, f: &str, value: Edn) {
        self.record(Process::Nemesis, Kind::Info, f, value, Extra::new());
    }

    /// The time of the history at which this machine's wall clock shows `wall`, or 0 if that is before the run.
    pub fn time_of(&self, wall: SystemTime) -> u64 {
        // The wall clock is read last. So a delay between the two readings can only make the result earlier.
        let elapsed = self.lock().began.elapsed();
        let time = (wall + elapsed).duration_since(SystemTime::now()).unwrap_or_default();
        u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns a value that was never returned before. The first one is 1.
    pub fn new_value(&self) -> u64 {
        let mut recorded = self.lock();
        recorded.next_value += 1;
        recorded.next_value
    }

    /// A copy of all events so far.
    pub fn history(&self) -> History {
        History { events: self.lock().events.clone() }
    }

    /// The number of events.
    pub fn len(&self) -> usize {
        self.lock().events.len()
    }

    /// Whether there are no events yet.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
