//! A bad history, and the same history without the fault.

use crate::checker::draft::Draft;
use crate::checker::verdict::{Checker, Valid};
use crate::edn::Edn;
use crate::history::History;

/// A checker, and histories on which it is tested.
pub struct Canary {
    /// The checker that must find the anomaly.
    pub checker: Box<dyn Checker>,
    /// The history that the checker must reject.
    pub history: History,
    /// The same history without the anomaly. The checker must accept it.
    pub mended: History,
    /// A short description of the anomaly.
    pub why: &'static str,
}

impl Canary {
    pub(super) fn new(
        checker: impl Checker + 'static,
        why: &'static str,
        draft: impl Fn(&mut Draft, bool),
    ) -> Self {
        let make = |bad| {
            let mut own = Draft::new();
            draft(&mut own, bad);
            own.history()
        };
        Self { checker: Box::new(checker), history: make(true), mended: make(false), why }
    }

    /// Whether the checker rejects the one history and accepts the other.
    pub fn is_found(&self) -> bool {
        self.checker.check(&self.history).valid == Valid::No
            && self.checker.check(&self.mended).valid == Valid::Yes
    }
}

pub(super) fn list(values: &[i64]) -> Edn {
    Edn::vector(values.iter().copied())
}

/// The value of the event with which a nemesis moves the clocks of these nodes.
pub(super) fn wrong_clocks(nodes: &[&str]) -> Edn {
    Edn::map([("nodes", Edn::vector(nodes.iter().copied()))])
}
