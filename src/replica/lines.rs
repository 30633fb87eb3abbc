//! Chooses the next dot of a line, so that contexts stay small beside a sibling that lives long.
//!
//! A context stores a series of dots as one counter, up to the first dot that it lacks. It lists each later dot. So behind a live sibling,
//! the past of what has been replaced would grow with every write. Therefore a line has several *lanes*, each with its own actor and counter.
//! A new dot goes into the first lane that has few such single dots. When the old sibling has gone, its lane closes up and is used again.
//! Nearly all keys only ever use lane 0, whose actor epoch is that of the line.
//!
//! Invariant: no dot is issued twice. The local mark counts the dots of all lanes. A line is continued only if the greatest known counters
//! of its lanes add up to exactly that number, because only then the last dot of each lane is known.

use std::collections::BTreeMap;

use super::stored::Line;
use crate::types::ids::{ActorEpoch, NodeId};
use crate::version::dvv::{Actor, Context, Dot};

/// The highest byte of an actor epoch is its lane. This is part of a stored format.
const LANE_SHIFT: u32 = u64::BITS - u8::BITS;

/// The actor epoch of the line to which a lane belongs.
pub fn line_of(lane: ActorEpoch) -> ActorEpoch {
    ActorEpoch(lane.0 & ((1 << LANE_SHIFT) - 1))
}

/// The next dot of the line of a local mark. `None` if the node must begin a new line.
///
/// `known` has all dots of the record and of the client's context, and `replaced` those that have been replaced. A lane is passed over if
/// `replaced` has `single_dots_max` single dots of it.
pub fn next_dot(
    node: NodeId,
    line: Line,
    known: &Context,
    replaced: &Context,
    single_dots_max: usize,
) -> Option<Dot> {
    let is_own = |actor: &Actor| {
        (actor.node, actor.incarnation, line_of(actor.epoch)) == (node, line.incarnation, line.epoch)
    };
    // Single dots are above the vector and in ascending order, so the greatest counter of each lane comes last.
    let mut tops = BTreeMap::new();
    tops.extend(known.vector().iter().map(|(actor, top)| (*actor, *top)));
    tops.extend(known.dots().iter().map(|dot| (dot.actor, dot.counter)));
    tops.retain(|actor, _| is_own(actor));
    if tops.values().copied().map(u128::from).sum::<u128>() != u128::from(line.counter) {
        return None;
    }
    let actor_of = |lane: u8| Actor {
        node,
        incarnation: line.incarnation,
        epoch: ActorEpoch(line.epoch.0 | u64::from(lane) << LANE_SHIFT),
    };
    let single_dots = |actor: Actor| {
        replaced.dots().range(Dot { actor, counter: 0 }..=Dot { actor, counter: u64::MAX }).count()
    };
    let actor = (0..=u8::MAX).map(actor_of).find(|actor| single_dots(*actor) < single_dots_max)?;
    Some(Dot { actor, counter: tops.get(&actor).map_or(1, |top| top + 1) })
}
