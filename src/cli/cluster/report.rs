//! The plan of a change and the change that goes on, as text and as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::cli::columns::{self, WIDTH};
use crate::proto;
use crate::report::status::json::{change_json, moves_json, obstacles_json};
use crate::report::status::words::full_disk;
use crate::types::policy::{first_name, is_kept_name};

pub fn to_json(plan: &proto::PlanResponse) -> Value {
    let staged = |staged: &proto::StagedChange| {
        let proto::StagedChange { node_id, name, change, detail } = staged;
        json!({ "node_id": node_id, "name": name, "change": change, "detail": detail })
    };
    json!({
        "version": plan.map_version,
        "staged": plan.staged.iter().map(staged).collect::<Vec<_>>(),
        "moves": moves_json(&plan.moves),
        "problem": if plan.problem.is_empty() { Value::Null } else { plan.problem.clone().into() },
        "waits_for": obstacles_json(&plan.waits_for),
        "warnings": plan.warnings,
        "automatic": (!plan.automatic.is_empty()).then_some(&plan.automatic),
        "change": change_json(plan.change.as_ref()),
        "estimate": plan.estimate.as_ref().map(|estimate| json!({
            "seconds": estimate.seconds,
            "bytes": estimate.bytes,
            "bytes_per_second": estimate.bytes_per_second,
        })),
    })
}

/// How long a change will take, for people.
fn estimate_text(estimate: &proto::Estimate) -> String {
    let proto::Estimate { seconds, bytes_per_second, .. } = estimate;
    let speed = columns::show_size(*bytes_per_second);
    let time = match seconds {
        0..60 => "less than a minute".into(),
        60..7_200 => format!("about {} min", (seconds + 30) / 60),
        _ => format!("about {} h", (seconds + 1_800) / 3_600),
    };
    let line = format!("Copying takes {time} at {speed}/s, longer while clients are served.");
    columns::wrap(WIDTH, &line)
}

fn moves_text(moves: &[proto::NodeMoves]) -> String {
    let has_sizes = moves.iter().any(|moves| moves.disk_bytes_after > 0);
    let row = |moves: &proto::NodeMoves| {
        let mut row = vec![moves.name.clone(), moves.gets.to_string(), moves.gives.to_string()];
        if has_sizes {
            row.extend([columns::show_size(moves.disk_bytes), columns::show_size(moves.disk_bytes_after)]);
        }
        row
    };
    let columns = if has_sizes { 5 } else { 3 };
    let head = ["NODE", "GETS", "GIVES", "DISK NOW", "ABOUT AFTER"];
    let mut moves: Vec<&proto::NodeMoves> = moves.iter().collect();
    moves.sort_by_key(|moves| columns::by_name(&moves.name));
    columns::table(&head[..columns], &moves.into_iter().map(row).collect::<Vec<_>>())
}

/// The keyspaces that make a change wait for a node, and what an operator can do about each.
fn keyspaces_text(of: &proto::Obstacle) -> String {
    const SHOWN: usize = 3;
    let one = |keyspace: &proto::KeyspaceInfo| {
        let proto::KeyspaceInfo { name, n, r, w, .. } = keyspace;
        let majority = n / 2 + 1;
        let node = &of.name;
        if is_kept_name(name) {
            let name = first_name(name);
            let why = format!(
                "The dropped keyspace {name} has no other replica of what {node} holds. If you won't \
                 restore it, this lets the change continue:"
            );
            return columns::wrap(WIDTH, &why) + &format!("  quoral history discard {name} --ended --yes\n");
        }
        if *n == 1 {
            return columns::wrap(
                WIDTH,
                &format!("The keyspace {name} has no other replica of what {node} holds."),
            );
        }
        let risk = if *w < majority {
            format!(" Writes that only {node} has are lost then.")
        } else {
            String::new()
        };
        let why = format!(
            "The keyspace {name} waits because it has r = {r} and w = {w}. If {node} is gone for good, setting both to a majority lets the change continue.{risk} Run `quoral repair` first, and then:"
        );
        columns::wrap(WIDTH, &why)
            + &format!("  quoral keyspace update {name} --r {majority} --w {majority}\n")
    };
    let text: String = of.keyspaces.iter().take(SHOWN).map(one).collect();
    match of.keyspaces.len().saturating_sub(SHOWN) {
        0 => text,
        more => text + &format!("The same holds for {more} more keyspaces. `-o json` names them all.\n"),
    }
}

