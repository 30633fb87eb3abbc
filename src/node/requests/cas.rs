//! Runs the requests of `cas` keyspaces.
//!
//! A write becomes a command for `src/node/consensus`. A get or a page is read like any other, but writes nothing back. If its
//! replicas don't show that a version is decided, or if it is held or has expired, that key becomes a command too.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::sleep;

use super::Coordinator;
use super::context::{client_context, context_of_stamp};
use super::items;
use super::quotas::{adds_data, cost};
use super::read_driver::Repairs;
use super::readings::KeyReading;
use crate::api::{
    ConditionalDone, GetDone, GetRequest, Idempotency, Invocation, Operation, Sending, WriteDone,
    WriteRequest,
};
use crate::machine::Machine as _;
use crate::node::consensus::holds::throttled;
use crate::node::host::budget::Gate;
use crate::quorum::cas::repeats::{self, Repeats};
use crate::quorum::page::RecordPage;
use crate::ring::route::Route;
use crate::storage::schema::{self, StoredKey};
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::key::Key;
use crate::types::limits::{CAS_PINNED_RECEIPTS, RETRY_DELAY};
use crate::types::policy::{Level, check_cas_quorum};
use crate::types::time::Mono;
use crate::version::cas::command::{CasWrite, Command, CommandResult, Mutation, number_in};
use crate::version::cas::receipts::{Attempt, Obstacle, Outcome};
use crate::version::cas::retry::{self, Next};
use crate::version::cas::version::Register;
use crate::version::hlc::Stamp;
use crate::version::record::{Live, Payload, Record};
use crate::version::session::Session;

/// Refuses what asks for other replicas than a majority. Returns the majority.
pub(super) fn majority(
    route: &Route,
    field: &str,
    level: Option<Level>,
    sloppy: Option<bool>,
) -> Result<u32, Invalid> {
    let n = route.keyspace.n;
    check_cas_quorum(field, level.unwrap_or(Level::Quorum).resolve(field, n)?, n, sloppy == Some(true))?;
    Ok(route.replicas.owners.quorum.usual().w.into())
}

/// The error for a conditional write to any other keyspace.
pub(super) fn needs_cas(route: &Route) -> Invalid {
    let problem = format!(
        "{:?} has conflicts = \"{}\", but conditions, add, touch, locks, transactions, Redis clients and collections need \"cas\": \
         `quoral keyspace create NAME --conflicts cas` makes such a keyspace",
        route.keyspace.name, route.keyspace.conflicts
    );
    Invalid::new("keyspace", problem)
}

/// Each answer is the latest here, so the token learns nothing. It may still have keys of other keyspaces.
fn same_session(token: Option<&Bytes>) -> Result<Bytes, Invalid> {
    token.map_or(Ok(Bytes::new()), |token| Ok(Session::decode(token)?.encode().into()))
}

/// The stamp and the sum of a write that took effect, or `None` if its condition failed.
pub(super) fn effect_of(outcome: Result<Outcome, Obstacle>) -> Result<Option<(Stamp, i64)>, Failure> {
    let range = || format!("from {} to {}", i64::MIN, i64::MAX);
    Err(match outcome.map_err(failure_of)? {
        Outcome::Applied { stamp, sum } => return Ok(Some((stamp, sum))),
        Outcome::Replied(_) => return Ok(Some(Default::default())),
        Outcome::Unchanged => return Ok(None),
        Outcome::NotANumber => {
            Invalid::new("key", format!("its value is not a whole decimal number {}", range())).into()
        }
        Outcome::Overflow => {
            Invalid::new("amount", format!("the sum would overflow: it must be {}", range())).into()
        }
    })
}

