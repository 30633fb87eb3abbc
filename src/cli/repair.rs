//! `repair`: compares all replicas now and makes them equal.
//!
//! The command asks one node. That node asks all others to take part, and sends back the progress of all
//! nodes. This file adds up their numbers.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;

use super::client::Cluster;
use super::columns::show_size;
use super::global::Global;
use super::output::{self, CliError, CliResult, Exit, Op, note};
use super::progress::{Progress, thousands};
use crate::proto::{self, cluster_client::ClusterClient};

/// Run anti-entropy repair now: compare all replicas, and make them equal.
///
/// Repairs all keyspaces, or only --keyspace. Exits 5 if some replicas still differ.
#[derive(Debug, Args)]
#[command(after_help = "Returns when it is done, or after --timeout; what was repaired by then stays
repaired. Keys that are written while it runs may be left out, because their
writes bring them to all replicas. Several repairs may run at the same time.

Examples:
  quoral repair
  quoral repair --keyspace carts --partition 17
  quoral repair -o json")]
pub struct RepairArgs {
    /// Repair only this partition.
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
}

/// The progress of a repair: the numbers of all nodes, added up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Total {
    trees: u64,
    done: u64,
    equal: u64,
    records: u64,
    sent: u64,
    healed: u64,
    too_new: u64,
    bytes: u64,
}

impl Total {
    fn of(report: &proto::RepairResponse) -> Total {
        report.nodes.iter().fold(Total::default(), |sum, node| Total {
            trees: sum.trees + node.trees,
            done: sum.done + node.done,
            equal: sum.equal + node.equal,
            records: sum.records + node.records,
            sent: sum.sent + node.sent,
            healed: sum.healed + node.healed,
            too_new: sum.too_new + node.too_new,
            bytes: sum.bytes + node.bytes,
        })
    }

    /// The share of the trees that is done, from 0 to 1. `None` until every node has reported how many trees
    /// it compares.
    fn share(&self, report: &proto::RepairResponse) -> Option<f64> {
        let all_known = report.nodes.iter().all(|node| node.trees > 0 || node.over);
        (all_known && self.trees > 0).then(|| self.done as f64 / self.trees as f64)
    }

    fn line(&self) -> String {
        let records = thousands(self.records);
        let sent = thousands(self.sent);
        let healed = thousands(self.healed);
        format!("{records} keys compared, {sent} sent, {healed} healed")
    }
}

impl RepairArgs {
    /// Asks one node, which asks the others, and prints what was done.
    pub async fn run(self, global: &Global) -> CliResult {
        let began = Instant::now();
        let client = global.client()?;
        let channel = client.channel().await?;
        let keyspace = global.keyspace.clone().unwrap_or_default();
        let request = client.request(proto::RepairRequest { keyspace, partition: self.partition });
        let as_error = |status: tonic::Status| CliError::from_status(&status, Op::Read);
        let report = follow(ClusterClient::new(channel), request, as_error);
        let report = match global.timeout {
            None => report.await?,
            Some(timeout) => {
                let late = |_| {
                    let text = "repair: not done within --timeout; it stops, and what it did stays";
                    CliError::new(Exit::Unavailable, text)
                };
                tokio::time::timeout(timeout, report).await.map_err(late)??
            }
        };
        let took = began.elapsed();
        let has_problems = report.nodes.iter().any(|node| !node.problems.is_empty());
        let members = if has_problems { members(global).await } else { Vec::new() };
        finish(global, &report, &members, took)
    }
}

/// The nodes of the cluster, for their names. The node with the greatest id starts no comparisons, so it may not be in the
/// report. Returns nothing if there is an error, because ids can be shown too.
async fn members(global: &Global) -> Vec<proto::LayoutMember> {
    let ask = |mut cluster: Cluster| async move { cluster.layout(proto::LayoutRequest {}).await };
    let Ok(client) = global.client() else { return Vec::new() };
    client.call_cluster(Op::Read, ask).await.map_or_else(|_| Vec::new(), |layout| layout.members)
}

/// Shows the progress of the repair. Returns the last message of the node.
async fn follow(
    mut client: ClusterClient<tonic::transport::Channel>,
    request: tonic::Request<proto::RepairRequest>,
    as_error: impl Fn(tonic::Status) -> CliError,
) -> Result<proto::RepairResponse, CliError> {
    let mut stream = client.repair(request).await.map_err(&as_error)?.into_inner();
    let mut progress = Progress::new("repair", 0.0);
    while let Some(report) = stream.next().await {
        let report = report.map_err(&as_error)?;
        if report.over {
            progress.clear();
            return Ok(report);
        }
        let total = Total::of(&report);
        progress.tell(&total.line(), total.share(&report));
    }
    let text = "repair: the node stopped answering before the end; what was done stays";
    Err(CliError::new(Exit::Unavailable, text))
}

