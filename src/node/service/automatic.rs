//! Drives the autopilot (`src/ring/automatic/autopilot.rs`), if `cluster.automatic` is set.
//!
//! Only the node that [leads](Maps::leads) asks the others for the facts in its rounds. The others do that
//! only when an operator wants to see the verdicts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::changes::describe_edit;
use super::clients::NodeService;
use crate::machine::Machine;
use crate::net::transport::BoxFuture;
use crate::node::cluster::decrees::EditFailure;
use crate::node::cluster::maps::Maps;
use crate::node::config::ClusterConfig;
use crate::node::host::env::Env;
use crate::node::host::hook;
use crate::node::peers::links::Links;
use crate::report::automatic::to_text;
use crate::ring::automatic::autopilot::{Autopilot, Effect, Event, Look, Outcome, Pause, Settings, Verdicts};
use crate::ring::automatic::wait::Rule;
use crate::ring::automatic::{Facts, Verdict, dead};
use crate::ring::layout::ClusterMap;
use crate::ring::transition::staging::ClusterEdit;
use crate::rpc::messages::hello::Release;
use crate::rpc::messages::status::Standing;
use crate::telemetry::metrics::Metrics;
use crate::types::ids::MapVersion;

const HOOK_WITHIN: Duration = Duration::from_secs(60);

/// The machine that the task and the calls of operators share. `None` unless `cluster.automatic` is set.
pub fn autopilot(config: &ClusterConfig, maps: &Maps) -> Option<Arc<Mutex<Autopilot>>> {
    let settings = Settings {
        me: maps.me,
        zone: config.zone().map(str::to_owned),
        gathers_for: config.gathers_for(),
        dead_after: config.dead_after(),
        has_hook: !config.refill_hook.is_empty(),
    };
    config.automatic.then(|| Arc::new(Mutex::new(Autopilot::new(settings, &maps.current()))))
}

/// Tells the autopilot how the other members are.
trait Observer: Send + Sync {
    fn misses_a_node(&self) -> bool;

    /// Asks all members.
    fn facts<'a>(&'a self, map: &'a ClusterMap) -> BoxFuture<'a, Facts>;

    /// Edits the map. A commit asks the members whether keyspaces can grow with it.
    fn edit<'a>(
        &'a self,
        edit: &'a ClusterEdit,
        if_version: Option<MapVersion>,
    ) -> BoxFuture<'a, Result<Arc<ClusterMap>, EditFailure>>;
}

impl Observer for NodeService {
    fn misses_a_node(&self) -> bool {
        !self.standing.absences.lock().is_empty()
    }

    fn facts<'a>(&'a self, map: &'a ClusterMap) -> BoxFuture<'a, Facts> {
        Box::pin(self.gather_facts(map))
    }

    fn edit<'a>(
        &'a self,
        edit: &'a ClusterEdit,
        if_version: Option<MapVersion>,
    ) -> BoxFuture<'a, Result<Arc<ClusterMap>, EditFailure>> {
        Box::pin(self.edit_nodes(edit, if_version))
    }
}

impl NodeService {
    async fn gather_facts(&self, map: &ClusterMap) -> Facts {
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

    /// What the nodes will do by themselves, for people. Empty if they will do nothing.
    pub(super) async fn automatic_text(&self) -> String {
        let map = self.maps.current();
        // A node that has left is told nothing any more.
        let (Some(autopilot), Some(_)) = (&self.autopilot, map.member(self.me())) else {
            return String::new();
        };
        let now = || self.coordinator.clock.mono();
        let misses_a_node = self.misses_a_node();
        let by_map = autopilot.lock().by_map(now(), &map, misses_a_node);
        let verdicts = match by_map {
            Some(verdicts) => verdicts,
            None => {
                let facts = self.gather_facts(&map).await;
                autopilot.lock().by_facts(now(), &map, misses_a_node, &facts)
            }
        };
        let autopilot = autopilot.lock();
        to_text(&verdicts, autopilot.rest(now()), autopilot.hook_failure())
    }
}

/// What the task `automatic` needs.
pub struct AutopilotParts {
    autopilot: Arc<Mutex<Autopilot>>,
    observer: Arc<dyn Observer>,
    maps: Arc<Maps>,
    links: Arc<Links>,
    metrics: Arc<Metrics>,
    env: Env,
    /// The refill hook, with its arguments.
    hook: Vec<String>,
}

impl AutopilotParts {
    /// `None` unless `cluster.automatic` is set.
    pub fn of(node: &Arc<NodeService>, config: &ClusterConfig) -> Option<AutopilotParts> {
        Some(AutopilotParts {
            autopilot: node.autopilot.clone()?,
            observer: node.clone(),
            maps: node.maps.clone(),
            links: node.coordinator.links.clone(),
            metrics: node.coordinator.metrics.clone(),
            env: node.env.clone(),
            hook: config.refill_hook.clone(),
        })
    }

