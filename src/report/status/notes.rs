//! The lines below the table of `status`: one for each thing that needs attention.

use std::fmt::Write as _;

use super::verdict::way_out;
use super::words::{self, full_disk, only_copies_words, refused_words};
use super::{failures, trends};
use crate::proto;
use crate::report::{histories, indexes, sites};
use crate::ring::founding::FIRST_MAP;
use crate::ring::release::ReleaseLevel;
use crate::text::escape::printable;
use crate::types::limits::QUARANTINE_WAITING;

/// All lines, in the order of their importance.
pub fn text(status: &proto::StatusResponse) -> String {
    by_topic(status).into_iter().map(|(_, lines)| lines).collect()
}

/// The same lines by topic. The page has a headline and an advice for each topic, in its `findings.js`.
pub fn by_topic(status: &proto::StatusResponse) -> Vec<(&'static str, String)> {
    let nodes = || status.nodes.iter();
    let problems = nodes().filter(|node| !node.problem.is_empty());
    let line = |text: &str| if text.is_empty() { String::new() } else { format!("{text}\n") };
    // The first map only repeats the configuration, which may be that of a cluster that has since grown.
    let is_waiting = nodes().any(|node| node.node_id == status.answered_by && !node.problem.is_empty());
    let has_no_cluster = is_waiting && status.map_version == FIRST_MAP.0;
    let of_map = |text: String| if has_no_cluster { String::new() } else { text };
    vec![
        ("way_out", way_out(status)),
        ("failures", failures::lines(status)),
        ("problems", problems.map(|node| format!("{} {}\n", node.name, node.problem)).collect()),
        ("map_problem", of_map(line(&status.map_problem))),
        ("fatal_loss", of_map(line(&printable(&status.fatal_loss)))),
        ("shape", status.shape_notes.iter().map(|note| printable(note) + "\n").collect()),
        ("upgrade", of_map(level_line(status) + &line(&status.upgrade))),
        ("restores", status.restoring.iter().map(|name| closed_line(status, name)).collect()),
        ("full_disks", nodes().filter_map(full_disk_line).collect()),
        ("quotas", status.quota_notes.iter().map(|note| printable(note) + "\n").collect()),
        ("slowdown", trends::slowdown_lines(status)),
        ("forecasts", trends::forecast_lines(status)),
        ("refills", nodes().filter_map(|node| refill_line(status, node)).collect()),
        ("catching_up", nodes().filter_map(catch_up_line).collect()),
        ("damage", nodes().map(damage_lines).collect()),
        ("sites", sites::status_lines(status)),
        ("site_clocks", sites::clock_lines(status)),
        ("history_lags", status.histories.iter().map(histories::lag_lines).collect()),
        ("enablings", status.histories.iter().map(histories::enabling_lines).collect()),
        ("indexes", indexes::status_lines(status)),
        ("backlogs", trends::backlog_lines(status)),
        ("tombstones", nodes().filter_map(|node| tombstone_line(status, node)).collect()),
        ("hints", nodes().map(progress).collect()),
        ("only_copies", nodes().filter_map(only_copies_line).collect()),
        ("security", status.security_notes.iter().map(|note| printable(note) + "\n").collect()),
        ("change", change_lines(status)),
        ("automatic", line(&printable(&status.automatic))),
        ("maps", map_lines(status)),
        ("durability", durability_line(status)),
    ]
}

/// The line for a cluster whose level is below that of a node's release.
fn level_line(status: &proto::StatusResponse) -> String {
    let level = ReleaseLevel::of_wire(status.release_level);
    let newest = ReleaseLevel(status.nodes.iter().map(|node| node.release_level).max().unwrap_or(0));
    if newest <= level {
        return String::new();
    }
    format!("the cluster has level {level}, not yet {newest}\n")
}

fn closed_line(status: &proto::StatusResponse, name: &str) -> String {
    let mut failed = status.histories.iter().flat_map(|all| &all.failed_restores);
    if let Some(proto::FailedRestore { problem, .. }) = failed.find(|of| of.keyspace == name) {
        let line =
            format!("the restore of keyspace {name} has failed, because {problem}; drop the closed keyspace");
        return printable(&line) + "\n";
    }
    let is_from_history = status.histories.iter().flat_map(|all| &all.restoring).any(|target| target == name);
    let advice = match is_from_history {
        true => "`quoral history restore` shows its progress",
        false => "if `quoral backup restore` was stopped, run it again",
    };
    format!("keyspace {} is closed until its restore is complete; {advice}\n", printable(name))
}

