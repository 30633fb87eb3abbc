//! Which keys the clients work on.

use std::ops::RangeInclusive;

use rand::RngExt as _;
use rand::rngs::StdRng;

/// A few keys at a time. Each key gets a random number of steps, and is then replaced by a new one.
#[derive(Debug, Clone)]
pub struct Keys {
    in_use: Vec<Slot>,
    /// The number of the next new key.
    next: u64,
    /// How many steps a key may get. The keys take these ranges in turns.
    steps: Vec<RangeInclusive<u32>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    key: u64,
    steps_left: u32,
}

impl Keys {
    /// `width` keys at a time, each for `fewest` to `most` steps.
    pub fn new(width: usize, fewest: u32, most: u32) -> Keys {
        Keys::in_turns(width, vec![fewest..=most])
    }

    /// The same for keys of several kinds: key `k` has the range at `k % steps.len()`.
    pub fn in_turns(width: usize, steps: Vec<RangeInclusive<u32>>) -> Keys {
        let has_steps = steps.iter().all(|range| *range.start() > 0 && !range.is_empty());
        assert!(width > 0 && has_steps, "each key gets at least one step");
        Keys { in_use: vec![Slot::default(); width], next: 0, steps }
    }

    /// Draws the key for the next step.
    pub fn draw(&mut self, rng: &mut StdRng) -> u64 {
        let at = rng.random_range(0..self.in_use.len());
        let slot = &mut self.in_use[at];
        if slot.steps_left == 0 {
            let steps = self.steps[self.next as usize % self.steps.len()].clone();
            *slot = Slot { key: self.next, steps_left: rng.random_range(steps) };
            self.next += 1;
        }
        slot.steps_left -= 1;
        slot.key
    }

    /// How many keys were used so far. They are numbered from 0.
    pub fn count(&self) -> u64 {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;
    use std::collections::BTreeMap;

    #[test]
    fn each_key_gets_its_steps_and_is_then_replaced() {
        let mut keys = Keys::new(3, 5, 9);
        let mut rng = StdRng::seed_from_u64(1);
        let mut steps: BTreeMap<u64, u32> = BTreeMap::new();
        (0..1_000).for_each(|_| *steps.entry(keys.draw(&mut rng)).or_default() += 1);
        assert_eq!(steps.len() as u64, keys.count());
        let done: Vec<u32> = steps.values().copied().filter(|steps| *steps >= 5).collect();
        assert!(done.len() + 3 >= steps.len() && done.iter().all(|steps| *steps <= 9), "{steps:?}");
    }
}
