//! Drives the state machine of one put (`src/quorum/put.rs`). This file turns news into events, and `put_driver/effects.rs` carries out the effects.
//!
//! Nothing here waits. The loop of the put (`src/node/host/request_loop.rs`) passes in what has happened, and answers come back as news. The client gets its
//! answer as soon as the machine says so. The put goes on until each replica has answered or the deadline has passed, because replicas
//! that have not answered by then get a hint. A replica that answers nothing at all gets its hint earlier ([`HINT_SILENT_AFTER`]).

mod effects;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::Coordinator;
use super::put_news::{News, PreparedPut, PutEnd, PutOrder, PutTerms, Rescued};
use super::turns::Turn;
use crate::machine::Machine;
use crate::node::host::request_loop::{Address, Driver, Wake};
use crate::node::host::tasks::spawn_boxed;
use crate::node::host::trace::Trace;
use crate::node::peers::refusals::Refusals;
use crate::node::store::open_puts::OpenPut;
use crate::quorum::consent::{self, Offer};
use crate::quorum::put::{self, Answer, Effect, Event};
use crate::quorum::recall::Memory;
use crate::replica::mint::{Mint, Minted};
use crate::replica::requests::WriteOutcome;
use crate::replica::sealed::SealedVersion;
use crate::ring::route::Route;
use crate::rpc::link::{NoAnswer, PeerLink};
use crate::rpc::messages::Reason;
use crate::storage::schema::StoredKey;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Cause, Failure};
use crate::types::ids::NodeId;
use crate::types::limits::HINT_SILENT_AFTER;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// Why a vote with [`Memory::Lost`] may not be enough, for the error of the put.
const LACKS_OLD_IDS: &str = "it has lost data or become a replica in the last ten minutes, so it can't tell whether the request id is new";

/// The latest version of a put.
struct Version {
    /// The encoded record.
    bytes: Bytes,
    /// The same record as offers bring it, unless a shard has made it.
    sealed: Option<SealedVersion>,
    outcome: WriteOutcome,
}

/// A part of the put was refused, because a node has a newer cluster map in which the partition has other owners.
struct NewerMap {
    /// The node that has the map. `None` if it is this one.
    knows: Option<NodeId>,
    round: u8,
    /// What the machine is told if the put can't follow that map.
    otherwise: Event,
}

/// What a put needs only until the client has its answer.
struct Unanswered {
    reply: oneshot::Sender<Result<PutEnd, Failure>>,
    _open: OpenPut,
    _turn: Option<Turn>,
}

/// One put in progress.
pub struct RunningPut {
    machine: put::Put,
    address: Address<PutOrder>,
    /// Events that the machine gets before any further news.
    events: SmallVec<[Event; 2]>,
    /// The offers that were made, with their receivers. An answer names its offer by the position here.
    offers: SmallVec<[(NodeId, Offer); 3]>,
    key: StoredKey,
    write: Mint,
    terms: PutTerms,
    /// The owners of the key, by the newest map that the put has followed.
    route: Route,
    /// The links over which offers are sent, each with the number of the connection that it had when the put began.
    links: SmallVec<[(NodeId, PeerLink, u64); 2]>,
    drawn: Option<Stamp>,
    rescued: Option<Box<Rescued>>,
    version: Option<Version>,
    unanswered: Option<Unanswered>,
    refusals: Refusals,
    trace: Trace,
    /// After this time the record must not be stored any more. Its key may have been deleted by then, and the
    /// tombstone purged.
    until: Mono,
    /// If this node is a fallback, it keeps its own copy as a hint for this home replica.
    stands_in_for: Option<NodeId>,
    is_storing: bool,
    /// The put follows the first of these if `is_following` is set.
    newer_maps: VecDeque<NewerMap>,
    is_following: bool,
    deadline: Option<Mono>,
    stand_in: Option<Mono>,
    patience: Option<Mono>,
    silence_check: Mono,
}

impl Coordinator {
    /// Runs a put until the client can be answered. The put goes on if this future is dropped.
    pub(super) async fn run_put(&self, put: PreparedPut) -> Result<PutEnd, Failure> {
        let (reply, answer) = oneshot::channel();
        // All puts of a key run in one loop, so its stamps leave the node in the order in which they were drawn.
        self.puts.begin_in(put.route.partition.0.into(), PutOrder { put, trace: Trace::current(), reply });
        // If the put is gone, because the node stops or by a fault, it is unknown what it has stored.
        answer.await.unwrap_or_else(|_| Err(Failure::early(Cause::TooFewAcks).in_doubt()))
    }
}

