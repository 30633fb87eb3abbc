//! What can happen in the model: every step that can follow a state.

use std::collections::BTreeSet;
use std::rc::Rc;

use quoral::ring::transition::assignment::{Assignment, Phase};
use quoral::ring::transition::conditions::{Report, may_join, may_retire};
use quoral::ring::transition::partition_copy::Event;
use quoral::ring::transition::stake::Refusal;
use quoral::types::ids::MapVersion;

use super::setup::{Canary, Pace, Setup};
use super::world::{Flaw, Flying, Hint, NOTHING, OLD, TOMBSTONE, Todo, World, index};

/// A step. Numbers are nodes and map versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Start,
    Commit,
    Join,
    Retire,
    Back,
    Abort,
    Nothing,
    Learn { node: u16, version: usize },
    Put { at: u16 },
    Get { at: u16, first: u16 },
    Run(Todo),
    GiveUp,
    Written { node: u16 },
    SourceAnswers { to: u16 },
    AnswerArrives { to: u16, value: u8 },
    HandOn { node: u16 },
    HintArrives { node: u16, value: u8 },
    TimePasses,
    Settles,
    Purge { version: usize },
    SeemsDown { node: u16 },
    SeemsUp { node: u16 },
    LosesDisk { node: u16, version: usize },
}

/// All states that can follow this one, and the steps that lead there.
pub fn next(world: &World, setup: &Setup) -> Vec<(Action, World)> {
    let mut all = Vec::new();
    let mut push = |action: Action, change: &dyn Fn(&mut World)| {
        let mut changed = world.clone();
        change(&mut changed);
        if setup.pace == Pace::AtOnce {
            compare_all(&mut changed, setup);
        }
        if changed != *world {
            all.push((action, changed));
        }
    };
    for (action, assignment, lists) in decisions(world, setup) {
        push(action, &|world| {
            world.maps.push(Rc::new(assignment.clone()));
            world.lists.push(lists);
            world.backs += u8::from(action == Action::Back);
            let version = world.maps.len();
            let awake = (0..setup.nodes).filter(|node| !setup.sleepers.contains(node));
            awake.for_each(|node| world.learn(setup, node, version));
        });
    }
    for node in 0..setup.nodes {
        let state = &world.nodes[usize::from(node)];
        for version in state.map + 1..=world.maps.len() {
            push(Action::Learn { node, version }, &|world| world.learn(setup, node, version));
        }
        if world.request.is_none() && world.puts < setup.puts && world.can_put(setup, node) {
            push(Action::Put { at: node }, &|world| world.begin_put(setup, node));
        }
        if world.request.is_none() && world.gets < setup.gets {
            for first in 0..setup.nodes {
                push(Action::Get { at: node, first }, &|world| {
                    world.gets += 1;
                    world.begin_get(setup, node, first);
                });
            }
        }
        if state.queued {
            push(Action::Written { node }, &|world| world.write_queued(node));
        }
        if state.asks.is_some() {
            push(Action::SourceAnswers { to: node }, &|world| ask_source(world, setup, node));
        }
        if state.leaves {
            push(Action::HandOn { node }, &|world| hand_on(world, setup, node));
        }
        for hint in &world.hints {
            let value = hint.value;
            if is_deliverable(world, setup, *hint, node) && state.value < value {
                push(Action::HintArrives { node, value }, &|world| world.node(node).value = value);
            }
        }
        if world.suspicions < setup.suspicions {
            let is_down = world.down.contains(&node);
            let action = if is_down { Action::SeemsUp { node } } else { Action::SeemsDown { node } };
            push(action, &|world| suspect(world, node, is_down));
        }
        if world.losses < setup.losses {
            for version in 1..=world.maps.len() {
                push(Action::LosesDisk { node, version }, &|world| world.lose_disk(setup, node, version));
            }
        }
    }
    for answer in &world.flying {
        let action = Action::AnswerArrives { to: answer.to, value: answer.value };
        push(action, &|world| arrive(world, setup, *answer));
    }
    if let Some(request) = &world.request {
        push(Action::GiveUp, &|world| world.request = None);
        for todo in &request.todo {
            push(Action::Run(*todo), &|world| world.run(setup, *todo));
        }
    }
    if let Some(node) = world.settling
        && world.request.is_none()
    {
        push(Action::Settles, &|world| {
            world.settling = None;
            world.feed(node, Event::Alarm);
        });
    }
    let has_delivered = |hint: &Hint| {
        let owners = world.newest().serving().into_iter().filter(|node| is_meant(setup, *hint, *node));
        owners.into_iter().all(|node| world.nodes[usize::from(node)].value >= hint.value)
    };
    let may_pass = if setup.sloppy { world.hints.iter().all(has_delivered) } else { setup.deletes };
    if may_pass && world.request.is_none() && world.old < world.puts {
        push(Action::TimePasses, &|world| {
            world.old = world.puts;
            world.hints.clear();
            end_messages(world);
        });
    }
    if setup.deletes && world.old >= TOMBSTONE {
        for version in 1..=world.maps.len() {
            push(Action::Purge { version }, &|world| purge(world, setup, version));
        }
    }
    all
}