/// The lines about changes of the cluster's nodes: the one that goes on, and those that are staged.
fn change_lines(status: &proto::StatusResponse) -> String {
    let mut text = String::new();
    if let Some(change) = &status.change {
        let move_on = words::count(change.partitions, "partition still moves", "partitions still move");
        let why = |of: &proto::Obstacle| match (of.disk_percent, of.refilled) {
            (1.., _) => full_disk(of),
            (0, true) => format!("{} is refilled", of.name),
            (0, false) => format!("{} is down", of.name),
        };
        let waits = change
            .waits_for
            .iter()
            .filter(|_| !change.aborted)
            .map(why)
            .reduce(|all, one| format!("{all}, {one}"));
        let waits = waits.map_or(String::new(), |why| format!(" (waits: {why})"));
        _ = writeln!(text, "a cluster change is in progress: {move_on}{waits}, see `quoral transfers`");
    }
    if status.staged > 0 {
        _ = writeln!(text, "changes of nodes are staged ({}): see `quoral cluster plan`", status.staged);
    }
    text
}

/// The lines for nodes that have an older cluster map than the answering node, and for an answering node that is no
/// member.
fn map_lines(status: &proto::StatusResponse) -> String {
    let is_behind = |node: &&proto::NodeStatus| {
        status.change.is_none()
            && (1..status.map_version).contains(&node.map_version)
            && node.state == "alive"
    };
    let one = |node: &proto::NodeStatus| {
        let (theirs, ours) = (node.map_version, status.map_version);
        format!("{} has the cluster map {theirs}, and gets {ours} soon\n", node.name)
    };
    let text = status.nodes.iter().filter(is_behind).map(one).collect::<String>();
    match status.nodes.iter().any(|node| node.node_id == status.answered_by) {
        true => text,
        false => text + &format!("the node that answered, {}, is no longer a member\n", status.answered_by),
    }
}

/// The line about nodes that acknowledge writes before they are on disk.
fn durability_line(status: &proto::StatusResponse) -> String {
    let nodes = status.nodes.iter().filter(|node| node.durability == "interval");
    let names: Vec<&str> = nodes.map(|node| node.name.as_str()).collect();
    match names.is_empty() {
        true => String::new(),
        false => format!(
            "durability is \"interval\" on {}: a crash can lose the writes of the last moment\n",
            names.join(", ")
        ),
    }
}

/// The name of a node. If the node is not alive, its state is added.
fn name_and_state(status: &proto::StatusResponse, id: &str) -> String {
    let known = status.nodes.iter().find(|node| node.node_id == id);
    known.map_or(id.to_owned(), |node| match node.state.as_str() {
        "alive" => node.name.clone(),
        state => format!("{} ({})", node.name, words::show_state(state)),
    })
}

/// The line about the tombstones that a node has to purge, and about the nodes that have not confirmed them
/// yet. `None` if there are no such tombstones.
fn tombstone_line(status: &proto::StatusResponse, node: &proto::NodeStatus) -> Option<String> {
    let due = node.tombstones.as_ref().filter(|due| due.waiting > 0)?;
    let one = |of: &proto::TombstonesFor| {
        format!("{} wait for {}", of.tombstones, name_and_state(status, &of.node_id))
    };
    let waits_for: Vec<String> = due.waits_for.iter().map(one).collect();
    let waits_for = match waits_for.is_empty() {
        true => String::new(),
        false => format!(": {}", waits_for.join(", ")),
    };
    Some(format!("{} has {} tombstones that are due to be purged{waits_for}\n", node.name, due.waiting))
}

/// The line for a node whose disk is full.
fn full_disk_line(node: &proto::NodeStatus) -> Option<String> {
    let name = &node.name;
    node.disk_full.then(|| {
        format!(
            "the disk of {name} is full: it takes no puts until there is room, see \"A disk is full\" in \
             docs/trouble.md\n"
        )
    })
}

/// The line for a node that lost its disk: how much of its data it has got back from the other nodes.
fn refill_line(status: &proto::StatusResponse, node: &proto::NodeStatus) -> Option<String> {
    let refill = node.refill.as_ref()?;
    if refill.done >= refill.trees {
        return Some(format!(
            "{} lost its disk: its refill ends when the next cluster maps are decided\n",
            node.name
        ));
    }
    let percent = refill.done * 100 / refill.trees;
    let waits_for: Vec<String> = refill.waits_for.iter().map(|id| name_and_state(status, id)).collect();
    let waits_for = match waits_for.is_empty() {
        true => String::new(),
        false => format!(", the rest comes from {}", waits_for.join(", ")),
    };
    Some(format!(
        "{} lost its disk and is refilled: {} of {} trees are done ({percent}%), {} records{waits_for}; \
         until then it answers no reads of the missing data\n",
        node.name, refill.done, refill.trees, refill.records
    ))
}

