//! Three regions, with delays between them.
//!
//! Each region is a zone. The machines get the zones in turn, also the spare ones. The nodes delay their own messages, as those of
//! `quoral dev --regions` do, so this needs no root. The requests of clients are not delayed.

use std::fmt;
use std::str::FromStr;

/// The names of the zones.
pub const ZONES: [&str; 3] = ["a", "b", "c"];
/// The longest round trip that a node accepts, in milliseconds.
const ROUND_TRIP_MAX: u64 = 400;

/// The round trips between the zones, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Regions {
    a_b: u64,
    a_c: u64,
    b_c: u64,
}

/// The zone of the machine with this number, from 0.
#[must_use]
pub fn zone_of(node: usize) -> &'static str {
    ZONES[node % ZONES.len()]
}

impl Regions {
    /// The value of `listen.peer_delays` for one node. `addresses` has those of all machines.
    pub(super) fn peer_delays(self, node: usize, addresses: &[String]) -> Vec<String> {
        let delay_to = |(at, address): (usize, &String)| {
            let ms = self.between(zone_of(node), zone_of(at))?;
            Some(format!("{address}={ms}ms"))
        };
        addresses.iter().enumerate().filter_map(delay_to).collect()
    }

    /// The machines of each zone and the round trips, for the reports.
    #[must_use]
    pub fn description(self, names: &[String]) -> String {
        let zone = |first: usize| {
            let names: Vec<&str> =
                names.iter().skip(first).step_by(ZONES.len()).map(String::as_str).collect();
            format!("{} ({})", zone_of(first), names.join(" "))
        };
        let Regions { a_b, a_c, b_c } = self;
        format!("{}, {}, {}; round trips a-b {a_b} ms, a-c {a_c} ms, b-c {b_c} ms", zone(0), zone(1), zone(2))
    }

    fn between(self, one: &str, other: &str) -> Option<u64> {
        match (one.min(other), one.max(other)) {
            ("a", "b") => Some(self.a_b),
            ("a", "c") => Some(self.a_c),
            ("b", "c") => Some(self.b_c),
            _ => None,
        }
    }
}

impl FromStr for Regions {
    type Err = String;

    fn from_str(text: &str) -> Result<Regions, String> {
        let ms = |part: &str| part.trim().parse().ok().filter(|ms| (1..=ROUND_TRIP_MAX).contains(ms));
        let parts: Vec<Option<u64>> = text.split(',').map(ms).collect();
        match parts[..] {
            [Some(a_b), Some(a_c), Some(b_c)] => Ok(Regions { a_b, a_c, b_c }),
            _ => Err(format!(
                "must be three round trips from 1 to {ROUND_TRIP_MAX} ms (a-b, a-c and b-c), such as 12,70,60"
            )),
        }
    }
}

impl fmt::Display for Regions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{},{}", self.a_b, self.a_c, self.b_c)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_delays_the_peers_of_the_other_zones() {
        let regions: Regions = "12,70,60".parse().expect("three round trips");
        let names = ["n1", "n2", "n3", "n4"].map(String::from);
        assert_eq!(regions.peer_delays(0, &names), ["n2=12ms", "n3=70ms"]);
        assert_eq!(regions.peer_delays(2, &names), ["n1=70ms", "n2=60ms", "n4=70ms"]);
        assert!(regions.description(&names).starts_with("a (n1 n4), b (n2), c (n3); round trips a-b 12 ms"));
        assert!(
            ["12,70", "12,70,0", "12,70,x", "12,70,60,5"].iter().all(|bad| bad.parse::<Regions>().is_err())
        );
    }
}
