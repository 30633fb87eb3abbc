//! Turns the verdicts about requests and dead nodes into actions. `src/node/service/automatic.rs` drives it.
//!
//! It works in *rounds*. A round begins with [`Event::Look`], and ends with [`Effect::Pause`]. In between,
//! the last effect of each step asks for the next event. Each node keeps the times that the rules need.
//!
//! Rules:
//! 1. **A round makes at most one edit,** because a verdict holds only for the map that was judged.
//! 2. **Each node first sees to its own requests.** It withdraws the leave of an earlier process, and asks
//!    for its zone. Only the node that leads does more.
//! 3. **A dead node comes before the requests.** But the retry of a failed hook comes last, because it could
//!    be due in each round.
//! 4. **The hook rests for ten seconds after each run.**
//! 5. **A proposal in doubt is decided at once,** by its proposer, also when that no longer leads. Otherwise
//!    the voters would keep it, and make it at the next edit of the map, perhaps days later.
//!
//! Caveat: nothing is stored, so a restart forgets a proposal in doubt.

use std::sync::Arc;
use std::time::Duration;

use super::dead::{self, Action, Step};
use super::{Facts, Judge, Verdict};
use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::plans::Cure;
use crate::ring::transition::requests::leave_of;
use crate::ring::transition::staging::{ClusterEdit, OwnEdit};
use crate::types::ids::{MapVersion, NodeId};
use crate::types::time::Mono;

/// The pause between two rounds.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// The facts come from all members, so a large cluster pauses for this long for each of them.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(200);
/// The time of rule 4.
const HOOK_AGAIN: Duration = Duration::from_secs(10);

/// What the configuration says.
#[derive(Debug, Clone)]
pub struct Settings {
    pub me: NodeId,
    /// The zone in which this node runs, if it knows that.
    pub zone: Option<String>,
    pub gathers_for: Duration,
    /// `None` if the node leaves dead nodes alone.
    pub dead_after: Option<Duration>,
    pub has_hook: bool,
}

/// What a node knows without asking the others.
#[derive(Debug, Clone)]
pub struct Look {
    pub map: Arc<ClusterMap>,
    pub leads: bool,
    pub misses_a_node: bool,
    /// It becomes the number of a commit.
    pub random: u64,
}

/// What has become of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The map is as the edit wants it.
    Made,
    Refused,
    /// The edit may still become the map that follows this one.
    InDoubt(MapVersion),
}

#[derive(Debug)]
pub enum Event {
    Look(Look),
    Facts(Box<Facts>),
    Proposed(Outcome),
    /// The error says why the hook has failed.
    HookEnded(Result<(), String>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdicts {
    pub requests: Verdict,
    pub dead: dead::Verdict,
}

impl Verdicts {
    const IDLE: Verdicts = Verdicts { requests: Verdict::Idle, dead: dead::Verdict::Idle };
}

/// The time until the next round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Pause {
    pub lasts: Duration,
    pub ends_at_new_map: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Set the metrics.
    Show(Verdicts),
    /// Write to the audit log that this edit may be made later.
    NoteDoubt(ClusterEdit),
    /// Log a failure of the hook that differs from the last one.
    NoteHookFailure { name: String, problem: String },
    /// Ask all members about the round's map, and answer with [`Event::Facts`].
    GatherFacts,
    /// Answer with [`Event::Proposed`].
    Propose { edit: ClusterEdit, if_version: Option<MapVersion> },
    /// Answer with [`Event::HookEnded`].
    RunHook { node: NodeId, name: String, is_retry: bool },
    /// Wait, and answer with [`Event::Look`].
    Pause(Pause),
}

/// The event that must come next.
#[derive(Debug, Clone, Default)]
enum Awaited {
    #[default]
    Look,
    Facts(Look),
    Outcome(ClusterEdit),
    Hook(NodeId, String),
}

#[derive(Debug, Clone)]
pub struct Autopilot {
    me: NodeId,
    zone: Option<String>,
    requests: Judge,
    dead: Option<dead::Judge>,
    /// An earlier process has asked to leave, and was stopped too soon. If that is still wanted, it is asked
    /// for again.
    has_old_leave: bool,
    hook_rests_until: Mono,
    /// Why the hook has failed on this node, while it is still due.
    hook_failure: Option<String>,
    /// An edit of this map has failed, and may still be decided.
    undecided: Option<MapVersion>,
    awaited: Awaited,
    pause: Pause,
}

impl Autopilot {
    /// `map` is the one with which the node starts.
    pub fn new(settings: Settings, map: &ClusterMap) -> Autopilot {
        let Settings { me, zone, gathers_for, dead_after, has_hook } = settings;
        Autopilot {
            me,
            zone,
            requests: Judge::new(gathers_for),
            dead: dead_after.map(|after| dead::Judge::new(after, has_hook)),
            has_old_leave: map.plans.is_request(&leave_of(me)),
            hook_rests_until: Mono(0),
            hook_failure: None,
            undecided: None,
            awaited: Awaited::Look,
            pause: Pause::default(),
        }
    }

