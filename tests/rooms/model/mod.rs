//! Small exhaustive models of records: they try every order of events, up to a small number of steps.
//!
//! Why they exist in addition to property tests: the known cases of lost writes in other databases
//! (riak_kv#679 and its `fb2` case) need seven or eight steps in one exact order. Random steps seldom produce
//! that. Here every order is tried. Records, contexts and clocks are the real ones; replicas, clients and
//! messages belong to the model.
//!
//! Each model has canaries: the same search without one of the rules must find the fault that the rule
//! prevents.

mod cas;
mod dating;
pub mod dead;
mod disks;
mod fallbacks;
mod feed;
mod filers;
mod founding;
mod lease;
mod lost;
mod owners;
mod quota;
mod register;
mod repeats;
mod replay;
mod shared;
mod siblings;
mod sites;
mod transaction;
mod whole;

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};

use quoral::effort::effort;

/// A state of a model. Only its hash is remembered. Among a million states, the chance that two have the same
/// 64-bit hash is one in 30 million. One of them would then not be examined.
pub trait World: Clone + Hash {
    /// What can go wrong.
    type Flaw;
    /// Every state that can follow after one step.
    fn next(&self) -> Vec<Self>;
    /// The fault of this state, if it has one.
    fn flaw(&self) -> Option<Self::Flaw>;
}

/// What a model begins with.
pub trait Start: Copy + Debug {
    /// The states of the model.
    type World: World<Flaw: Debug + PartialEq>;
    /// The first state.
    fn start(self) -> Self::World;
}

/// For a search that takes seconds. `cargo test` leaves its last step, which has most of the states, to `./check full`.
fn assert_sound_deep(setup: impl Start, depth: usize, at_least: usize) {
    assert_sound(setup, effort(depth - 1, depth), effort(at_least / 10, at_least));
}

/// The search finds no fault, and has examined at least this many states.
fn assert_sound(setup: impl Start, depth: usize, at_least: usize) {
    let found = search(setup.start(), depth);
    println!("{} states to depth {depth} of {setup:?}", found.states);
    assert_eq!(found.flaw, None, "{setup:?}");
    assert!(found.states >= at_least, "only {} states", found.states);
}

/// The search finds this fault.
fn assert_found<S: Start>(setup: S, depth: usize, flaw: <S::World as World>::Flaw) {
    assert_eq!(search(setup.start(), depth).flaw, Some(flaw), "{setup:?}");
}

/// A simple hash function with one multiplication for each number. In a debug build it is three times as fast
/// as that of the standard library, and its results are spread as evenly.
struct Mixer(u64);

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for part in bytes.chunks(8) {
            let number = part.iter().fold(part.len() as u64, |number, byte| number << 8 | u64::from(*byte));
            self.write_u64(number);
        }
    }
    fn write_u64(&mut self, number: u64) {
        let wide = u128::from(self.0 ^ number ^ 0x9e37_79b9_7f4a_7c15) * 0xa076_1d64_78bd_642f;
        self.0 = (wide ^ (wide >> 64)) as u64;
    }
    fn write_u8(&mut self, number: u8) {
        self.write_u64(number.into());
    }
    fn write_u16(&mut self, number: u16) {
        self.write_u64(number.into());
    }
    fn write_u32(&mut self, number: u32) {
        self.write_u64(number.into());
    }
    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }
    fn write_isize(&mut self, number: isize) {
        self.write_u64(number as u64);
    }
}

/// The result of a search.
pub struct Found<F> {
    /// The fault that was found with the fewest steps.
    pub flaw: Option<F>,
    /// The number of different states that were examined.
    pub states: usize,
}

/// Examines each state that can be reached in `depth` steps, beginning with the fewest steps. Stops at the
/// first fault.
pub fn search<W: World>(start: W, depth: usize) -> Found<W::Flaw> {
    let mut seen = HashSet::new();
    let mut level = vec![start];
    for _ in 0..depth {
        let mut next_level = Vec::new();
        for world in level.iter().flat_map(World::next) {
            let mut hasher = Mixer(0);
            world.hash(&mut hasher);
            if !seen.insert(hasher.finish()) {
                continue;
            }
            if let Some(flaw) = world.flaw() {
                return Found { flaw: Some(flaw), states: seen.len() };
            }
            next_level.push(world);
        }
        level = next_level;
    }
    Found { flaw: None, states: seen.len() }
}
