//! Requests for operators: which hints a node keeps, how far its repair is, what its background jobs do, and whether
//! its data is equal to that of other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::peer_request::{PeerRefusal, PeerRequest, on_keyspace};
use super::records::partition;
use crate::antientropy::progress::{NodeRepair, RepairProblem};
use crate::antientropy::shared::Selection;
use crate::hinted::kept::KeptHints;
use crate::hinted::reports::Report;
use crate::proto::{self, answer, operation};
use crate::replica::quarantine::DamageReport;
use crate::replica::refill::RefillView;
use crate::ring::automatic::absence::{Gone, Testimony};
use crate::ring::served::{Gap, Gaps};
use crate::security::posture::Posture;
use crate::telemetry::failures::RecentFailures;
use crate::telemetry::finished::FinishedRequests;
use crate::telemetry::trends::Trends;
use crate::telemetry::workers::{Work, WorkReport};
use crate::tombstone::due::DueTombstones;
use crate::types::ids::{KeyspaceId, LogId, MapVersion, NodeId, PartitionId};
use crate::types::sizes::{Holding, Holdings};
use crate::types::time::{WallMs, millis};
use crate::wire::reports;

/// Makes the message for an operation that does not concern a keyspace.
fn general(kind: operation::Kind) -> proto::Operation {
    on_keyspace(KeyspaceId(0), kind)
}

/// Asks whether the node answers at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ping;

impl PeerRequest for Ping {
    type Answer = ();
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        general(operation::Kind::Ping(true))
    }

    fn write_answer((): (), (): ()) -> answer::Kind {
        answer::Kind::Pong(true)
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<()> {
        matches!(answer, answer::Kind::Pong(_)).then_some(())
    }
}

/// Asks which hints the node keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskHints;

/// The answer to [`AskHints`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnHints {
    pub kept: Vec<KeptHints>,
    pub report: Option<Report>,
}

impl PeerRequest for AskHints {
    type Answer = OwnHints;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        general(operation::Kind::Hints(true))
    }

    fn write_answer((): (), answer: OwnHints) -> answer::Kind {
        let target = |kept: KeptHints| proto::KeptFor {
            target: kept.target.to_string(),
            hints: kept.hints,
            only_copies: kept.only_copies,
            bytes: kept.bytes,
            since_ms: kept.since.map_or(0, |since| since.0),
            oldest: kept.oldest,
            last: kept.last,
            delivered: kept.delivered,
            per_second: kept.per_second,
            refused: kept.refused,
            refusal: kept.refusal,
            stalled: kept.is_stalled,
            refused_ms: kept.refused_at.map_or(0, |at| at.0),
        };
        let report = answer.report.map(|Report { map, newest, gone_below }| proto::FallbackReport {
            map_version: map.0,
            newest,
            gone_below,
        });
        let targets = answer.kept.into_iter().map(target).collect();
        answer::Kind::Hints(proto::KeptHints { targets, report })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<OwnHints> {
        let answer::Kind::Hints(kept) = answer else { return None };
        let target = |kept: proto::KeptFor| {
            Some(KeptHints {
                target: kept.target.parse().ok()?,
                hints: kept.hints,
                only_copies: kept.only_copies,
                bytes: kept.bytes,
                since: (kept.since_ms > 0).then_some(WallMs(kept.since_ms)),
                oldest: kept.oldest,
                last: kept.last,
                delivered: kept.delivered,
                per_second: kept.per_second,
                refused: kept.refused,
                refusal: kept.refusal,
                is_stalled: kept.stalled,
                refused_at: (kept.refused_ms > 0).then_some(WallMs(kept.refused_ms)),
            })
        };
        let report = kept.report.map(|proto::FallbackReport { map_version, newest, gone_below }| Report {
            map: MapVersion(map_version),
            newest,
            gone_below,
        });
        Some(OwnHints { kept: kept.targets.into_iter().map(target).collect::<Option<_>>()?, report })
    }
}

