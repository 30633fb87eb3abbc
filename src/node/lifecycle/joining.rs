//! Waits at the start until the other nodes have accepted this one. After that it watches whether they reach
//! it.
//!
//! `src/ring/joining.rs` decides when the node may serve. The code here gives it the answers of the other
//! nodes, and reports the result to clients, to health checks and in the log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::error::StartError;
use super::founding;
use super::own_address::{OwnPlace, connected};
use crate::node::admission::Serving;
use crate::node::cluster::maps::Maps;
use crate::node::peers::links::{Contact, Links, Neighbour};
use crate::ring::joining::{self, Answer, JoiningStep, STAND_BY};
use crate::ring::layout::ClusterMap;
use crate::rpc::messages::hello::HelloRefusal;
use crate::types::ids::NodeId;

/// How often the answers are judged while none of them changes. Some decisions depend on the time.
const TICK: Duration = Duration::from_millis(250);
/// If no other node has reached this one for so long, it reports that it is not ready, and logs an error.
/// Connections end and begin again, and the first ones take a moment. A starting node also waits at most this long
/// for all other nodes to connect. Then one connection is enough, because the fault may be at the missing nodes.
const OUT_OF_REACH: Duration = Duration::from_secs(5);
/// How often the own address is looked up while no other node reaches this one.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// The reason why a node is not ready just after it has begun to take requests.
pub const NOT_KNOWN: &str = "it is not known yet whether the other nodes reach this one";

/// Finds out whether this node may serve, and whether the others reach it.
pub struct Joining {
    /// The other nodes.
    pub links: Arc<Links>,
    /// The cluster map, and whether the disk was lost.
    pub maps: Arc<Maps>,
    /// Whether the node takes requests.
    pub serving: watch::Sender<Serving>,
    /// Why the node is not ready although it takes requests: no other node reaches it, or that is not known
    /// yet.
    pub unreached: watch::Sender<Option<String>>,
}

fn answer_of(contact: &Contact) -> Answer {
    match contact {
        Contact::Trying => Answer::Pending,
        Contact::Accepted => Answer::Taken,
        Contact::Unreachable(_) => Answer::Silent,
        Contact::Refused(HelloRefusal { is_final: false, .. }) => Answer::Refused,
        Contact::Refused(HelloRefusal { is_final: true, .. }) => Answer::RefusedForGood,
    }
}

/// The answers of all `others` to the node `me`.
fn answers(map: &ClusterMap, me: NodeId, others: &[Neighbour]) -> Vec<Answer> {
    let own_change =
        map.plans.change.as_ref().filter(|change| change.added.contains(&me) && !change.is_aborted);
    let leaves = |other: &Neighbour| own_change.is_some_and(|change| change.leaving.contains_key(&other.id));
    let is_one_staying = !others.iter().all(leaves);
    let answer = |other: &Neighbour| match answer_of(&other.contact) {
        Answer::Silent if leaves(other) && is_one_staying => Answer::Departed,
        answer => answer,
    };
    others.iter().map(answer).collect()
}

/// The refusal because of which this node must stop. A final refusal is more important than others.
fn refusal_of(others: &[Neighbour]) -> Option<StartError> {
    let refusals = others.iter().filter_map(|other| match &other.contact {
        Contact::Refused(refusal) => Some((other.id, refusal)),
        _ => None,
    });
    let (by, refusal) = refusals.max_by_key(|(_, refusal)| (refusal.is_final, refusal.is_retired))?;
    if refusal.is_retired {
        return Some(StartError::Retired(format!("refused by node {by}: {}", refusal.reason)));
    }
    Some(StartError::Refused { by, reason: refusal.reason.clone(), is_older_copy: refusal.is_older_copy })
}

/// The demand of a peer that this node begins a new incarnation of its data, if there is one.
pub fn outlived(links: &Links) -> Option<StartError> {
    let incarnation = links.incarnation();
    links.neighbours().into_iter().find_map(|other| match other.contact {
        // If a new incarnation has begun since this answer, the demand is fulfilled.
        Contact::Refused(HelloRefusal { reason, renew_above: Some(above), .. }) => {
            let is_answered = incarnation.is_new && incarnation.number > above;
            (!is_answered).then_some(StartError::Outlived { by: other.id, reason, above })
        }
        _ => None,
    })
}

/// The nodes that have not accepted this one. The text has their names, addresses and reasons.
fn missing(others: &[Neighbour]) -> (BTreeSet<NodeId>, String) {
    let missing = || others.iter().filter(|other| other.contact != Contact::Accepted);
    let places: Vec<String> = missing().map(|other| format!("{} at {}", other.name, other.place())).collect();
    (missing().map(|other| other.id).collect(), places.join(", "))
}