impl Driver for RunningPut {
    type Node = Coordinator;
    type Order = PutOrder;
    type Effect = Effect;

    fn new(node: &Arc<Coordinator>, order: PutOrder, address: Address<PutOrder>, now: Mono) -> RunningPut {
        let PreparedPut { mut plan, key, write, route, terms, drawn, turn, rescued } = order.put;
        let is_home = route.homes.contains(&node.me);
        assert_eq!(write.stands_in, !is_home, "a home replica stores a record, and a fallback only a hint");
        let mut links = SmallVec::new();
        if plan.makes_offers {
            for home in route.homes.iter().copied().filter(|home| *home != node.me) {
                let Some(link) = node.links.up(home) else { continue };
                if link.is_silent() {
                    plan.silent.push(home);
                }
                let connection = link.connection();
                links.push((home, link, connection));
            }
        }
        RunningPut {
            stands_in_for: if is_home { None } else { Some(plan.homes[0].0) },
            machine: put::Put::new(plan),
            address,
            events: SmallVec::new(),
            offers: SmallVec::new(),
            key,
            write,
            terms,
            route,
            links,
            drawn,
            rescued,
            version: None,
            unanswered: Some(Unanswered {
                reply: order.reply,
                _open: node.committer.open_puts.open(),
                _turn: turn,
            }),
            refusals: Refusals::default(),
            trace: order.trace,
            until: now + node.message_age,
            is_storing: false,
            newer_maps: VecDeque::new(),
            is_following: false,
            deadline: None,
            stand_in: None,
            patience: None,
            silence_check: now + HINT_SILENT_AFTER,
        }
    }

    fn wake(
        &mut self,
        node: &Arc<Coordinator>,
        now: Mono,
        why: Wake<News>,
        effects: &mut Vec<Effect>,
    ) -> Option<Mono> {
        match why {
            Wake::Begun => self.events.push(Event::Start),
            Wake::News(news) => self.read(node, now, news),
            Wake::Alarm => self.ring(node, now),
        }
        while let Some(event) = self.next_event(node) {
            self.machine.checked_step(now, event, effects);
            for effect in effects.drain(..) {
                if effect == Effect::Finished {
                    return None;
                }
                self.carry_out(node, now, effect);
            }
        }
        [self.deadline, self.stand_in, self.patience, Some(self.silence_check)].into_iter().flatten().min()
    }
}

impl RunningPut {
    fn next_event(&mut self, node: &Arc<Coordinator>) -> Option<Event> {
        if self.events.is_empty() { self.follow_newer_map(node) } else { Some(self.events.remove(0)) }
    }

    /// Turns news into events for the machine.
    fn read(&mut self, node: &Coordinator, now: Mono, news: News) {
        match news {
            News::Voted(number, answer) => {
                let (from, offer) = self.offers[number];
                self.trace.end(Stage::Replica(from), now, answer.is_ok());
                match answer {
                    Ok(answer) => self.voted(from, offer, answer),
                    Err(why) => self.refused(node, now, from, why, Event::Voted { from, offer, vote: None }),
                }
            }
            News::VotedHere(number, answer) => {
                let (_, offer) = self.offers[number];
                self.trace_own_disk(node, now, answer.is_ok());
                match answer {
                    Ok(answer) => self.voted(node.me, offer, answer),
                    Err(cause) => self.refused_here(cause),
                }
            }
            News::Answered { from, round, answer } => {
                self.trace.end(Stage::Replica(from), now, answer.is_ok());
                let answered = |answer| Event::Answered { from, round, answer };
                match answer {
                    Ok(_) => self.events.push(answered(Answer::Acked)),
                    Err(NoAnswer::Lost) => self.events.push(answered(Answer::Lost)),
                    Err(_) if round != self.machine.round() => {}
                    Err(why) => self.refused(node, now, from, why, answered(Answer::Refused)),
                }
            }
            News::Made(minted) => {
                self.keep(*minted);
                self.events.push(Event::Made);
            }
            News::Stored(result) => {
                self.is_storing = false;
                self.trace_own_disk(node, now, result.is_ok());
                match result {
                    Ok(minted) => {
                        if let Some(minted) = minted {
                            self.keep(*minted);
                        }
                        self.events.push(Event::Stored);
                    }
                    Err(cause) => self.refused_here(cause),
                }
            }
            News::Followed(route) => self.followed(node, route),
        }
    }

