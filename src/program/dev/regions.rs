//! `dev --regions`: the nodes are in three zones, and delay the messages between these zones.
//!
//! Each node's configuration has its own delays, so it keeps them when it is started by hand. No node needs all three round trips.
//! So a comment in each configuration records the option, for the next start of `dev`.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use crate::cli::global::whole;
use crate::net::delay::PEER_DELAY_MAX;
use crate::node::config::BootstrapNode;
use crate::types::time::millis;

/// The nodes get these zones in turn.
pub(super) const ZONES: [&str; 3] = ["a", "b", "c"];
/// The start of the comment that records the option.
const MARK: &str = "# The cluster was made with --regions ";

/// The round trips between the zones, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Regions {
    a_b: u64,
    a_c: u64,
    b_c: u64,
}

impl Regions {
    /// The regions with which this configuration was written, if any.
    pub fn recorded_in(file: &Path) -> Option<Regions> {
        let text = std::fs::read_to_string(file).ok()?;
        text.lines().find_map(|line| line.strip_prefix(MARK))?.parse().ok()
    }

    /// The lines for the section `[listen]` of the node `own`.
    pub fn listen_lines(self, own: &BootstrapNode, nodes: &[BootstrapNode]) -> String {
        let delay_to = |peer: &BootstrapNode| {
            Some(format!("{}={}ms", peer.address, self.between(&own.zone, &peer.zone)?))
        };
        let delays: Vec<String> = nodes.iter().filter_map(delay_to).collect();
        format!("{MARK}{self}\npeer_delays = {}\n", toml::Value::from(delays))
    }

    /// Tells the user where the nodes are.
    pub fn description(self) -> String {
        let Regions { a_b, a_c, b_c } = self;
        format!(
            "n1 is in the zone a, n2 in b, n3 in c, and further nodes follow in turn.\n\
             A round trip takes {a_b} ms between a and b, {a_c} ms between a and c, and {b_c} ms between b and c.\n"
        )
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
        let parts: Vec<&str> = text.split(',').map(str::trim).collect();
        let [a_b, a_c, b_c] = parts[..] else {
            return Err("must be three round trips in ms (a-b, a-c and b-c), such as 12,70,60".into());
        };
        let number = whole::<u64>(1..=millis(PEER_DELAY_MAX));
        let ms = |part: &str| number(part).map_err(|rule| format!("the round trip {part:?} {rule} (ms)"));
        Ok(Regions { a_b: ms(a_b)?, a_c: ms(a_c)?, b_c: ms(b_c)? })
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
    fn bad_round_trips_are_refused_with_the_rule() {
        for (text, rule) in [
            ("", "three round trips"),
            ("12,70", "three round trips"),
            ("12,70,60,5", "three round trips"),
            ("12,70ms,60", "\"70ms\" must be a whole number from 1 to 400"),
            ("0,70,60", "\"0\" must be"),
            ("12,70,401", "\"401\" must be"),
        ] {
            let error = text.parse::<Regions>().expect_err("refused");
            assert!(error.contains(rule), "{text}: {error}");
        }
    }
}
