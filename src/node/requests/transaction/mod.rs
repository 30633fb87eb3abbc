//! Runs the transactions of clients (`src/quorum/transaction/mod.rs`). This file checks them against the cluster map and makes their
//! results, and [`driver`] runs the machine.

mod driver;

use std::sync::Arc;

use futures_util::future::try_join_all;

use self::driver::{Judged, Part};
use super::cas::{effect_of, needs_cas};
use super::{Coordinator, items};
use crate::api::guard::{Permit, Permitted};
use crate::api::transaction::{
    Action, ActionResult, NamedKey, TransactDone, TransactGetRequest, TransactRequest, in_entry,
};
use crate::node::consensus::holds::caused_by;
use crate::quorum::transaction::is_snapshot;
use crate::ring::release::Feature;
use crate::ring::route::Route;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::limits::BATCH_ANSWER_BYTES;
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::cas::command::{Command, Mutation};
use crate::version::cas::receipts::Outcome;
use crate::version::cas::version::Register;

/// How often a transaction that only reads goes over its keys before it takes holds.
const READ_PASSES: usize = 4;
/// How many keys it reads at a time. The size of the answer is checked in between.
const READ_WIDTH: usize = 16;

fn check_answer(registers: &[Register]) -> Result<(), Invalid> {
    let bytes = registers.iter().map(|register| register.payload.bytes()).sum();
    Invalid::check_max("answer", bytes, BATCH_ANSWER_BYTES, "bytes")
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

impl Coordinator {
    fn part(&self, permit: Permit, action: Action) -> Result<Part, Failure> {
        let NamedKey { keyspace, key } = &action.target;
        let route: Route = self.route(permit, keyspace, key.partition_key())?;
        route.map.level.require(Feature::Transactions)?;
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

    pub async fn transact(&self, request: Permitted<TransactRequest>) -> Result<TransactDone, Failure> {
        let (TransactRequest { actions, request_id, is_id_final, timeout }, permit) = request.into_parts();
        let deadline = self.clock.mono() + timeout;
        let parts = actions.into_iter().map(|action| self.part(permit, action)).collect::<Result<_, _>>()?;
        let decided = driver::run(&self.consensus, parts, request_id, is_id_final, deadline).await;
        let metrics = &self.metrics.transactions;
        let decided = decided.inspect_err(|_| _ = metrics.failed.inc())?;
        let applied = decided.is_applied;
        let counter = if applied { &metrics.committed } else { &metrics.refused };
        counter.inc();
        let results =
            decided.parts.into_iter().enumerate().map(|(at, judged)| result_of(at, judged, applied));
        Ok(TransactDone { applied, results: results.collect::<Result<_, _>>()? })
    }

    pub async fn transact_get(
        self: &Arc<Self>,
        request: Permitted<TransactGetRequest>,
    ) -> Result<Vec<Register>, Failure> {
        let (TransactGetRequest { keys, timeout }, permit) = request.into_parts();
        let deadline = self.clock.mono() + timeout;
        let part = |target| {
            self.part(permit, Action { target, mutation: Mutation::Get, condition: None, ttl_ms: None })
        };
        let parts: Vec<Part> = keys.into_iter().map(part).collect::<Result<_, _>>()?;
        if let Some(snapshot) = self.read_without_holds(&parts, deadline).await? {
            return Ok(snapshot);
        }
        let decided = driver::run(&self.consensus, parts, None, false, deadline).await;
        let decided = decided.map_err(|failure| caused_by(failure, Applied::No))?;
        let found: Option<Vec<Register>> =
            decided.parts.into_iter().map(|judged| Some(judged.heard?.found)).collect();
        let registers = found.filter(|_| decided.is_applied).ok_or(Failure::early(Cause::Conflict))?;
        check_answer(&registers)?;
        Ok(registers)
    }

    /// Rule 8. `None` if writers have disturbed each pair of passes.
    async fn read_without_holds(
        self: &Arc<Self>,
        parts: &[Part],
        deadline: Mono,
    ) -> Result<Option<Vec<Register>>, Failure> {
        let mut earlier: Option<Vec<Register>> = None;
        for _ in 0..READ_PASSES {
            let mut registers = Vec::with_capacity(parts.len());
            for some in parts.chunks(READ_WIDTH) {
                registers.extend(try_join_all(some.iter().map(|part| self.read_part(part, deadline))).await?);
                check_answer(&registers)?;
            }
            if earlier.is_some_and(|earlier| is_snapshot(&earlier, &registers)) {
                return Ok(Some(registers));
            }
            earlier = Some(registers);
        }
        Ok(None)
    }

    /// The decided register of a key, with its hold.
    async fn read_part(self: &Arc<Self>, part: &Part, deadline: Mono) -> Result<Register, Failure> {
        let key = &part.action.target.key;
        match self.read_majority(&part.route, key, deadline).await {
            Ok((Some(register), _)) => Ok(register),
            Err(failure) if !Coordinator::may_read_again(&failure) => Err(failure),
            Ok((None, _)) | Err(_) => {
                let read =
                    Box::pin(self.consensus.dispatch(&part.route, key, &Command::Read, &mut false, deadline))
                        .await;
                Ok(read?.result.found)
            }
        }
    }
}
