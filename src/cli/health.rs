//! `health`: the health checks of nodes as a command, for containers that have no other program.
//!
//! It asks gRPC's health service on the client port, which nodes of every release have.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::time::Instant;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::client::{Client, Cluster};
use super::global::{Global, parse_duration};
use super::output::{self, CliError, CliResult, Exit, Op};
use crate::proto;
use crate::report::sites;
use crate::text::escape::printable;

/// The service that says whether a node takes requests.
const TAKES_REQUESTS: &str = "quoral.v1.Kv";
/// The service that says the same as `/readyz`.
const IS_READY: &str = "";
/// The service that says whether a node has links to all other members.
const HAS_LINKS: &str = "links";
/// The time between two checks with `--wait`.
const EVERY: Duration = Duration::from_secs(1);

/// Check that a node accepts requests, or that all nodes are ready.
///
/// The exit code is 0 if that is so, and 5 if not. A node with a key needs TLS, and --all and --may-stop need a login too.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral health
  quoral health --all --wait 5m
  quoral health --may-stop --wait 1h && systemctl restart quoral")]
pub struct HealthArgs {
    /// Check that every member of the cluster is ready, as /readyz says, and has links to all others.
    #[arg(long)]
    all: bool,
    /// Check that the node may be stopped: all members are ready and keep their quorums, or this one is not ready anyway.
    #[arg(long, conflicts_with = "all")]
    may_stop: bool,
    /// Check again every second until the check passes, for at most this time.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    wait: Option<Duration>,
}

impl HealthArgs {
    /// Checks once, or until the time of `--wait` is over.
    pub async fn run(self, global: &Global) -> CliResult {
        let client = global.client()?;
        let began = Instant::now();
        let mut said = String::new();
        let warning = loop {
            let error = match self.check(&client, global).await {
                Ok(warning) => break warning,
                Err(error) => error,
            };
            if error.exit == Exit::Denied {
                return Err(error);
            }
            let why = error.message;
            if began.elapsed() >= self.wait.unwrap_or_default() {
                return Err(CliError::new(Exit::Unavailable, format!("health: {why}")));
            }
            if why != said {
                output::note(format!("health: {why}"));
                said = why;
            }
            tokio::time::sleep(EVERY).await;
        };
        if let Some(warning) = &warning {
            output::note(format!("health: warning: {}", printable(warning)));
        }
        if global.json() {
            let mut answer = json!({ "ok": true });
            if let Some(warning) = warning {
                answer["warning"] = warning.into();
            }
            output::print_json(&answer)?;
        } else {
            output::print_line("ok")?;
        }
        Ok(Exit::Done)
    }

    /// Returns a warning if the check passes, although a stop of the node may fail requests.
    async fn check(&self, client: &Client, global: &Global) -> Result<Option<String>, CliError> {
        if !self.all && !self.may_stop {
            ask(client, TAKES_REQUESTS, "the node takes no requests; `quoral status` says why").await?;
            return Ok(None);
        }
        // A node that is not ready may still count in quorums. But a restart may be what it needs.
        if self.may_stop && is_unready(client).await {
            return Ok(status(client).await.ok().and_then(|status| risk_of_stop(client, &status)));
        }
        let status = status(client).await?;
        let mut problems = Vec::new();
        let mut unlinked = Vec::new();
        for node in &status.nodes {
            match ready_node(node, global).await {
                Ok(client) if self.all => {
                    if let Err(why) = has_links(&client).await {
                        unlinked.push(format!("{}: {why}", name_of(node)));
                    }
                }
                Ok(_) => {}
                // Clients don't find the node any more, for example because its cluster is being uninstalled.
                Err(why)
                    if self.may_stop && node.node_id == status.answered_by && why.exit != Exit::Denied =>
                {
                    return Ok(risk_of_stop(client, &status));
                }
                Err(why) => problems.push(format!("{}: {why}", name_of(node))),
            }
        }
        // While a node is away, all others lack a link to it, which would only hide the cause.
        if problems.is_empty() {
            problems = unlinked;
        }
        if self.may_stop && !status.stop_obstacle.is_empty() {
            problems.insert(0, printable(&status.stop_obstacle));
        }
        if !problems.is_empty() {
            return Err(CliError::error(problems.join("; ")));
        }
        // A lost site must not fail the check, or the nodes that are left could not be restarted.
        let warnings = sites::warnings(&status);
        if !warnings.is_empty() {
            output::note(format!("health: warning:{warnings}"));
        }
        Ok(if self.may_stop { risk_of_stop(client, &status) } else { None })
    }
}

