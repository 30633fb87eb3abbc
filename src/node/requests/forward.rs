//! Forwards a client's write to a home replica of its key. `src/quorum/forward.rs` decides which one, and
//! what the client is told if no answer comes.

use super::Coordinator;
use crate::api::{Idempotency, WriteDone, WriteRequest};
use crate::machine::Machine;
use crate::node::host::trace::Trace;
use crate::node::peers::ask::AskError;
use crate::node::peers::refusals::Refusals;
use crate::quorum::forward::{Effect, Event, Forward, ForwardOutcome, Patience, Plan};
use crate::ring::route::Route;
use crate::rpc::link::NotSent;
use crate::rpc::messages::forward as messages;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::limits::VALUE_BYTES_MAX;

impl Coordinator {
    /// Forwards a write, and returns the outcome. A write that another node has forwarded is not forwarded
    /// again.
    pub(super) async fn forward(
        &self,
        request: WriteRequest,
        route: &Route,
        w: u8,
        is_from_client: bool,
    ) -> Result<WriteDone, Failure> {
        let refusals = Refusals::default();
        let not_taken = || self.unanswered(route, w, Cause::Unavailable, Applied::No, route.homes.clone());
        if !is_from_client {
            let why = "the write was forwarded to this node, which is no home replica by its cluster map";
            refusals.add(self.me, why);
            return Err(refusals.explain(not_taken()));
        }
        self.metrics.forwarded.inc();
        let is_sloppy = request.sloppy.unwrap_or(route.keyspace.sloppy);
        let is_repeatable = request.idempotency.request_id.is_some();
        let deadline = self.clock.mono() + request.timeout;
        let mut machine = Forward::new(Plan {
            homes: self.reachable_homes(route),
            deadline,
            patience: Patience::of(is_repeatable, is_sloppy),
        });
        let trace = Trace::current();
        let mut effects = Vec::new();
        let mut event = Event::Start;
        loop {
            machine.checked_step(self.clock.mono(), event, &mut effects);
            let (to, wait, timeout) = match effects.pop().expect("a write is sent, or it has an outcome") {
                Effect::Send { to, wait, timeout } => (to, wait, timeout),
                Effect::Finish(ForwardOutcome::Failed(failure)) => return Err(*failure),
                Effect::Finish(ForwardOutcome::Unknown(node)) => {
                    return Err(self.unanswered(route, w, Cause::TooFewAcks, Applied::Maybe, vec![node]));
                }
                Effect::Finish(ForwardOutcome::NotTaken { out_of_time }) => {
                    out_of_time.iter().for_each(|node| refusals.add(*node, "no time was left to ask it"));
                    return Err(refusals.explain(not_taken()));
                }
            };
            // The other node gets an earlier deadline, which must not make the request id seem older.
            let id_span =
                request.idempotency.id_span.map(|span| span.saturating_sub(self.left(deadline)) + timeout);
            let idempotency = Idempotency { id_span, ..request.idempotency };
            let request =
                WriteRequest { timeout, idempotency, ..request.clone() }.validate(VALUE_BYTES_MAX)?;
            let forward = messages::Forward { keyspace: route.keyspace.id, request };
            trace.begin(Stage::Coordinator(to), self.clock.mono());
            let answer = match is_repeatable {
                true => self.links.ask_unless_silent(to, forward, wait).await,
                false => self.links.ask(to, forward, wait).await,
            };
            trace.end(Stage::Coordinator(to), self.clock.mono(), answer.is_ok());
            event = match answer {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(failure)) => Event::Failed(Box::new(failure)),
                Err(AskError::NotSent(NotSent::Down)) => Event::NotTaken,
                Err(AskError::NotSent(full)) => {
                    refusals.add(to, &full.to_string());
                    Event::NotTaken
                }
                Err(AskError::Refused(refusal)) => {
                    refusals.add(to, &refusal.message);
                    Event::NotTaken
                }
                Err(AskError::Late | AskError::Lost | AskError::Nonsense) => Event::Silent,
            };
        }
    }
}
