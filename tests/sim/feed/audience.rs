//! The watchers of one simulation, and their verdict: marks resume, the copies equal the store, and each gap has a cause.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use quoral::feed::entry::Gap;
use quoral::replica::stored;
use quoral::storage::schema;
use quoral::types::policy::Conflicts;
use quoral::version::record::Record;
use tonic::Code;

use super::checker::{Breach, Checker, Clocks, Write, time_of_mark};
use super::space_of;
use super::watcher::{Shared, State, Watcher};
use crate::cas::history::{Action, Answer, Operation, Request, Time};
use crate::cas::run::Totals;
use crate::cas::stage::Stage;
use crate::check::state::holding;
use crate::cluster::Cluster;

#[derive(Default)]
pub struct Audience {
    pub watchers: Vec<Shared>,
    /// The gaps that the faults so far may cause.
    pub allowed: Vec<Gap>,
    clocks: Clocks,
}

/// For each key, all that the members store.
fn store(stage: &Stage) -> BTreeMap<String, State> {
    let watched = stage.cluster.first_map.keyspaces.last().expect("a map has keyspaces").id;
    let mut records: BTreeMap<String, Record> = BTreeMap::new();
    for storage in stage.members().into_iter().map(|node| &*stage.cluster.hosts[node].storage) {
        for storage_key in holding(storage).keys() {
            if let Some((_, keyspace, key)) = schema::split_record_key(storage_key)
                && keyspace == watched
                && let Ok(Some(found)) = stored::load(storage, storage_key)
            {
                let merged = records.entry(String::from_utf8_lossy(key.partition_key()).into_owned());
                merged.or_insert_with(|| found.record.clone()).merge(&found.record).expect("one policy");
            }
        }
    }
    records.into_iter().map(|(key, record)| (key, State::of(&record))).collect()
}

/// The problem, with the faults, the writes of its key, and what the watcher has received.
fn story(stage: &Stage, watcher: &Watcher, Breach { key, at_ms, problem }: Breach) -> String {
    let recorder = &stage.cluster.recorder;
    let mut events =
        Vec::from_iter(recorder.notes().into_iter().map(|(ms, text)| (ms, format!("** {text}"))));
    events.extend(recorder.ops().iter().filter(|op| op.key == key).map(|op| (op.began_ms, op.to_string())));
    if space_of(&stage.cluster).conflicts == Conflicts::Cas {
        events.extend(stage.client.history.borrow().of_key(&key).map(|one| (one.begin.ms, one.to_string())));
    }
    for (ms, node, error) in watcher.errors.iter().take(30) {
        events.push((*ms, format!("<- n{}: {}", node + 1, error.message())));
    }
    for message in &watcher.messages {
        let own = message.changes.iter().find(|(of, _)| *of == key).map(|(_, state)| format!("{state:?}"));
        let text = own.or(message.is_first.then(|| "the stream begins".into()));
        events.extend(text.map(|text| (message.at_ms, format!("<- n{}: {text}", message.node + 1))));
    }
    events.retain(|(ms, _)| *ms <= at_ms);
    events.sort_by_key(|(ms, _)| *ms);
    let events = Vec::from_iter(events.iter().map(|(ms, text)| format!("  {ms}: {text}"))).join("\n");
    let Watcher { key: only, from_now, whole, away_ms, .. } = watcher;
    format!(
        "{problem}\n  key {key:?} at {at_ms} ms; only={only:?} from_now={from_now} whole={whole} away={away_ms:?}\n{events}"
    )
}

impl Audience {
    /// Must be called after each change of a clock.
    pub fn note_clocks(&mut self, cluster: &Cluster) {
        self.clocks.extend(cluster.hosts.iter().map(|host| host.offset.load(Ordering::Relaxed)).enumerate());
    }

    /// Why a watcher has not caught up with a store to which nobody has written after `since_ms`.
    fn lag(&self, stage: &Stage, watcher: &Watcher, since_ms: u64) -> Option<Breach> {
        let at_ms = stage.cluster.now_ms();
        let stream = watcher.streams().last().unwrap_or_default();
        if !stream.iter().any(|message| time_of_mark(&self.clocks, message) > Some(since_ms)) {
            return Some(Breach { key: String::new(), at_ms, problem: "marks don't resume".into() });
        }
        let store = store(stage);
        let mut copy = BTreeMap::new();
        copy.extend(stream.iter().flat_map(|message| message.changes.iter().cloned()));
        // Expiry makes no change.
        let lasting = |state: Option<&State>| {
            let values = state.into_iter().flat_map(|state| state.values.iter().copied());
            Vec::from_iter(values.filter(|found| found.expires_ms > at_ms + stage.ahead_ms))
        };
        let stored = store.keys().filter(|key| !watcher.from_now && watcher.wants(key));
        let key =
            stored.chain(copy.keys()).find(|key| lasting(copy.get(*key)) != lasting(store.get(*key)))?;
        let problem = format!("the copy differs from the store, which has {:?}", store.get(key));
        Some(Breach { key: key.clone(), at_ms, problem })
    }