    /// `None` if a verdict needs the facts. This may be called at any time, as may the next three methods.
    pub fn by_map(&mut self, now: Mono, map: &ClusterMap, misses_a_node: bool) -> Option<Verdicts> {
        let requests = self.requests.by_map(now, map);
        let dead = match &mut self.dead {
            Some(judge) => judge.by_map(now, map, misses_a_node)?,
            None => dead::Verdict::Idle,
        };
        Some(Verdicts { requests: requests?, dead })
    }

    pub fn by_facts(&mut self, now: Mono, map: &ClusterMap, misses_a_node: bool, facts: &Facts) -> Verdicts {
        let requests = self.requests.by_map(now, map);
        let requests = requests.unwrap_or_else(|| self.requests.by_facts(now, map, facts));
        let dead = self.dead.as_mut().map_or(dead::Verdict::Idle, |judge| {
            judge.by_map(now, map, misses_a_node).unwrap_or_else(|| judge.by_facts(map, facts))
        });
        Verdicts { requests, dead }
    }

    /// What the nodes have last done about a dead node, and for how much longer that counts.
    pub fn rest(&self, now: Mono) -> Option<(Cure, Duration)> {
        self.dead.as_ref()?.rest(now)
    }

    pub fn hook_failure(&self) -> Option<&str> {
        self.hook_failure.as_deref()
    }

    fn look(&mut self, now: Mono, look: Look, effects: &mut Vec<Effect>) {
        let map = &look.map;
        let verdicts = self.by_map(now, map, look.misses_a_node);
        let own_edit = if self.has_old_leave {
            Some(ClusterEdit::Withdraw(leave_of(self.me)))
        } else {
            self.zone.as_ref().and_then(|zone| map.edit_for_zone(self.me, zone))
        };
        let members = u32::try_from(map.layout.members.len()).unwrap_or(u32::MAX);
        self.pause = Pause {
            lasts: if verdicts.is_some() { LOOK_AGAIN } else { LOOK_AGAIN.max(PAUSE_PER_MEMBER * members) },
            ends_at_new_map: own_edit.is_none() && verdicts == Some(Verdicts::IDLE),
        };
        if let Some(edit) = own_edit {
            self.propose(edit, None, effects);
        } else if !look.leads {
            self.act(now, &look, Verdicts::IDLE, effects);
        } else if let Some(verdicts) = verdicts {
            self.act(now, &look, verdicts, effects);
        } else {
            effects.push(Effect::GatherFacts);
            self.awaited = Awaited::Facts(look);
        }
    }

