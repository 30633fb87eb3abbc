//! Keys of an `lww` keyspace, used as registers: reads and writes, and in two workloads also deletions.

use bytes::Bytes;
use rand::RngExt as _;

use super::keys::Keys;
use super::settings::{Settings, Work, Workload};
use super::worker::{Worker, digits, number};
use super::{reads, repeats};
use crate::checker::watch::Watch;
use crate::checker::{
    Checker, Convergence, Monotonic, NeverFromNowhere, RegisterAtomic, RegisterRegular, Stale, Stamps,
};
use crate::client::{Answer, Found, Wrote};
use crate::edn::Edn;

/// What the keyspace promises with its `r` and `w`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Model {
    Atomic,
    Regular,
    Nothing,
}

/// How often a put is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attempts {
    /// Once, without a request id.
    One,
    /// Several times with one request id, and with `age_ms` or without it.
    Several { has_age: bool },
}

/// The workloads with registers. They differ in their quorums, their keys, and whether there are deletions.
pub struct Register {
    name: &'static str,
    about: &'static str,
    model: Model,
    r: u32,
    w: u32,
    /// Whether keys are also deleted.
    deletes: bool,
    /// Whether there are many keys with few operations each.
    many_keys: bool,
    /// Whether the nodes' clocks are moved. All writes are then blind, so that only clocks decide which write
    /// wins.
    moved_clocks: bool,
    /// Whether the keyspace has a feed. The runner then starts watchers.
    feed: bool,
    attempts: Attempts,
}

/// How far some clocks are ahead all the time where puts are repeated. Nodes allow each other 500 ms.
const SKEW_MS: i64 = 240;

/// With these settings tombstones are purged after a few seconds. Nodes are away for longer than that, so a
/// run shows whether deleted keys come back.
const PURGING: &str = "[hints]\nwindow_ms = 4000\n\n[repair]\ninterval_ms = 2000\nmessage_age_ms = 3000\n\
                       tombstone_grace_ms = 8000\n";

impl Register {
    const fn new(name: &'static str, about: &'static str, model: Model, r: u32, w: u32) -> Register {
        Register {
            name,
            about,
            model,
            r,
            w,
            deletes: false,
            many_keys: false,
            moved_clocks: false,
            feed: false,
            attempts: Attempts::One,
        }
    }

    /// `r = w = 2`: an atomic register.
    pub const fn atomic() -> Register {
        Register::new("register", "lww, r = w = 2: an atomic register", Model::Atomic, 2, 2)
    }

    /// `r = 1, w = 3`: a regular register.
    pub const fn regular() -> Register {
        Register::new("register-regular", "lww, r = 1, w = 3: a regular register", Model::Regular, 1, 3)
    }

    /// `r = w = 1`: nothing is promised, and the age of reads is measured.
    pub const fn loose() -> Register {
        Register::new("register-loose", "lww, r = w = 1: how stale reads are", Model::Nothing, 1, 1)
    }

    /// Keys are deleted and written again.
    pub const fn delete() -> Register {
        let own = Register::new("delete", "lww: deleted and written again", Model::Atomic, 2, 2);
        Register { deletes: true, ..own }
    }

    /// The same while watchers keep copies.
    pub const fn watch() -> Register {
        Register {
            name: "watch",
            about: "lww: watchers keep copies from the feed",
            feed: true,
            ..Register::delete()
        }
    }

    /// Many keys with few operations each.
    pub const fn many_keys() -> Register {
        let own = Register::new("many-keys", "lww: own writes and monotonic reads", Model::Atomic, 2, 2);
        Register { many_keys: true, ..own }
    }

    /// Blind writes through nodes with wrong clocks.
    pub const fn skewed() -> Register {
        let own = Register::new("lww-skewed", "lww: blind writes with moved clocks", Model::Atomic, 2, 2);
        Register { moved_clocks: true, ..own }
    }

    /// Blind writes of a few keys in overlapping attempts, through nodes with wrong clocks.
    pub const fn repeats() -> Register {
        Register {
            name: "repeats",
            about: "lww: puts in overlapping attempts, with wrong clocks",
            attempts: Attempts::Several { has_age: true },
            ..Register::skewed()
        }
    }

    /// The same from clients that don't say how old a request id is.
    pub const fn repeats_without_age() -> Register {
        Register {
            name: "repeats-no-age",
            about: "lww: the same without age_ms",
            attempts: Attempts::Several { has_age: false },
            ..Register::skewed()
        }
    }

    /// Writes a new value, or deletes the key.
    async fn write(&self, worker: &mut Worker, key: u64, delete: bool) {
        // Half of the writes have no context. In an `lww` keyspace that makes no difference to the promises.
        let known = worker.memory.get(&key).map(|memory| memory.context.clone()).unwrap_or_default();
        let is_blind = worker.rng.random_bool(0.5) || self.moved_clocks;
        let context = if is_blind { Bytes::new() } else { known };
        if delete {
            worker.invoke("delete", key, Edn::Nil, &[]);
            let answer = worker.delete(key, None, context).await;
            record_write(worker, "delete", key, Edn::Nil, &answer, &[]);
        } else {
            let value = worker.new_value();
            worker.invoke("write", key, Edn::from(value), &[]);
            let answer = match self.attempts {
                Attempts::One => worker.put(key, None, digits(value), context).await,
                Attempts::Several { has_age } => repeats::put(worker, key, digits(value), has_age).await,
            };
            record_write(worker, "write", key, Edn::from(value), &answer, &[]);
        }
    }
}

