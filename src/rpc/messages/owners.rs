//! Peer requests about the owners of partitions, and the version of the owners that other requests are based on.

use super::peer_request::{PeerRefusal, PeerRequest, on_keyspace};
use super::records::partition;
use crate::proto::{self, answer, operation};
use crate::replica::partition_copies::CopyReport;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::types::ids::{KeyspaceId, MapVersion, TreeId};
use crate::types::limits::COPIES_ASKED;

/// A request that another node must answer only if it has the same version of the owners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BasedOn<Q> {
    /// The version of the owners by the cluster map with which the request began.
    pub owners: OwnersVersion,
    /// The request.
    pub request: Q,
}

impl<Q: PeerRequest> PeerRequest for BasedOn<Q> {
    type Answer = Q::Answer;
    type Context = Q::Context;

    fn context(&self) -> Q::Context {
        self.request.context()
    }

    fn into_wire(self) -> proto::Operation {
        let OwnersVersion { epoch, last_added } = self.owners;
        proto::Operation { epoch: epoch.0, last_added: last_added.0, ..self.request.into_wire() }
    }

    fn write_answer(context: Q::Context, answer: Q::Answer) -> answer::Kind {
        Q::write_answer(context, answer)
    }

    fn read_answer(context: Q::Context, answer: answer::Kind) -> Option<Q::Answer> {
        Q::read_answer(context, answer)
    }
}

/// The version of the owners that a request is based on. `None` if it does not say one.
pub(crate) fn owners_of(operation: &proto::Operation) -> Option<OwnersVersion> {
    let owners =
        OwnersVersion { epoch: MapVersion(operation.epoch), last_added: MapVersion(operation.last_added) };
    (operation.epoch > 0).then_some(owners)
}

/// Asks a node how complete its copies of some trees are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AskCopies(pub Vec<TreeId>);

/// The answer to [`AskCopies`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Copies {
    /// A report for each tree of the request, in the same order.
    pub reports: Vec<CopyReport>,
    /// The number of copies that the node must still hand on or delete, because it is no owner any more.
    pub outdated: u64,
}

impl AskCopies {
    pub(super) fn read(asked: proto::AskCopies) -> Result<AskCopies, PeerRefusal> {
        let count = asked.trees.len();
        if count > COPIES_ASKED {
            let problem = format!("trees: has {count} trees, over the limit of {COPIES_ASKED}");
            return Err(PeerRefusal::bad_request(problem));
        }
        let tree = |tree: &proto::Tree| {
            Ok(TreeId { partition: partition(tree.partition)?, keyspace: KeyspaceId(tree.keyspace_id) })
        };
        asked.trees.iter().map(tree).collect::<Result<_, _>>().map(AskCopies)
    }
}

fn version_of(number: u64) -> Option<MapVersion> {
    (number > 0).then_some(MapVersion(number))
}

impl PeerRequest for AskCopies {
    type Answer = Copies;
    /// The number of trees in the request.
    type Context = usize;

    fn context(&self) -> usize {
        self.0.len()
    }

    fn into_wire(self) -> proto::Operation {
        assert!(self.0.len() <= COPIES_ASKED, "every node refuses a request about so many trees");
        let tree =
            |tree: TreeId| proto::Tree { partition: tree.partition.0.into(), keyspace_id: tree.keyspace.0 };
        let trees = self.0.into_iter().map(tree).collect();
        on_keyspace(KeyspaceId(0), operation::Kind::AskCopies(proto::AskCopies { trees }))
    }

    fn write_answer(count: usize, answer: Copies) -> answer::Kind {
        assert_eq!(answer.reports.len(), count, "one report for each tree of the request");
        let number = |version: Option<MapVersion>| version.map_or(0, |version| version.0);
        let report = |report: CopyReport| proto::CopyReport {
            filled_since: number(report.filled_since),
            synced_in: number(report.synced_in),
            complete: report.is_complete,
            refilled: report.is_refilled,
        };
        let reports = answer.reports.into_iter().map(report).collect();
        answer::Kind::Copies(proto::Copies { reports, outdated: answer.outdated })
    }

    fn read_answer(count: usize, answer: answer::Kind) -> Option<Copies> {
        let answer::Kind::Copies(copies) = answer else { return None };
        let report = |report: &proto::CopyReport| CopyReport {
            filled_since: version_of(report.filled_since),
            synced_in: version_of(report.synced_in),
            is_complete: report.complete,
            is_refilled: report.refilled,
        };
        let reports: Vec<CopyReport> = copies.reports.iter().map(report).collect();
        (reports.len() == count).then_some(Copies { reports, outdated: copies.outdated })
    }
}