/// One line for each node that a change waits for, and what an operator can do.
fn obstacles_text(obstacles: &[proto::Obstacle], can_abort: bool) -> String {
    let mut text = String::new();
    for of in obstacles.iter().filter(|of| of.disk_percent > 0) {
        let line =
            format!("{}, so this node copies nothing more. It goes on when there is room.", full_disk(of));
        text += &columns::wrap(WIDTH, &format!("Waits: {line}"));
    }
    let is_down = obstacles.iter().any(|of| of.disk_percent == 0 && !of.refilled);
    for of in obstacles {
        if of.to_own > 0 {
            let wait = columns::count(of.to_own, "partition waits", "partitions wait");
            let state = if of.refilled { "is refilled after the loss of its disk" } else { "is down" };
            let line = format!("{} {state}, and {wait} for it.", of.name);
            text += &columns::wrap(WIDTH, &line);
        }
        if of.to_give > 0 {
            let partitions = columns::count(of.to_give, "partition", "partitions");
            let line = format!(
                "{} is down, and {partitions} can't be copied without it, because too few other replicas are up and complete.",
                of.name
            );
            text += &columns::wrap(WIDTH, &line);
        }
        text += &keyspaces_text(of);
    }
    if is_down {
        let way_out = "Start such a node again. If its machine is lost, start a new one with the same node.id and an \
                       empty data directory. If it runs, its log says what it waits for.";
        text += &columns::wrap(WIDTH, way_out);
    }
    if !text.is_empty() {
        text += if can_abort { "To end the change instead: quoral cluster abort\n" } else { "" };
    }
    text
}

/// What a change waits for, and what an operator can do.
pub fn waits_text(change: &proto::NodesChange) -> String {
    let problem = match &*change.problem {
        "" => String::new(),
        problem => columns::wrap(WIDTH, &format!("Waits: {problem}.")),
    };
    match change.aborted {
        true => problem,
        // An abort needs a new cluster map too.
        false => problem + &obstacles_text(&change.waits_for, change.can_abort && change.problem.is_empty()),
    }
}

/// How far a change is, for the progress of a commit: a text, and the share that is done. A change that was aborted has no
/// share, because partitions go both ways.
pub fn progress(change: &proto::NodesChange) -> (String, Option<f64>) {
    let all = change.moved + change.partitions;
    let share = change.moved as f64 / all.max(1) as f64;
    match (change.aborted, change.moved) {
        (false, _) if change.partitions == 0 => ("deleting the last copies".into(), Some(1.0)),
        (false, 1..) => (format!("{} of {all} partitions have moved", change.moved), Some(share)),
        (is_aborted, _) => {
            (progress_text(change).trim_end_matches(".\n").to_owned(), (!is_aborted).then_some(share))
        }
    }
}

/// How far a change is.
fn progress_text(change: &proto::NodesChange) -> String {
    let proto::NodesChange { partitions, moved, aborted, .. } = change;
    match (*aborted, *moved) {
        (true, _) => {
            let go = columns::count(*partitions, "partition goes", "partitions go");
            format!("The change was aborted: {go} back to the old owners.\n")
        }
        (false, _) if *partitions == 0 => {
            "All partitions have moved. The last copies are being deleted.\n".into()
        }
        (false, 0) => columns::count(*partitions, "partition still moves", "partitions still move") + ".\n",
        (false, moved) => {
            let all = partitions + moved;
            format!("{moved} of {all} partitions have moved ({}%).\n", moved * 100 / all)
        }
    }
}

