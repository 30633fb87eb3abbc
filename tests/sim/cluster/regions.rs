//! Zones that are far apart, and of unequal sizes.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Setup, mix};
use crate::draw::one_of;

/// For each of the zones `z0` to `z2`, its part of a round trip to another zone, in milliseconds.
pub type Regions = [u64; 3];

/// Round trips of 12, 70 and 60 ms.
pub const US: Regions = [11, 1, 59];
/// Round trips of 80, 150 and 220 ms.
pub const WORLD: Regions = [5, 75, 145];
/// Round trips of 30 ms.
pub const NEIGHBOURS: Regions = [15, 15, 15];

impl Setup {
    /// Gives each third seed three regions of drawn sizes. It has its own random numbers, so all else stays as it is.
    pub fn with_drawn_regions<const N: usize>(mut self, kinds: [Regions; N]) -> Setup {
        let rng = &mut StdRng::seed_from_u64(mix(self.seed, 53, 0));
        if self.seed % 3 == 2 {
            self.regions = Some(one_of(rng, kinds));
            for (node, zone) in self.zones.iter_mut().enumerate() {
                *zone = format!("z{}", if node < 3 { node } else { one_of(rng, [0, 0, 1, 2]) });
            }
            self.has_distant_peers = rng.random_bool(0.9);
        }
        self
    }

    /// What the regions add to a round trip between two hosts, in milliseconds. A node that joins later is near to all.
    pub fn round_trip_ms(&self, one: usize, other: usize) -> u64 {
        let part = |zone: &str| Some(self.regions?[zone.strip_prefix('z')?.parse::<usize>().ok()?]);
        match (self.zones.get(one), self.zones.get(other)) {
            (Some(one), Some(other)) if one != other => part(one).zip(part(other)).map_or(0, |(a, b)| a + b),
            _ => 0,
        }
    }
}
