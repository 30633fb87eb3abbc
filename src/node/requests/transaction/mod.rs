//! Runs the transactions of clients (`src/quorum/transaction/mod.rs`). This file checks them against the cluster map and makes their
//! results, and [`driver`] runs the machine.

mod driver;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;

use self::driver::{Amending, Decided, Judged, Naming, Part};
use super::cas::{effect_of, needs_cas};
use super::quotas::{Charge, adds_data, cost};
use super::{Coordinator, items};
use crate::api::guard::{Permit, Permitted};
use crate::api::transaction::{
    Action, ActionResult, HeldKeys, HeldValues, Holding, NamedKey, TransactDone, TransactGetRequest,
    TransactRequest, in_entry,
};
use crate::node::consensus::holds::caused_by;
use crate::quorum::transaction::finisher::Goal;
use crate::quorum::transaction::passes::Passes;
use crate::quorum::transaction::{InTheWay, hold_in_the_way, is_snapshot};
use crate::ring::route::Route;
use crate::telemetry::transactions::TransactionMetrics;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::{KeyspaceId, RequestId};
use crate::types::limits::{BATCH_ANSWER_BYTES, TRANSACTION_KEYS};
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::cas::command::{Command, Mutation};
use crate::version::cas::receipts::Outcome;
use crate::version::cas::version::Register;

/// How often a transaction that only reads goes over its keys before it takes holds. Passes that wait for a hold come on top.
const READ_PASSES: usize = 4;
/// The passes of a large one take so long that a further one would probably be disturbed too.
const LARGE_READ_PASSES: usize = 2;
/// How many keys it reads at a time. The size of the answer is checked in between.
const READ_WIDTH: usize = 16;
/// A large one saves round trips by reading so many at a time, while the values so far have at most [`SMALL_ANSWER_BYTES`].
const LARGE_READ_WIDTH: usize = 64;
const SMALL_ANSWER_BYTES: usize = 1 << 20;

fn bytes_of(registers: &[Register]) -> usize {
    registers.iter().map(|register| register.payload.bytes()).sum()
}

fn check_answer(registers: &[Register]) -> Result<(), Invalid> {
    Invalid::check_max("answer", bytes_of(registers), BATCH_ANSWER_BYTES, "bytes")
}

fn result_of(position: usize, judged: Judged, is_applied: bool) -> Result<ActionResult, Failure> {
    let Some(outcome) = judged.outcome else {
        return Ok(ActionResult { is_unjudged: true, ..Default::default() });
    };
    let effect = effect_of(Ok(outcome)).map_err(|failure| match failure.cause {
        Cause::Invalid(invalid) => in_entry("actions", position, invalid).into(),
        _ => failure,
    })?;
    let (stamp, number) = effect.filter(|_| is_applied).unwrap_or_default();
    let reply = match outcome {
        Outcome::Replied(note) => note.reply(),
        _ => judged.heard.and_then(|heard| heard.reply),
    };
    Ok(ActionResult { has_failed: effect.is_none(), is_unjudged: false, stamp, number, reply })
}

/// Counts a transaction, and makes its result.
fn done_of(metrics: &TransactionMetrics, decided: Result<Decided, Failure>) -> Result<TransactDone, Failure> {
    let Decided { is_applied, parts } = decided.inspect_err(|_| _ = metrics.failed.inc())?;
    let counter = if is_applied { &metrics.committed } else { &metrics.refused };
    counter.inc();
    let results = parts.into_iter().enumerate().map(|(at, judged)| result_of(at, judged, is_applied));
    Ok(TransactDone { applied: is_applied, results: results.collect::<Result<_, _>>()? })
}

impl Coordinator {
    fn part(&self, permit: Permit, action: Action) -> Result<Part, Failure> {
        let NamedKey { keyspace, key } = &action.target;
        let route: Route = self.route(permit, keyspace, key.partition_key())?;
        match route.keyspace.conflicts {
            Conflicts::Cas => {}
            Conflicts::Lww | Conflicts::Siblings => return Err(needs_cas(&route).into()),
        }
        match &action.mutation {
            Mutation::Item(write) => items::check_table(Some(write.table), &route)?,
            Mutation::Check | Mutation::Get => {}
            _ => items::check_table(None, &route)?,
        }
        route.map.check_ledger_covers(&route.keyspace)?;
        Ok(Part { route, action })
    }