/// The line for a node that was away while the owners of its partitions changed.
fn catch_up_line(node: &proto::NodeStatus) -> Option<String> {
    let partitions = words::count(node.incomplete_partitions.into(), "partition", "partitions");
    (node.incomplete_partitions > 0 && node.refill.is_none()).then(|| {
        format!(
            "{} has missed a change of owners, and answers no reads of {partitions} until it has caught up\n",
            node.name
        )
    })
}

/// The lines for a node that has found damaged records or files; the list is empty if it has found none.
fn damage_lines(node: &proto::NodeStatus) -> String {
    let name = &node.name;
    let mut text = String::new();
    let Some(damage) = &node.damage else { return text };
    match (damage.quarantined, damage.waiting) {
        (0, 0) => {}
        (all, 0) => {
            _ = writeln!(text, "{name} had {all} damaged records; all are healed, replaced or abandoned");
        }
        (all, wait) => {
            let more = if wait >= QUARANTINE_WAITING as u64 { " (or more)" } else { "" };
            _ = writeln!(
                text,
                "{name} has found {all} damaged records{more}: {wait} are not healed yet, because not \
                 all of their replicas are up, or no other one has them"
            );
        }
    }
    text += &lost_lines(name, damage);
    if damage.set_aside {
        _ = writeln!(
            text,
            "{name} has moved its damaged storage aside. Check its disk, and delete storage.damaged in its data directory \
             when the node is ready"
        );
    }
    if damage.unreadable {
        _ = writeln!(
            text,
            "{name} can't read some of its files, and can't heal them: replace its disk, see \"A disk is \
             damaged\" in docs/trouble.md"
        );
    }
    text
}

/// The lines about damaged files that the node has salvaged, and about the keys that were lost with them.
fn lost_lines(name: &str, damage: &proto::Damage) -> String {
    let ranges = |count| words::count(count, "range", "ranges");
    let mut text = String::new();
    if damage.files > 0 && damage.lost_ranges == 0 && damage.waiting == 0 {
        _ = writeln!(
            text,
            "{name} has healed {}",
            words::count(damage.files, "damaged file", "damaged files")
        );
    }
    if damage.lost_ranges > damage.ranges_without_copy {
        _ = writeln!(
            text,
            "{name} has lost {} of keys with a damaged file. Healing needs all other replicas: stop no node",
            ranges(damage.lost_ranges - damage.ranges_without_copy)
        );
    }
    if damage.ranges_without_copy > 0 {
        _ = writeln!(
            text,
            "{name} has lost {} of keys of which no other replica is complete, so requests for them fail: use \
             `quoral give-up`, see \"A disk is damaged\" in docs/trouble.md",
            ranges(damage.ranges_without_copy)
        );
    }
    text
}

fn only_copies_line(node: &proto::NodeStatus) -> Option<String> {
    (node.only_copies > 0).then(|| only_copies_words(&node.name, node.only_copies) + "\n")
}