fn failure_of(obstacle: Obstacle) -> Failure {
    match obstacle {
        Obstacle::IdTaken => Invalid::new("request_id", "was used for another write of this key").into(),
        Obstacle::Held(_) => Failure::early(Cause::Conflict),
        Obstacle::OutboxFull(_) => throttled(),
        Obstacle::Forgotten => {
            let text = "the key was written so often since an earlier attempt that its outcome is forgotten";
            Failure::with_text(Cause::TooFewAcks, text).in_doubt()
        }
        Obstacle::TooManyPinned => {
            let text = format!(
                "this key already remembers {CAS_PINNED_RECEIPTS} request ids for ten minutes: let the client choose the \
                 id, or send a timed id with `first_attempt` (see docs/conditional.md)"
            );
            Failure::with_text(Cause::Overloaded(RETRY_DELAY), text)
        }
    }
}

impl Coordinator {
    pub(super) async fn write_cas(
        self: &Arc<Self>,
        request: WriteRequest,
        route: &Route,
        deadline: Mono,
    ) -> Result<WriteDone, Failure> {
        items::check_write(&request, route)?;
        let w = majority(route, "w", request.w, request.sloppy)?;
        client_context(&request.context, route, &request.key)?;
        // Such a put would seem to replace only what its client has read. Older clients add a context to each delete by themselves.
        if !request.context.is_empty() && matches!(request.operation, Operation::Put(_)) {
            let problem = "is no condition in a `cas` keyspace: leave it out, or write only if the key is unchanged (--if-stamp)";
            return Err(Invalid::new("context", problem).into());
        }
        let session = same_session(request.session.as_ref())?;
        let write = self.cas_write(&request, route, deadline)?;
        let is_add = matches!(write.mutation, Mutation::Add(_));
        let CommandResult { outcome, mut found, reply } =
            self.run_cas(&request, route, write, deadline).await?;
        let effect = effect_of(outcome)?;
        let tells_value = match &request.operation {
            // If the first attempt found the key absent, a retry must not return a later value, because it has not touched that.
            Operation::Touch { gets_value: true, condition } => effect.is_some() || condition.is_some(),
            Operation::Redis(_) | Operation::Item(_) => false,
            _ => effect.is_none(),
        };
        // The answer to a retry does not have the value that was touched, so this node reads the key.
        if tells_value && effect.is_some() && found == Register::ABSENT {
            let read = Box::pin(self.consensus.run(route, &request.key, Command::Read, deadline)).await;
            found = read.map_err(Failure::in_doubt)?.result.found;
        }
        let current = Live::of(&found).filter(|_| tells_value);
        let stamp = effect.map(|(stamp, _)| stamp).unwrap_or_default();
        let number = match effect {
            _ if !is_add => 0,
            Some((_, sum)) => sum,
            None => number_in(found.value()).unwrap_or(0),
        };
        let done = || Box::new(ConditionalDone { applied: effect.is_some(), current, number, reply });
        let conditional = if request.operation.is_plain() { None } else { Some(done()) };
        let context =
            if conditional.is_some() { Bytes::new() } else { context_of_stamp(stamp, route, &request.key) };
        Ok(WriteDone {
            context,
            w,
            acks: w,
            sloppy: false,
            session,
            stamp: stamp.0,
            clock: None,
            conditional,
        })
    }