impl Joining {
    /// Returns when this node may serve. Fails if the others refuse it. `has_served` says whether its data
    /// directory has served before.
    pub async fn run(&self, has_served: bool) -> Result<(), StartError> {
        let began = Instant::now();
        let mut joining = joining::Joining::new(has_served);
        let mut logged = BTreeSet::new();
        let mut has_warned_of_seeking = false;
        let mut contacts = self.links.contacts();
        let mut maps = self.maps.watch();
        loop {
            contacts.borrow_and_update();
            // The map is read before its members, so that the answers are never those for an older map.
            let map = maps.borrow_and_update().clone();
            let waited = began.elapsed();
            let others = self.links.neighbours();
            let answers = answers(&map, self.maps.me, &others);
            let (missing, waits_for) = missing(&others);
            if let Some(outlived) = outlived(&self.links) {
                return Err(outlived);
            }
            let is_not_new = self.maps.refill.is_filling() || self.links.founder().has_survivor();
            let verdict = match joining.judge(waited, is_not_new, &answers) {
                JoiningStep::Serve if !has_served && self.lacks_voters(&map, &others) => JoiningStep::Wait,
                verdict => verdict,
            };
            match verdict {
                JoiningStep::Serve => {
                    match founding::step(&self.maps, &self.links, &map, has_served, waited).await? {
                        None => return Ok(()),
                        Some(what) => {
                            let seeks = self.links.founder().seeks();
                            if seeks && waited >= STAND_BY && !has_warned_of_seeking {
                                tracing::warn!("this node takes no requests yet: it waits for {what}");
                                has_warned_of_seeking = true;
                            }
                            let is_stuck = self.links.founder().stands_by(is_not_new, waited);
                            self.tell_founding(format!("it waits for {what}"), is_stuck);
                        }
                    }
                }
                JoiningStep::GiveUp => {
                    if let Some(refusal) = refusal_of(&others) {
                        return Err(refusal);
                    }
                }
                JoiningStep::Wait => self.tell(Serving::Starting(format!("it waits for {waits_for}"))),
                JoiningStep::StandBy => {
                    let why = format!(
                        "its data directory is new, so it serves when more than half of the other nodes have \
                         accepted it; it waits for {waits_for}"
                    );
                    self.tell(Serving::StandBy(why));
                }
            }
            // This is logged when the missing nodes change. Their reasons change too often for that.
            if waited >= STAND_BY && missing != logged {
                let calls_itself_ready = verdict == JoiningStep::StandBy;
                tracing::warn!(
                    %waits_for,
                    calls_itself_ready,
                    "this node takes no requests yet: start the other nodes"
                );
                logged = missing;
            }
            tokio::select! {
                biased;
                _ = contacts.changed() => {}
                _ = maps.changed() => {}
                () = sleep(TICK) => {}
            }
        }
    }

    fn lacks_voters(&self, map: &ClusterMap, others: &[Neighbour]) -> bool {
        let is_voter = |node: NodeId| map.voters().any(|voter| voter == node);
        let voters = others.iter().filter(|other| is_voter(other.id));
        let answers: Vec<Answer> = voters.map(|other| answer_of(&other.contact)).collect();
        self.maps.refill.is_filling() && is_voter(self.maps.me) && !joining::has_heard_voters(&answers)
    }

    /// A node that stands by goes on doing so, unless it founds no cluster. It would otherwise be ready, not ready and ready within
    /// a moment.
    fn tell_founding(&self, why: String, is_stuck: bool) {
        let stood_by = matches!(*self.serving.borrow(), Serving::StandBy(_));
        let stands_by = is_stuck || (stood_by && !self.links.founder().seeks());
        self.tell(if stands_by { Serving::StandBy(why) } else { Serving::Starting(why) });
    }

    fn tell(&self, now: Serving) {
        let problem = if matches!(now, Serving::StandBy(_)) { None } else { Some(NOT_KNOWN.into()) };
        self.serving.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
        self.unreached.send_replace(problem);
    }

    /// Watches whether the other nodes reach this one, for as long as the node takes requests.
    pub async fn watch(self, place: Arc<OwnPlace>) {
        let mut serving = self.serving.subscribe();
        if serving.wait_for(|serving| *serving == Serving::Ready).await.is_err() {
            return;
        }
        let mut callers = self.links.callers();
        let mut contacts = self.links.contacts();
        // A node that stood by has reported already that it is ready. So it gets some time before it reports
        // the opposite.
        let mut was_reached = self.unreached.borrow().is_none();
        let mut since = Instant::now();
        let mut first_reached = None;
        let mut is_logged = false;
        while *serving.borrow_and_update() == Serving::Ready {
            let callers_now = callers.borrow_and_update().clone();
            contacts.borrow_and_update();
            let others = self.links.neighbours();
            let problem = place.problem(&others, &callers_now).await;
            if problem.is_none() {
                since = Instant::now();
                was_reached |= !joining::awaits_callers(&connected(&others, &callers_now))
                    || first_reached.get_or_insert(since).elapsed() >= OUT_OF_REACH;
                if std::mem::take(&mut is_logged) {
                    tracing::info!("the other nodes reach this one");
                }
            }
            let has_lasted = since.elapsed() >= OUT_OF_REACH;
            if let Some(problem) = &problem
                && has_lasted
                && !is_logged
            {
                tracing::error!(problem, "this node is not ready");
                is_logged = true;
            }
            if problem.is_none() || !was_reached || has_lasted {
                self.unreached.send_replace(problem.or_else(|| (!was_reached).then(|| NOT_KNOWN.into())));
            }
            tokio::select! {
                biased;
                _ = serving.changed() => {}
                _ = callers.changed() => {}
                _ = contacts.changed() => {}
                () = sleep(LOOK_AGAIN) => {}
            }
        }
    }
}
