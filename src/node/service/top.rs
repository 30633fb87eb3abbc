//! Asks all nodes for their busiest and largest keys and their slowest requests, and merges the answers.

use std::time::Duration;

use crate::api::top::{ClusterTop, TopView};
use crate::node::peers::ask::AskError;
use crate::node::requests::Coordinator;
use crate::rpc::messages::Reason;
use crate::rpc::messages::top::{AskLargest, AskTop};
use crate::telemetry::top::largest::Largest;
use crate::telemetry::top::report::Report;
use crate::types::limits::TOP_ROWS;

/// A node that stands still must not hold up the answer, in which the others name it.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// `largest` has those of this node.
pub(super) async fn of_cluster(coordinator: &Coordinator, mut largest: Largest) -> ClusterTop {
    let Coordinator { me, links, maps, top, clock, .. } = coordinator;
    let map = maps.current();
    // All nodes are asked before the first answer is awaited.
    let others = map.layout.members.iter().filter(|member| member.id != *me);
    let ask =
        |node| (node, links.ask(node, AskTop, ANSWER_WITHIN), links.ask(node, AskLargest, ANSWER_WITHIN));
    let asked: Vec<_> = others.map(|member| ask(member.id)).collect();
    let exists = |keyspace| map.keyspace_by_id(keyspace).is_some();
    let mut all = Report::default();
    all.append(top.report(clock.mono()), exists);
    let mut missing = Vec::new();
    for (node, answer, its_largest) in asked {
        // Other replicas have the keys of a node that does not tell them.
        largest.append(its_largest.await.unwrap_or_default());
        match answer.await {
            Ok(report) => all.append(report, exists),
            Err(AskError::Refused(refusal)) if refusal.reason == Reason::BadRequest => {
                missing.push((node, "its release is older and does not record requests".into()));
            }
            Err(error) => missing.push((node, error.to_string())),
        }
    }
    // A keyspace may have been dropped since its keys were read.
    largest.retain(|subject| map.keyspace_by_id(subject.keyspace).is_some_and(|of| !of.is_internal()));
    largest.rank(TOP_ROWS);
    TopView { report: all.ranked(TOP_ROWS, TOP_ROWS), largest, missing, map }.into()
}