/// The lines about the hints for a node: how many are delivered, and for how many writes no hint was stored.
/// Empty if there are no such hints.
fn progress(node: &proto::NodeStatus) -> String {
    let mut text = String::new();
    if node.hints > 0 {
        let wait = node.hints;
        let done = node.hints_delivered;
        let percent = done.saturating_mul(100) / (done + wait);
        text = format!("hints for {}: {done} of {} are delivered ({percent}%)", node.name, done + wait);
        if let Some(seconds) = wait.checked_div(node.hints_per_second) {
            let _ = write!(text, ", {} a second, about {seconds} s to go", node.hints_per_second);
        }
        text.push('\n');
    }
    if node.hints_refused > 0 && !node.hints_refused_repaired {
        text += &refused_words(&node.name, node.hints_refused, &node.hints_refusal);
        text += "; anti-entropy will deliver them\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::json::to_json;
    use super::*;

    #[test]
    fn a_refill_is_shown() {
        let node = |id: &str, name: &str, state: &str| proto::NodeStatus {
            node_id: id.into(),
            name: name.into(),
            state: state.into(),
            ..proto::NodeStatus::default()
        };
        let mut nodes = vec![node("a1", "n1", "alive"), node("a2", "n2", "down"), node("a3", "n3", "alive")];
        let waits_for = vec!["a1".into(), "a2".into()];
        nodes[2].refill = Some(proto::Refill { trees: 40, done: 10, records: 700, waits_for });
        let status = proto::StatusResponse { nodes, answered_by: "a1".into(), ..Default::default() };
        let text = text(&status);
        let line = "n3 lost its disk and is refilled: 10 of 40 trees are done (25%), 700 records, the rest \
                    comes from n1, n2 (down); until then it answers no reads of the missing data\n";
        assert!(text.ends_with(line), "{text}");
        let refill = &to_json(&status, false)["nodes"][2]["refill"];
        let expected = json!({"trees": 40, "done": 10, "records": 700, "waits_for": ["a1", "a2"]});
        assert_eq!(*refill, expected);
        assert!(to_json(&status, false)["nodes"][0]["refill"].is_null());
    }

    #[test]
    fn tombstones_that_wait_are_shown_with_the_nodes_they_wait_for() {
        let node = |id: &str, name: &str, state: &str| proto::NodeStatus {
            node_id: id.into(),
            name: name.into(),
            state: state.into(),
            ..Default::default()
        };
        let for_node = |id: &str, tombstones| proto::TombstonesFor { node_id: id.into(), tombstones };
        let due = |waiting, waits_for| Some(proto::DueTombstones { waiting, waits_for });
        let one = node("1", "n1", "alive");
        let two = node("2", "n2", "down");
        let mut three = node("3", "n3", "alive");
        three.tombstones = due(9, vec![for_node("1", 2), for_node("2", 9)]);
        let status = proto::StatusResponse { nodes: vec![one, two, three.clone()], ..Default::default() };
        let told = |tombstones| tombstone_line(&status, &proto::NodeStatus { tombstones, ..three.clone() });
        let line = "n3 has 9 tombstones that are due to be purged: 2 wait for n1, 9 wait for n2 (down)\n";
        assert_eq!(told(three.tombstones.clone()).as_deref(), Some(line));
        let line = "n3 has 4 tombstones that are due to be purged\n";
        assert_eq!(told(due(4, vec![])).as_deref(), Some(line));
        assert_eq!((told(due(0, vec![])), told(None)), (None, None));
        let json = to_json(&status, false);
        let expected = json!({"waiting": 9, "waits_for": {"1": 2, "2": 9}});
        assert_eq!(
            (&json["nodes"][2]["tombstones"], &json["nodes"][0]["tombstones"]),
            (&expected, &Value::Null)
        );
    }

    #[test]
    fn damage_is_shown() {
        let node = |waiting, quarantined, unreadable| proto::NodeStatus {
            name: "n3".into(),
            damage: Some(proto::Damage { waiting, quarantined, unreadable, ..Default::default() }),
            ..proto::NodeStatus::default()
        };
        assert_eq!(damage_lines(&proto::NodeStatus::default()), "", "a node that does not answer");
        assert_eq!(damage_lines(&node(0, 0, false)), "");
        assert_eq!(
            damage_lines(&node(0, 7, false)),
            "n3 had 7 damaged records; all are healed, replaced or abandoned\n"
        );
        let nodes = vec![node(2, 7, true), proto::NodeStatus { node_id: "a1".into(), ..Default::default() }];
        let status = proto::StatusResponse { nodes, answered_by: "a1".into(), ..Default::default() };
        let text = text(&status);
        let waits = "n3 has found 7 damaged records: 2 are not healed yet, because not all of their replicas \
                     are up, or no other one has them\nn3 can't read";
        assert!(text.contains(waits), "{text}");
        let json = to_json(&status, false);
        let expected = json!({"waiting": 2, "quarantined": 7, "unreadable": true, "files": 0, "lost_ranges": 0, "ranges_without_copy": 0, "set_aside": false});
        assert_eq!((&json["nodes"][0]["damage"], &json["nodes"][1]["damage"]), (&expected, &Value::Null));
    }

    #[test]
    fn a_level_below_that_of_a_node_is_shown() {
        let line = |release_level, of_nodes: [u32; 2]| {
            let node = |release_level| proto::NodeStatus { release_level, ..Default::default() };
            level_line(&proto::StatusResponse {
                release_level,
                nodes: of_nodes.map(node).into(),
                ..Default::default()
            })
        };
        assert_eq!(line(10, [10, 11]), "the cluster has level 10, not yet 11\n");
        assert_eq!([line(7, [7, 7]), line(13, [13, 0]), line(0, [0, 0])], ["", "", ""]);
    }

    #[test]
    fn the_delivery_of_hints_is_shown() {
        let node = |hints, hints_delivered, hints_per_second| proto::NodeStatus {
            name: "n3".into(),
            hints,
            hints_delivered,
            hints_per_second,
            ..proto::NodeStatus::default()
        };
        assert_eq!(progress(&node(0, 7, 0)), "");
        assert_eq!(progress(&node(30, 0, 0)), "hints for n3: 0 of 30 are delivered (0%)\n");
        assert_eq!(
            progress(&node(3_000, 1_000, 500)),
            "hints for n3: 1000 of 4000 are delivered (25%), 500 a second, about 6 s to go\n"
        );
        let refused = proto::NodeStatus { hints_refused: 9, hints_refusal: "full".into(), ..node(0, 0, 0) };
        let line = "hints for n3: 9 writes were not kept (full); anti-entropy will deliver them\n";
        assert_eq!(progress(&refused), line);
    }
}
