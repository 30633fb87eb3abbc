//! Turns Redis programs into the gets and writes of `api`, for one caller and one database.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::creator::KeyspaceCreator;
use super::script_cache::ScriptCache;
use crate::api::valid::Valid;
use crate::api::{ConditionalDone, GetRequest, Idempotency, Operation, RedisHandler, WriteRequest};
use crate::frontend::admission::CallAdmission;
use crate::lua;
use crate::net::keyed_lock::KeyedLock;
use crate::redis::reply::{Protocol, Reply};
use crate::security::login::Caller;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::key::Key;
use crate::types::limits::{
    LARGE_TRANSACTION_KEY_BYTES, LARGE_TRANSACTION_KEYS, PARTITION_KEY_BYTES, TIMEOUT_DEFAULT,
};
use crate::types::policy::Conflicts;
use crate::types::time::{WallMs, WallRange};
use crate::version::cas::program::{Effort, Framing, Program, Ran, Step};
use crate::version::cas::program_reply::ProgramReply;
use crate::version::cas::version::Register;
use crate::version::record::{Live, Payload};

/// A write with less time than this would often end as "may have been applied".
pub const WRITE_TIME_MIN: Duration = Duration::from_secs(1);
/// The least time between two warnings of transactions that are too large.
const WARN_EVERY: Duration = Duration::from_secs(600);

/// What all connections of the port share.
pub struct Server {
    pub node: Arc<dyn RedisHandler>,
    pub admission: Arc<CallAdmission>,
    /// The keyspace of each database number. There is at least one.
    pub databases: Vec<String>,
    /// `None` if only operators create those keyspaces.
    pub creator: Option<KeyspaceCreator>,
    /// Whether the node presents itself as a part of a Redis Cluster.
    pub is_cluster: bool,
    pub loose_transactions: bool,
    /// Whether each command of a connection waits for all earlier ones, and not only for those with the same key.
    pub ordered_pipelines: bool,
    pub scripts: ScriptCache,
    /// The turns of the programs on several keys, by database and key.
    pub turns: KeyedLock<(usize, Bytes)>,
    /// When the log last got a warning of a transaction that is too large.
    pub warned_of_size: Mutex<Option<Instant>>,
}

/// The settings of a connection when a command arrived. Later commands may change them while it runs.
#[derive(Clone)]
pub struct Scope {
    pub server: Arc<Server>,
    pub caller: Caller,
    pub database: usize,
    pub protocol: Protocol,
}

/// The result is random because each `RandomState` has different keys.
pub fn random() -> u64 {
    RandomState::new().hash_one(0)
}

/// The error that a client gets for a failure. Its code says whether the command may be sent again.
pub fn error_of(failure: &Failure) -> Reply {
    Reply::error(match (failure.applied, &failure.cause) {
        (Applied::Maybe, _) => format!("UNKNOWN {failure}"),
        (_, Cause::UnknownKeyspace(name)) => {
            format!(
                "ERR there is no keyspace {name:?}: `quoral keyspace create {name} --conflicts cas` makes it"
            )
        }
        (_, Cause::Invalid(_) | Cause::AnswerFull(_)) => format!("ERR {failure}"),
        (_, Cause::NoLogin(_)) => format!("NOAUTH {failure}"),
        (_, Cause::Denied(_)) => format!("NOPERM {failure}"),
        (_, Cause::Conflict) => format!("TRYAGAIN {failure}"),
        (_, Cause::OverQuota(_)) => format!("OOM {failure}"),
        _ => format!("NOREPLICAS {failure}"),
    })
}

fn too_large(problem: &str) -> Reply {
    Reply::error(format!(
        "ERR {problem}. Nothing was changed. Send fewer keys at a time. If a MULTI block without WATCH need not be atomic, send it as a \
         plain pipeline, or set redis.loose_transactions = true (see docs/redis.md of Quoral)"
    ))
}

fn check_key_bytes(keys: &BTreeSet<&Bytes>) -> Result<(), Reply> {
    // A longer key reads as absent, and is no part of the transaction.
    let bytes: usize = keys.iter().map(|key| key.len()).filter(|bytes| *bytes <= PARTITION_KEY_BYTES).sum();
    if bytes > LARGE_TRANSACTION_KEY_BYTES {
        return Err(too_large(&format!(
            "the keys of the transaction have {bytes} bytes together, and the limit is {LARGE_TRANSACTION_KEY_BYTES}"
        )));
    }
    Ok(())
}

