//! A model that tries every order of events while the tombstone of one key with three replicas is purged. At
//! any time two replicas may exchange records, the leader may die and start again, messages may be late, and
//! a client may write a new value. Old copies of the deleted value are on their way until the grace period is
//! over. A replica that still has the value may send it to a reader at any time. A fallback may keep a hint with
//! the deleted value for as long as it likes, and deliver it at any time.
//!
//! In the model a record is a number, and a merge keeps the greater one: nothing, the old value, its
//! tombstone, a new value. At the start two of the three replicas have acknowledged the tombstone.

use std::collections::{BTreeSet, VecDeque};

use super::{Effect, Event, Reap};
use crate::machine::Machine as _;
use crate::types::ids::NodeId;
use crate::types::time::Mono;

const NOTHING: u8 = 0;
const OLD: u8 = 1;
const TOMBSTONE: u8 = 2;
const NEW: u8 = 3;

/// A bug that is planted, to prove that the model finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Canary {
    None,
    /// One of the home replicas is never asked whether it has the tombstone (known failure F01).
    OneIsNotAsked,
    /// Old messages arrive after the grace period (known failure F04).
    LateMessages,
    /// A replica deletes its record when it is asked to, even if the record has changed.
    BlindPurge,
    /// A record is purged at the first confirmation, without waiting for late messages.
    PurgedAtOnce,
    /// A value that was read before all replicas had confirmed the tombstone arrives, even after the longest
    /// time that a message can take.
    LateCopies,
    /// A replica accepts an old hint although it has purged records since the hint was written.
    HintAfterPurge,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    replicas: [u8; 3],
    leader: Option<Reap>,
    /// The effects that are still to be carried out. The flag says whether they come from the current leader
    /// (true) or from an earlier one.
    effects: BTreeSet<(bool, Effect)>,
    /// The answers that are on their way to the current leader.
    events: BTreeSet<Event>,
    begun: bool,
    deaths_left: u8,
    /// How many copies of the old value are still on their way.
    old_left: u8,
    /// How many writes of the new value may still happen.
    new_left: u8,
    /// How many reads of the old value may still happen.
    reads_left: u8,
    /// The replicas to which a copy of the old value from such a read is on its way.
    read: BTreeSet<usize>,
    /// The replica for which a fallback keeps a hint with the old value.
    hint_for: Option<usize>,
    /// Whether that replica has purged a record since the hint was written.
    purged: bool,
    /// Whether the leader remembers that all replicas have confirmed the tombstone.
    confirmed: bool,
    /// Whether the confirmation is old enough for a purge.
    ripe: bool,
}

/// The leader dies and forgets everything.
fn die(world: &mut World) {
    world.deaths_left -= 1;
    world.confirmed = false;
    world.ripe = false;
    end(world);
}

/// Ends a leader. Its messages may still arrive, but the answers to them are lost.
fn end(world: &mut World) {
    world.leader = None;
    world.events.clear();
    let sent = world.effects.iter().filter(|(_, effect)| !matches!(effect, Effect::Ask(_)));
    world.effects = sent.map(|(_, effect)| (false, effect.clone())).collect();
}

fn step(world: &mut World, event: Event) {
    let Some(leader) = &mut world.leader else { return };
    let mut effects = Vec::new();
    leader.step(Mono(0), event, &mut effects);
    leader.check_invariants();
    for effect in effects {
        match effect {
            Effect::Finish { confirmed, .. } => {
                end(world);
                if !confirmed.is_empty() {
                    world.confirmed = true;
                    world.ripe = false;
                }
            }
            effect => drop(world.effects.insert((true, effect))),
        }
    }
}

