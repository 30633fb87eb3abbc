//! Remembers why replicas refused their part of a request. So the error of the request names a full disk or a
//! wrong clock, and not only the quorum that is missing because of it.

use std::collections::BTreeMap;

use crate::ring::layout::ClusterMap;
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

    /// Adds the reasons to a failure. `map` has the names of the replicas.
    pub fn explain(&self, failure: Failure, map: &ClusterMap) -> Failure {
        let refusal = |(node, why): (&NodeId, &String)| Refusal {
            node: *node,
            name: map.name_of(*node),
            why: why.clone(),
        };
        Failure { refusals: self.0.iter().map(refusal).collect(), ..failure }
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
        let failure = refusals.explain(Failure::early(Cause::TooFewAcks), &crate::ring::samples::map(4));
        let kept: Vec<(&str, &str)> = failure.refusals.iter().map(|r| (&*r.name, &*r.why)).collect();
        assert_eq!(kept, [("n1", "storage: the disk is full"), ("n2", &*"é".repeat(CHARS_MAX))]);
    }
}