/// Starts a repair run on a node. If the node already has this run, asks how far it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunRepair {
    /// The id of the repair run, which is the same on all nodes.
    pub run: u64,
    /// Which data the run repairs.
    pub selection: Selection,
}

impl RunRepair {
    pub(super) fn read(run: proto::RunRepair) -> Result<RunRepair, PeerRefusal> {
        let keyspace = run.keyspace_id.map(KeyspaceId);
        let partition = run.partition.map(partition).transpose()?;
        Ok(RunRepair { run: run.run, selection: Selection { keyspace, partition } })
    }
}

impl PeerRequest for RunRepair {
    type Answer = NodeRepair;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        general(operation::Kind::RunRepair(proto::RunRepair {
            run: self.run,
            keyspace_id: self.selection.keyspace.map(|keyspace| keyspace.0),
            partition: self.selection.partition.map(|partition| partition.0.into()),
        }))
    }

    fn write_answer((): (), answer: NodeRepair) -> answer::Kind {
        answer::Kind::Repair(reports::node_repair(answer))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<NodeRepair> {
        let answer::Kind::Repair(part) = answer else { return None };
        let problem = |problem: proto::RepairProblem| RepairProblem {
            peer: problem.peer.parse().ok(),
            problem: problem.problem,
        };
        Some(NodeRepair {
            node: part.node_id.parse().ok()?,
            name: part.name,
            trees: part.trees,
            done: part.done,
            equal: part.equal,
            records: part.records,
            sent: part.sent,
            healed: part.healed,
            too_new: part.too_new,
            bytes: part.bytes,
            over: part.over,
            problems: part.problems.into_iter().map(problem).collect(),
        })
    }
}

/// Asks what the background jobs of a node do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AskWorkers {
    /// The kind of work that is begun first.
    pub begin: Option<Work>,
}

impl AskWorkers {
    pub(super) fn read(begin: &str) -> Result<AskWorkers, PeerRefusal> {
        match Work::to_begin(begin) {
            None if !begin.is_empty() => Err(PeerRefusal::bad_request(format!("{begin:?} can't be begun"))),
            begin => Ok(AskWorkers { begin }),
        }
    }
}

impl PeerRequest for AskWorkers {
    type Answer = Vec<WorkReport>;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        general(operation::Kind::Workers(self.begin.map(Work::name).unwrap_or_default().into()))
    }

    fn write_answer((): (), answer: Vec<WorkReport>) -> answer::Kind {
        let workers = answer.into_iter().map(reports::worker).collect();
        answer::Kind::Workers(proto::OwnWorkers { workers })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<Vec<WorkReport>> {
        let answer::Kind::Workers(proto::OwnWorkers { workers }) = answer else { return None };
        let report = |worker: proto::Worker| {
            let backlog = worker.backlog_ms.zip(worker.workable_backlog_ms);
            Some(WorkReport {
                backlog: backlog.map(|(oldest, workable)| reports::read_backlog(oldest, workable)),
                work: worker.work,
                state: worker.state,
                done: worker.done,
                left: worker.left,
                unit: worker.unit,
                finished_ago_ms: worker.finished_ago_ms,
                reason: worker.reason,
                waits_for: worker.waits_for.iter().map(|node| node.parse().ok()).collect::<Option<_>>()?,
            })
        };
        workers.into_iter().map(report).collect()
    }
}

/// Asks a node whether its data is equal to that of its peers, and which problems it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskStanding;

