//! Reads the records that a group of jobs will need, in parallel, before its first job runs. So a group waits for the disk about
//! once, and not once for each job.
//!
//! Invariants:
//! 1. Nothing is written meanwhile, and the jobs keep their order.
//! 2. The commit thread reads too, and waits only for reads that have begun. So it never waits behind the reads of clients.
//! 3. A read that fails or is left out changes nothing: the job makes it itself.

use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::job::{Incoming, IncomingPage, Job};
use super::prefetched::{Prefetched, Values};
use super::writer::Writer;
use crate::node::host::env::Clock;
use crate::replica::stamp_cache::StampCache;
use crate::storage::{Peeked, Reach, Storage, StorageError, Write, schema};
use crate::types::limits::READ_THREADS;
use crate::types::policy::Conflicts;
use crate::version::record::Record;

/// No further read begins when the values of a group have this many bytes.
const BYTES_MAX: usize = 16 << 20;
/// One thread is used for this much reading, in microseconds. What the page cache answers is hardly worth a change of threads.
const THREAD_WORK_US: u64 = 250;
const JOBS_PER_LOCK: usize = 64;
/// About how long it takes to store a record of a page. Records that the page's turn will not reach are not read.
const PAGE_RECORD: Duration = Duration::from_micros(8);

/// Belongs to the commit thread.
pub(super) struct Prefetcher {
    view: Arc<Prefetched>,
    pool: Handle,
    /// How long a read has lately taken, in microseconds.
    read_us: u64,
}

/// What a job needs of a record. An `lww` write needs only its head, unless an index must know the old value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Value,
    Head,
}

impl Need {
    fn read(self, storage: &dyn Storage, key: &[u8], reach: Reach) -> Result<Option<Peeked>, StorageError> {
        match (self, reach) {
            (Need::Head, _) => storage.peek(key, reach),
            (Need::Value, Reach::Memory) => Ok(storage.get_cached(key)?.map(Peeked::Value)),
            (Need::Value, Reach::Disk) => Ok(storage.get(key)?.map(Peeked::Value)),
        }
    }
}

fn bytes_of(found: Option<&Peeked>) -> usize {
    found.map_or(0, |(Peeked::Head(bytes) | Peeked::Value(bytes))| bytes.len())
}

/// The reads that have not begun. Each has its own sender, so the channel closes when the last one has ended or panicked.
struct Backlog {
    reads: Vec<(Vec<u8>, Need, mpsc::Sender<()>)>,
    values: Values,
    bytes: usize,
    /// The sum over all threads, in microseconds.
    took_us: u64,
}

impl Prefetcher {
    pub fn new(view: Arc<Prefetched>, pool: Handle) -> Prefetcher {
        Prefetcher { view, pool, read_us: THREAD_WORK_US }
    }

    /// Reads for a group. [`Prefetcher::end_group`] must follow its jobs.
    pub fn begin_group(&mut self, writer: &Writer, jobs: &[Job]) {
        let mut keys = Vec::new();
        let mut values = Values::default();
        let modes = writer.copies.lock().map().modes.clone();
        let is_indexed =
            |key: &[u8]| schema::split_range(key).is_some_and(|(_, keyspace)| modes.is_indexed(keyspace));
        let mut reading = Vec::with_capacity(jobs.len());
        for job in jobs {
            match new_records(job, &*self.view) {
                Some(new) => values.extend(new.iter().map(|new| (new.storage_key.clone(), None))),
                None => reading.push(job),
            }
        }
        // Gets wait for the lock of the stamp cache too, so it is released after every few jobs.
        for some in reading.chunks(JOBS_PER_LOCK) {
            let stamps = writer.stamps.lock();
            some.iter().for_each(|job| add_keys(job, &stamps, &is_indexed, &mut keys));
        }
        if keys.len() + values.len() < 2 {
            return;
        }
        let is_read_twice =
            keys.iter().map(|(key, _)| *key).chain(values.keys().map(Vec::as_slice)).any(is_indexed);
        self.view.is_read_twice.store(is_read_twice, Ordering::Relaxed);
        values.reserve(keys.len());
        let mut bytes = 0;
        let missed = self.read_memory(keys, &mut values, &mut bytes);
        // When a non-blocking read (`RWF_NOWAIT`) misses the page cache, recent Linux kernels start readahead. A fast disk has delivered most of
        // these blocks by now, and to take them here costs much less than to wake other threads.
        let mut missed = self.read_memory(missed, &mut values, &mut bytes);
        missed.sort_unstable();
        missed.dedup_by_key(|(key, _)| *key);
        if missed.len() > 1 {
            values = self.read_disk(&writer.clock, &missed, values, bytes);
        }
        *self.view.values.lock() = values;
    }

    /// Drops the values that no job has used.
    pub fn end_group(&self) {
        self.view.values.lock().clear();
    }

    /// Adds the values that need no wait for the disk to `values`, and their sizes to `bytes`. Returns the other keys.
    fn read_memory<'a>(
        &self,
        keys: Vec<(&'a [u8], Need)>,
        values: &mut Values,
        bytes: &mut usize,
    ) -> Vec<(&'a [u8], Need)> {
        let mut missed = Vec::new();
        for (key, need) in keys {
            if *bytes >= BYTES_MAX || values.contains_key(key) {
                continue;
            }
            match need.read(&*self.view.storage, key, Reach::Memory) {
                Ok(value) => {
                    *bytes += bytes_of(value.as_ref());
                    values.insert(key.to_vec(), value);
                }
                Err(StorageError::NotCached) => missed.push((key, need)),
                Err(_) => {}
            }
        }
        missed
    }

