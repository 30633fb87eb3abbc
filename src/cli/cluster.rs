//! `cluster`: changes the nodes of the cluster, and `transfers`: shows what moves because of that.

mod calls;
mod leave;
mod pod;
mod refill;
pub mod report;

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use tokio::time::Instant;

use self::calls::{EVERY, FAILURES, altered, make, plan};
use self::leave::PreStopArgs;
use self::report::{to_json, to_text, transfers_text, waits_text};
use super::client::Client;
use super::global::{Global, parse_duration, whole};
use super::output::{self, CliError, CliResult, Exit, note};
use super::progress::Progress;
use crate::proto::{self, change_nodes_request::Change};
use crate::report::status::json::change_json;
use crate::types::limits::{N_MAX, WEIGHT_MAX};

/// How often `cluster commit` looks at a change before it says which nodes the change waits for.
const PATIENCE: u32 = 20;

/// Add, remove or replace nodes, or change the number of replicas, without downtime.
///
/// These commands only stage a change. `cluster plan` shows what is staged and what would move, and `cluster
/// commit` makes all staged changes at once. NODE is a name, an id, or the beginning of an id.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral cluster leave n2
  quoral cluster replace n2 n4
  quoral cluster plan
  quoral cluster commit --version 12")]
pub enum ClusterVerb {
    /// Wait until a new node is staged, and show the plan.
    ///
    /// A node whose configuration has `join` asks for that by itself when it is started. This command exits with 3 if
    /// the node has not asked before --timeout.
    Join {
        /// The new node.
        node: String,
    },
    /// Stage decommissioning a node: it hands its data to the others and leaves.
    Leave {
        /// The node that leaves.
        #[arg(required = true)]
        node: Option<String>,
        /// The node at --endpoints leaves, and the command waits until it has. With `cluster.automatic`, nobody needs to commit that.
        #[arg(long = "self", conflicts_with = "node")]
        own: bool,
    },
    /// Stage the permanent removal of a node.
    ///
    /// The node may be gone already. Its id can't be used again.
    Remove {
        /// The node to remove.
        node: String,
    },
    /// Stage the replacement of a node: another node takes over all its partitions.
    ///
    /// The old node is removed, as by `cluster remove`.
    Replace {
        /// The node that leaves.
        old: String,
        /// The node that takes its place.
        new: String,
    },
    /// Stage a new weight: a node with weight 2 gets twice as much data as one with weight 1.
    Weight {
        /// The node.
        node: String,
        /// Its new weight.
        #[arg(value_parser = whole::<u32>(1..=WEIGHT_MAX.into()))]
        weight: u32,
    },
    /// Stage a new zone: machines that can fail together have the same zone.
    Zone {
        /// The node.
        node: String,
        /// Its new zone.
        zone: String,
    },
    /// Stage a new number of replicas (replication factor) for a keyspace.
    Replicas {
        /// The keyspace.
        keyspace: String,
        /// The new number of replicas.
        #[arg(value_parser = whole::<u32>(1..=N_MAX.into()))]
        n: u32,
        /// Consistency level: replicas that must answer a get. [default: more than half of n]
        #[arg(long, value_parser = whole::<u32>(1..=N_MAX.into()))]
        r: Option<u32>,
        /// Consistency level: replicas that must acknowledge a put. [default: more than half of n]
        #[arg(long, value_parser = whole::<u32>(1..=N_MAX.into()))]
        w: Option<u32>,
    },
    /// Show what is staged, and what a commit would move.
    Plan,
    /// Apply all staged changes, and wait until all data has moved.
    ///
    /// Exits 4 if the cluster map was changed since the plan, and says what has changed. When this command is
    /// interrupted, the change continues: see `quoral transfers`.
    Commit(CommitArgs),
    /// Discard all staged changes.
    Clear,
    /// Abort the change that is in progress.
    ///
    /// Partitions that are still being copied stay with their old owners. Those that have moved already stay
    /// with the new ones. Weights, zones and numbers of replicas become what they were before. Automatic
    /// changes are on hold for an hour.
    Abort,
    /// Keep the nodes from committing changes by themselves for a while.
    ///
    /// This matters only with `cluster.automatic`. A change that is in progress continues.
    Hold {
        /// How long, such as 2h. 0 ends a hold.
        #[arg(value_parser = parse_duration)]
        time: Duration,
    },
    /// Wait until a pod may stop. The Helm chart runs this as its preStop hook.
    ///
    /// If the StatefulSet was scaled down, the node leaves the cluster first. Otherwise this waits like `health --may-stop`. It needs
    /// the variable POD_NAME, and the right to get the StatefulSet's scale.
    PreStop(PreStopArgs),
    /// Give the pod of a dead node a new machine and an empty volume. The Helm chart sets this as `cluster.refill_hook`.
    ///
    /// It deletes the claim of the pod DEAD_NODE, and with it the node's data, but only if that volume keeps the pod from all
    /// machines. It does not check that other replicas have the data, so leave it to the nodes.
    RefillPod,
}

