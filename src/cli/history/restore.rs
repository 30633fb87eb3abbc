//! `history restore`: begins a restore, which the nodes carry out, and shows its progress.
//!
//! JSON: `{"restored"}`, or `{"restores"}` without a keyspace.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::cli::backup::times::parse_moment;
use crate::cli::client::{Client, Restores};
use crate::cli::columns;
use crate::cli::global::Global;
use crate::cli::outage::Outage;
use crate::cli::output::{self, CliError, CliResult, Exit, Op};
use crate::cli::progress::{Progress, thousands};
use crate::cli::request::not_found;
use crate::dynamodb::table::Table;
use crate::proto::{
    BeginRestoreRequest, ListKeyspacesRequest, ListKeyspacesResponse, ListRestoresRequest, Restore,
    RestoredKeyspace,
};
use crate::ring::restores::closing_name;
use crate::types::ids::MapVersion;
use crate::types::limits::TIMEOUT_MAX;
use crate::types::time::WallMs;

const ASK_EVERY: Duration = Duration::from_millis(200);

/// Create keyspaces with what others had at one time. Transactions stay whole.
///
/// The nodes do the work, so it goes on if the command is interrupted. With the same time, or none, the command then shows the progress
/// again. Without a keyspace, it lists the restores that are running.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral history restore orders stock --at 2027-01-05T14:02:59Z --suffix _before
  quoral history restore orders --at 10m --as old_orders
  quoral history restore")]
pub struct RestoreArgs {
    /// The keyspaces with a history, also dropped ones. They stay as they are.
    #[arg(value_name = "KEYSPACE")]
    sources: Vec<String>,
    /// A time with its zone, as `date` or a log prints it, a Unix time, or how long ago, such as 1h30m. [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_moment, requires = "sources")]
    at: Option<WallMs>,
    /// Each new keyspace has the name of its source and this.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, requires = "sources")]
    suffix: Option<String>,
    /// The name of the new keyspace, if there is only one.
    #[arg(long = "as", value_name = "NAME", conflicts_with = "suffix", requires = "sources")]
    new_name: Option<String>,
}

fn targets(restore: &Restore) -> String {
    Vec::from_iter(restore.keyspaces.iter().map(|of| of.target.as_str())).join(", ")
}

fn keyspaces_json(restore: &Restore) -> Vec<Value> {
    restore.keyspaces.iter().map(|of| json!({ "source": of.source, "target": of.target })).collect()
}

fn to_json(restore: &Restore) -> Value {
    json!({
        "keyspaces": keyspaces_json(restore),
        "at_ms": restore.at_ms,
        "began_ms": restore.began_ms,
        "partitions": restore.partitions,
        "copied_partitions": restore.copied_partitions,
        "copied_items": restore.copied_items,
        "read_changes": restore.read_changes,
        "problem": Some(&restore.problem).filter(|problem| !problem.is_empty()),
    })
}

fn state(restore: &Restore) -> String {
    let items = thousands(restore.copied_items);
    if !restore.problem.is_empty() {
        format!("failed: {}", restore.problem)
    } else if restore.copied_partitions < restore.partitions {
        format!(
            "{items} unchanged items in {} of {} partitions are copied",
            restore.copied_partitions, restore.partitions
        )
    } else {
        let changes = thousands(restore.read_changes);
        format!(
            "{items} unchanged items are copied, and {changes} changes are read to set the other items back"
        )
    }
}

async fn running(client: &Client) -> Result<Vec<Restore>, CliError> {
    let send = |mut restores: Restores, request| async move { restores.list_restores(request).await };
    Ok(client.call_with(Op::Read, ListRestoresRequest {}, send).await?.restores)
}

async fn keyspaces(client: &Client) -> Result<ListKeyspacesResponse, CliError> {
    client
        .call_cluster(
            Op::Read,
            |mut cluster| async move { cluster.list_keyspaces(ListKeyspacesRequest {}).await },
        )
        .await
}

/// Says which copies lack the TTL of their table. The restore is complete, so a failure here is no error.
async fn tell_of_ttl(client: &Client, ended: &Restore) {
    let known = keyspaces(client).await.unwrap_or_default().keyspaces;
    for RestoredKeyspace { source, target } in &ended.keyspaces {
        let schema = known.iter().find(|of| of.name == *source).map(|of| of.table.as_str());
        let table = schema.and_then(|schema| Table::from_json(schema).ok()?);
        if let Some(attribute) = table.and_then(|table| table.ttl_attribute) {
            output::note(format!(
                "the TTL on {attribute:?} is off in {target}, so that its items stay; UpdateTimeToLive switches it on"
            ));
        }
    }
}

