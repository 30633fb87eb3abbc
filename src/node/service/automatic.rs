//! Carries out what `src/ring/automatic.rs` and `src/ring/automatic/dead.rs` decide, if `cluster.automatic` is set. It also makes this
//! node's own requests.
//!
//! Each node keeps the times that the rules need, but only the one that [leads](crate::node::cluster::maps::Maps::leads) acts.
//! The others ask for the facts only when an operator wants to see the verdicts.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::changes::describe_edit;
use super::clients::NodeService;
use super::judges::Judges;
use crate::node::config::ClusterConfig;
use crate::node::host::hook;
use crate::report::automatic::to_text;
use crate::ring::automatic::dead::{self, Action, Step};
use crate::ring::automatic::{Facts, Rule, Verdict};
use crate::ring::layout::ClusterMap;
use crate::ring::transition::requests::leave_of;
use crate::ring::transition::staging::{ClusterEdit, OwnEdit};
use crate::rpc::messages::hello::Release;
use crate::rpc::messages::status::Standing;
use crate::types::ids::{MapVersion, NodeId};
use crate::types::time::Mono;

/// How often the judges are asked.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// The facts come from all members, so a large cluster pauses for this long for each of them.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(200);
const HOOK_WITHIN: Duration = Duration::from_secs(60);
/// The pause after a hook has failed.
const HOOK_AGAIN: Duration = Duration::from_secs(10);

impl NodeService {
    async fn facts(&self, map: &ClusterMap) -> Facts {
        let ((observed, standing), silent) = tokio::join!(self.observe_all(map), self.probe_newcomers(map));
        let members = || map.layout.members.iter().map(|member| member.id);
        let release_of = |node| match node == self.me() {
            true => Some(Release::own().name),
            false => self.coordinator.links.release(node).map(|release| release.name),
        };
        let may_keep =
            |node: &_| observed.hints.only_copies_on(*node) > 0 || observed.hints.silent.contains(node);
        let is_damaged = |of: &Standing| {
            !of.damaged.is_empty() || of.damage.as_ref().is_some_and(|damage| damage.unreadable)
        };
        Facts {
            keepers: members().filter(may_keep).collect(),
            releases: members().filter_map(|node| Some((node, release_of(node)?))).collect(),
            damaged: members().filter(|node| standing.nodes.get(node).is_some_and(is_damaged)).collect(),
            linked: standing.nodes.values().flat_map(|of| &of.linked).copied().collect(),
            testimonies: standing
                .nodes
                .iter()
                .filter_map(|(node, of)| Some((*node, of.testimony?)))
                .collect(),
            working: observed.working,
            disks: observed.disks,
            silent,
        }
    }

    /// A verdict is `None` if it needs the facts.
    fn verdicts_by_map(&self, judges: &Judges, map: &ClusterMap) -> (Option<Verdict>, Option<dead::Verdict>) {
        let now = self.coordinator.clock.mono();
        let misses_a_node = !self.standing.absences.lock().is_empty();
        let dead = match &judges.dead {
            Some(judge) => judge.lock().by_map(now, map, misses_a_node),
            None => Some(dead::Verdict::Idle),
        };
        (judges.requests.lock().by_map(now, map), dead)
    }

    async fn verdicts(&self, judges: &Judges, map: &ClusterMap) -> (Verdict, dead::Verdict) {
        let (requests, dead) = match self.verdicts_by_map(judges, map) {
            (Some(requests), Some(dead)) => return (requests, dead),
            open => open,
        };
        let facts = self.facts(map).await;
        let now = self.coordinator.clock.mono();
        let dead = dead.or_else(|| Some(judges.dead.as_ref()?.lock().by_facts(map, &facts)));
        let requests = requests.unwrap_or_else(|| judges.requests.lock().by_facts(now, map, &facts));
        (requests, dead.unwrap_or(dead::Verdict::Idle))
    }