fn carry_out(world: &mut World, canary: Canary, lives: bool, effect: &Effect) {
    let (purge, event) = match effect {
        Effect::Ask(node) => {
            let holds = world.replicas[at(*node)] == TOMBSTONE;
            (None, Event::Holds(*node, holds.then_some(0).into_iter().collect()))
        }
        Effect::Push(node, _) => {
            let held = &mut world.replicas[at(*node)];
            *held = TOMBSTONE.max(*held);
            (None, Event::Taken(*node))
        }
        Effect::Purge(node, _) => (Some(at(*node)), Event::Purged(*node)),
        Effect::PurgeOwn(_) => (Some(0), Event::PurgedOwn(1)),
        Effect::Finish { .. } => return,
    };
    if let Some(at) = purge
        && (world.replicas[at] == TOMBSTONE || canary == Canary::BlindPurge)
    {
        world.replicas[at] = NOTHING;
        world.purged |= world.hint_for == Some(at);
    }
    if lives {
        world.events.insert(event);
    }
}

fn at(node: NodeId) -> usize {
    usize::try_from(node.0).expect("small")
}

/// All states that can follow this one.
fn next(world: &World, canary: Canary) -> Vec<World> {
    let mut all = Vec::new();
    let mut push = |change: &dyn Fn(&mut World)| {
        let mut changed = world.clone();
        change(&mut changed);
        if changed != *world {
            all.push(changed);
        }
    };
    for (i, j) in [(0, 1), (0, 2), (1, 2)] {
        push(&|world| {
            let merged = world.replicas[i].max(world.replicas[j]);
            (world.replicas[i], world.replicas[j]) = (merged, merged);
        });
    }
    if world.leader.is_none() && world.replicas[0] == TOMBSTONE {
        push(&|world| {
            let others = if canary == Canary::OneIsNotAsked { 1..2 } else { 1..3 };
            let is_ripe = world.ripe || canary == Canary::PurgedAtOnce;
            world.leader = Some(Reap::new(1, is_ripe.then_some(0).into_iter().collect(), others.map(NodeId)));
            world.begun = true;
            step(world, Event::Start);
        });
    }
    for (lives, effect) in &world.effects {
        push(&|world| {
            world.effects.remove(&(*lives, effect.clone()));
            carry_out(world, canary, *lives, effect);
        });
        // The leader's message may also get lost. Then the leader gets no answer.
        if let (true, Effect::Ask(node) | Effect::Push(node, _) | Effect::Purge(node, _)) = (*lives, effect) {
            push(&|world| {
                world.effects.remove(&(true, effect.clone()));
                world.events.insert(Event::Failed(*node));
            });
        }
    }
    for event in &world.events {
        push(&|world| {
            world.events.remove(event);
            step(world, event.clone());
        });
    }
    if world.leader.is_some() && world.deaths_left > 0 {
        push(&die);
    }
    if world.confirmed && !world.ripe {
        // The confirmation gets old enough for a purge. That is after the longest time that a message can
        // take.
        push(&|world| {
            world.ripe = true;
            if canary != Canary::LateCopies {
                world.read.clear();
            }
        });
    }
    for to in 0..3 {
        if world.reads_left > 0 && (0..3).any(|from| from != to && world.replicas[from] == OLD) {
            push(&|world| {
                world.reads_left -= 1;
                world.read.insert(to);
            });
        }
        if world.read.contains(&to) {
            push(&|world| {
                world.read.remove(&to);
                world.replicas[to] = OLD.max(world.replicas[to]);
            });
        }
    }
    if let Some(target) = world.hint_for
        && (!world.purged || canary == Canary::HintAfterPurge)
    {
        push(&|world| {
            world.hint_for = None;
            world.purged = false;
            world.replicas[target] = OLD.max(world.replicas[target]);
        });
    }
    for replica in 0..3 {
        if world.old_left > 0 && (!world.begun || canary == Canary::LateMessages) {
            push(&|world| {
                world.old_left -= 1;
                world.replicas[replica] = OLD.max(world.replicas[replica]);
            });
        }
        if world.new_left > 0 {
            push(&|world| {
                world.new_left -= 1;
                world.replicas[replica] = NEW.max(world.replicas[replica]);
            });
        }
    }
    all
}

