//! Decides whether another node is silent, although peer requests wait for its answers.
//!
//! A connection to a node that stands still, or that was cut off, looks open for about a second. Writes with a
//! request id need not wait for that long: a second node can coordinate them. So this node must notice the silence
//! sooner.
//!
//! Rules:
//! 1. Some peer requests take long, for example a write that waits for a third node. So when no answer at all has come for
//!    [`DOUBT_AFTER`] while peer requests are open, the node is first asked whether it is there. It answers this at once.
//! 2. If nothing has come for [`SILENT_AFTER`] after that, the node is silent.
//! 3. Any answer ends the silence.
//! 4. Both times are longer for a node that is far away, by twice the shortest time that it lately took to say that it is
//!    there. This is measured again every second. Before it is known, the node is not silent. The latest time would be
//!    wrong: it is long if one of the two nodes has just stood still.
//!
//! Caveat: a node that suddenly has too much to do may seem silent too. Therefore silence only decides which node is asked
//! first. It never makes a request fail.

use std::time::Duration;

use crate::types::limits::{DOUBT_AFTER, SILENT_AFTER};
use crate::types::time::Mono;

/// How often the time is measured that the node takes to say that it is there.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// How much the shortest time may grow with each measurement, beside its doubling.
const SLOWER: Duration = Duration::from_millis(1);

/// What is known about the answers of another node.
#[derive(Debug, Clone, Copy, Default, Hash)]
pub struct Silence {
    /// Since when peer requests wait for an answer and nothing was heard. `None` if none is open.
    waits_since: Option<Mono>,
    /// When the node was asked whether it is there. `None` if it has answered anything since.
    asked: Option<Mono>,
    /// The shortest time that the node lately took to say that it is there.
    shortest: Option<Duration>,
    /// When this was measured last.
    measured: Mono,
}

/// What to think of a node that has not answered yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judgement {
    /// The node seems to answer as usual.
    Answers,
    /// Ask the node now whether it is there, and pass the time that it takes to [`Silence::is_there`].
    Ask,
    /// The node is silent.
    Silent,
}

impl Silence {
    /// Notes that a request was sent.
    pub fn sent(&mut self, now: Mono) {
        self.waits_since.get_or_insert(now);
    }

    /// Notes that something has come from the node. `is_open` says whether other peer requests still wait.
    pub fn heard(&mut self, now: Mono, is_open: bool) {
        self.waits_since = is_open.then_some(now);
        self.asked = None;
    }

    /// Notes that the node has said that it is there, and how long that took.
    pub fn is_there(&mut self, now: Mono, took: Duration) {
        // So a time that was too long by accident is forgotten at the next answer, and a greater distance is noticed within
        // seconds.
        self.shortest = Some(self.shortest.map_or(took, |shortest| took.min(shortest * 2 + SLOWER)));
        self.measured = now;
    }

    /// The shortest time that the node lately took to say that it is there.
    pub fn usual(&self) -> Option<Duration> {
        self.shortest
    }

    /// Judges the node. After [`Judgement::Ask`] the caller must ask it whether it is there.
    pub fn judge(&mut self, now: Mono) -> Judgement {
        let is_over = |since: Option<Mono>, patience| since.is_some_and(|since| now >= since + patience);
        let usual = self.shortest.map(|shortest| shortest * 2);
        if usual.is_some_and(|usual| is_over(self.asked, SILENT_AFTER + usual)) {
            return Judgement::Silent;
        }
        let is_doubtful = usual.is_some_and(|usual| is_over(self.waits_since, DOUBT_AFTER + usual));
        let is_measured = self.shortest.is_some() && now < self.measured + MEASURE_EVERY;
        if self.asked.is_none() && (is_doubtful || !is_measured) {
            self.asked = Some(now);
            return Judgement::Ask;
        }
        Judgement::Answers
    }
}

#[cfg(test)]
mod tests {
    use super::Judgement::{Answers, Ask, Silent};
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono(1_000_000 + ms * 1_000)
    }

    /// A node that has said at the time 0 that it is there. It took `ms` for that.
    fn node(ms: u64) -> Silence {
        let mut node = Silence::default();
        node.is_there(at(0), Duration::from_millis(ms));
        node
    }

    #[test]
    fn a_node_is_silent_when_it_does_not_even_say_that_it_is_there() {
        let mut near = node(0);
        assert_eq!(near.judge(at(0)), Answers, "it was asked nothing");
        near.sent(at(100));
        near.sent(at(110));
        let judged = [119, 120, 121, 199, 200, 9_000].map(|ms| near.judge(at(ms)));
        assert_eq!(judged, [Answers, Ask, Answers, Answers, Silent, Silent]);
    }

    #[test]
    fn a_node_that_is_far_away_has_more_time() {
        let mut far = node(100);
        far.sent(at(100));
        let judged = [319, 320, 599, 600].map(|ms| far.judge(at(ms)));
        assert_eq!(judged, [Answers, Ask, Answers, Silent]);
    }

    #[test]
    fn any_answer_ends_the_silence() {
        let mut node = node(0);
        node.sent(at(0));
        assert_eq!([40, 120].map(|ms| node.judge(at(ms))), [Ask, Silent]);
        node.heard(at(160), true);
        assert_eq!([179, 180, 260].map(|ms| node.judge(at(ms))), [Answers, Ask, Silent]);
        node.heard(at(320), false);
        assert_eq!(node.judge(at(900)), Answers, "no request waits");
    }

    /// The node is also asked when nothing is in doubt, so that it is known how long its answers take.
    #[test]
    fn the_time_of_an_answer_is_measured_again_and_again() {
        let mut node = Silence::default();
        assert_eq!(
            [0, 9_000].map(|ms| node.judge(at(ms))),
            [Ask, Answers],
            "it is not known how far away it is"
        );
        node.is_there(at(9_000), Duration::ZERO);
        node.heard(at(9_000), false);
        assert_eq!([9_999, 10_000, 10_001].map(|ms| node.judge(at(ms))), [Answers, Ask, Answers]);
    }

    #[test]
    fn one_late_answer_does_not_make_a_node_distant() {
        let mut node = node(1);
        let ms = Duration::from_millis;
        node.is_there(at(1_000), ms(400));
        assert_eq!(node.usual(), Some(ms(3)));
        node.is_there(at(2_000), ms(1));
        assert_eq!(node.usual(), Some(ms(1)));
        (3..20).for_each(|second| node.is_there(at(second * 1_000), ms(100)));
        assert_eq!(node.usual(), Some(ms(100)), "it is far away now");
    }

    /// A peer request that takes long does not make a node silent, because it says in between that it is there.
    #[test]
    fn a_slow_answer_is_no_silence() {
        let mut node = node(0);
        node.sent(at(0));
        for ms in (0..5_000).step_by(10) {
            match node.judge(at(ms)) {
                Answers => {}
                Ask => node.heard(at(ms + 1), true),
                Silent => panic!("silent after {ms} ms"),
            }
        }
    }
}
