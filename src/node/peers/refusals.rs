//! Remembers why replicas refused their part of a request. So the error of the request names a full disk or a
//! wrong clock, and not only the quorum that is missing because of it.

use std::collections::BTreeMap;

use crate::rpc::link::NoAnswer;
use crate::types::error::{Cause, Failure, Refusal};
use crate::types::ids::NodeId;

/// The most characters of a reason. The error is sent in the headers of an answer, which are limited.
const CHARS_MAX: usize = 200;

/// The refusals of one request, the last one of each replica.
#[derive(Debug, Default)]
pub struct Refusals(BTreeMap<NodeId, String>);

impl Refusals {
    /// Keeps the reason of a replica.
    pub fn add(&mut self, node: NodeId, why: &str) {
        let why = why.chars().take(CHARS_MAX).collect();
        self.0.insert(node, why);
    }

    /// Keeps the reason why this node's own part failed.
    pub fn add_own(&mut self, me: NodeId, cause: Cause) {
        self.add(me, &Failure::early(cause).problem());
    }

    /// If an answer is a refusal, keeps its reason.
    pub fn note<A>(&mut self, node: NodeId, answer: &Result<A, NoAnswer>) {
        if let Err(NoAnswer::Refused(refusal)) = answer {
            self.add(node, &refusal.message);
        }
    }

    /// Adds the reasons to a failure.
    pub fn explain(&self, failure: Failure) -> Failure {
        let refusals = self.0.iter().map(|(node, why)| Refusal { node: *node, why: why.clone() }).collect();
        Failure { refusals, ..failure }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::messages::PeerRefusal;

    #[test]
    fn a_failure_names_each_replica_that_refused_once() {
        let mut refusals = Refusals::default();
        let refused = |message: &str| Err::<(), _>(NoAnswer::Refused(PeerRefusal::storage(message)));
        refusals.note(NodeId(2), &refused("the first"));
        refusals.note(NodeId(2), &refused(&"é".repeat(1_000)));
        refusals.note(NodeId(3), &Ok(()));
        refusals.note(NodeId(4), &Err::<(), _>(NoAnswer::Lost));
        refusals.add_own(NodeId(1), Cause::Storage("the disk is full".into()));
        let failure = refusals.explain(Failure::early(Cause::TooFewAcks));
        let kept: Vec<(u64, &str)> = failure.refusals.iter().map(|r| (r.node.0, &*r.why)).collect();
        assert_eq!(kept, [(1, "storage: the disk is full"), (2, &*"é".repeat(CHARS_MAX))]);
    }
}