/// The answer to [`AskStanding`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Standing {
    /// For each partition, the oldest proof that the node has the same tree as a peer (see
    /// `src/antientropy/proofs.rs`).
    pub proved: Vec<WallMs>,
    /// If the node has lost its disk: how much of its data it has copied back. `None` if its data is
    /// complete.
    pub refill: Option<RefillView>,
    /// Which data the node has found damaged.
    pub damage: Option<DamageReport>,
    /// The tombstones that are old enough to be purged but still stored, in the trees in which the node leads
    /// the purge.
    pub tombstones: Option<DueTombstones>,
    /// Whether the node's disk is full.
    pub is_disk_full: bool,
    /// The requests of clients that the node has finished since it was started.
    pub finished: Option<FinishedRequests>,
    /// The reads and the writes of clients that have just failed.
    pub failed_reads: Option<RecentFailures>,
    pub failed_writes: Option<RecentFailures>,
    pub gaps: Option<Gaps>,
    /// Where it refuses reads of some keys, because their records are damaged or lost.
    pub damaged: Gaps,
    /// Whether the node has lost its disk, and does not vote on the next cluster map.
    pub abstains: bool,
    pub security: Option<Posture>,
    /// The nodes to which it has a working link.
    pub linked: BTreeSet<NodeId>,
    /// The members to which it can't connect. One that is only silent is in neither list.
    pub unreached: BTreeSet<NodeId>,
    pub trends: Option<Trends>,
    pub holdings: Holdings,
    /// The logs that lag, each with the age of the node's oldest change that is not filed.
    pub history_lags: BTreeMap<LogId, Duration>,
    /// `None` unless the node watches for dead nodes, and misses exactly one.
    pub testimony: Option<Testimony>,
    /// The storage engine.
    pub engine: String,
    /// How its program was built. Empty from releases that do not tell it.
    pub build: String,
}

/// Each gap is sent once, with all keyspaces that have it.
fn write_gaps(gaps: Gaps) -> proto::Gaps {
    let mut by_gap: BTreeMap<Arc<Gap>, Vec<u32>> = BTreeMap::new();
    gaps.into_iter().for_each(|(keyspace, gap)| by_gap.entry(gap).or_default().push(keyspace.0));
    let numbers = |partitions: &BTreeSet<PartitionId>| partitions.iter().map(|at| at.0.into()).collect();
    let one = |(gap, keyspace_ids): (Arc<Gap>, Vec<u32>)| proto::Gap {
        keyspace_ids,
        unreadable: numbers(&gap.unreadable),
        unwritable: numbers(&gap.unwritable),
    };
    proto::Gaps { gaps: by_gap.into_iter().map(one).collect() }
}

fn read_gaps(told: proto::Gaps) -> Gaps {
    let partitions = |numbers: Vec<u32>| numbers.into_iter().filter_map(|at| partition(at).ok()).collect();
    let mut gaps = Gaps::new();
    for proto::Gap { keyspace_ids, unreadable, unwritable } in told.gaps {
        let gap = Arc::new(Gap { unreadable: partitions(unreadable), unwritable: partitions(unwritable) });
        gaps.extend(keyspace_ids.into_iter().map(|id| (KeyspaceId(id), gap.clone())));
    }
    gaps
}

fn write_holding((keyspace, Holding { partitions, size }): (KeyspaceId, Holding)) -> proto::Holding {
    proto::Holding { keyspace_id: keyspace.0, partitions, size: Some(reports::size(size)) }
}

fn read_holding(told: proto::Holding) -> (KeyspaceId, Holding) {
    let size = reports::read_size(told.size.unwrap_or_default());
    (KeyspaceId(told.keyspace_id), Holding { partitions: told.partitions, size })
}

fn write_lag((log, lag): (LogId, Duration)) -> proto::HistoryLag {
    proto::HistoryLag { log: log.0, lag_ms: millis(lag) }
}

fn read_lag(told: proto::HistoryLag) -> (LogId, Duration) {
    (LogId(told.log), Duration::from_millis(told.lag_ms))
}

fn write_testimony(Testimony { missing, lasts, gone, is_strained }: Testimony) -> proto::Testimony {
    let said_goodbye = gone == Gone::WithGoodbye;
    proto::Testimony { missing: missing.0, lasts_ms: millis(lasts), said_goodbye, strained: is_strained }
}

fn read_testimony(told: proto::Testimony) -> Testimony {
    Testimony {
        missing: NodeId(told.missing),
        lasts: Duration::from_millis(told.lasts_ms),
        gone: if told.said_goodbye { Gone::WithGoodbye } else { Gone::Silently },
        is_strained: told.strained,
    }
}

