//! `dev`: a real cluster on this machine, one process for each node, for trying things out and for tests.
//!
//! Each node runs `serve` of this same binary, so a dev cluster behaves like a real one. A node that dies is
//! reported and not restarted, because users of a dev cluster want to see what happens then.
//!
//! Nodes of the directory may have left the cluster, or may have been removed. Only the other nodes know that for sure. So
//! these nodes are started too, and left out as soon as they say why they can't take part.
//!
//! Invariants:
//! 1. No node outlives this process, even if it is killed with SIGKILL. Each node has one end of a pipe as
//!    its stdin, and stops when the pipe is closed.
//! 2. The nodes are in process groups of their own, so Ctrl-C does not reach them. This process stops them in
//!    order.
//! 3. No configuration is written and no node is started before this process has locked the directory and
//!    found all ports free.

mod dynamodb;
mod redis;
mod regions;
mod running;
mod secrets;
mod site;
mod sites;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;

use self::dynamodb::DynamodbArgs;
use self::redis::RedisArgs;
use self::regions::Regions;
use self::running::{Running, clients, own_name, print_ready};
use self::secrets::Secrets;
use self::site::Site;
use crate::cli::columns;
use crate::cli::global::{Global, whole};
use crate::cli::output::{CliError, CliResult, Exit};
use crate::cli::signals::Signals;

/// Start a cluster on this machine, one process for each node.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral dev
  quoral dev --nodes 5 --dir /tmp/q --base-port 8400
  quoral dev --secure
  quoral dev --redis
  quoral dev --dynamodb
  quoral dev --sites 2
  quoral dev --regions 12,70,60

Node k has DIR/nK/quoral.toml, DIR/nK/data and DIR/nK/log, and the ports 7400
(clients), 7401 (peers) and 7402 (HTTP) plus 10 (k - 1). While it runs, its
process id is in DIR/nK/pid.

Ctrl-C, SIGTERM or SIGHUP stops the cluster. Started again with the same DIR, it
still has its data. Nodes that have left the cluster are left out. A node that
dies is reported and not restarted. To restart it:
  quoral serve --config DIR/nK/quoral.toml")]
pub struct DevArgs {
    /// Number of nodes. [default: 3, or as many as DIR has]
    #[arg(long, value_parser = whole::<u16>(1..=NODES_MAX))]
    nodes: Option<u16>,
    /// Directory with the files of all nodes.
    #[arg(long, default_value = "quoral-dev")]
    dir: PathBuf,
    /// First port of the first node. [default: 7400, or as DIR has it]
    #[arg(long, value_parser = whole::<u16>(1..=u16::MAX.into()))]
    base_port: Option<u16>,
    /// Number of partitions of a new cluster, a power of two. [default: 256]
    #[arg(long)]
    partitions: Option<u32>,
    /// Require TLS and a login. DIR stays secure at later starts.
    ///
    /// DIR/secrets gets cluster.key, ca.pem, and the token of the administrator `dev`.
    #[arg(long)]
    secure: bool,
    /// Start 2 or 3 clusters, and mirror their keyspace `default`. [default: as DIR has it]
    ///
    /// They are in DIR/eu, DIR/us and DIR/asia. Each has its own nodes and secrets, and takes the next ports.
    #[arg(long, value_parser = whole::<usize>(2..=3))]
    sites: Option<usize>,
    /// Make three regions with these round trips in ms. [default: as DIR has it]
    ///
    /// The nodes get the zones a, b and c in turn, and delay the messages between zones. Clients are not delayed.
    #[arg(long, value_name = "A-B,A-C,B-C", conflicts_with = "sites")]
    regions: Option<Regions>,
    #[command(flatten)]
    redis: RedisArgs,
    #[command(flatten)]
    dynamodb: DynamodbArgs,
}

/// The largest number of nodes in a dev cluster. More processes would test the machine and not Quoral.
const NODES_MAX: u64 = 50;