async fn status(client: &Client) -> Result<proto::StatusResponse, CliError> {
    let status = |mut cluster: Cluster| async move { cluster.status(proto::StatusRequest {}).await };
    client.call_cluster(Op::Read, status).await
}

fn risk_of_stop(client: &Client, status: &proto::StatusResponse) -> Option<String> {
    warning(status, client.endpoints().len())
}

fn warning(status: &proto::StatusResponse, endpoints: usize) -> Option<String> {
    if status.routing_only {
        return Some("the quorums were not checked, because this user lacks the right `monitor`".into());
    }
    let node = status.nodes.iter().find(|node| node.node_id == status.answered_by)?;
    let name = &node.name;
    let risk = [&status.stop_obstacle, &status.stop_warning].into_iter().find(|text| !text.is_empty());
    match risk {
        Some(risk) => Some(risk.clone()),
        None if endpoints > 1 => {
            Some(format!("this holds only for {name}. For another node, make that the only endpoint"))
        }
        None => None,
    }
}

/// The check of `--may-stop`, once, without its warning.
pub async fn may_stop(client: &Client, global: &Global) -> Result<(), CliError> {
    HealthArgs { all: false, may_stop: true, wait: None }.check(client, global).await.map(drop)
}

/// A refused login says nothing about the node, so it must not count as leave to stop it.
pub async fn is_unready(client: &Client) -> bool {
    ask(client, IS_READY, "").await.is_err_and(|error| error.exit != Exit::Denied)
}

/// A user without the right `monitor` gets no names.
fn name_of(node: &proto::NodeStatus) -> &str {
    if node.name.is_empty() { &node.node_id } else { &node.name }
}

/// A client of this node, if it is ready.
async fn ready_node(node: &proto::NodeStatus, global: &Global) -> Result<Client, CliError> {
    if node.client_address.is_empty() {
        return Err(CliError::error("its address for clients is not known yet"));
    }
    let address = std::slice::from_ref(&node.client_address);
    let client = Client::connect(address, global.timeout(), &global.access()?)?;
    ask(&client, IS_READY, "it is not ready; its /readyz says why").await?;
    Ok(client)
}

async fn has_links(client: &Client) -> Result<(), CliError> {
    let check = |channel, _| async move {
        match HealthClient::new(channel).check(HealthCheckRequest { service: HAS_LINKS.into() }).await {
            // Release 0.5.0 has no health check for links. Its nodes pass, or no rolling upgrade could begin.
            Err(status) if status.code() == tonic::Code::NotFound => {
                Ok(tonic::Response::new(HealthCheckResponse { status: ServingStatus::Serving.into() }))
            }
            answer => answer,
        }
    };
    if client.call(Op::Read, check).await?.status() == ServingStatus::Serving {
        return Ok(());
    }
    Err(CliError::error("it lacks links to other nodes; `quoral status` at that node says why"))
}

/// Asks for the health of a service. `otherwise` is the error for a node that answers, and does not serve.
async fn ask(client: &Client, service: &str, otherwise: &str) -> Result<(), CliError> {
    let check = |channel, _| async move {
        HealthClient::new(channel).check(HealthCheckRequest { service: service.into() }).await
    };
    let answer = client.call(Op::Read, check).await?;
    if answer.status() == ServingStatus::Serving { Ok(()) } else { Err(CliError::error(otherwise)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_with_several_endpoints_gets_a_warning() {
        let warning = |endpoints| {
            let nodes = vec![proto::NodeStatus { name: "n1".into(), ..Default::default() }];
            warning(&proto::StatusResponse { nodes, ..Default::default() }, endpoints).unwrap_or_default()
        };
        assert_eq!(warning(1), "");
        assert!(warning(3).contains("only for n1"));
    }
}