fn finish(
    global: &Global,
    report: &proto::RepairResponse,
    members: &[proto::LayoutMember],
    took: Duration,
) -> CliResult {
    let total = Total::of(report);
    let problems = problems(report, members);
    if global.json() {
        output::print_json(&to_json(&total, report, took))?;
    } else {
        let text = format!(
            "{} of {} trees compared, {} equal; {}; {} in {:.1} s\n",
            thousands(total.done),
            thousands(total.trees),
            thousands(total.equal),
            total.line(),
            show_size(total.bytes),
            took.as_secs_f64()
        );
        output::print(text)?;
    }
    if total.too_new > 0 {
        note(format!(
            "repair: {} keys were written after the repair had begun, and are left to their own writes",
            total.too_new
        ));
    }
    problems.iter().for_each(|problem| note(format!("repair: {problem}")));
    match problems.is_empty() {
        true => Ok(Exit::Done),
        false if global.json() => Ok(Exit::Unavailable),
        false => {
            let text = "repair: not all replicas could be compared and made equal; what was done stays";
            Err(CliError::new(Exit::Unavailable, text))
        }
    }
}

/// One line for each problem of the repair.
fn problems(report: &proto::RepairResponse, members: &[proto::LayoutMember]) -> Vec<String> {
    let mut lines = Vec::new();
    for node in &report.nodes {
        for problem in &node.problems {
            lines.push(match problem.peer.is_empty() {
                true => format!("{}: {}", node.name, problem.problem),
                false => {
                    format!("{} with {}: {}", node.name, name_of(members, &problem.peer), problem.problem)
                }
            });
        }
    }
    lines
}

/// The name of a node, or its id if the name is not known.
fn name_of<'a>(members: &'a [proto::LayoutMember], id: &'a str) -> &'a str {
    members.iter().find(|member| member.node_id == id).map_or(id, |member| &member.name)
}

fn to_json(total: &Total, report: &proto::RepairResponse, took: Duration) -> Value {
    let problem = |node: &proto::NodeRepair, problem: &proto::RepairProblem| {
        let peer = (!problem.peer.is_empty()).then_some(&problem.peer);
        json!({ "node": node.node_id, "peer": peer, "problem": problem.problem })
    };
    let problems: Vec<Value> =
        report.nodes.iter().flat_map(|node| node.problems.iter().map(move |p| problem(node, p))).collect();
    json!({
        "trees": total.trees,
        "done": total.done,
        "equal": total.equal,
        "records": total.records,
        "sent": total.sent,
        "healed": total.healed,
        "too_new": total.too_new,
        "bytes": total.bytes,
        "seconds": took.as_secs_f64(),
        "problems": problems,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, trees: u64, done: u64) -> proto::NodeRepair {
        let node_id = format!("00{name}");
        let name = name.to_owned();
        proto::NodeRepair { node_id, name, trees, done, records: 1_000, ..proto::NodeRepair::default() }
    }

    #[test]
    fn what_all_nodes_did_is_added_up() {
        let mut report =
            proto::RepairResponse { nodes: vec![node("a1", 30, 10), node("b2", 0, 0)], over: false };
        assert_eq!(Total::of(&report).share(&report), None, "one has not begun");
        report.nodes[1] = proto::NodeRepair { sent: 7, healed: 5, ..node("b2", 10, 10) };
        let total = Total::of(&report);
        assert_eq!(total.share(&report), Some(0.5));
        assert_eq!(total.line(), "2,000 keys compared, 7 sent, 5 healed");
    }

    #[test]
    fn problems_say_who_with_whom() {
        let mut report =
            proto::RepairResponse { nodes: vec![node("a1", 3, 1), node("b2", 0, 0)], over: true };
        let problem = |peer: &str| proto::RepairProblem { peer: peer.into(), problem: "silent".into() };
        report.nodes[0].problems = vec![problem("00b2"), problem("00c3")];
        report.nodes[1].problems = vec![problem("")];
        let member = proto::LayoutMember { node_id: "00b2".into(), name: "b2".into(), ..Default::default() };
        assert_eq!(
            problems(&report, &[member]),
            ["a1 with b2: silent", "a1 with 00c3: silent", "b2: silent"]
        );
        let json = to_json(&Total::of(&report), &report, Duration::from_millis(1_500));
        assert_eq!((&json["problems"][2]["peer"], &json["seconds"]), (&Value::Null, &json!(1.5)));
    }
}