    /// What the nodes will do by themselves, for people. Empty if they will do nothing.
    pub(super) async fn automatic_text(&self) -> String {
        let map = self.maps.current();
        // A node that has left is told nothing any more.
        let (Some(judges), Some(_)) = (&self.judges, map.member(self.me())) else { return String::new() };
        let (requests, dead) = self.verdicts(judges, &map).await;
        let rest = judges.dead.as_ref().and_then(|judge| judge.lock().rest(self.coordinator.clock.mono()));
        to_text(&requests, &dead, rest, judges.hook_failure.lock().as_deref())
    }

    /// Returns whether the map is as the edit wants it. A verdict holds only for the `map` that was judged.
    async fn edit_by_itself(&self, map: &ClusterMap, edit: ClusterEdit) -> bool {
        let is_verdict = match &edit {
            ClusterEdit::Own(own) => !matches!(own, OwnEdit::Refilled(..)),
            other => matches!(other, ClusterEdit::Hold(_)),
        };
        let if_version = is_verdict.then_some(map.version);
        let what = describe_edit(map, &edit);
        match self.maps.edit_cluster(&self.coordinator.links, &edit, if_version).await {
            Ok(edited) if edited.version == map.version => {}
            Ok(_) => {
                tracing::info!(edit = what, "the nodes have changed the cluster map by themselves");
                self.env.audit.by_node("change nodes", Some(what));
            }
            Err(failure) => {
                tracing::info!(
                    edit = what,
                    ?failure,
                    "an automatic change of the cluster map is tried again"
                );
                return false;
            }
        }
        true
    }
}

/// The task that acts.
struct Actor<'a> {
    node: &'a NodeService,
    judges: &'a Judges,
    hook: &'a [String],
    hook_rests_until: Mono,
    /// An edit of this map has failed, and may still be decided.
    undecided: Option<MapVersion>,
}

impl Actor<'_> {
    /// Makes at most one edit, because each verdict holds only for this map. A dead node comes first.
    async fn act(&mut self, map: &ClusterMap) {
        let (requests, dead) = self.node.verdicts(self.judges, map).await;
        self.show(&requests, &dead);
        let id = self.node.env.random().max(1);
        let for_dead = match dead {
            dead::Verdict::Takes(Action { step, node, name, after: Duration::ZERO }) => match step {
                Step::Refill if self.node.coordinator.clock.mono() < self.hook_rests_until => None,
                // The hook may take so long that the other verdict is out of date afterwards.
                Step::Refill => return self.run_hook(map, node, name).await,
                Step::Remove => Some(OwnEdit::Remove(node, id)),
                Step::Abort => Some(OwnEdit::Abort),
            },
            other => {
                self.judges.hook_failure.lock().take();
                (other == dead::Verdict::HasRested).then_some(OwnEdit::Rested)
            }
        };
        let for_requests = match requests {
            Verdict::Held(Duration::ZERO) => Some(ClusterEdit::Hold(Duration::ZERO)),
            Verdict::Forgets(request) => Some(ClusterEdit::Withdraw(request)),
            Verdict::Commits => Some(ClusterEdit::Own(OwnEdit::Commit(id))),
            Verdict::Idle | Verdict::Gathers(_) | Verdict::Held(_) | Verdict::Waits(..) => None,
        };
        match for_dead.map(ClusterEdit::Own).or(for_requests) {
            Some(edit) => self.propose(map, edit).await,
            None => self.end_vote(map).await,
        }
    }

    async fn propose(&mut self, map: &ClusterMap, edit: ClusterEdit) {
        let what = describe_edit(map, &edit);
        if !self.node.edit_by_itself(map, edit).await
            && self.undecided.replace(map.version) != Some(map.version)
        {
            self.node
                .env
                .audit
                .by_node("change nodes", Some(format!("proposed, and may be made later: {what}")));
        }
    }

    /// The node that has proposed an edit does this also when it no longer leads, because no other knows of it.
    async fn end_vote(&self, map: &ClusterMap) {
        if self.undecided == Some(map.version) {
            self.node.edit_by_itself(map, ClusterEdit::Own(OwnEdit::Nothing)).await;
        }
    }

    /// A failure is logged only if it differs from the last one.
    async fn run_hook(&mut self, map: &ClusterMap, dead: NodeId, name: String) {
        if self.judges.hook_failure.lock().is_none() {
            self.node
                .env
                .audit
                .by_node("change nodes", Some(format!("the refill hook is started for {name}")));
        }
        let variables = [("DEAD_NODE", &*name), ("DEAD_NODE_ID", &dead.to_string())];
        let failure = hook::run(self.hook, &variables, HOOK_WITHIN).await.err();
        self.hook_rests_until = self.node.coordinator.clock.mono() + HOOK_AGAIN;
        let earlier = std::mem::replace(&mut *self.judges.hook_failure.lock(), failure.clone());
        let Some(problem) = failure else {
            self.node.edit_by_itself(map, ClusterEdit::Own(OwnEdit::Refilled(dead, name))).await;
            return;
        };
        if earlier.as_ref() != Some(&problem) {
            tracing::warn!(node = name, problem, "the refill hook has not brought a dead node back yet");
        }
    }

    fn show(&self, requests: &Verdict, dead: &dead::Verdict) {
        let metrics = &self.node.coordinator.metrics;
        let waits = |rule: Rule| metrics.automatic_waits.get_or_create(&[("rule", rule.name())]).set(1);
        let plans = |action, after: Duration| {
            let seconds = i64::try_from(after.as_secs()).unwrap_or(i64::MAX);
            metrics.automatic_due.get_or_create(&[("action", action)]).set(seconds)
        };
        metrics.automatic_waits.clear();
        metrics.automatic_due.clear();
        match requests {
            Verdict::Held(_) => drop(waits(Rule::Person)),
            Verdict::Waits(rule, _) => drop(waits(*rule)),
            Verdict::Gathers(left) => drop(plans("commit", *left)),
            Verdict::Idle | Verdict::Forgets(_) | Verdict::Commits => {}
        }
        match dead {
            dead::Verdict::Waits(rule, _) => drop(waits(*rule)),
            dead::Verdict::Takes(action) => drop(plans(action.step.name(), action.after)),
            dead::Verdict::Idle | dead::Verdict::HasRested => {}
        }
    }
}

