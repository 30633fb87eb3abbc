//! Decides when a starting node may serve, and when it may report that it is ready.
//!
//! **The danger is a lost disk.** An empty data directory belongs to a new cluster, or to a node that has
//! lost writes that it acknowledged. The node itself can't tell which of the two it is, so it asks. Each node
//! remembers, durably, the data directory of every other node, and accepts a new one only after it has stored
//! that. This is called *taking* the directory. Hence the rule:
//!
//! 1. A node with an empty directory serves when more than half of the *other* nodes have taken the
//!    directory. Two such majorities always have a node in common. So if a directory that has served is
//!    replaced by an empty one, at least one node notices.
//!
//! The *other* nodes are those of the node's own cluster map. `src/ring/founding.rs` has the rules for a cluster that
//! has outgrown its bootstrap list.
//!
//! **Why a part of a new cluster can't begin.** Suppose that `a` and `b`, two of three new nodes, begin
//! without `c` and store a write. Then `a` loses its disk, `b` is away, and `c` is started for the first
//! time. Now `a` and `c` see exactly what `a` and `b` saw at the beginning: two empty directories, and a
//! third node that is away. If `a` and `b` may serve, then so may `a` and `c`, and they would answer that the
//! write does not exist. No message between the two can prevent that, because neither has stored anything.
//!
//! **Why a node can stand by.** Some systems, for example Kubernetes, start the next node only when the one
//! before is ready. Hence:
//!
//! 2. If a node with an empty directory only waits for nodes that are not there, it *stands by*. It reports
//!    that it is ready, so that the others are started, but it refuses every request until rule 1 lets it
//!    serve. That affects few clients: at most half of the other nodes are there, so hardly any quorum could
//!    be met anyway. A node does not stand by while another node refuses it, nor if another node knows that
//!    it has lost its disk, because then this is not a new cluster.
//!
//! **A directory that has served before** does not need the consent of other nodes. But the node must listen
//! to a refusal, because the directory may be a copy of another one, or may have been retired.
//!
//! 3. Such a node serves as soon as every other node has taken its directory or does not answer.
//! 4. If some nodes take the directory and others keep refusing it, those that refuse may be wrong. The node
//!    serves after a while.
//! 5. If some nodes refuse the directory and none takes it, the node gives up after a while. If a refusal is
//!    final, it gives up at once.
//!
//! **A voter that has lost its disk** learns from the greetings on which maps it may have voted (rule 6 of `src/replica/refill.rs`).
//! Only the other voters are sure to know that.
//!
//! 6. Such a node also waits until more than half of the other *voters* have taken its directory.
//!
//! **A node that joins in place of dead ones** must not wait for them. Otherwise a lost zone with half of the nodes could not be replaced.
//!
//! 7. While its change removes the nodes that don't answer, half of the other nodes are enough for it. They have a node in common with
//!    each majority. Two such halves both have the nodes that stay, of which there must be one.
//!
//! **Being reachable.** A node may reach all others while no other node reaches it, because its address has
//! changed. Then it gets no writes, and must not report that it is ready (see [`is_reached`]). And a node that
//! has just started counts in the quorums of another one only when that one has a link to it (see [`awaits_callers`]).

use std::time::Duration;

/// How long a starting node waits for answers of the others. By then, all running nodes have answered. A node
/// that can serve without the others waits no longer.
pub const SETTLE: Duration = Duration::from_millis(1_500);
/// After this time a node may stand by: it reports that it is ready, but refuses requests. Nodes that are
/// started together find each other sooner and never need to stand by.
pub const STAND_BY: Duration = Duration::from_secs(4);
/// How long a starting node waits while other nodes refuse it. The reason may go away: for example, another
/// process with the same node id may be about to end.
pub const REFUSED_GRACE: Duration = Duration::from_secs(10);
const _: () =
    assert!(SETTLE.as_millis() < STAND_BY.as_millis() && STAND_BY.as_millis() < REFUSED_GRACE.as_millis());