    /// Adds the values of `keys` to `values`, which have `bytes` bytes so far.
    fn read_disk(
        &mut self,
        clock: &Arc<dyn Clock>,
        keys: &[(&[u8], Need)],
        values: Values,
        bytes: usize,
    ) -> Values {
        let (running, ended) = mpsc::channel();
        let reads = keys.iter().map(move |(key, need)| (key.to_vec(), *need, running.clone())).collect();
        let backlog = Arc::new(Mutex::new(Backlog { reads, values, bytes, took_us: 0 }));
        let count = keys.len() as u64;
        let threads = count * self.read_us.min(THREAD_WORK_US) / THREAD_WORK_US;
        for _ in 1..threads.min(READ_THREADS as u64) {
            let backlog = Arc::downgrade(&backlog);
            let storage = self.view.storage.clone();
            let clock = clock.clone();
            self.pool.spawn_blocking(move || {
                backlog.upgrade().map(|backlog| work_off(&backlog, &*storage, &*clock))
            });
        }
        work_off(&backlog, &*self.view.storage, &**clock);
        let _ = ended.recv();
        let mut backlog = backlog.lock();
        self.read_us = (backlog.took_us / count).max(self.read_us.min(THREAD_WORK_US) / 2);
        std::mem::take(&mut backlog.values)
    }
}

fn work_off(backlog: &Mutex<Backlog>, storage: &dyn Storage, clock: &dyn Clock) {
    loop {
        let Some((key, need, _running)) = backlog.lock().reads.pop() else { return };
        let began = clock.mono();
        let found = need.read(storage, &key, Reach::Disk);
        let took_us = clock.mono().micros_since(began);
        let mut backlog = backlog.lock();
        backlog.took_us += took_us;
        if let Ok(value) = found {
            backlog.bytes += bytes_of(value.as_ref());
            backlog.values.insert(key, value);
        }
        if backlog.bytes >= BYTES_MAX {
            backlog.reads.clear();
        }
    }
}

fn next_turn(page: &IncomingPage, from: usize) -> &[Incoming] {
    let reached = usize::try_from(page.turn.as_micros() / PAGE_RECORD.as_micros()).unwrap_or(usize::MAX);
    let rest = page.records.get(from..).unwrap_or_default();
    &rest[..reached.min(rest.len())]
}

/// The next records of a page, if nothing is stored in their range. One scan shows that, while each get would ask all filters.
fn new_records<'a>(job: &'a Job, storage: &dyn Storage) -> Option<&'a [Incoming]> {
    let records = match job {
        Job::If(_, job) => return new_records(job, storage),
        Job::Page(page, from, _) => next_turn(page, *from),
        _ => return None,
    };
    let keys = || records.iter().map(|record| &record.storage_key[..]);
    let mut is_empty = true;
    let read =
        storage.scan(Bound::Included(keys().min()?), Bound::Included(keys().max()?), false, &mut |_, _| {
            is_empty = false;
            false
        });
    (read.is_ok() && is_empty).then_some(records)
}

/// Adds the storage keys of the records that a job will probably read. An index needs the old record, even if its stamp is known.
fn add_keys<'a>(
    job: &'a Job,
    stamps: &StampCache,
    is_indexed: &impl Fn(&[u8]) -> bool,
    keys: &mut Vec<(&'a [u8], Need)>,
) {
    let whole = |key: &'a [u8]| (key, Need::Value);
    let for_lww = |key: &'a [u8]| match stamps.get(key) {
        _ if is_indexed(key) => Some(whole(key)),
        Some(_) => None,
        None => Some((key, Need::Head)),
    };
    let for_copy = |Incoming { storage_key: key, record, .. }: &'a Incoming| match &**record {
        Record::Lww(new) if stamps.get(key).is_none_or(|stored| stored < new.order()) => for_lww(key),
        Record::Lww(_) | Record::Siblings(_) | Record::Cas(_) => Some(whole(key)),
    };
    match job {
        Job::Mint(write, ..) if write.stands_in => {}
        Job::Mint(write, ..) if write.conflicts == Conflicts::Lww => keys.extend(for_lww(&write.storage_key)),
        Job::Mint(write, ..) => keys.push(whole(&write.storage_key)),
        Job::Offer(write, _) => keys.extend(for_lww(&write.storage_key)),
        Job::Apply(incoming, _) => keys.extend(for_copy(incoming)),
        Job::Accept(vote, _) => keys.push(whole(&vote.storage_key)),
        Job::Page(page, from, _) => keys.extend(next_turn(page, *from).iter().filter_map(for_copy)),
        Job::Purge(doomed, _) => {
            keys.extend(doomed.records.iter().filter_map(|dead| for_lww(&dead.storage_key)))
        }
        Job::Shrink(entries, _) => keys.extend(entries.iter().map(|entry| whole(&entry.storage_key))),
        Job::Build(step, _) => keys.extend(step.storage_keys.iter().map(|key| whole(key))),
        Job::Write(batch, _) => {
            keys.extend(batch.writes.iter().map(Write::key).filter(|key| is_indexed(key)).map(whole));
        }
        Job::If(_, job) => add_keys(job, stamps, is_indexed, keys),
        Job::SetAside(..) | Job::Restore(..) | Job::Mend(..) | Job::Tend(..) | Job::Adopt(..) => {}
        Job::Follow(..)
        | Job::Table(..)
        | Job::PartitionCopy(..)
        | Job::Forget(..)
        | Job::BoundPromises(..)
        | Job::Gap(..) => {}
    }
}