/// Arguments of `cluster commit`.
#[derive(Debug, Args)]
pub struct CommitArgs {
    /// The version of the cluster map that `cluster plan` has shown.
    #[arg(long, value_parser = whole::<u64>(0..=u64::MAX))]
    version: u64,
    /// Confirm that nodes may be removed permanently, or may leave with the only copies of sloppy writes.
    #[arg(long)]
    yes: bool,
}

/// Show the data that is moving between nodes after a change of the cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral transfers
  quoral transfers -o json")]
pub struct TransfersArgs {}

impl ClusterVerb {
    /// Sends the request to one node, and prints the plan after that.
    pub async fn run(self, global: &Global) -> CliResult {
        let client = global.client()?;
        let change = match self {
            ClusterVerb::Join { node } => return join(global, &client, &node).await,
            ClusterVerb::Plan => return show(global, &plan(&client).await?),
            ClusterVerb::Commit(args) => return args.run(global, &client).await,
            ClusterVerb::PreStop(args) => return args.run(global, &client).await,
            ClusterVerb::RefillPod => return refill::run(global).await,
            ClusterVerb::Leave { node: None, .. } => return leave::of_own_node(global, &client).await,
            ClusterVerb::Leave { node: Some(node), .. } => Change::Leave(node),
            ClusterVerb::Hold { time } => Change::HoldMs(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            ClusterVerb::Remove { node } => Change::Remove(node),
            ClusterVerb::Replace { old, new } => Change::Replace(proto::ReplaceNode { old, new }),
            ClusterVerb::Weight { node, weight } => Change::Weight(proto::NodeWeight { node, weight }),
            ClusterVerb::Zone { node, zone } => Change::Zone(proto::NodeZone { node, zone }),
            ClusterVerb::Replicas { keyspace, n, r, w } => Change::Replicas(proto::KeyspaceReplicas {
                keyspace,
                n,
                r: r.unwrap_or(0),
                w: w.unwrap_or(0),
            }),
            ClusterVerb::Clear => Change::Clear(proto::Clear {}),
            ClusterVerb::Abort => Change::Abort(proto::Abort {}),
        };
        show(global, &make(&client, change, None).await?)
    }
}

impl TransfersArgs {
    /// Asks one node, and prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let client = global.client()?;
        let plan = plan(&client).await?;
        if global.json() {
            output::print_json(
                &json!({ "map_version": plan.map_version, "change": change_json(plan.change.as_ref()) }),
            )?;
            return Ok(Exit::Done);
        }
        output::print(transfers_text(&plan))?;
        Ok(Exit::Done)
    }
}

/// Waits until this node has asked to join, and shows the plan.
async fn join(global: &Global, client: &Client, node: &str) -> CliResult {
    let is_it = |staged: &proto::StagedChange| {
        staged.change == "join"
            && (staged.name == node || !node.is_empty() && staged.node_id.starts_with(node))
    };
    let end = Instant::now() + global.timeout();
    loop {
        let plan = plan(client).await?;
        if plan.staged.iter().any(is_it) {
            return show(global, &plan);
        }
        if Instant::now() + EVERY > end {
            break;
        }
        tokio::time::sleep(EVERY).await;
    }
    Err(CliError::new(
        Exit::NotFound,
        format!(
            "node: no new node {node:?} is staged. Start it with bootstrap.join = [\"host:7401\"], where the host is \
             any node of this cluster"
        ),
    ))
}