    async fn run_cas(
        self: &Arc<Self>,
        request: &WriteRequest,
        route: &Route,
        mut write: CasWrite,
        deadline: Mono,
    ) -> Result<CommandResult, Failure> {
        let WriteRequest { key, idempotency, .. } = request;
        if write.attempt.is_of_sdk()
            && idempotency.invocation.is_some_and(|call| call.sending == Sending::Retry)
        {
            let recalled = Box::pin(self.consensus.recall(route, key, &write, deadline)).await?;
            match retry::next(write.attempt.id, recalled) {
                Next::Answer(result) => return Ok(result),
                Next::Write(attempt) => write.attempt = attempt,
            }
        }
        let mut _charge = None;
        if write.mutation.may_leave_row() {
            self.check_new_rows(&[(route, key)], deadline).await?;
            _charge = if adds_data(route, &write.mutation, true) {
                self.quotas.admit(route, cost(key.bytes() + write.mutation.bytes()), deadline).await?
            } else {
                self.quotas.count_removal(route, cost(key.bytes()))
            };
        }
        let mut machine = Repeats::new(idempotency.request_id.is_some(), deadline);
        let mut effects = Vec::new();
        loop {
            let failure = match self.attempt_cas(route, key, &write, machine.is_in_doubt(), deadline).await {
                Ok(result) => return Ok(result),
                Err(failure) => Box::new(failure),
            };
            machine.checked_step(self.clock.mono(), failure, &mut effects);
            match effects.pop().expect("each failure has an effect") {
                repeats::Effect::RepeatAfter(pause) => sleep(pause).await,
                repeats::Effect::Fail(failure) => return Err(*failure),
            }
        }
    }

    /// Fails unless the write was judged, and its whole answer is known.
    async fn attempt_cas(
        &self,
        route: &Route,
        key: &Key,
        write: &CasWrite,
        is_in_doubt: bool,
        deadline: Mono,
    ) -> Result<CommandResult, Failure> {
        let result = self.consensus.write(route, key, write, is_in_doubt, deadline).await?;
        if matches!(result.outcome.map_err(failure_of)?, Outcome::Replied(_)) && result.reply.is_none() {
            let text = "the write was carried out, but no replica that answers still has its reply";
            return Err(Failure::with_text(Cause::TooFewAcks, text).in_doubt());
        }
        Ok(result)
    }

    fn cas_write(&self, request: &WriteRequest, route: &Route, deadline: Mono) -> Result<CasWrite, Invalid> {
        let ttl_ms = request.ttl_ms.or(route.keyspace.ttl_ms);
        // A head start keeps the value. Without a copy, it would keep the whole message of a batch in memory.
        let copy = Bytes::copy_from_slice;
        let mutation = match &request.operation {
            Operation::Put(value)
            | Operation::LoadItem(value)
            | Operation::If { payload: Payload::Value(value), keeps_ttl: false, .. } => {
                Mutation::Put(copy(value))
            }
            Operation::If { payload: Payload::Value(value), keeps_ttl: true, .. } => {
                Mutation::Update(copy(value))
            }
            Operation::Delete | Operation::If { payload: Payload::Tombstone, .. } => Mutation::Delete,
            Operation::Add { addition, .. } => Mutation::Add(*addition),
            Operation::Touch { .. } if ttl_ms.is_none() => {
                return Err(Invalid::new("ttl", "must be given for a touch, because the keyspace has none"));
            }
            Operation::Touch { gets_value: true, .. } => Mutation::GetAndTouch,
            Operation::Touch { .. } => Mutation::Touch,
            Operation::Typed { kind, value, .. } => Mutation::PutTyped(*kind, copy(value)),
            Operation::Item(write) => Mutation::Item(write.clone()),
            Operation::Redis(program) => Mutation::Redis(program.clone()),
        };
        let Idempotency { request_id, id_time, is_first_attempt, invocation, .. } = request.idempotency;
        let attempt = match (request_id, invocation) {
            (Some(id), _) => Attempt::of_client(id, id_time, is_first_attempt),
            (None, Some(call)) => self.attempt_of_sdk(call),
            (None, None) => self.consensus.new_attempt(deadline),
        };
        Ok(CasWrite { mutation, condition: request.operation.condition().cloned(), ttl_ms, attempt })
    }

    fn attempt_of_sdk(&self, call: Invocation) -> Attempt {
        let attempt = Attempt::of_sdk(call.id, self.clock.wall());
        if call.sending == Sending::First {
            attempt.with_own_id(self.consensus.random_id().0 as u32)
        } else {
            attempt
        }
    }