/// Only the wrong answer of another node causes this failure.
fn no_reply() -> Failure {
    Failure::early(Cause::TooFewAcks).in_doubt()
}

/// The bytes of a reply, for a program that can't be split.
pub fn encoded(reply: ProgramReply) -> Result<Bytes, Failure> {
    match reply {
        ProgramReply::Encoded(reply) => Ok(reply),
        ProgramReply::MustSplit => Err(no_reply()),
    }
}

/// Repeats a request that an overloaded node has refused. Quoral's own clients do so, but those of Redis would fail. `request` gets
/// the time that is left. A write that may have taken effect is not repeated here, because only the node knows its request id.
pub async fn patiently<T, F: Future<Output = Result<T, Failure>>>(
    request: impl Fn(Duration) -> Result<F, Invalid>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + TIMEOUT_DEFAULT;
    let mut left = TIMEOUT_DEFAULT;
    loop {
        let failure = match request(left)?.await {
            Ok(done) => return Ok(done),
            Err(failure) => failure,
        };
        let (Applied::No, Cause::Overloaded(delay)) = (failure.applied, &failure.cause) else {
            return Err(failure);
        };
        sleep(*delay).await;
        left = deadline.saturating_duration_since(Instant::now());
        if left < WRITE_TIME_MIN {
            return Err(failure);
        }
    }
}

impl Scope {
    /// The keyspace of the selected database.
    pub fn keyspace(&self) -> &str {
        &self.server.databases[self.database]
    }

    /// A program of one step.
    pub fn program(&self, step: Step) -> Program {
        let value_limit = self.server.node.value_limit();
        Program { steps: vec![step], framing: Framing::Pipeline, protocol: self.protocol, value_limit }
    }

    /// Refuses a keyspace that is not `cas`, where reads succeed but are not linearizable. Call this only after the get or
    /// scan, because a caller without rights must not learn that the keyspace exists.
    pub fn check_policy(&self) -> Result<(), Invalid> {
        match self.server.node.guard().map().keyspace(self.keyspace()).map(|keyspace| keyspace.conflicts) {
            Some(Conflicts::Cas) | None => Ok(()),
            Some(Conflicts::Lww | Conflicts::Siblings) => {
                Err(Invalid::new("redis.databases", format!("{:?} is not a `cas` keyspace", self.keyspace())))
            }
        }
    }

    /// Refuses an atomic program with too many different keys.
    pub fn check_key_count(&self, count: usize) -> Result<(), Reply> {
        if count > LARGE_TRANSACTION_KEYS {
            let limit = LARGE_TRANSACTION_KEYS;
            return Err(too_large(&format!(
                "the transaction has {count} different keys, and the limit is {limit}"
            )));
        }
        Ok(())
    }

    /// Refuses an atomic program with these keys, if they are too many or too long together. The refusal is logged too, because caches
    /// such as Keyv hide all errors from their callers.
    pub fn check_keys(&self, keys: &BTreeSet<&Bytes>) -> Result<(), Reply> {
        let checked = self.check_key_count(keys.len()).and_then(|()| check_key_bytes(keys));
        if let Err(Reply::Error(text)) = &checked {
            let now = Instant::now();
            let mut warned = self.server.warned_of_size.lock();
            if warned.is_none_or(|at| at + WARN_EVERY <= now) {
                *warned = Some(now);
                let text = String::from_utf8_lossy(text);
                tracing::warn!(target: "quoral::frontend::redis::scope", keyspace = self.keyspace(), "a Redis client was refused: {text}");
            }
        }
        checked
    }