    /// Waits until all watchers have caught up, and checks all their messages. The writers must have ended.
    pub fn judge(&mut self, stage: &mut Stage) -> Result<(), String> {
        self.note_clocks(&stage.cluster);
        let since_ms = stage.cluster.now_ms();
        let conflicts = space_of(&stage.cluster).conflicts;
        let mut writes: BTreeMap<String, Vec<Write>> = BTreeMap::new();
        for op in stage.cluster.recorder.ops() {
            writes.entry(op.key.clone()).or_default().extend(Write::of(&op));
        }
        if conflicts == Conflicts::Cas {
            for one in &stage.client.history.borrow().operations {
                writes.entry(one.request.key.clone()).or_default().extend(Write::of_cas(one));
            }
        }
        let checker = Checker { conflicts, writes, clocks: &self.clocks };
        let breach = |watcher: &Watcher| {
            let wrong = watcher.streams().find_map(|stream| checker.check(watcher, stream).err());
            wrong.or_else(|| self.needless_error(watcher))
        };
        for watcher in &self.watchers {
            let lag = |stage: &Stage| self.lag(stage, &watcher.borrow(), since_ms);
            let waited = stage
                .wait_out(|stage| Some(lag(stage).filter(|_| breach(&watcher.borrow()).is_none())?.problem));
            if let Some(breach) = breach(&watcher.borrow()).or_else(|| waited.err().and_then(|_| lag(stage)))
            {
                return Err(story(stage, &watcher.borrow(), breach));
            }
        }
        if conflicts == Conflicts::Cas {
            self.record_reads(stage);
        }
        stage.judge()
    }

    fn gap_in(&self, error: &tonic::Status) -> Option<&Gap> {
        self.allowed.iter().find(|gap| error.message().contains(&gap.to_string()))
    }

    /// An error after which a client gives up its cursor, and which no fault explains.
    fn needless_error(&self, watcher: &Watcher) -> Option<Breach> {
        let (at_ms, _, error) = watcher.errors.iter().find(|(_, _, error)| {
            matches!(error.code(), Code::OutOfRange | Code::InvalidArgument | Code::NotFound)
                && self.gap_in(error).is_none()
        })?;
        Some(Breach {
            key: String::new(),
            at_ms: *at_ms,
            problem: format!("a stream ends without need: {}", error.message()),
        })
    }

    /// Each value that was sent becomes a get that lasts for the whole run. So the checker of `cas` finds one that was never decided.
    fn record_reads(&self, stage: &Stage) {
        let mut sent = BTreeMap::new();
        for watcher in &self.watchers {
            for (key, state) in watcher.borrow().messages.iter().flat_map(|message| &message.changes) {
                sent.extend(
                    state.values.iter().map(|found| ((key.clone(), found.stamp, found.value), *found)),
                );
            }
        }
        let mut history = stage.client.history.borrow_mut();
        for ((key, ..), found) in sent {
            let request = Request::new(&key, Action::Get);
            history
                .operations
                .insert(0, Operation { request, begin: Time { order: 0, ms: 0 }, attempts: Vec::new() });
            history.end_attempt(stage.cluster.now_ms(), 0, 0, Answer::Read(Some(found)));
        }
    }

    /// Also prints each gap, because one that rule 6 allows may still be avoidable.
    pub fn count(&self, totals: &mut Totals) {
        for watcher in self.watchers.iter().map(|watcher| watcher.borrow()) {
            for message in &watcher.messages {
                totals.add("watch.changes", message.changes.len() as u64);
                totals.add("watch.marks", message.mark.is_some().into());
            }
            for (ms, _, error) in &watcher.errors {
                if error.code() == Code::OutOfRange {
                    println!("    {ms} ms, away={:?}: {}", watcher.away_ms, error.message());
                }
                let name = self.gap_in(error).map(|gap| format!("gap.{gap:?}"));
                totals.add(&name.unwrap_or_else(|| format!("watch.{:?}", error.code())), 1);
            }
        }
    }
}