async fn list(global: &Global) -> CliResult {
    let restores = running(&global.client()?).await?;
    if global.json() {
        output::print_json(&json!({ "restores": Vec::from_iter(restores.iter().map(to_json)) }))?;
    } else if restores.is_empty() {
        output::note("no restore is running");
    } else {
        let row = |restore: &Restore| vec![targets(restore), WallMs(restore.at_ms).utc(), state(restore)];
        output::print(columns::table(
            &["KEYSPACES", "AT", "STATE"],
            &Vec::from_iter(restores.iter().map(row)),
        ))?;
    }
    Ok(Exit::Done)
}

/// The restore as it is now. `None` if its targets are open.
async fn look(client: &Client, begun: &Restore) -> Result<Option<Restore>, CliError> {
    let now = running(client).await?.into_iter().find(|restore| restore.id == begun.id);
    if let Some(now) = now {
        if now.problem.is_empty() {
            return Ok(Some(now));
        }
        let advice = "That can't be mended, so drop the closed keyspaces";
        return Err(CliError::error(format!(
            "the restore has failed: {}. {advice}: {}",
            now.problem,
            targets(&now)
        )));
    }
    let known = keyspaces(client).await?;
    // This answer may come from a node that is behind.
    let name = closing_name(MapVersion(begun.id));
    if known.map_version < begun.id || known.keyspaces.iter().any(|of| of.restoring == name) {
        return Ok(Some(begun.clone()));
    }
    let is_open = |name: &str| known.keyspaces.iter().any(|of| of.name == name && of.restoring.is_empty());
    match begun.keyspaces.iter().find(|of| !is_open(&of.target)) {
        Some(of) => Err(CliError::error(format!("keyspace {:?} was dropped during its restore", of.target))),
        None => Ok(None),
    }
}

async fn wait_for(client: &Client, begun: &Restore) -> Result<(), CliError> {
    let share = |restore: &Restore| restore.copied_partitions as f64 / restore.partitions.max(1) as f64;
    let mut progress = Progress::new("restore", share(begun));
    let mut outage = Outage::default();
    let result = loop {
        match look(client, begun).await {
            Ok(Some(now)) => {
                outage = Outage::default();
                progress.tell(&state(&now), Some(share(&now)).filter(|share| *share < 1.0));
            }
            Err(error) if outage.may_pass(&error, Instant::now()) => progress.tell(&error.message, None),
            ended => break ended.map(drop),
        }
        tokio::time::sleep(ASK_EVERY).await;
    };
    progress.clear();
    result
}

impl RestoreArgs {
    fn keyspaces(&self) -> Result<Vec<RestoredKeyspace>, CliError> {
        let pair = |source: &String, target: String| RestoredKeyspace { source: source.clone(), target };
        match (&self.sources[..], &self.suffix, &self.new_name) {
            (sources, Some(suffix), _) => {
                Ok(sources.iter().map(|source| pair(source, format!("{source}{suffix}"))).collect())
            }
            ([source], None, Some(name)) => Ok(vec![pair(source, name.clone())]),
            (_, None, Some(_)) => {
                Err(CliError::usage("--as: names only one keyspace; give --suffix for several"))
            }
            (_, None, None) => {
                Err(CliError::usage("a restore creates new keyspaces: name them with --suffix or --as"))
            }
        }
    }

    pub async fn run(self, global: &Global) -> CliResult {
        if self.sources.is_empty() {
            return list(global).await;
        }
        let request = BeginRestoreRequest { at_ms: self.at.map(|at| at.0), keyspaces: self.keyspaces()? };
        // The node files all waiting changes before it answers.
        let patient = Global { timeout: global.timeout.or(Some(TIMEOUT_MAX)), ..global.clone() };
        let send = |mut restores: Restores, request| async move { restores.begin_restore(request).await };
        // A repeat joins the restore that the first request has begun. If that has ended already, the repeat finds its keyspaces in use.
        let begun = patient.client()?.call_with(Op::NamedWrite, request, send).await.map_err(not_found)?;
        let within_ms = begun.exact_within_ms;
        let begun = begun.restore.unwrap_or_default();
        let client = global.client()?;
        wait_for(&client, &begun).await?;
        if global.json() {
            let restored = keyspaces_json(&begun);
            output::print_json(
                &json!({ "restored": restored, "at_ms": begun.at_ms, "exact_within_ms": within_ms }),
            )?;
        } else {
            for RestoredKeyspace { source, target } in &begun.keyspaces {
                output::note(format!("{target} has what {source} had at {}", WallMs(begun.at_ms).utc()));
            }
            if self.at.is_some() {
                output::note(format!("that time is exact within {within_ms} ms"));
            }
        }
        output::note(format!(
            "there is no history of {} yet; `quoral keyspace update NAME --history` begins one",
            targets(&begun)
        ));
        tell_of_ttl(&client, &begun).await;
        Ok(Exit::Done)
    }
}