    fn voted(&mut self, from: NodeId, offer: Offer, answer: consent::Answer) {
        let consent::Answer::Vote(vote) = answer else { return self.events.push(Event::IdTaken) };
        if vote.memory == Memory::Lost {
            self.refusals.add(from, LACKS_OLD_IDS);
        }
        if let Some(rescued) = &mut self.rescued {
            rescued.rescue.voted(from, &vote);
        }
        self.events.push(Event::Voted { from, offer, vote: Some(vote) });
    }

    fn ring(&mut self, node: &Coordinator, now: Mono) {
        let is_due = |alarm: &mut Option<Mono>| alarm.take_if(|at| *at <= now).is_some();
        if is_due(&mut self.deadline) {
            self.events.push(Event::Deadline);
        }
        let is_impatient = is_due(&mut self.patience);
        if is_impatient || self.silence_check <= now {
            self.silence_check = now + HINT_SILENT_AFTER;
            let silent = self.route.homes.iter().copied().filter(|home| node.links.is_silent(*home));
            self.events.extend(silent.map(Event::Silent));
        }
        if is_impatient {
            self.events.push(Event::PatienceOver);
        }
        if is_due(&mut self.stand_in) {
            self.events.push(Event::StandInDue);
        }
    }

    /// Another node has not done its part. The machine gets `failed`, unless the put follows a newer map.
    fn refused(&mut self, node: &Coordinator, now: Mono, from: NodeId, why: NoAnswer, failed: Event) {
        if let NoAnswer::Refused(refusal) = why {
            self.refusals.add(from, &refusal.message);
            if refusal.reason == Reason::DiskFull {
                node.disks.refused_by(from, now);
            }
            if refusal.reason == Reason::OwnersChanged {
                let round = self.machine.round();
                return self.newer_maps.push_back(NewerMap { knows: Some(from), round, otherwise: failed });
            }
        }
        self.events.push(failed);
    }

    fn refused_here(&mut self, cause: Cause) {
        if !matches!(cause, Cause::OwnersChanged(_)) {
            return self.events.push(Event::StoreFailed(cause));
        }
        let newer =
            NewerMap { knows: None, round: self.machine.round(), otherwise: Event::StoreFailed(cause) };
        // This node has that map already, so it comes before those of other nodes.
        self.newer_maps.insert(usize::from(self.is_following), newer);
    }

    /// Begins to wait for the next newer map. If the put no longer needs it, returns what the machine is told instead.
    fn follow_newer_map(&mut self, node: &Arc<Coordinator>) -> Option<Event> {
        if self.is_storing || self.is_following {
            return None;
        }
        let newer = self.newer_maps.front()?;
        if self.unanswered.is_none() || newer.round != self.machine.round() {
            return self.newer_maps.pop_front().map(|newer| newer.otherwise);
        }
        self.is_following = true;
        let knows = newer.knows;
        let deadline = self.terms.deadline;
        let route = self.route.clone();
        let address = self.address.clone();
        let node = node.clone();
        spawn_boxed(async move {
            let newer = node.newer_route(&route, knows, deadline).await;
            address.send(News::Followed(newer.map(Box::new)));
        });
        None
    }

    fn followed(&mut self, node: &Coordinator, route: Option<Box<Route>>) {
        self.is_following = false;
        let newer = self.newer_maps.pop_front().expect("the put has waited for it");
        if self.unanswered.is_some()
            && let Some(route) = route
            && let Ok(plan) = node.put_plan(&route, &self.terms)
        {
            let is_home = route.homes.contains(&node.me);
            self.stands_in_for = if is_home { None } else { route.homes.first().copied() };
            self.write.stands_in = !is_home;
            self.route = *route;
            return self.events.push(Event::MapChanged(Box::new(plan)));
        }
        self.events.push(newer.otherwise);
    }

    fn keep(&mut self, minted: Minted) {
        assert!(
            minted.stamp >= self.write.above,
            "the new version would lose against the one that it replaces"
        );
        let outcome = WriteOutcome { fingerprint: None, stamp: minted.stamp, dot: minted.dot };
        self.version = Some(Version { bytes: minted.record, sealed: None, outcome });
    }

    fn trace_own_disk(&self, node: &Coordinator, now: Mono, is_answered: bool) {
        self.trace.with(|timeline| {
            // The job's group has just ended. The job was in the queue until a slow sync began, or else until its group began.
            if !timeline.reached_disk(node.committer.slow_sync_began()) {
                timeline.reached_disk(now.minus(node.committer.last_group_took()));
            }
            timeline.end(Stage::Disk, now, is_answered);
        });
    }
}