/// What a read returned, for the history: the value, and the field `stamp` if the client was told the stamp.
pub fn read_fields(answer: &Answer<Found>) -> (Edn, Option<(&'static str, Edn)>) {
    let Answer::Ok(found) = answer else { return (Edn::Nil, None) };
    let Some((value, stamp)) = found.siblings.first() else {
        // An empty context means that there is not even a tombstone: then the stamp is 0. A node of an older
        // release sends a tombstone's context without its stamp.
        let stamp = found.tombstone.or(found.context.is_empty().then_some(0));
        return (Edn::Nil, stamp.map(|stamp| ("stamp", Edn::from(stamp))));
    };
    // 0 stands for everything that is not a number. Nobody writes 0, so the checkers report it.
    (Edn::from(number(value).unwrap_or(0)), Some(("stamp", Edn::from(*stamp))))
}

/// Records the end of a read, and remembers its context for later writes.
pub fn record_read(worker: &mut Worker, key: u64, answer: &Answer<Found>, extra: &[(&str, Edn)]) {
    let (value, stamp) = read_fields(answer);
    let mut fields = extra.to_vec();
    fields.extend(stamp);
    if let Answer::Ok(found) = answer {
        worker.memory.entry(key).or_default().context = found.context.clone();
    }
    worker.complete("read", key, value, answer, &fields);
}

/// Leaves out the stamp of a tombstone. With many fresh tombstones, one may be purged between two final reads of its key.
fn record_live(worker: &mut Worker, key: u64, answer: &Answer<Found>, extra: &[(&str, Edn)]) {
    match answer {
        Answer::Ok(found) if found.siblings.is_empty() => {
            worker.complete("read", key, Edn::Nil, answer, extra)
        }
        _ => record_read(worker, key, answer, extra),
    }
}

fn record_write(
    worker: &mut Worker,
    f: &str,
    key: u64,
    value: Edn,
    answer: &Answer<Wrote>,
    extra: &[(&str, Edn)],
) {
    let mut fields = extra.to_vec();
    if let Answer::Ok(wrote) = answer {
        fields.push(("stamp", Edn::from(wrote.stamp)));
        worker.memory.entry(key).or_default().context = wrote.context.clone();
    }
    worker.complete(f, key, value, answer, &fields);
}

/// Writes a new value without a context. `extra` are more fields for the history.
pub async fn write(worker: &mut Worker, key: u64, extra: &[(&str, Edn)]) {
    let value = worker.new_value();
    worker.invoke("write", key, Edn::from(value), extra);
    let answer = worker.put(key, None, digits(value), Bytes::new()).await;
    record_write(worker, "write", key, Edn::from(value), &answer, extra);
}

impl Workload for Register {
    fn settings(&self) -> Settings {
        let keys = match (self.many_keys, self.deletes) {
            // Each key rests for seconds. Otherwise its next write would hide one that a watcher has missed.
            _ if self.feed => Keys::new(200, 20, 60),
            _ if self.attempts != Attempts::One => Keys::new(3, 50, 500),
            (true, _) => Keys::new(100, 10, 100),
            // A read after a purge fits any deletion, so the checker must search. That is quick for short keys
            // only.
            (_, true) => Keys::new(8, 20, 60),
            _ => Keys::new(5, 50, 500),
        };
        let mut settings = Settings::lww(self.name, self.about, keys).quorums(self.r, self.w);
        settings.config = if self.deletes { PURGING } else { "" };
        settings.purges = self.deletes;
        settings.wants_clocks = self.moved_clocks;
        if let Attempts::Several { has_age } = self.attempts {
            settings.skew_ms = SKEW_MS;
            settings.needs_request_memory = !has_age;
        }
        settings.keyspace.feed = self.feed;
        // A hint must not change a key between its final read and the last mark.
        settings.waits_for_hints = self.feed;
        settings
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            match worker.rng.random_range(0..20) {
                0..10 => reads::read(worker, key, record_read).await,
                10..13 if self.deletes => self.write(worker, key, true).await,
                _ => self.write(worker, key, false).await,
            }
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(reads::final_read(worker, key, node, if self.feed { record_live } else { record_read }))
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        let mut all: Vec<Box<dyn Checker>> = vec![Box::new(NeverFromNowhere), Box::new(Convergence)];
        if self.feed {
            all.push(Box::new(Watch));
        }
        match self.model {
            Model::Atomic => {
                // Only their stamps tell deletions apart.
                let atomic = if self.deletes { RegisterAtomic::stamped() } else { RegisterAtomic::plain() };
                all.push(Box::new(atomic));
                all.push(Box::new(Stamps));
                all.push(Box::new(Monotonic));
            }
            Model::Regular => {
                all.push(Box::new(RegisterRegular));
                all.push(Box::new(Stale::default()));
            }
            Model::Nothing => all.push(Box::new(Stale::default())),
        }
        all
    }
}