    /// The time for a program on values that were read. One may have expired since then. The program must not see that, so its
    /// time stays before the first expiry.
    pub fn time_for<'a>(&self, registers: impl Iterator<Item = &'a Register>) -> WallRange {
        let now = (self.server.node.guard().now)();
        let expiries = registers.filter_map(|register| register.expires_at);
        let last_alive = WallMs(expiries.min().map_or(u64::MAX, |at| at.0.saturating_sub(1)));
        WallRange { earliest: now.earliest.min(last_alive), believed: now.believed.min(last_alive), ..now }
    }

    /// Reads a key. A deleted key has the stamp of its tombstone, so `WATCH` notices a key that was set and deleted.
    pub async fn get(&self, key: Key) -> Result<Register, Failure> {
        let done = patiently(|timeout| {
            let keyspace = self.keyspace().to_owned();
            let request =
                GetRequest { keyspace, key: key.clone(), r: None, sloppy: None, session: None, timeout };
            Ok(self.server.node.get(&self.caller, request.validate()?))
        })
        .await?;
        self.check_policy()?;
        Ok(match done.siblings.into_iter().next() {
            Some(Live { value, stamp, expires_at, kind }) => {
                Register { stamp, payload: Payload::Value(value), kind, expires_at, ..Register::ABSENT }
            }
            None => Register { stamp: done.tombstone_stamp.unwrap_or_default(), ..Register::ABSENT },
        })
    }

    /// Builds a write without a request id. So the node gives it one, and repeats it while its outcome is in doubt.
    pub fn request(&self, key: Key, operation: Operation) -> WriteRequest {
        WriteRequest {
            keyspace: self.keyspace().to_owned(),
            key,
            operation,
            context: Bytes::new(),
            w: None,
            ttl_ms: None,
            sloppy: None,
            session: None,
            timeout: TIMEOUT_DEFAULT,
            idempotency: Idempotency::default(),
        }
    }

    fn validate(&self, request: WriteRequest) -> Result<Valid<WriteRequest>, Invalid> {
        request.validate(self.server.node.value_limit())
    }

    /// Checks the rights and limits of a write without sending it, so that a command on several keys is not refused halfway.
    pub fn check(&self, request: WriteRequest) -> Result<(), Failure> {
        self.server.node.guard().permit_again(&self.caller, self.validate(request)?)
    }

    /// A successful write without a condition is reported as `applied`.
    pub async fn write(&self, request: WriteRequest) -> Result<ConditionalDone, Failure> {
        let done = patiently(|timeout| {
            let attempt = WriteRequest { timeout, ..request.clone() };
            Ok(self.server.node.write(&self.caller, self.validate(attempt)?))
        })
        .await?;
        Ok(done
            .conditional
            .map_or(ConditionalDone { applied: true, ..ConditionalDone::default() }, |done| *done))
    }

    /// Runs a program at the coordinator of its key.
    pub async fn write_program(&self, key: Key, program: Arc<Program>) -> Result<ProgramReply, Failure> {
        let done = self.write(self.request(key, Operation::Redis(program))).await?;
        done.reply.ok_or_else(no_reply)
    }

    /// Runs a program, and returns its reply. One that only reads is a get, and runs on this node.
    pub async fn run(&self, key: Option<&Bytes>, program: Arc<Program>) -> Result<ProgramReply, Failure> {
        let (register, refusal) = match key.map(|key| Key::new(key.clone(), Bytes::new())).transpose() {
            Ok(Some(key)) if program.writes() => return Box::pin(self.write_program(key, program)).await,
            Ok(Some(key)) => (self.get(key).await?, None),
            Ok(None) => (Register::ABSENT, None),
            // An empty or too long key reads as absent, because keys often come from user input. Only creating it is an error.
            Err(invalid) => (Register::ABSENT, Some(invalid)),
        };
        let now = self.time_for(std::iter::once(&register));
        let effort = program.effort(&register);
        let bytes = register.payload.bytes();
        let run = move || program.run(&register, now, random(), lua::INTERPRETER);
        let Ran { reply, change } = if effort == Effort::Quick {
            run()
        } else {
            // The get has ended, but its value stays in memory while the program waits for a thread.
            let _held = self.server.node.hold(bytes, true)?;
            Box::pin(lua::threads::run_with(effort, run)).await
        };
        refusal.filter(|_| change.is_some()).map_or(Ok(reply), |invalid| Err(invalid.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn a_refused_write_is_repeated_and_one_in_doubt_is_not() {
        let overloaded = Failure::early(Cause::Overloaded(Duration::ZERO));
        let failures = RefCell::new(vec![overloaded.clone().in_doubt(), overloaded]);
        let result = patiently(|_| {
            Ok(std::future::ready(Err::<(), _>(failures.borrow_mut().pop().expect("two attempts"))))
        });
        assert_eq!(result.await.map_err(|failure| failure.applied), Err(Applied::Maybe));
    }
}