/// Like each task of a node, it never returns.
pub async fn run(node: Arc<NodeService>, config: ClusterConfig, mut admitted: watch::Receiver<bool>) {
    let me = node.coordinator.me;
    let mut maps = node.maps.watch();
    // An earlier process has asked to leave, and was stopped too soon. If that is still wanted, it is asked for again.
    let mut has_old_leave = maps.borrow().plans.is_request(&leave_of(me));
    let (Some(judges), true) = (&node.judges, admitted.wait_for(|admitted| *admitted).await.is_ok()) else {
        return std::future::pending().await;
    };
    if let Some(program) = config.refill_hook.first().filter(|program| hook::is_missing(program)) {
        tracing::warn!(program, "cluster.refill_hook names no file, so it will fail when a node is dead");
    }
    let mut actor =
        Actor { node: &node, judges, hook: &config.refill_hook, hook_rests_until: Mono(0), undecided: None };
    loop {
        let map = maps.borrow_and_update().clone();
        let for_zone = config.zone().and_then(|zone| map.edit_for_zone(me, zone));
        let verdicts = node.verdicts_by_map(judges, &map);
        let has_own_edit = has_old_leave || for_zone.is_some();
        if has_old_leave {
            has_old_leave = !node.edit_by_itself(&map, ClusterEdit::Withdraw(leave_of(me))).await;
        } else if let Some(edit) = for_zone {
            node.edit_by_itself(&map, edit).await;
        } else if node.maps.leads(&node.coordinator.links) {
            actor.act(&map).await;
        } else {
            actor.show(&Verdict::Idle, &dead::Verdict::Idle);
            judges.hook_failure.lock().take();
            actor.end_vote(&map).await;
        }
        let members = u32::try_from(map.layout.members.len()).unwrap_or(u32::MAX);
        match verdicts {
            (Some(Verdict::Idle), Some(dead::Verdict::Idle)) if !has_own_edit => {
                let _ = tokio::time::timeout(LOOK_AGAIN, maps.changed()).await;
            }
            (Some(_), Some(_)) => tokio::time::sleep(LOOK_AGAIN).await,
            _ => tokio::time::sleep(LOOK_AGAIN.max(PAUSE_PER_MEMBER * members)).await,
        }
    }
}
