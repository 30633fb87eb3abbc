//! Forwards a client's write to a home replica of its key. `src/quorum/forward.rs` decides which one, and
//! what the client is told if no answer comes.

use super::Coordinator;
use super::context::client_context;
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
use crate::types::time::Mono;
use crate::version::session::Session;

impl Coordinator {
    /// The error for a write that another node has forwarded to this one, which is no home replica.
    pub(super) fn misdirected(&self, request: &WriteRequest, route: &Route) -> Failure {
        let w = route.w(request.w).unwrap_or_default();
        let mut refusals = Refusals::default();
        refusals.add(
            self.me,
            "the write was forwarded to this node, which is no home replica by its cluster map",
        );
        let failure = self.unanswered(route, w, Cause::Unavailable, Applied::No, route.homes.to_vec());
        refusals.explain(failure, &route.map)
    }

    /// Forwards a write, and returns the outcome. With `takes_any_home` it goes to the nearest home replica. Otherwise all its attempts
    /// must meet at the first one.
    pub(super) async fn forward(
        &self,
        request: &WriteRequest,
        route: &Route,
        takes_any_home: bool,
        deadline: Mono,
    ) -> Result<WriteDone, Failure> {
        // The coordinator decodes these again. Here a malformed one is refused before the write goes anywhere.
        let w = route.w(request.w)?;
        client_context(&request.context, route, &request.key)?;
        request.session.as_deref().map(Session::decode).transpose()?;
        let mut refusals = Refusals::default();
        let not_taken = || self.unanswered(route, w, Cause::Unavailable, Applied::No, route.homes.to_vec());
        self.metrics.forwarded.inc();
        let is_sloppy = request.sloppy.unwrap_or(route.keyspace.sloppy);
        let is_repeatable = request.idempotency.request_id.is_some();
        let mut homes = self.reachable_homes(route);
        if takes_any_home {
            homes.sort_by_cached_key(|node| (self.links.is_silent(*node), self.links.distances().of(*node)));
        }
        let distance = self.links.distances().farthest(&homes);
        let patience = Patience::of(is_repeatable, is_sloppy);
        let mut machine = Forward::new(Plan { homes, deadline, patience, distance });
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
                    return Err(refusals.explain(not_taken(), &route.map));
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
            let may_pass_over = || machine.may_pass_over(|node| self.links.is_silent(node));
            let answer = self.links.ask_unless_silent(to, forward, wait, may_pass_over).await;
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
                Err(AskError::Silent) => Event::PassedOver,
                Err(AskError::Late | AskError::Lost | AskError::Nonsense) => Event::Silent,
            };
        }
    }
}