/// How another node has answered this node's greeting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// The other node has been greeted for the first time, and has not answered yet.
    Pending,
    /// The other node can't be reached.
    Silent,
    /// The other node can't be reached, and the change that adds this node removes it (rule 7).
    Departed,
    /// The other node accepts this node, and has stored the id of its data directory.
    Taken,
    /// The other node refuses this node at present, but may accept it later.
    Refused,
    /// The other node refuses this node, and will always refuse it.
    RefusedForGood,
}

/// What a starting node should do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoiningStep {
    /// The node serves requests, and votes on cluster maps.
    Serve,
    /// The node stands by: it reports that it is ready, but refuses all requests.
    StandBy,
    /// The node keeps waiting for the answers of other nodes.
    Wait,
    /// The node stops with an error.
    GiveUp,
}

/// How many of the other nodes must accept a node with an empty data directory before it may serve: more than
/// half.
pub fn needed(others: usize) -> usize {
    if others == 0 { 0 } else { others / 2 + 1 }
}

/// Rule 6.
pub fn has_heard_voters(other_voters: &[Answer]) -> bool {
    other_voters.iter().filter(|answer| **answer == Answer::Taken).count() >= needed(other_voters.len())
}

/// What a starting node knows.
#[derive(Debug, Clone, Copy)]
pub struct Evidence<'a> {
    /// Whether the node has served with its data directory before.
    pub has_served: bool,
    /// Whether another node knows that the node had another data directory before, which is lost.
    pub has_lost_disk: bool,
    /// The answer of each of the other nodes.
    pub answers: &'a [Answer],
    /// The time since the node was started.
    pub waited: Duration,
    /// For how long some node has refused the starting node while no node has accepted it. Zero if that is
    /// not the case.
    pub refused_for: Duration,
    /// The time since another node last refused the starting node, or since the start if none did.
    pub unrefused_for: Duration,
}

impl Evidence<'_> {
    fn count(&self, wanted: Answer) -> usize {
        self.answers.iter().filter(|answer| **answer == wanted).count()
    }

    /// Decides what the starting node should do, by the rules 1 to 5 at the top of this file.
    pub fn judge(&self) -> JoiningStep {
        let others = self.answers.len();
        let taken = self.count(Answer::Taken);
        let refused = self.count(Answer::Refused);
        let is_refused_by_all = refused > 0 && taken == 0;
        if self.count(Answer::RefusedForGood) > 0 || (is_refused_by_all && self.refused_for >= REFUSED_GRACE)
        {
            return JoiningStep::GiveUp;
        }
        let has_settled = self.waited >= SETTLE;
        let is_enough = taken >= needed(others)
            || (2 * taken >= others && taken + self.count(Answer::Departed) == others);
        if taken == others || (has_settled && is_enough) {
            return JoiningStep::Serve;
        }
        if self.has_served {
            let all_have_answered = self.count(Answer::Pending) == 0 || self.waited >= STAND_BY;
            let none_refuses = has_settled && refused == 0 && all_have_answered;
            let some_take_it = taken > 0 && self.waited >= REFUSED_GRACE;
            return if none_refuses || some_take_it { JoiningStep::Serve } else { JoiningStep::Wait };
        }
        let may_be_new = refused == 0 && !self.has_lost_disk;
        if may_be_new && self.unrefused_for >= STAND_BY { JoiningStep::StandBy } else { JoiningStep::Wait }
    }
}

/// Remembers how long other nodes have refused a starting node, and judges their answers by that.
#[derive(Debug, Clone, Copy)]
pub struct Joining {
    has_served: bool,
    /// Since when some node has refused the starting node while no node has accepted it. Counted from the
    /// start.
    refused_since: Option<Duration>,
    /// When another node last refused the starting node. Counted from the start.
    last_refused: Duration,
}

impl Joining {
    /// The state of a node that begins to wait. `has_served` says whether its data directory has served
    /// before.
    pub fn new(has_served: bool) -> Joining {
        Joining { has_served, refused_since: None, last_refused: Duration::ZERO }
    }