impl CommitArgs {
    async fn run(self, global: &Global, client: &Client) -> CliResult {
        let before = plan(client).await?;
        // The network may have changed since the plan was printed, and that gives no new version.
        if !before.may_lose_writes.is_empty() && before.map_version == self.version {
            let leaving = before.may_lose_writes.join(", ");
            let risk = format!("{leaving} may keep the only copies of sloppy writes, which would be lost");
            if !self.yes {
                return Err(CliError::usage(format!(
                    "{risk}: see `quoral cluster plan`, or add --yes to confirm"
                )));
            }
            note(format!("warning: {risk}; `quoral cluster abort` stops the change"));
        }
        let gone = before.staged.iter().filter(|staged| matches!(&*staged.change, "remove" | "replace"));
        let gone: Vec<&str> = gone.map(|staged| staged.name.as_str()).collect();
        if !gone.is_empty() && !self.yes && before.map_version == self.version {
            let gone = gone.join(", ");
            return Err(CliError::usage(format!(
                "{gone} would be removed permanently; add --yes to confirm"
            )));
        }
        let commit = Change::Commit(rand::random_range(1..=u64::MAX));
        let begun = make(client, commit, Some(self.version)).await.map_err(|error| match error.exit {
            Exit::Conflict => CliError {
                message: format!("{}. Look at the new plan: quoral cluster plan", error.message),
                ..error
            },
            _ => error,
        })?;
        let (now, is_aborted) = follow(global, client, begun.map_version).await?;
        let altered = altered(client, now.map_version).await?;
        if is_aborted || altered.lacks(&before.staged) {
            return Err(CliError::error(
                "the change was aborted: partitions that were still being copied stay with their old owners",
            ));
        }
        if global.json() {
            output::print_json(&to_json(&now))?;
            return Ok(Exit::Done);
        }
        note("the change is complete");
        for staged in before.staged.iter().filter(|staged| altered.member(&staged.node_id).is_none()) {
            match &*staged.change {
                "leave" => note(format!("{} owns nothing any more and can be switched off", staged.name)),
                "remove" | "replace" => {
                    note(format!("{} is removed, and its id can't be used again", staged.name));
                }
                _ => {}
            }
        }
        Ok(Exit::Done)
    }
}

/// Waits until the change that began with the cluster map `begun` is over, and shows its progress. Returns the last
/// plan, and whether the change was aborted.
async fn follow(
    global: &Global,
    client: &Client,
    begun: u64,
) -> Result<(proto::PlanResponse, bool), CliError> {
    let mut is_aborted = false;
    let mut progress = Progress::new("commit", 0.0);
    let mut told = String::new();
    let mut failures = 0;
    let mut looks = 0;
    loop {
        let now = match plan(client).await {
            Ok(now) => now,
            Err(_) if failures < FAILURES => {
                failures += 1;
                tokio::time::sleep(EVERY).await;
                continue;
            }
            Err(error) => {
                let message = format!("{}. The change continues: see `quoral transfers`", error.message);
                return Err(CliError { message, ..error });
            }
        };
        failures = 0;
        // A node that has not got the map of the commit yet can't say anything about the change.
        if now.map_version >= begun {
            let Some(change) = &now.change else { return Ok((now, is_aborted)) };
            is_aborted |= change.aborted;
            if !global.json() {
                let (text, share) = report::progress(change);
                progress.tell(&text, share);
                // The nodes that have just joined are not known everywhere at first.
                looks += 1;
                let waits = waits_text(change);
                if looks > PATIENCE && !waits.is_empty() && waits != told {
                    progress.note(waits.trim_end());
                    told = waits;
                }
            }
        }
        tokio::time::sleep(EVERY).await;
    }
}

fn show(global: &Global, plan: &proto::PlanResponse) -> CliResult {
    if global.json() {
        output::print_json(&to_json(plan))?;
    } else {
        output::print(to_text(plan))?;
    }
    Ok(Exit::Done)
}
