//! What `status` says about backlogs, slowed writes, disks that fill, and the sizes of keyspaces.

use serde_json::{Value, json};

use super::words::how_long;
use crate::proto;

/// A younger backlog gets no line, because each busy node has one.
const BACKLOG_SHOWN_MS: u64 = 60_000;

fn lines(status: &proto::StatusResponse, line: impl Fn(&str, &proto::Trends) -> Option<String>) -> String {
    status.nodes.iter().filter_map(|node| line(&node.name, node.trends.as_ref()?)).collect()
}

/// A line for each node that slows the writes of its clients.
pub(super) fn slowdown_lines(status: &proto::StatusResponse) -> String {
    lines(status, |name, trends| {
        let proto::WritePause { percent, work } = trends.write_pause.as_ref()?;
        Some(format!(
            "{name} holds writes for {percent}% of the time, because it can't remove {work} as fast as they come: see \
             \"Writes are slowed down\" in docs/trouble.md\n"
        ))
    })
}

/// A line for each node whose disk fills, unless it is full already.
pub(super) fn forecast_lines(status: &proto::StatusResponse) -> String {
    let line = |node: &proto::NodeStatus| {
        let forecast = node.trends.as_ref()?.disk_forecast.as_ref()?;
        let left = how_long(forecast.full_in_ms / 1_000);
        Some(format!("the disk of {} is full in about {left} at its present growth\n", node.name))
    };
    status.nodes.iter().filter(|node| !node.disk_full).filter_map(line).collect()
}

/// A line for each node with old work.
pub(super) fn backlog_lines(status: &proto::StatusResponse) -> String {
    let one = |of: &proto::JobBacklog| {
        let waits = if of.workable_ms < BACKLOG_SHOWN_MS { " (held up: see `quoral workers`)" } else { "" };
        format!("{} for {}{waits}", of.work, how_long(of.oldest_ms / 1_000))
    };
    lines(status, |name, trends| {
        let old = trends.backlogs.iter().filter(|of| of.oldest_ms >= BACKLOG_SHOWN_MS);
        let jobs: Vec<String> = old.map(one).collect();
        (!jobs.is_empty()).then(|| format!("work has been due on {name}: {}\n", jobs.join(", ")))
    })
}

pub(super) fn to_json(trends: &proto::Trends) -> Value {
    let backlog = |of: &proto::JobBacklog| json!({ "work": of.work, "oldest_ms": of.oldest_ms, "workable_ms": of.workable_ms });
    json!({
        "backlogs": trends.backlogs.iter().map(backlog).collect::<Value>(),
        "write_pause": trends.write_pause.as_ref().map(|pause| json!({ "percent": pause.percent, "work": pause.work })),
        "disk_forecast": trends.disk_forecast.as_ref().map(|disk| json!({
            "bytes_per_day": disk.bytes_per_day,
            "full_in_ms": disk.full_in_ms,
        })),
    })
}

pub(super) fn size_json(size: &proto::KeyspaceSize) -> Value {
    let proto::KeyspaceSize { live_rows, dead_rows, live_bytes, dead_bytes } = size;
    json!({ "live_rows": live_rows, "dead_rows": dead_rows, "live_bytes": live_bytes, "dead_bytes": dead_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trends_are_shown_for_the_nodes_that_report_them() {
        let backlog = |work: &str, oldest_ms, workable_ms| proto::JobBacklog {
            work: work.into(),
            oldest_ms,
            workable_ms,
        };
        let trends = proto::Trends {
            backlogs: vec![
                backlog("expired items", 300_000, 300_000),
                backlog("hints", 59_000, 59_000),
                backlog("tombstones", 10_800_000, 0),
            ],
            write_pause: Some(proto::WritePause { percent: 40, work: "expired items".into() }),
            disk_forecast: Some(proto::DiskForecast { bytes_per_day: 9, full_in_ms: 3 * 86_400_000 }),
        };
        let node = |name: &str, trends| proto::NodeStatus { name: name.into(), trends, ..Default::default() };
        let nodes =
            vec![node("n1", Some(trends)), node("n2", Some(proto::Trends::default())), node("n3", None)];
        let status = proto::StatusResponse { nodes, ..Default::default() };
        let slowed = slowdown_lines(&status);
        assert!(
            slowed.starts_with("n1 holds writes for 40% of the time, because it can't remove expired items")
        );
        assert_eq!(slowed.lines().count(), 1);
        assert_eq!(forecast_lines(&status), "the disk of n1 is full in about 3 days at its present growth\n");
        assert_eq!(
            backlog_lines(&status),
            "work has been due on n1: expired items for 5 min, tombstones for 3 h (held up: see `quoral workers`)\n"
        );
    }
}