/// The maps that can be decided next.
fn decisions(world: &World, setup: &Setup) -> Vec<(Action, Assignment, (usize, usize))> {
    let version = MapVersion(world.maps.len() as u64 + 1);
    let newest = world.newest();
    let (owners, next) = world.lists[world.lists.len() - 1];
    let quorum = [setup.quorum(next)];
    let report = |node: u16| {
        let copy = &world.nodes[usize::from(node)].copy;
        let is_up = !world.down.contains(&node);
        Report { is_up, is_refilled: false, filled_since: copy.filled_since(), synced_in: copy.synced_in() }
    };
    let mut all = Vec::new();
    let mut add = |action, assignment: Option<Assignment>, lists| {
        all.extend(assignment.map(|assignment| (action, assignment, lists)));
    };
    if world.losses > 0 && world.lists.windows(2).filter(|pair| pair[0] == pair[1]).count() < 2 {
        // A node that lost its disk asks for a map that changes nothing.
        add(Action::Nothing, Some(newest.clone()), (owners, next));
    }
    match &newest.phase {
        Phase::Steady => {
            // After an abort the same change may begin again.
            let target = next + 1;
            if let Some(nodes) = setup.owners.get(target) {
                add(Action::Commit, newest.commit(nodes, version), (owners, target));
            }
        }
        Phase::Copying(_) => {
            if may_join(newest, &quorum, report) || setup.canary == Canary::JoinsEarly {
                add(Action::Join, newest.join(version), (owners, next));
            }
            if world.backs < setup.backs {
                add(Action::Abort, newest.abort(), (owners, next));
            }
        }
        Phase::Joint(_) => {
            if may_retire(newest, &quorum, report) || setup.canary == Canary::RetiresEarly {
                add(Action::Retire, newest.retire(version), (next, next));
            }
            if world.backs < setup.backs {
                add(Action::Back, newest.back(version), (owners, next));
            }
        }
    }
    all
}

/// Whether a hint is for this node, if it is an owner.
fn is_meant(setup: &Setup, hint: Hint, node: u16) -> bool {
    setup.canary != Canary::HintsForOneNode || hint.missed_by.is_none_or(|home| home == node)
}

/// Whether a node gets this hint. Whoever keeps it sends it with the epoch of the newest map.
fn is_deliverable(world: &World, setup: &Setup, hint: Hint, node: u16) -> bool {
    is_meant(setup, hint, node)
        && world.nodes[usize::from(node)].copy.check_write(world.newest().epoch).is_ok()
}

fn suspect(world: &mut World, node: u16, is_down: bool) {
    world.suspicions += 1;
    if is_down {
        world.down.remove(&node);
    } else {
        world.down.insert(node);
    }
    for other in 0..world.nodes.len() as u16 {
        world.feed(other, Event::Up(world.up()));
        let asked = world.nodes[usize::from(other)].asks;
        if let Some(ticket) = asked.filter(|ticket| index(ticket.source.node) == node) {
            world.node(other).asks = None;
            world.feed(other, Event::Failed(ticket));
        }
    }
}

/// Lets all nodes compare that can.
fn compare_all(world: &mut World, setup: &Setup) {
    while world.nodes.iter().any(|node| node.asks.is_some()) {
        let before = world.clone();
        for node in 0..setup.nodes {
            ask_source(world, setup, node);
        }
        if *world == before {
            return;
        }
    }
}

