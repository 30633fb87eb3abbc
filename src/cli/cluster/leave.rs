//! `cluster leave --self` and `cluster pre-stop`: a node hands its data over before its machine or pod goes away.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::time::Instant;

use super::calls::{FAILURES, altered, make, plan};
use super::pod::{Pod, Scale};
use crate::cli::client::{Client, Cluster};
use crate::cli::global::{Global, parse_duration};
use crate::cli::health;
use crate::cli::output::{self, CliError, CliResult, Exit, Op, note};
use crate::proto::{self, change_nodes_request::Change};

/// The pause between two requests for the plan. It is long, because each request asks all nodes.
const EVERY: Duration = Duration::from_secs(2);
/// A newcomer answers only once its join is committed. If that happens, it must leave too, or the join would wait for it.
const NEWCOMER_WITHIN: Duration = Duration::from_secs(45);
/// Within this time the hooks of other pods notice that one has stopped.
const TURN: Duration = Duration::from_secs(10);

/// What a command still waits for, for people. `None` if it is done.
type Awaited = Option<String>;

/// Says what is awaited whenever that changes.
#[derive(Default)]
struct Teller(String);

impl Teller {
    async fn pause(&mut self, awaited: String) {
        // A countdown is no news.
        let words: String = awaited.chars().filter(|c| !c.is_ascii_digit()).collect();
        if words != self.0 {
            note(&awaited);
            self.0 = words;
        }
        tokio::time::sleep(EVERY).await;
    }
}

async fn own_id(client: &Client) -> Result<String, CliError> {
    let status = |mut cluster: Cluster| async move { cluster.status(proto::StatusRequest {}).await };
    Ok(client.call_cluster(Op::Read, status).await?.answered_by)
}

/// Asks for the leave of the node `id`, unless that is under way. It asks again after a `cluster clear`.
async fn go_on_leaving(client: &Client, id: &str) -> Result<Awaited, CliError> {
    let mut now = plan(client).await?;
    if now.change.is_some() {
        return Ok(Some("a change of the cluster is in progress: see `quoral transfers`".into()));
    }
    if altered(client, now.map_version).await?.member(id).is_none() {
        return Ok(None);
    }
    let is_leave = |staged: &proto::StagedChange| {
        staged.node_id == id && matches!(&*staged.change, "leave" | "remove" | "replace")
    };
    if !now.staged.iter().any(is_leave) {
        now = make(client, Change::RequestLeave(id.to_owned()), None).await?;
    }
    let by_hand = "the leave is staged, and waits for a commit: see `quoral cluster plan`";
    Ok(Some(if now.automatic.is_empty() { by_hand.into() } else { now.automatic }))
}

pub fn done(global: &Global, text: &str) -> CliResult {
    if global.json() {
        output::print_json(&json!({ "ok": true }))?;
    } else {
        note(text);
    }
    Ok(Exit::Done)
}

/// Lets the node that the client talks to leave, and waits until it has.
pub async fn of_own_node(global: &Global, client: &Client) -> CliResult {
    if global.endpoints.len() > 1 {
        return Err(CliError::usage(
            "--self: needs exactly one address in --endpoints, that of the node that leaves",
        ));
    }
    let id = own_id(client).await?;
    let mut teller = Teller::default();
    let mut failures = 0;
    loop {
        match go_on_leaving(client, &id).await {
            Ok(None) => return done(global, "the node has left the cluster, and can be switched off"),
            Ok(Some(awaited)) => {
                failures = 0;
                teller.pause(awaited).await;
            }
            Err(error) if matches!(error.exit, Exit::Unavailable | Exit::Unknown) && failures < FAILURES => {
                failures += 1;
                teller.pause(error.message).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Arguments of `cluster pre-stop`.
#[derive(Debug, Args)]
pub struct PreStopArgs {
    /// Give up after this time.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1h")]
    wait: Duration,
}

impl PreStopArgs {
    /// Reads the StatefulSet again in each round, so that an operator can end any wait with `kubectl scale`.
    pub async fn run(self, global: &Global, client: &Client) -> CliResult {
        let pod = Pod::own()?;
        let began = Instant::now();
        let mut hook = Hook { number: pod.number, id: None, began, rank: 0, calm_since: None };
        let mut teller = Teller::default();
        // Without any answer of Kubernetes, the node stays a member.
        let mut scale = Scale::Unknown;
        loop {
            scale = pod.scale().await.unwrap_or(scale);
            let awaited = match scale {
                Scale::Replicas(0) => None,
                Scale::Replicas(replicas) if pod.number >= replicas => {
                    hook.scale_down(client, replicas).await
                }
                Scale::Replicas(_) | Scale::Unknown => hook.restart(global, client).await,
            };
            let Some(awaited) = awaited else { return done(global, "the pod may stop") };
            if began.elapsed() >= self.wait {
                return Err(CliError::new(Exit::Unavailable, awaited));
            }
            teller.pause(awaited).await;
        }
    }
}

/// What `pre-stop` remembers between its rounds.
struct Hook {
    /// The number at the end of the pod's name.
    number: u32,
    /// The id of the node, as soon as it has answered.
    id: Option<String>,
    began: Instant,
    /// How many pods with lower numbers were scaled away together with this one.
    rank: u32,
    /// Since when the node may stop.
    calm_since: Option<Instant>,
}

impl Hook {
    async fn scale_down(&mut self, client: &Client, replicas: u32) -> Awaited {
        self.rank = self.rank.max(self.number - replicas);
        if self.id.is_none() {
            self.id = own_id(client).await.ok();
        }
        match &self.id {
            Some(id) => {
                leave_if_spare(client, id, self.number).await.unwrap_or_else(|error| Some(error.message))
            }
            None if self.began.elapsed() >= NEWCOMER_WITHIN && health::is_unready(client).await => None,
            None => Some("the node does not answer".into()),
        }
    }

    /// If a scale-down is taken back, all its pods must restart. They take turns, or keys would lose their quorum.
    async fn restart(&mut self, global: &Global, client: &Client) -> Awaited {
        if let Err(error) = health::may_stop(client, global).await {
            self.calm_since = None;
            return Some(error.message);
        }
        let calm_for = self.calm_since.get_or_insert_with(Instant::now).elapsed();
        (calm_for < TURN * self.rank).then(|| "pods with lower numbers restart first".into())
    }
}

/// Lets the node leave, unless a keyspace with `n` replicas needs it. The pods 0 to `n - 1` stay members, because Kubernetes
/// starts these first when the StatefulSet grows again.
async fn leave_if_spare(client: &Client, id: &str, number: u32) -> Result<Awaited, CliError> {
    let cluster = altered(client, 0).await?;
    if let Some(proto::KeyspaceInfo { name, n, .. }) =
        cluster.keyspaces.iter().max_by_key(|keyspace| keyspace.n)
        && *n > number
        && cluster.member(id).is_some()
    {
        return Ok(Some(format!("the keyspace {name} has {n} replicas, so the StatefulSet needs {n} pods")));
    }
    go_on_leaving(client, id).await
}
