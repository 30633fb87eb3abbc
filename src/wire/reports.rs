//! Encodes what nodes report about themselves, for `status`. The messages between nodes use the same encoding.

use std::time::Duration;

use crate::antientropy::progress::{NodeRepair, RepairProblem};
use crate::proto;
use crate::replica::quarantine::DamageReport;
use crate::replica::refill::RefillView;
use crate::security::posture::Posture;
use crate::telemetry::disk_forecast::DiskForecast;
use crate::telemetry::failures::RecentFailures;
use crate::telemetry::finished::FinishedRequests;
use crate::telemetry::trends::{Trends, WritePause};
use crate::telemetry::workers::WorkReport;
use crate::tombstone::due::DueTombstones;
use crate::types::backlog::Backlog;
use crate::types::ids::NodeId;
use crate::types::sizes::KeyspaceSize;
use crate::types::time::{WallMs, millis};

/// Encodes as a message how much of the data of a lost disk is back.
pub fn refill(view: RefillView) -> proto::Refill {
    let RefillView { trees, done, records, waits_for } = view;
    proto::Refill { trees, done, records, waits_for: waits_for.iter().map(ToString::to_string).collect() }
}

/// Encodes as a message which data a node has found damaged.
pub fn damage(report: DamageReport) -> proto::Damage {
    let DamageReport { waiting, quarantined, unreadable, files, lost_ranges, ranges_without_copy, set_aside } =
        report;
    proto::Damage { waiting, quarantined, unreadable, files, lost_ranges, ranges_without_copy, set_aside }
}

/// Encodes as a message how many tombstones are old enough to be purged but still stored.
pub fn due_tombstones(due: DueTombstones) -> proto::DueTombstones {
    let of = |(node, tombstones): (&NodeId, &u64)| proto::TombstonesFor {
        node_id: node.to_string(),
        tombstones: *tombstones,
    };
    proto::DueTombstones { waiting: due.waiting, waits_for: due.waits_for.iter().map(of).collect() }
}

/// Encodes as a message which requests of clients a node has finished.
pub fn finished(requests: FinishedRequests) -> proto::FinishedRequests {
    let FinishedRequests { writes, reads, failed } = requests;
    proto::FinishedRequests { writes, reads, failed }
}

/// Encodes as a message which requests of clients have just failed.
pub fn failures(failures: RecentFailures) -> proto::RecentFailures {
    let RecentFailures { count, first_ago, last_ago, keyspace, problem } = failures;
    let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    proto::RecentFailures {
        count,
        first_ago_ms: millis(first_ago),
        last_ago_ms: millis(last_ago),
        keyspace,
        problem,
    }
}

/// Encodes as a message what a background job does.
pub fn worker(report: WorkReport) -> proto::Worker {
    let WorkReport { work, state, done, left, unit, finished_ago_ms, reason, waits_for, backlog } = report;
    let waits_for = waits_for.iter().map(ToString::to_string).collect();
    let backlog_ms = backlog.map(|backlog| millis(backlog.oldest));
    let workable_backlog_ms = backlog.map(|backlog| millis(backlog.workable));
    proto::Worker {
        work,
        state,
        done,
        left,
        unit,
        finished_ago_ms,
        reason,
        waits_for,
        backlog_ms,
        workable_backlog_ms,
    }
}

/// Decodes the two ages of a backlog.
pub fn read_backlog(oldest_ms: u64, workable_ms: u64) -> Backlog {
    Backlog { oldest: Duration::from_millis(oldest_ms), workable: Duration::from_millis(workable_ms) }
}

/// Encodes as a message whether a node keeps up with its writes.
pub fn trends(trends: Trends) -> proto::Trends {
    let backlog = |(work, backlog): (String, Backlog)| proto::JobBacklog {
        work,
        oldest_ms: millis(backlog.oldest),
        workable_ms: millis(backlog.workable),
    };
    let forecast = |disk: DiskForecast| proto::DiskForecast {
        bytes_per_day: disk.bytes_per_day,
        full_in_ms: millis(disk.full_in),
    };
    proto::Trends {
        backlogs: trends.backlogs.into_iter().map(backlog).collect(),
        write_pause: trends
            .write_pause
            .map(|WritePause { percent, work }| proto::WritePause { percent, work }),
        disk_forecast: trends.disk.map(forecast),
    }
}

/// Decodes what [`trends`] has encoded.
pub fn read_trends(message: proto::Trends) -> Trends {
    let backlog = |of: proto::JobBacklog| (of.work, read_backlog(of.oldest_ms, of.workable_ms));
    let forecast = |disk: proto::DiskForecast| DiskForecast {
        bytes_per_day: disk.bytes_per_day,
        full_in: Duration::from_millis(disk.full_in_ms),
    };
    Trends {
        backlogs: message.backlogs.into_iter().map(backlog).collect(),
        write_pause: message
            .write_pause
            .map(|proto::WritePause { percent, work }| WritePause { percent, work }),
        disk: message.disk_forecast.map(forecast),
    }
}

/// Encodes the size of a keyspace as a message.
pub fn size(size: KeyspaceSize) -> proto::KeyspaceSize {
    let KeyspaceSize { live_rows, dead_rows, live_bytes, dead_bytes } = size;
    proto::KeyspaceSize { live_rows, dead_rows, live_bytes, dead_bytes }
}

/// Decodes what [`size`] has encoded.
pub fn read_size(message: proto::KeyspaceSize) -> KeyspaceSize {
    let proto::KeyspaceSize { live_rows, dead_rows, live_bytes, dead_bytes } = message;
    KeyspaceSize { live_rows, dead_rows, live_bytes, dead_bytes }
}

/// Encodes the part of one node in a repair as a message.
pub fn node_repair(part: NodeRepair) -> proto::NodeRepair {
    let problem = |problem: RepairProblem| proto::RepairProblem {
        peer: problem.peer.map(|peer| peer.to_string()).unwrap_or_default(),
        problem: problem.problem,
    };
    proto::NodeRepair {
        node_id: part.node.to_string(),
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
    }
}

/// Encodes as a message how a node protects its ports.
pub fn security(posture: Posture) -> proto::NodeSecurity {
    proto::NodeSecurity {
        mode: posture.mode.to_string(),
        keys: posture.keys.iter().map(ToString::to_string).collect(),
        uses_new_key: posture.uses_new_key,
        old_key_connections: posture.old_key_connections,
        certificate_expires_ms: posture.certificate_expires.map_or(0, |at| at.0),
        certificate_lifetime_ms: posture.certificate_lifetime.map_or(0, millis),
        certificate_problem: posture.certificate_problem,
        beyond_loopback: posture.is_beyond_loopback,
        problem: posture.problem,
    }
}

/// Decodes what [`security`] has encoded. Returns `None` for a mode or a key that this release does not know.
pub fn read_security(message: proto::NodeSecurity) -> Option<Posture> {
    Some(Posture {
        mode: message.mode.parse().ok()?,
        keys: message.keys.iter().map(|id| id.parse().ok()).collect::<Option<_>>()?,
        uses_new_key: message.uses_new_key,
        old_key_connections: message.old_key_connections,
        certificate_expires: Some(WallMs(message.certificate_expires_ms)).filter(|at| at.0 > 0),
        certificate_lifetime: Some(Duration::from_millis(message.certificate_lifetime_ms))
            .filter(|life| !life.is_zero()),
        certificate_problem: message.certificate_problem,
        is_beyond_loopback: message.beyond_loopback,
        problem: message.problem,
    })
}