fn change_text(change: Option<&proto::NodesChange>) -> String {
    let Some(change) = change else { return "Nothing moves.\n".into() };
    if change.aborted {
        // The numbers below are those of the change that does not take place.
        return progress_text(change) + &waits_text(change);
    }
    let moves = if change.moves.is_empty() {
        String::new()
    } else {
        format!("Each node still gets and gives these numbers of partitions:\n{}", moves_text(&change.moves))
    };
    progress_text(change) + &moves + &waits_text(change)
}

/// Whoever waits until nothing moves must not be told so while the nodes are about to begin a change.
pub fn transfers_text(plan: &proto::PlanResponse) -> String {
    if plan.change.is_none() && !plan.staged.is_empty() && !plan.automatic.is_empty() {
        return columns::wrap(WIDTH, &format!("No change has begun yet: {}.", plan.automatic));
    }
    change_text(plan.change.as_ref())
}

pub fn to_text(plan: &proto::PlanResponse) -> String {
    let mut text = String::new();
    if plan.change.is_some() {
        text += &change_text(plan.change.as_ref());
    }
    if !plan.automatic.is_empty() {
        text += &columns::wrap(WIDTH, &format!("Note: {}.", plan.automatic));
    }
    if plan.staged.is_empty() {
        return text + "Nothing is staged.\n";
    }
    let verbs = BTreeMap::from([
        ("join", "joins from"),
        ("leave", "leaves"),
        ("remove", "is removed permanently"),
        ("replace", "is replaced by"),
        ("weight", "gets weight"),
        ("zone", "moves to zone"),
        ("replicas", "gets this number of replicas:"),
    ]);
    text += "Staged:\n";
    for staged in &plan.staged {
        let verb = verbs.get(&*staged.change).copied().unwrap_or(&staged.change);
        text += format!("  {} {verb} {}", staged.name, staged.detail).trim_end();
        text.push('\n');
    }
    if !plan.moves.is_empty() {
        text += "With a commit, each node gets and gives these numbers of partitions:\n";
        text += &moves_text(&plan.moves);
    }
    if !plan.problem.is_empty() {
        return text + &columns::wrap(WIDTH, &format!("This can't be committed now: {}.", plan.problem));
    }
    if plan.moves.is_empty() {
        text += "No data would move.\n";
    }
    text += &plan.estimate.as_ref().map(estimate_text).unwrap_or_default();
    text += &obstacles_text(&plan.waits_for, false);
    for warning in &plan.warnings {
        text += &columns::wrap(WIDTH, &format!("Warning: {warning}."));
    }
    let removes = plan.staged.iter().any(|staged| matches!(&*staged.change, "remove" | "replace"));
    let confirm = if removes { " --yes" } else { "" };
    text + &format!("To make these changes: quoral cluster commit --version {}{confirm}\n", plan.map_version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_says_what_would_happen_and_what_to_type_next() {
        let staged = proto::StagedChange {
            node_id: "00000000000000a4".into(),
            name: "n4".into(),
            change: "join".into(),
            detail: "10.0.0.4:7401".into(),
        };
        let moves = proto::NodeMoves {
            node_id: staged.node_id.clone(),
            name: "n4".into(),
            gets: 192,
            gives: 0,
            disk_bytes: 0,
            disk_bytes_after: 5 << 20,
        };
        let plan = proto::PlanResponse {
            automatic: String::new(),
            map_version: 12,
            staged: vec![staged],
            moves: vec![moves],
            problem: String::new(),
            change: None,
            waits_for: Vec::new(),
            warnings: Vec::new(),
            may_lose_writes: Vec::new(),
            estimate: Some(proto::Estimate { seconds: 250, bytes: 5 << 30, bytes_per_second: 20 << 20 }),
        };
        assert_eq!(
            to_text(&plan),
            "Staged:\n  n4 joins from 10.0.0.4:7401\n\
             With a commit, each node gets and gives these numbers of partitions:\n\
             NODE  GETS  GIVES  DISK NOW  ABOUT AFTER\nn4    192   0      0 B       5.0 MiB\n\
             Copying takes about 4 min at 20.0 MiB/s, longer while clients are served.\n\
             To make these changes: quoral cluster commit --version 12\n"
        );
        let warned = proto::PlanResponse { warnings: vec!["the disk is small".into()], ..plan.clone() };
        let next = "Warning: the disk is small.\nTo make these changes: quoral cluster commit --version 12\n";
        assert!(to_text(&warned).ends_with(next), "{}", to_text(&warned));
        let blocked = proto::PlanResponse { problem: "too few".into(), ..plan };
        assert!(to_text(&blocked).ends_with("This can't be committed now: too few.\n"));
        assert_eq!(to_json(&blocked)["problem"], "too few");
        assert_eq!(to_json(&blocked)["estimate"]["seconds"], 250);
        let time = |seconds| estimate_text(&proto::Estimate { seconds, ..Default::default() });
        assert!(time(59).starts_with("Copying takes less than a minute at"), "{}", time(59));
        assert!(time(9_000).starts_with("Copying takes about 3 h at"), "{}", time(9_000));
    }

    #[test]
    fn a_change_says_how_far_it_is_and_what_it_waits_for() {
        let waits =
            |to_own, to_give| proto::Obstacle { name: "n5".into(), to_own, to_give, ..Default::default() };
        let change = |partitions, moved, waits_for| {
            let change =
                proto::NodesChange { partitions, moved, waits_for, can_abort: true, ..Default::default() };
            change_text(Some(&change))
        };
        let of = |moved, aborted| {
            progress(&proto::NodesChange { partitions: 3, moved, aborted, ..Default::default() })
        };
        assert_eq!(of(0, false), ("3 partitions still move".into(), Some(0.0)));
        assert_eq!(of(1, false), ("1 of 4 partitions have moved".into(), Some(0.25)));
        let back = "The change was aborted: 3 partitions go back to the old owners";
        assert_eq!(of(1, true), (back.into(), None));
        assert_eq!(change(64, 192, vec![]), "192 of 256 partitions have moved (75%).\n");
        assert_eq!(change(64, 0, vec![]), "64 partitions still move.\n");
        assert_eq!(change(1, 0, vec![]), "1 partition still moves.\n");
        let text = change(64, 192, vec![waits(7, 0)]);
        assert!(
            text.contains("\nn5 is down, and 7 partitions wait for it.\nStart such a node again."),
            "{text}"
        );
        assert!(text.ends_with("To end the change instead: quoral cluster abort\n"), "{text}");
        assert!(change(1, 0, vec![waits(0, 3)]).contains("3 partitions can't be copied without it"));
        let events = proto::KeyspaceInfo { name: "events".into(), n: 3, r: 3, w: 1, ..Default::default() };
        let text = change(1, 0, vec![proto::Obstacle { keyspaces: vec![events], ..waits(0, 3) }]);
        assert!(text.replace("\n  ", " ").contains("only n5 has are lost"), "{text}");
        assert!(text.contains("\n  quoral keyspace update events --r 2 --w 2\n"), "{text}");
        let kept = proto::KeyspaceInfo { name: "@dropped-2-cache".into(), n: 1, ..Default::default() };
        let text = change(1, 0, vec![proto::Obstacle { keyspaces: vec![kept], ..waits(0, 3) }]);
        assert!(text.contains("\n  quoral history discard cache --ended --yes\n"), "{text}");
        let text = change(1, 0, vec![proto::Obstacle { refilled: true, ..waits(1, 0) }]);
        assert!(text.contains("n5 is refilled after") && !text.contains("Start such"), "{text}");
        let full = proto::Obstacle { name: "n4".into(), disk_percent: 86, ..Default::default() };
        let text = change(1, 0, vec![full]);
        assert_eq!(
            text,
            "1 partition still moves.\n\
             Waits: the disk of n4 is 86% full, so this node copies nothing more. It goes on\n  when there is room.\n\
             To end the change instead: quoral cluster abort\n"
        );
        let waits_for = vec![waits(7, 0)];
        let aborted = proto::NodesChange { partitions: 2, waits_for, aborted: true, ..Default::default() };
        let text = "The change was aborted: 2 partitions go back to the old owners.\n";
        assert_eq!(change_text(Some(&aborted)), text);
        assert_eq!(change_text(None), "Nothing moves.\n");
    }
}