/// What is wrong in this state, if anything is.
fn problem(world: &World, new: u8) -> Option<&'static str> {
    let most = world.replicas.iter().copied().max();
    if most == Some(OLD) {
        return Some("the deleted value is back");
    }
    // If a replica has stored the new value, no purge may remove it.
    let has_new = world.replicas.contains(&NEW);
    if new > 0 && world.new_left == 0 && !has_new {
        return Some("the new value is gone");
    }
    None
}

/// How often each of these events can happen in a run of the model.
#[derive(Debug, Clone, Copy)]
struct Budget {
    /// Old copies of the deleted value that arrive, and deaths of the leader.
    old: u8,
    /// Writes of a new value.
    new: u8,
    /// Reads of the old value.
    reads: u8,
    /// Whether there is a hint with the old value.
    has_hint: bool,
}

fn explore(canary: Canary, budget: Budget) -> Result<usize, Box<(&'static str, World)>> {
    let Budget { old, new, reads, has_hint } = budget;
    let targets = if has_hint { vec![Some(0), Some(1), Some(2)] } else { vec![None] };
    let mut seen = BTreeSet::new();
    let mut queue = VecDeque::new();
    for third in [NOTHING, OLD, TOMBSTONE] {
        // It makes no difference which of the two other replicas is which, so only one order is tried.
        for lacking in [0, 2] {
            let mut replicas = [TOMBSTONE; 3];
            replicas[lacking] = third;
            queue.extend(targets.iter().map(|&hint_for| World {
                replicas,
                leader: None,
                effects: BTreeSet::new(),
                events: BTreeSet::new(),
                begun: false,
                deaths_left: old.max(u8::from(has_hint)),
                old_left: old,
                new_left: new,
                reads_left: reads,
                read: BTreeSet::new(),
                hint_for,
                purged: false,
                // What the leader remembers may be out of date. The model includes this case, because it is
                // the more difficult one.
                confirmed: reads == 0,
                ripe: reads == 0,
            }));
        }
    }
    while let Some(world) = queue.pop_front() {
        if !seen.insert(world.clone()) {
            continue;
        }
        if let Some(problem) = problem(&world, new) {
            return Err(Box::new((problem, world)));
        }
        assert!(seen.len() < 1_000_000, "too many states");
        queue.extend(next(&world, canary));
    }
    Ok(seen.len())
}

// Old copies, a new write, reads and hints are tried one after the other, because together they have too many
// states.
const OLD_COPY: Budget = Budget { old: 1, new: 0, reads: 0, has_hint: false };
const NEW_WRITE: Budget = Budget { old: 0, new: 1, reads: 0, has_hint: false };
const ONE_READ: Budget = Budget { old: 0, new: 0, reads: 1, has_hint: false };
const ONE_HINT: Budget = Budget { old: 0, new: 0, reads: 0, has_hint: true };

#[test]
#[ignore = "long: ./check full runs it"]
fn f01_nothing_that_can_happen_brings_a_deleted_value_back() {
    let holds_in = |world: Budget| {
        let states = explore(Canary::None, world);
        let states = states.unwrap_or_else(|wrong| panic!("{}: {:#?}", wrong.0, wrong.1));
        println!("{states} states");
        assert!(states > 1_000, "only {states} states");
    };
    // Each takes long, so they run at the same time. A panic of one of them ends the test.
    std::thread::scope(|scope| {
        for world in [OLD_COPY, NEW_WRITE, ONE_READ, ONE_HINT] {
            scope.spawn(move || holds_in(world));
        }
    });
}

#[test]
fn each_rule_is_needed() {
    for (canary, world, expected) in [
        (Canary::OneIsNotAsked, OLD_COPY, "the deleted value is back"),
        (Canary::LateMessages, OLD_COPY, "the deleted value is back"),
        (Canary::BlindPurge, NEW_WRITE, "the new value is gone"),
        (Canary::PurgedAtOnce, ONE_READ, "the deleted value is back"),
        (Canary::LateCopies, ONE_READ, "the deleted value is back"),
        (Canary::HintAfterPurge, ONE_HINT, "the deleted value is back"),
    ] {
        let (problem, _) = *explore(canary, world).expect_err("the bug is found");
        assert_eq!(problem, expected, "{canary:?}");
    }
}
