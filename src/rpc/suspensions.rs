//! Notices that the machine of another node was suspended, so that the writes in its memory can be refused.
//!
//! A monotonic clock stands still during a suspension, so to its node a write from before looks young. The
//! receiver sees that this clock has fallen behind its own, and adds the missing time to the age of such a write.
//!
//! A request does not say when its write began, only until when it may be carried out. That time is the greatest
//! age of a message after the beginning for a put or a read repair, and the client's timeout for other writes.
//!
//! Caveats:
//! - The client's timeout is unknown here. So after a suspension of about the greatest age of a message, new
//!   forwarded writes, `cas` commands and imports of that node are refused too, for [`TIMEOUT_MAX`].
//! - A receiver that has started during the suspension notices nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::ids::{NodeId, Nonce};
use crate::types::limits::TIMEOUT_MAX;
use crate::types::time::Mono;

/// A clock that falls behind by less between two messages has only drifted, in microseconds.
const NOTICED_US: i128 = 1_000_000;

/// The last suspension of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Suspension {
    /// A time by the node's monotonic clock at which it ran again.
    pub ended: Mono,
    /// How long that clock has stood still.
    pub lost: Duration,
}

impl Suspension {
    /// Whether the write of a request may be older than `age_max`. All times are by the sender's clock.
    pub fn outdates(self, sent: Mono, now: Mono, until: Mono, age_max: Duration) -> bool {
        let lifetime = if until > sent + TIMEOUT_MAX { age_max } else { age_max.min(TIMEOUT_MAX) };
        let began = until.minus(lifetime);
        began < self.ended && now + self.lost > began + age_max
    }
}

/// A *lead* is the sender's monotonic clock minus that of this node, in microseconds.
#[derive(Debug, Clone, Copy)]
struct Process {
    nonce: Nonce,
    lead: i128,
    /// When the last suspension has ended, and the lead before it.
    suspended: Option<(Mono, i128)>,
}

/// What this node knows of the last process of each other node. It outlasts their connections.
#[derive(Debug, Default)]
pub struct Suspensions(BTreeMap<NodeId, Process>);

impl Suspensions {
    /// Notes that the monotonic clock of a process shows `theirs` while that of this node shows `own`.
    pub fn heard(&mut self, node: NodeId, nonce: Nonce, theirs: Mono, own: Mono) -> Option<Suspension> {
        let lead = i128::from(theirs.0) - i128::from(own.0);
        let new = Process { nonce, lead, suspended: None };
        let process = self.0.entry(node).or_insert(new);
        if process.nonce != nonce {
            *process = new;
        }
        if process.lead - lead > NOTICED_US {
            // A write can outlast two suspensions that follow each other closely.
            let recent = process.suspended.filter(|(ended, _)| theirs < *ended + TIMEOUT_MAX);
            process.suspended =
                Some((theirs, recent.map_or(process.lead, |(_, before)| before.max(process.lead))));
        }
        process.lead = lead;
        let (ended, lead_before) = process.suspended?;
        // If a message was only delayed, the next ones restore the lead, and no time is lost.
        let lost = Duration::from_micros(u64::try_from(lead_before - lead).ok()?);
        Some(Suspension { ended, lost })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGE_MAX: Duration = Duration::from_secs(600);

    fn at(seconds: u64) -> Mono {
        Mono(seconds * 1_000_000)
    }

    /// The last suspension after messages with these two clocks, of which the last comes from the process `nonce`.
    fn after(clocks: &[(u64, u64)], nonce: u64) -> Option<Suspension> {
        let mut suspensions = Suspensions::default();
        let (&(theirs, own), earlier) = clocks.split_last().expect("a message");
        for &(theirs, own) in earlier {
            suspensions.heard(NodeId(1), Nonce(1), at(theirs), at(own));
        }
        suspensions.heard(NodeId(1), Nonce(nonce), at(theirs), at(own))
    }

    #[test]
    fn only_a_clock_that_stays_behind_has_lost_time() {
        let lost = |clocks, nonce| after(clocks, nonce).map_or(0, |suspension| suspension.lost.as_secs());
        assert_eq!(lost(&[(1_000, 5), (1_001, 3_606)], 1), 3_600);
        assert_eq!(lost(&[(1_000, 5), (1_001, 3_606), (1_002, 3_707)], 1), 3_700, "two in a row");
        assert_eq!(lost(&[(1_000, 5), (4_600, 3_605)], 1), 0, "a network partition");
        assert_eq!(lost(&[(1_000, 5), (1_001, 3_606), (4_601, 3_606)], 1), 0, "a delayed message");
        assert_eq!(lost(&[(1_000, 5), (1, 3_606)], 2), 0, "a restart");
    }

    #[test]
    fn a_write_from_before_a_long_suspension_is_outdated() {
        let is_outdated = |lost, sent, until| {
            let suspension = Suspension { ended: at(1_000), lost: Duration::from_secs(lost) };
            suspension.outdates(at(sent), at(sent), at(until), AGE_MAX)
        };
        assert!(is_outdated(3_600, 1_001, 999 + 600), "a put");
        assert!(!is_outdated(3_600, 1_001, 1_000 + 600), "a new put");
        assert!(is_outdated(3_600, 1_001, 1_002), "a forwarded write");
        assert!(!is_outdated(3_600, 1_060, 1_062), "a new forwarded write");
        assert!(!is_outdated(300, 1_001, 999 + 600) && !is_outdated(300, 1_001, 1_002), "a short suspension");
    }
}