    /// Admits a transaction under the quotas of its keyspaces. A repeat of one with this `request_id` must still get its first answer.
    async fn charge(
        &self,
        parts: &[Part],
        may_enlarge: bool,
        request_id: Option<RequestId>,
        deadline: Mono,
    ) -> Result<Vec<Charge<'_>>, Failure> {
        // Each keyspace is charged once, in the order of the ids. Otherwise transactions could wait for their own or each other's charges.
        let mut costs: BTreeMap<KeyspaceId, (&Route, u64)> = BTreeMap::new();
        let mut removals = Vec::new();
        for Part { route, action } in parts {
            let key_bytes = action.target.key.bytes();
            if adds_data(route, &action.mutation, may_enlarge) {
                let (_, sum) = costs.entry(route.keyspace.id).or_insert((route, 0));
                *sum += cost(key_bytes + action.mutation.bytes());
            } else {
                removals.push((route, cost(key_bytes)));
            }
        }
        let mut charges = Vec::new();
        for (route, bytes) in costs.into_values() {
            match (self.quotas.admit(route, bytes, deadline).await, request_id) {
                (Ok(charge), _) => charges.extend(charge),
                (Err(_), Some(id))
                    if Box::pin(driver::is_committed(&self.consensus, id, deadline)).await? =>
                {
                    break;
                }
                (Err(refusal), _) => return Err(refusal),
            }
        }
        // These come last, or they could fill the allowance for which the others wait.
        charges.extend(
            removals.into_iter().filter_map(|(route, bytes)| self.quotas.count_removal(route, bytes)),
        );
        Ok(charges)
    }

    /// Each key that a transaction holds keeps a row, also one that it only reads.
    async fn check_rows_of(self: &Arc<Self>, parts: &[Part], deadline: Mono) -> Result<(), Failure> {
        let keys = Vec::from_iter(parts.iter().map(|part| (&part.route, &part.action.target.key)));
        self.check_new_rows(&keys, deadline).await
    }

    /// `held` has the same keys in the same order, if [`Coordinator::hold_keys`] has read them.
    pub async fn transact(
        self: &Arc<Self>,
        request: Permitted<TransactRequest>,
        held: Option<HeldKeys>,
    ) -> Result<TransactDone, Failure> {
        let (
            TransactRequest { actions, request_id, id_reuse, is_first_of_sdk, may_enlarge, timeout },
            permit,
        ) = request.into_parts();
        let deadline = self.clock.mono() + timeout;
        let parts: Vec<Part> =
            actions.into_iter().map(|action| self.part(permit, action)).collect::<Result<_, _>>()?;
        let repeatable = if is_first_of_sdk { None } else { request_id };
        if held.is_none() {
            self.check_rows_of(&parts, deadline).await?;
        }
        // Held keys must not wait for room, because the writes that wait for these keys may have taken it.
        let until = if held.is_some() { Mono(0) } else { deadline };
        let _charges = self.charge(&parts, may_enlarge, repeatable, until).await?;
        if let Some(HeldKeys(commit)) = held {
            return commit(parts.into_iter().map(|part| part.action).collect()).await;
        }
        let spare = if is_first_of_sdk { Some(parts.clone()) } else { None };
        let naming = Naming { request_id, id_reuse, is_first_of_sdk };
        let mut decided = driver::run(&self.consensus, parts, naming, None, deadline).await;
        // Another call of an SDK has had the same hash, so this one needs a token of its own.
        if let Some(parts) = spare
            && decided.as_ref().is_err_and(driver::is_id_taken)
        {
            decided = Box::pin(driver::run(&self.consensus, parts, Naming::default(), None, deadline)).await;
        }
        done_of(&self.metrics.transactions, decided)
    }

    fn parts_of_get(&self, request: Permitted<TransactGetRequest>) -> Result<(Vec<Part>, Mono), Failure> {
        let (TransactGetRequest { keys, timeout }, permit) = request.into_parts();
        let part = |target| {
            self.part(permit, Action { target, mutation: Mutation::Get, condition: None, ttl_ms: None })
        };
        Ok((keys.into_iter().map(part).collect::<Result<_, _>>()?, self.clock.mono() + timeout))
    }

    pub async fn transact_get(
        self: &Arc<Self>,
        request: Permitted<TransactGetRequest>,
    ) -> Result<Vec<Register>, Failure> {
        let (parts, deadline) = self.parts_of_get(request)?;
        if let Some(snapshot) = self.read_without_holds(&parts, deadline).await? {
            return Ok(snapshot);
        }
        let decided = driver::run(&self.consensus, parts, Naming::default(), None, deadline).await;
        let decided = decided.map_err(|failure| caused_by(failure, Applied::No))?;
        let found = |judged: Judged| Some(Register { hold: None, ..judged.heard?.found });
        let found: Option<Vec<Register>> = decided.parts.into_iter().map(found).collect();
        let registers = found.filter(|_| decided.is_applied).ok_or(Failure::early(Cause::Conflict))?;
        check_answer(&registers)?;
        Ok(registers)
    }

    /// Reads keys and keeps holding them (rule 14).
    pub async fn hold_keys(
        self: &Arc<Self>,
        request: Permitted<TransactGetRequest>,
        holding: Holding,
    ) -> Result<HeldValues, Failure> {
        let (parts, deadline) = self.parts_of_get(request)?;
        if holding == Holding::IfDisturbed
            && let Some(snapshot) = self.read_without_holds(&parts, deadline).await?
        {
            return Ok((snapshot, None));
        }
        self.check_rows_of(&parts, deadline).await?;
        let targets = Vec::from_iter(parts.iter().map(|part| part.action.target.clone()));
        let (found, registers) = oneshot::channel();
        let (amend, actions) = oneshot::channel();
        let consensus = self.consensus.clone();
        let amending = Some(Amending { found, actions });
        let mut running =
            Box::pin(
                async move { driver::run(&consensus, parts, Naming::default(), amending, deadline).await },
            );
        let registers: Vec<Register> = tokio::select! {
            biased;
            Ok(registers) = registers => registers,
            ended = &mut running => {
                return Err(caused_by(ended.err().unwrap_or(Failure::early(Cause::Conflict)), Applied::No));
            }
        };
        check_answer(&registers)?;
        let metrics = self.metrics.clone();
        let commit = async move |actions: Vec<Action>| {
            if !actions.iter().map(|action| &action.target).eq(&targets) {
                return Err(Invalid::new("actions", "must name the keys that are held").into());
            }
            // This fails if the runner has given up, and its answer then says why.
            let _ = amend.send(actions);
            done_of(&metrics.transactions, running.await)
        };
        Ok((
            registers,
            Some(HeldKeys(Box::new(move |actions| Box::pin(async move { commit(actions).await })))),
        ))
    }

    /// Reads one key by rule 7. It avoids the key's coordinator if it can, because a read there costs a round of promises.
    async fn get_part(
        self: &Arc<Self>,
        Part { route, action }: &Part,
        passes: &Mutex<Passes>,
        deadline: Mono,
    ) -> Result<Register, Failure> {
        let key = &action.target.key;
        let mut has_asked = false;
        loop {
            let found = self.read_with_hold(route, key, deadline).await?;
            match hold_in_the_way(&found, has_asked, self.clock.wall_range().earliest) {
                None => return Ok(Register { hold: None, ..found }),
                Some(InTheWay { must_end: true, .. }) => {
                    let read = Box::pin(self.consensus.run(route, key, Command::Read, deadline));
                    return Ok(read.await?.result.found);
                }
                Some(InTheWay { holder, must_end: false }) => {
                    let pause = passes.lock().pause_for_hold(self.clock.mono());
                    if let Some(pause) = pause {
                        sleep(pause).await;
                        continue;
                    }
                    let goal = Goal::Key(self.consensus.met(route, key, holder, false));
                    let asked = self.consensus.finish(holder.token, goal, deadline).await;
                    asked.map_err(|failure| caused_by(failure, Applied::No))?;
                    has_asked = true;
                }
            }
        }
    }

    /// Rule 8. `None` if writers have disturbed each pair of passes.
    async fn read_without_holds(
        self: &Arc<Self>,
        parts: &[Part],
        deadline: Mono,
    ) -> Result<Option<Vec<Register>>, Failure> {
        let mut earlier: Option<Vec<Register>> = None;
        let is_large = parts.len() > TRANSACTION_KEYS;
        let count = if is_large { LARGE_READ_PASSES } else { READ_PASSES };
        let passes = Mutex::new(Passes::new(count, self.clock.mono(), deadline));
        loop {
            let mut registers = Vec::with_capacity(parts.len());
            let mut width = READ_WIDTH;
            while registers.len() < parts.len() {
                let some = &parts[registers.len()..parts.len().min(registers.len() + width)];
                if is_large {
                    // Each held key would ask the ledger for a record that may name a thousand keys. So any hold ends the passes.
                    let reads = some
                        .iter()
                        .map(|part| self.read_with_hold(&part.route, &part.action.target.key, deadline));
                    let found = try_join_all(reads).await?;
                    if found.iter().any(|register| register.hold.is_some()) {
                        return Ok(None);
                    }
                    registers.extend(found);
                } else {
                    let reads = some.iter().map(|part| self.get_part(part, &passes, deadline));
                    registers.extend(try_join_all(reads).await?);
                }
                check_answer(&registers)?;
                let is_small = bytes_of(&registers) <= SMALL_ANSWER_BYTES;
                width = if is_large && is_small { LARGE_READ_WIDTH } else { READ_WIDTH };
            }
            if earlier.is_some_and(|earlier| is_snapshot(&earlier, &registers)) {
                return Ok(Some(registers));
            }
            if !passes.lock().may_repeat() {
                return Ok(None);
            }
            earlier = Some(registers);
        }
    }
}