    /// Decides what the node should do. `waited` is the time since the start, which must never get less from
    /// one call to the next.
    pub fn judge(&mut self, waited: Duration, has_lost_disk: bool, answers: &[Answer]) -> JoiningStep {
        let is_refused = answers.contains(&Answer::Refused);
        if is_refused {
            self.last_refused = waited;
        }
        let is_only_refused = is_refused && !answers.contains(&Answer::Taken);
        self.refused_since = is_only_refused.then(|| self.refused_since.unwrap_or(waited));
        let evidence = Evidence {
            has_served: self.has_served,
            has_lost_disk,
            answers,
            waited,
            refused_for: self.refused_since.map_or(Duration::ZERO, |since| waited.saturating_sub(since)),
            unrefused_for: waited.saturating_sub(self.last_refused),
        };
        evidence.judge()
    }
}

/// What this node knows about the address at which the other nodes look for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnAddress {
    /// The other nodes use the address that this node advertises.
    Right,
    /// The other nodes use a different address, under which they can't reach this node.
    Wrong,
    /// It is unknown, because this node's host name can't be looked up yet.
    Unknown,
}

/// Whether this node and another one reach each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connected {
    /// Whether this node reaches the other one.
    pub to: bool,
    /// Whether the other node reaches this one.
    pub from: bool,
}

/// Whether other nodes can probably reach this one.
///
/// One other node that reaches it is enough. If several don't, the fault may be on their side, and one node
/// with a broken network must not make all others report that they are not ready. If the own host name can't
/// be looked up yet, the answer is yes, because Kubernetes publishes only the names of ready nodes. If no
/// other node is there at all, the address decides.
pub fn is_reached(others: &[Connected], own: OwnAddress) -> bool {
    let reaches_some = others.iter().any(|other| other.to);
    others.iter().any(|other| other.from)
        || match own {
            OwnAddress::Right => !reaches_some,
            OwnAddress::Wrong => others.is_empty(),
            OwnAddress::Unknown => true,
        }
}

/// Whether a running node has no link to this one yet. Far nodes need some round trips more for that than near ones. If this node
/// were ready before, the next node might be stopped while they count both as down.
pub fn awaits_callers(others: &[Connected]) -> bool {
    others.iter().any(|other| other.to && !other.from)
}

/// Whether a node should put its address into the cluster map, because the others look for it elsewhere. `own`
/// judges the address in the map. `is_set` says whether an operator has set the address of this node.
///
/// Either another node can't reach this one, although this one reaches it. Or the operator has corrected the address,
/// and the map must follow. If the address in the map is unknown, it is a name that can't be looked up. It may only be
/// late, so it is replaced only if both are true.
pub fn has_moved(others: &[Connected], own: OwnAddress, is_set: bool) -> bool {
    let is_sought_elsewhere = awaits_callers(others);
    match own {
        OwnAddress::Right => false,
        OwnAddress::Wrong => is_sought_elsewhere || is_set,
        OwnAddress::Unknown => is_sought_elsewhere && is_set,
    }
}

#[cfg(test)]
mod tests {
    use super::Answer::{Departed, Pending, Refused, RefusedForGood, Silent, Taken};
    use super::JoiningStep::{GiveUp, Serve, StandBy, Wait};
    use super::*;

    const AT_ONCE: Duration = Duration::ZERO;