fn read_failures(told: proto::RecentFailures) -> RecentFailures {
    RecentFailures {
        count: told.count,
        first_ago: Duration::from_millis(told.first_ago_ms),
        last_ago: Duration::from_millis(told.last_ago_ms),
        keyspace: told.keyspace,
        problem: told.problem,
    }
}

impl PeerRequest for AskStanding {
    type Answer = Standing;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        general(operation::Kind::Proofs(true))
    }

    fn write_answer((): (), answer: Standing) -> answer::Kind {
        answer::Kind::Proofs(proto::Proofs {
            proved_ms: answer.proved.into_iter().map(|at| at.0).collect(),
            refill: answer.refill.map(reports::refill),
            damage: answer.damage.map(reports::damage),
            tombstones: answer.tombstones.map(reports::due_tombstones),
            disk_full: answer.is_disk_full,
            finished: answer.finished.map(reports::finished),
            failed_reads: answer.failed_reads.map(reports::failures),
            failed_writes: answer.failed_writes.map(reports::failures),
            gaps: answer.gaps.map(write_gaps),
            damaged: (!answer.damaged.is_empty()).then(|| write_gaps(answer.damaged)),
            abstains: answer.abstains,
            linked: answer.linked.into_iter().map(|node| node.0).collect(),
            unreached: answer.unreached.into_iter().map(|node| node.0).collect(),
            security: answer.security.map(reports::security),
            trends: answer.trends.map(reports::trends),
            holdings: answer.holdings.into_iter().map(write_holding).collect(),
            history_lags: answer.history_lags.into_iter().map(write_lag).collect(),
            testimony: answer.testimony.map(write_testimony),
            engine: answer.engine,
            build: answer.build,
        })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<Standing> {
        let answer::Kind::Proofs(told) = answer else { return None };
        let refill = |refill: proto::Refill| RefillView {
            trees: refill.trees,
            done: refill.done,
            records: refill.records,
            waits_for: refill.waits_for.iter().filter_map(|id| id.parse().ok()).collect(),
        };
        let damage = |damage: proto::Damage| DamageReport {
            waiting: damage.waiting,
            quarantined: damage.quarantined,
            unreadable: damage.unreadable,
            set_aside: damage.set_aside,
            files: damage.files,
            lost_ranges: damage.lost_ranges,
            ranges_without_copy: damage.ranges_without_copy,
        };
        let tombstones = |due: proto::DueTombstones| {
            let of = |of: &proto::TombstonesFor| Some((of.node_id.parse().ok()?, of.tombstones));
            DueTombstones { waiting: due.waiting, waits_for: due.waits_for.iter().filter_map(of).collect() }
        };
        let finished = |told: proto::FinishedRequests| FinishedRequests {
            writes: told.writes,
            reads: told.reads,
            failed: told.failed,
        };
        Some(Standing {
            linked: told.linked.into_iter().map(NodeId).collect(),
            unreached: told.unreached.into_iter().map(NodeId).collect(),
            proved: told.proved_ms.into_iter().map(WallMs).collect(),
            refill: told.refill.map(refill),
            damage: told.damage.map(damage),
            tombstones: told.tombstones.map(tombstones),
            is_disk_full: told.disk_full,
            finished: told.finished.map(finished),
            failed_reads: told.failed_reads.map(read_failures),
            failed_writes: told.failed_writes.map(read_failures),
            gaps: told.gaps.map(read_gaps),
            damaged: told.damaged.map(read_gaps).unwrap_or_default(),
            abstains: told.abstains,
            security: told.security.and_then(reports::read_security),
            trends: told.trends.map(reports::read_trends),
            holdings: told.holdings.into_iter().map(read_holding).collect(),
            history_lags: told.history_lags.into_iter().map(read_lag).collect(),
            testimony: told.testimony.map(read_testimony),
            engine: told.engine,
            build: told.build,
        })
    }
}
