//! Says how complete the copies of this node are.

use crate::node::store::Committer;
use crate::replica::partition_copies::CopyReport;
use crate::replica::refill::Refill;
use crate::rpc::messages::owners::Copies;
use crate::types::ids::TreeId;

/// A report about each of these trees. A copy that is not refilled yet after the loss of a disk counts as empty.
pub fn copies(committer: &Committer, refill: &Refill, trees: &[TreeId]) -> Copies {
    committer.with_copies(|copies| {
        let report = |tree: &TreeId| match refill.lacks(*tree) {
            true => CopyReport { is_refilled: true, ..CopyReport::default() },
            false => copies.report(*tree),
        };
        let outdated = u64::try_from(copies.outdated()).unwrap_or(u64::MAX);
        Copies { reports: trees.iter().map(report).collect(), outdated }
    })
}