/// The source of a comparison reads its copy and sends it.
fn ask_source(world: &mut World, setup: &Setup, to: u16) {
    let asker = &world.nodes[usize::from(to)];
    let (Some(ticket), map) = (asker.asks, asker.map) else { return };
    let from = index(ticket.source.node);
    let check = |world: &World| {
        let source = &world.nodes[usize::from(from)];
        let since = world.map(source.map).since(to);
        source.copy.check_source(ticket, since)
    };
    let mut checked = check(world);
    if checked == Err(Refusal::IsBehind) {
        world.learn(setup, from, map);
        checked = check(world);
    }
    match checked {
        Ok(is_complete) => {
            let value = world.nodes[usize::from(from)].value;
            world.node(to).asks = None;
            let answer = Flying { to, ticket, is_complete, value };
            match setup.pace {
                Pace::Slow => drop(world.flying.insert(answer)),
                Pace::OneStep | Pace::AtOnce => arrive(world, setup, answer),
            }
        }
        Err(Refusal::AskerIsBehind) => world.learn(setup, to, world.nodes[usize::from(from)].map),
        // The source is not ready. The peer request stays open.
        Err(_) => {}
    }
}

fn arrive(world: &mut World, setup: &Setup, answer: Flying) {
    world.flying.remove(&answer);
    let Flying { to, ticket, is_complete, value } = answer;
    let accepts = world.nodes[usize::from(to)].copy.accepts(ticket);
    if accepts || setup.canary == Canary::LateAnswers {
        let state = world.node(to);
        state.value = state.value.max(value);
    }
    world.feed(to, Event::Compared(ticket, is_complete));
}

/// A node hands on its young version, and deletes its copy.
fn hand_on(world: &mut World, setup: &Setup, node: u16) {
    let value = world.nodes[usize::from(node)].value;
    let is_young = value > world.old || setup.canary == Canary::OldHandedOn;
    if value != NOTHING && is_young && setup.canary != Canary::NothingHandedOn {
        world.hints.insert(Hint { missed_by: None, value });
    }
    world.node(node).leaves = false;
    world.feed(node, Event::HandedOn);
}

/// The longest time passes that a message can take, so older ones are not accepted any more. But a machine may have
/// been suspended, so that its message looks young. Then only the map shows that the message is old.
fn end_messages(world: &mut World) {
    let waiting: Vec<Flying> = world.flying.iter().copied().collect();
    for Flying { to, ticket, .. } in waiting {
        if world.nodes[usize::from(to)].copy.accepts(ticket) {
            world.flying.retain(|answer| answer.ticket != ticket || answer.to != to);
            world.feed(to, Event::Failed(ticket));
            world.feed(to, Event::Alarm);
        }
    }
}

/// All nodes that this map names hold the tombstone, and delete it.
fn purge(world: &mut World, setup: &Setup, version: usize) {
    let assignment = world.map(version).clone();
    let nodes: BTreeSet<u16> = match setup.canary {
        Canary::CopyingNotAsked => assignment.owners.iter().map(|owner| owner.node).collect(),
        _ => assignment.nodes().collect(),
    };
    let agrees = |node: &u16| {
        let state = &world.nodes[usize::from(*node)];
        state.value == TOMBSTONE && state.copy.check_purge(assignment.last_added()).is_ok()
    };
    if nodes.iter().all(agrees) {
        // Between the first confirmation and the purge, all earlier messages end.
        end_messages(world);
        nodes.into_iter().for_each(|node| world.node(node).value = NOTHING);
        world.purged = true;
        // The delete may have failed for its client, but now it has taken effect.
        world.floor = world.floor.max(TOMBSTONE);
    }
}

/// What is wrong in this state, if anything is.
pub fn flaw(world: &World, setup: &Setup) -> Option<Flaw> {
    if world.flaw.is_some() {
        return world.flaw;
    }
    let is_kept = world.nodes.iter().any(|node| node.value >= world.floor)
        || world.hints.iter().any(|hint| hint.value >= world.floor);
    if !is_kept && !world.purged {
        return Some(Flaw::Lost);
    }
    if world.has_sloppy_hints() {
        return None;
    }
    let retry = |version: usize| {
        let epoch = world.map(version).epoch;
        let coordinators = (0..setup.nodes).filter(|me| world.check(setup, *me, epoch, false).is_ok());
        coordinators.into_iter().any(|me| world.retry_counts_as_new(setup, me, version))
    };
    if setup.retries && (world.was_seen || world.floor == OLD) && (1..=world.maps.len()).any(retry) {
        return Some(Flaw::AppliedAgain);
    }
    let worst = (1..=world.maps.len()).filter_map(|version| world.worst_get(setup, version));
    worst.filter_map(|found| world.judge(found, world.floor)).next()
}