    /// What the merged answers of a majority say, if it may be told (rules 3 and 12 of `src/quorum/cas/mod.rs`).
    pub(super) fn decided<'a>(&self, route: &Route, merged: &'a Record) -> Option<&'a Register> {
        self.decided_or_held(route, merged).filter(|register| register.hold.is_none())
    }

    fn decided_or_held<'a>(&self, route: &Route, merged: &'a Record) -> Option<&'a Register> {
        let is_restored = route.map.modes.has_complete_restore(route.keyspace.id);
        let version =
            merged.cas().ok().filter(|version| version.may_be_told(route.owners().epoch, is_restored))?;
        Some(&version.register).filter(|register| !register.has_expired(self.clock.wall_range().latest))
    }

    /// Reads a key from a majority, and counts their replies. The register may have a hold and an outbox. It is `None` if the key's coordinator must be asked.
    /// A copy that `gate` refuses counts as no reply.
    pub async fn read_majority(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        gate: Option<Arc<Gate>>,
        deadline: Mono,
    ) -> Result<(Option<Register>, u32), Failure> {
        let key = StoredKey::new(route.partition, route.keyspace.id, key.clone());
        let plan = self.read_plan(route, Some(Level::Quorum), 0, &[], deadline)?;
        let done = self
            .read(plan, KeyReading { gate, ..self.key_reading(route, key, true) }, Repairs::Never)
            .await?;
        let register = match done.answer {
            Some(merged) => self.decided_or_held(route, &merged).cloned(),
            None => Some(Register::ABSENT),
        };
        Ok((register, done.replies))
    }

    /// The decided register of a key, with its hold.
    pub async fn read_with_hold(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        deadline: Mono,
    ) -> Result<Register, Failure> {
        match self.read_majority(route, key, None, deadline).await {
            Ok((Some(register), _)) => Ok(register.without_outbox()),
            Err(failure) if !Coordinator::may_read_again(&failure) => Err(failure),
            Ok((None, _)) | Err(_) => {
                let read =
                    Box::pin(self.consensus.dispatch(route, key, &Command::Read, &mut false, deadline)).await;
                Ok(read?.result.found)
            }
        }
    }

    pub(super) async fn get_cas(
        self: &Arc<Self>,
        request: &GetRequest,
        route: &Route,
        deadline: Mono,
    ) -> Result<GetDone, Failure> {
        let r = majority(route, "r", request.r, request.sloppy)?;
        let session = same_session(request.session.as_ref())?;
        let (register, replies) = self.read_majority(route, &request.key, None, deadline).await?;
        let register = match register {
            Some(register) if register.hold.is_none() => register,
            Some(_) | None => {
                Box::pin(self.consensus.run(route, &request.key, Command::Read, deadline)).await?.result.found
            }
        };
        let stamp = (register != Register::ABSENT).then_some(register.stamp);
        Ok(GetDone {
            siblings: Live::of(&register).into_iter().collect(),
            tombstone_stamp: stamp.filter(|_| register.value().is_none()),
            context: stamp.map(|stamp| context_of_stamp(stamp, route, &request.key)).unwrap_or_default(),
            r,
            replies,
            sloppy: false,
            session,
        })
    }

    /// Replaces the values in a merged page that may not be told. The result is only good for the answer to the client.
    pub(super) async fn settle_page(
        &self,
        route: &Route,
        mut page: RecordPage,
        deadline: Mono,
    ) -> Result<RecordPage, Failure> {
        let open = page.entries.iter().filter(|(_, merged)| self.decided(route, merged).is_none());
        let keys =
            open.filter_map(|(suffix, _)| Some((suffix.to_vec(), schema::split_suffix(suffix)?))).collect();
        for (suffix, decision) in self.consensus.settle(route, keys, deadline).await {
            let found = decision?.result.found;
            if let Some(at) = page.position(&suffix)
                && let (_, Record::Cas(version)) = &mut Arc::make_mut(&mut page.entries)[at]
            {
                Arc::make_mut(version).register = found;
            }
        }
        Ok(page)
    }
}