    fn evidence(has_served: bool, answers: &[Answer], waited: Duration) -> Evidence<'_> {
        Evidence {
            has_served,
            has_lost_disk: false,
            answers,
            waited,
            refused_for: AT_ONCE,
            unrefused_for: waited,
        }
    }

    #[test]
    fn an_empty_directory_serves_when_more_than_half_of_the_others_have_taken_it() {
        let table: [(&[Answer], [JoiningStep; 3]); 14] = [
            (&[], [Serve, Serve, Serve]),
            (&[Taken], [Serve, Serve, Serve]),
            (&[Silent], [Wait, Wait, StandBy]),
            (&[Taken, Taken], [Serve, Serve, Serve]),
            // Three new nodes are started one after the other. This is what the first node sees, and then
            // what the second node sees.
            (&[Silent, Silent], [Wait, Wait, StandBy]),
            (&[Taken, Silent], [Wait, Wait, StandBy]),
            (&[Taken, Pending], [Wait, Wait, StandBy]),
            (&[Taken, Refused], [Wait, Wait, Wait]),
            (&[Taken, Taken, Silent], [Wait, Serve, Serve]),
            (&[Taken, Taken, Silent, Silent], [Wait, Wait, StandBy]),
            (&[Taken, Taken, Taken, Refused], [Wait, Serve, Serve]),
            (&[Taken, Taken, Departed, Departed], [Wait, Serve, Serve]),
            (&[Taken, Taken, Departed, Silent], [Wait, Wait, StandBy]),
            (&[Taken, Taken, Departed, Departed, Departed], [Wait, Wait, StandBy]),
        ];
        for (answers, expected) in table {
            let found = [AT_ONCE, SETTLE, STAND_BY].map(|waited| evidence(false, answers, waited).judge());
            assert_eq!(found, expected, "{answers:?}");
        }
    }

    #[test]
    fn a_directory_that_served_before_serves_unless_it_is_refused() {
        let table: [(&[Answer], [JoiningStep; 3]); 6] = [
            (&[Silent, Silent], [Wait, Serve, Serve]),
            (&[Taken, Silent], [Wait, Serve, Serve]),
            // One other node never answers. The starting node must not wait for it for ever.
            (&[Taken, Pending], [Wait, Wait, Serve]),
            (&[Silent, Refused], [Wait, Wait, Wait]),
            (&[Taken, Refused], [Wait, Wait, Serve]),
            (&[Taken, Taken, Refused], [Wait, Serve, Serve]),
        ];
        for (answers, expected) in table {
            let found =
                [AT_ONCE, SETTLE, REFUSED_GRACE].map(|waited| evidence(true, answers, waited).judge());
            assert_eq!(found, expected, "{answers:?}");
        }
    }

    #[test]
    fn a_node_that_every_reachable_node_refuses_gives_up() {
        for has_served in [false, true] {
            let judge = |answers: &[Answer], refused_for| {
                Evidence { refused_for, ..evidence(has_served, answers, REFUSED_GRACE) }.judge()
            };
            assert_eq!(judge(&[Taken, RefusedForGood], AT_ONCE), GiveUp);
            assert_eq!(judge(&[Silent, Refused], REFUSED_GRACE), GiveUp);
            assert_eq!(judge(&[Silent, Refused], REFUSED_GRACE / 2), Wait);
            assert_ne!(judge(&[Taken, Refused], REFUSED_GRACE), GiveUp);
        }
    }

    #[test]
    fn a_node_stands_by_only_if_the_cluster_may_be_new() {
        let alone = evidence(false, &[Taken, Silent], REFUSED_GRACE);
        assert_eq!(alone.judge(), StandBy);
        assert_eq!(Evidence { has_lost_disk: true, ..alone }.judge(), Wait);
        assert_eq!(Evidence { unrefused_for: STAND_BY / 2, ..alone }.judge(), Wait);
        assert_eq!(Evidence { has_lost_disk: true, answers: &[Taken, Taken], ..alone }.judge(), Serve);
    }

    /// Checks rule 1 for every cluster of up to nine nodes: any two sets of `needed` other nodes have a node
    /// in common. If each set had one node less, they might have none.
    #[test]
    fn f10_a_lost_disk_is_always_noticed() {
        for others in 1..9usize {
            let sets = |size: usize| (0..1u32 << others).filter(move |set| set.count_ones() as usize == size);
            let is_noticed = |size| sets(size).all(|first| sets(size).all(|second| first & second != 0));
            assert!(is_noticed(needed(others)), "{others} others");
            assert!(!is_noticed(needed(others) - 1), "{others} others: fewer would be enough");
        }
    }

    /// What a starting node should do after each of these answers. Each comes with its time, in seconds since
    /// the start.
    fn verdicts(has_served: bool, answers: &[(u64, &[Answer])]) -> Vec<JoiningStep> {
        let mut joining = Joining::new(has_served);
        let judge = |(second, answers): &(u64, &[Answer])| {
            joining.judge(Duration::from_secs(*second), false, answers)
        };
        answers.iter().map(judge).collect()
    }

    #[test]
    fn the_time_of_a_refusal_begins_again_when_a_node_takes_the_directory() {
        let refused: &[Answer] = &[Refused, Silent];
        let taken: &[Answer] = &[Refused, Taken];
        let at = [(0, refused), (9, refused), (10, refused)];
        assert_eq!(verdicts(true, &at), [Wait, Wait, GiveUp]);
        let at = [(0, refused), (8, taken), (9, refused), (18, refused), (19, refused)];
        assert_eq!(verdicts(true, &at), [Wait, Wait, Wait, Wait, GiveUp]);
    }

    #[test]
    fn a_new_node_stands_by_only_when_the_last_refusal_is_over_for_a_while() {
        let at: [(u64, &[Answer]); 4] = [
            (3, &[Refused, Silent]),
            (6, &[Silent, Silent]),
            (7, &[Silent, Silent]),
            (8, &[Refused, Silent]),
        ];
        assert_eq!(verdicts(false, &at), [Wait, Wait, StandBy, Wait]);
    }

    #[test]
    fn a_node_tells_its_new_address_when_others_look_elsewhere_or_an_operator_has_set_it() {
        use OwnAddress::{Right, Unknown, Wrong};
        const DEAD: Connected = Connected { to: false, from: false };
        const SEEKS: Connected = Connected { to: true, from: false };
        const BOTH: Connected = Connected { to: true, from: true };
        // For each case: whether the node has moved if its address is right, wrong or unknown.
        let table: [(&[Connected], bool, [bool; 3]); 6] = [
            (&[], false, [false, false, false]),
            (&[DEAD, BOTH], false, [false, false, false]),
            (&[DEAD, BOTH], true, [false, true, false]),
            (&[SEEKS, BOTH], false, [false, true, false]),
            (&[SEEKS, BOTH], true, [false, true, true]),
            (&[SEEKS, DEAD], true, [false, true, true]),
        ];
        for (others, is_set, expected) in table {
            let moved = [Right, Wrong, Unknown].map(|own| has_moved(others, own, is_set));
            assert_eq!(moved, expected, "{others:?}, {is_set}");
        }
    }

    #[test]
    fn a_node_that_none_of_its_peers_reaches_is_not_reached() {
        use OwnAddress::{Right, Unknown, Wrong};
        const DEAD: Connected = Connected { to: false, from: false };
        const REACHED: Connected = Connected { to: true, ..DEAD };
        const CALLS: Connected = Connected { from: true, ..DEAD };
        const BOTH: Connected = Connected { to: true, from: true };
        let table: [(&[Connected], [bool; 3]); 6] = [
            (&[], [true, true, true]),
            // No other node reaches this one, and it reaches none. Either all others are dead, or all nodes
            // have new addresses and look for each other at the old ones.
            (&[DEAD, DEAD], [true, false, true]),
            (&[REACHED, REACHED], [false, false, true]),
            (&[REACHED, DEAD], [false, false, true]),
            // One other node can't reach this node, but another one can. So this node is reachable.
            (&[REACHED, BOTH], [true, true, true]),
            (&[CALLS, DEAD], [true, true, true]),
        ];
        for (others, expected) in table {
            assert_eq!([Right, Wrong, Unknown].map(|own| is_reached(others, own)), expected, "{others:?}");
        }
    }
}