    /// Rules 1 and 3 to 5.
    fn act(&mut self, now: Mono, look: &Look, verdicts: Verdicts, effects: &mut Vec<Effect>) {
        effects.push(Effect::Show(verdicts.clone()));
        let (version, id) = (look.map.version, look.random.max(1));
        let mut hook = None;
        let for_dead = match verdicts.dead {
            dead::Verdict::Takes(Action { step, node, name, after: Duration::ZERO }) => match step {
                Step::Refill => {
                    hook = Some((node, name));
                    None
                }
                Step::Remove(along) => Some(OwnEdit::Remove(node, id, along)),
                Step::Abort => Some(OwnEdit::Abort),
            },
            dead::Verdict::HasRested => Some(OwnEdit::Rested),
            dead::Verdict::Idle | dead::Verdict::Waits(_) | dead::Verdict::Takes(_) => None,
        };
        if hook.is_none() {
            self.hook_failure = None;
        }
        if now < self.hook_rests_until {
            hook = None;
        }
        let is_retry = self.hook_failure.is_some();
        let for_requests = match verdicts.requests {
            _ if hook.is_some() && !is_retry => None,
            Verdict::Held(Duration::ZERO) => Some(ClusterEdit::Hold(Duration::ZERO)),
            Verdict::Forgets(request) => Some(ClusterEdit::Withdraw(request)),
            Verdict::Commits => Some(ClusterEdit::Own(OwnEdit::Commit(id))),
            Verdict::Idle | Verdict::Gathers(_) | Verdict::Held(_) | Verdict::Waits(_) => None,
        };
        if let Some(edit) = for_dead.map(ClusterEdit::Own).or(for_requests) {
            self.propose(edit, Some(version), effects);
        } else if self.undecided == Some(version) && !canary::is_on(Canary::VoteLeftOpen) {
            self.propose(ClusterEdit::Own(OwnEdit::Nothing), Some(version), effects);
        } else if let Some((node, name)) = hook {
            effects.push(Effect::RunHook { node, name: name.clone(), is_retry });
            self.awaited = Awaited::Hook(node, name);
        }
    }

    fn propose(&mut self, edit: ClusterEdit, if_version: Option<MapVersion>, effects: &mut Vec<Effect>) {
        effects.push(Effect::Propose { edit: edit.clone(), if_version });
        self.awaited = Awaited::Outcome(edit);
    }

    fn proposed(&mut self, edit: ClusterEdit, outcome: Outcome, effects: &mut Vec<Effect>) {
        match outcome {
            // No other edit is proposed while there is an old leave.
            Outcome::Made => self.has_old_leave = false,
            Outcome::Refused => {}
            Outcome::InDoubt(version) => {
                if self.undecided.replace(version) != Some(version) {
                    effects.push(Effect::NoteDoubt(edit));
                }
            }
        }
    }

    fn hook_failed(&mut self, name: String, problem: String, effects: &mut Vec<Effect>) {
        if self.hook_failure.replace(problem.clone()).as_ref() != Some(&problem) {
            effects.push(Effect::NoteHookFailure { name, problem });
        }
    }
}

impl Machine for Autopilot {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match (std::mem::take(&mut self.awaited), event) {
            (Awaited::Look, Event::Look(look)) => self.look(now, look, effects),
            (Awaited::Facts(look), Event::Facts(facts)) => {
                let verdicts = self.by_facts(now, &look.map, look.misses_a_node, &facts);
                self.act(now, &look, verdicts, effects);
            }
            (Awaited::Outcome(edit), Event::Proposed(outcome)) => self.proposed(edit, outcome, effects),
            (Awaited::Hook(node, name), Event::HookEnded(result)) => {
                self.hook_rests_until = now + HOOK_AGAIN;
                if let Err(problem) = result {
                    self.hook_failed(name, problem, effects);
                } else {
                    self.hook_failure = None;
                    // The success is a fact, so it is recorded even if the map has changed meanwhile.
                    self.propose(ClusterEdit::Own(OwnEdit::Refilled(node, name)), None, effects);
                }
            }
            (awaited, event) => panic!("the driver has answered {awaited:?} with {event:?}"),
        }
        if matches!(self.awaited, Awaited::Look) {
            effects.push(Effect::Pause(self.pause));
        }
    }

    fn check_invariants(&self) {
        let is_judging = matches!(self.awaited, Awaited::Facts(_) | Awaited::Hook(..));
        assert!(!(self.has_old_leave && is_judging), "rule 2: the old leave is withdrawn first");
    }
}