    /// Like each task of a node, it never returns.
    pub async fn run(self, mut admitted: watch::Receiver<bool>) {
        if admitted.wait_for(|admitted| *admitted).await.is_err() {
            return std::future::pending().await;
        }
        if let Some(program) = self.hook.first().filter(|program| hook::is_missing(program)) {
            tracing::warn!(program, "cluster.refill_hook names no file, so it will fail when a node is dead");
        }
        let mut maps = self.maps.watch();
        loop {
            let map = maps.borrow_and_update().clone();
            let pause = self.round(&map).await;
            if pause.ends_at_new_map {
                let _ = tokio::time::timeout(pause.lasts, maps.changed()).await;
            } else {
                tokio::time::sleep(pause.lasts).await;
            }
        }
    }

    async fn round(&self, map: &Arc<ClusterMap>) -> Pause {
        let mut effects = self.step(Event::Look(Look {
            map: map.clone(),
            leads: self.maps.leads(&self.links),
            misses_a_node: self.observer.misses_a_node(),
            random: self.env.random(),
        }));
        loop {
            match effects.pop_front().expect("the last effect of a step asks for an event, or for a pause") {
                Effect::Show(verdicts) => self.show(&verdicts),
                Effect::NoteDoubt(edit) => {
                    self.audit(format!("proposed, and may be made later: {}", describe_edit(map, &edit)));
                }
                Effect::NoteHookFailure { name, problem } => {
                    tracing::warn!(
                        node = name,
                        problem,
                        "the refill hook has not brought a dead node back yet"
                    );
                }
                Effect::GatherFacts => {
                    let facts = self.observer.facts(map).await;
                    effects = self.step(Event::Facts(Box::new(facts)));
                }
                Effect::Propose { edit, if_version } => {
                    let outcome = self.propose(map, &edit, if_version).await;
                    effects = self.step(Event::Proposed(outcome));
                }
                Effect::RunHook { node, name, is_retry } => {
                    if !is_retry {
                        self.audit(format!("the refill hook is started for {name}"));
                    }
                    let variables = [("DEAD_NODE", &*name), ("DEAD_NODE_ID", &node.to_string())];
                    let result = hook::run(&self.hook, &variables, HOOK_WITHIN).await;
                    effects = self.step(Event::HookEnded(result));
                }
                Effect::Pause(pause) => return pause,
            }
        }
    }

    fn step(&self, event: Event) -> VecDeque<Effect> {
        let mut effects = Vec::new();
        self.autopilot.lock().checked_step(self.links.now(), event, &mut effects);
        effects.into()
    }

    fn audit(&self, what: String) {
        self.env.audit.by_node("change nodes", Some(what));
    }

    async fn propose(&self, map: &ClusterMap, edit: &ClusterEdit, if_version: Option<MapVersion>) -> Outcome {
        let what = describe_edit(map, edit);
        match self.observer.edit(edit, if_version).await {
            Ok(edited) if edited.version == map.version => Outcome::Made,
            Ok(_) => {
                tracing::info!(edit = what, "the nodes have changed the cluster map by themselves");
                self.audit(what);
                Outcome::Made
            }
            Err(failure) => {
                tracing::info!(
                    edit = what,
                    ?failure,
                    "an automatic change of the cluster map is tried again"
                );
                match failure {
                    EditFailure::Refused(_) => Outcome::Refused,
                    // The proposal may have been for a newer map than `map`, as after the upkeep of histories.
                    EditFailure::Failed(_) => Outcome::InDoubt(self.maps.current().version),
                }
            }
        }
    }

    fn show(&self, Verdicts { requests, dead }: &Verdicts) {
        let metrics = &self.metrics;
        let waits = |rule: Rule| metrics.automatic_waits.get_or_create(&[("rule", rule.name())]).set(1);
        let plans = |action, after: Duration| {
            let seconds = i64::try_from(after.as_secs()).unwrap_or(i64::MAX);
            metrics.automatic_due.get_or_create(&[("action", action)]).set(seconds)
        };
        metrics.automatic_waits.clear();
        metrics.automatic_due.clear();
        match requests {
            Verdict::Held(_) => drop(waits(Rule::Person)),
            Verdict::Waits(wait) => drop(waits(wait.rule)),
            Verdict::Gathers(left) => drop(plans("commit", *left)),
            Verdict::Idle | Verdict::Forgets(_) | Verdict::Commits => {}
        }
        match dead {
            dead::Verdict::Waits(wait) => drop(waits(wait.rule)),
            dead::Verdict::Takes(action) => drop(plans(action.step.name(), action.after)),
            dead::Verdict::Idle | dead::Verdict::HasRested => {}
        }
    }
}