impl DevArgs {
    /// Runs the cluster until a signal arrives.
    pub async fn run(self, _: &Global) -> CliResult {
        let mut signals = Signals::new()?;
        let wanted = site::Wanted {
            nodes: self.nodes,
            base_port: self.base_port,
            partitions: self.partitions,
            secure: self.secure,
            regions: self.regions,
            redis: self.redis,
            dynamodb: self.dynamodb,
        };
        if let Some(count) = sites::count(&self.dir, self.sites)? {
            return sites::run(&self.dir, wanted, count, &mut signals).await;
        }
        let site = Site::open(&self.dir, &wanted)?;
        site.check_ports().await?;
        let secrets = site.is_secure.then(|| Secrets::prepare(&site.dir)).transpose()?;
        site.write_missing()?;
        let mut cluster = Running::default();
        for node in &site.nodes {
            if let Err(error) = cluster.start(node, &site) {
                cluster.stop(&mut signals).await;
                return Err(error);
            }
        }
        let start = async {
            cluster.wait_ready(&site).await?;
            let clients = clients(&site, &cluster.left_out);
            if let Some(secrets) = &secrets {
                secrets.ensure_token(&clients, site.nodes[0].dynamodb.listen.is_some()).await?;
            }
            redis::create_keyspaces(&clients, secrets.as_ref(), &site.nodes[0].redis).await
        };
        let started = tokio::select! {
            started = start => started.map(|()| true),
            () = signals.next() => Ok(false),
        };
        let ended = match started {
            Ok(true) => match announce(&site, &cluster.left_out, secrets.as_ref()) {
                Ok(()) => {
                    cluster.watch(&site, &mut signals).await;
                    Ok(Exit::Done)
                }
                Err(error) => Err(error),
            },
            Ok(false) => Ok(Exit::Done),
            Err(error) => Err(error),
        };
        cluster.stop(&mut signals).await;
        ended
    }
}

/// Prints the line `ready`, and a few lines that say how to use the cluster.
fn announce(site: &Site, left_out: &BTreeSet<usize>, secrets: Option<&Secrets>) -> Result<(), CliError> {
    let me = own_name();
    let clients = clients(site, left_out);
    let exports = secrets.map(Secrets::exports).unwrap_or_default();
    let endpoints = clients.join(",");
    let default = clients.first().is_some_and(|first| first == "127.0.0.1:7400");
    let others = match clients.len() {
        1 => String::new(),
        _ => format!(
            "With all endpoints, commands also work while a node is down:\n  export QUORAL_ENDPOINTS={endpoints}\n"
        ),
    };
    let flag = if default { String::new() } else { format!(" --endpoints {}", clients[0]) };
    let scheme = if site.is_secure { "https" } else { "http" };
    let first = site.nodes.iter().find(|node| !left_out.contains(&node.number));
    let page =
        first.map_or(String::new(), |node| format!("See it in a browser: {scheme}://{}/\n", node.http));
    let redis = first.and_then(|node| node.redis.listen).map_or(String::new(), |at| {
        let login =
            secrets.map(|_| " --tls --cacert \"$QUORAL_CA_FILE\" -a \"$(cat \"$QUORAL_TOKEN_FILE\")\"");
        format!(
            "For Redis clients:\n  redis-cli -p {}{} set greeting hello\n",
            at.port(),
            login.unwrap_or_default()
        )
    });
    let dynamodb = first.and_then(|node| node.dynamodb.listen);
    let dynamodb = dynamodb.map_or(String::new(), |at| dynamodb::instructions(at, site.is_secure));
    let regions = site.regions.map(Regions::description).unwrap_or_default();
    let text = format!(
        "ready\n\n\
         {} in {}; Ctrl-C stops {}. In another shell:\n\
         {exports}\
         \x20 {me}{flag} put greeting hello\n\
         \x20 {me}{flag} get greeting\n\
         \x20 {me}{flag} status\n\
         {others}{regions}{redis}{dynamodb}{page}",
        columns::count(clients.len() as u64, "node", "nodes"),
        site.dir.display(),
        if clients.len() == 1 { "it" } else { "them" },
    );
    print_ready(&text)
}
