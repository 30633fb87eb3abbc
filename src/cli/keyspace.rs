//! `keyspace`: creates, shows, changes and drops keyspaces.

mod values;

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::values::{Ttl, parse_level, parse_quota, parse_ttl, replicas, show_quota, show_ttl};
use super::global::{Global, parse_duration, whole};
use super::history::list::kept_line;
use super::history::switch::{HistoryArgs, tell_other_uses};
use super::output::{self, CliError, CliResult, Exit, Op};
use super::request::{self, not_found};
use crate::cli::columns;
use crate::clock::{Clock as _, SystemClock};
use crate::dynamodb::table::Table;
use crate::proto;
use crate::report::histories::info_json;
use crate::types::limits::N_MAX;
use crate::types::policy::Level;

/// Create, show, change and drop keyspaces.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral keyspace create carts --conflicts siblings
  quoral keyspace create shop --conflicts cas
  quoral keyspace create sessions --n 3 --r 1 --w 3 --ttl 30m
  quoral keyspace create OrdersCopy --like Orders
  quoral keyspace list
  quoral keyspace show carts -o json
  quoral keyspace update sessions --r 2 --w 2 --ttl none
  quoral keyspace update carts --sloppy true --if-version 7
  quoral keyspace update carts --audit writes
  quoral keyspace update carts --feed
  quoral keyspace update shop --history
  quoral keyspace update sessions --quota 20GiB
  quoral keyspace drop carts --yes")]
pub enum KeyspaceVerb {
    /// Create a keyspace; exits 4 if the name is taken.
    Create(CreateArgs),
    /// List all keyspaces.
    List,
    /// Show one keyspace; exits 3 if it does not exist.
    Show {
        /// Name of the keyspace.
        name: String,
    },
    /// Change the policy of a keyspace.
    ///
    /// Exits 3 if it does not exist, 4 if the cluster map was changed meanwhile.
    Update(UpdateArgs),
    /// Drop a keyspace and delete all its keys.
    ///
    /// Exits 3 if it does not exist, 4 if the cluster map was changed meanwhile, 2 while it has other sites,
    /// and 6 if the drop is stored but nodes that are away could still serve the keyspace.
    Drop(DropArgs),
}

/// Arguments of `keyspace update`. A setting that is not given stays as it is.
#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// Name of the keyspace.
    name: String,
    /// Exists only to name the command that changes `n`.
    #[arg(long, hide = true)]
    n: Option<u32>,
    /// Consistency level: replicas that must answer a get.
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_parser = parse_level)]
    r: Option<Level>,
    /// Consistency level: replicas that must acknowledge a put.
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_parser = parse_level)]
    w: Option<Level>,
    /// Whether to use a sloppy quorum: fallback nodes accept writes for unreachable replicas.
    #[arg(long, value_name = "BOOL")]
    sloppy: Option<bool>,
    /// TTL (time to live) of values written from now on, such as 30m or 7d.
    ///
    /// none means for ever.
    #[arg(long, value_parser = parse_ttl, value_name = "TIME|none")]
    ttl: Option<Ttl>,
    /// Refuse writes that add data above this size, such as 20GiB.
    ///
    /// It counts indexes and the history, but no replicas. none lifts the quota.
    #[arg(long, value_parser = parse_quota, value_name = "SIZE|none")]
    quota: Option<u64>,
    /// Which requests to this keyspace the nodes write to their audit logs.
    #[arg(long, value_parser = ["off", "writes", "all"], value_name = "WHICH")]
    audit: Option<String>,
    /// Switch the feed on, for watch and incremental backups.
    #[arg(long, conflicts_with = "no_feed")]
    feed: bool,
    /// Switch the feed off; its cursors can't be used again.
    #[arg(long)]
    no_feed: bool,
    #[command(flatten)]
    history: HistoryArgs,
    /// Stop keeping the changes; those so far stay for the window.
    #[arg(long, conflicts_with_all = ["history", "shards"])]
    no_history: bool,
    /// Open a keyspace that a restore has left closed.
    ///
    /// Keys may be missing, and that restore can't go on afterwards.
    #[arg(long)]
    open: bool,
    /// Change it only if the cluster map has this version.
    ///
    /// `quoral keyspace list -o json` shows the version.
    #[arg(long, value_name = "VERSION", value_parser = whole::<u64>(0..=u64::MAX))]
    if_version: Option<u64>,
}

/// Arguments of `keyspace drop`.
#[derive(Debug, Args)]
pub struct DropArgs {
    /// Name of the keyspace.
    name: String,
    /// Confirm that all keys may be deleted.
    ///
    /// Without this option nothing is dropped.
    #[arg(long)]
    yes: bool,
    /// Drop it only if the cluster map has this version.
    ///
    /// `quoral keyspace list -o json` shows the version.
    #[arg(long, value_name = "VERSION", value_parser = whole::<u64>(0..=u64::MAX))]
    if_version: Option<u64>,
}

/// Arguments of `keyspace create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Name of the keyspace: letters, digits, '.', '_' and '-'.
    name: String,
    /// How concurrent writes are resolved; can't be changed later.
    ///
    /// lww keeps the last one, siblings keeps all. cas puts them in one order, which conditions, add, touch and lock need; its r and
    /// w are always a majority.
    #[arg(long, default_value = "lww", value_parser = ["lww", "siblings", "cas"])]
    conflicts: String,
    /// Replicas of each key. [default: 3]
    ///
    /// With fewer than 3 nodes, the default is the number of nodes, and rises to 3 when the cluster has grown.
    /// `quoral cluster replicas` changes it later.
    #[arg(long, value_parser = whole::<u32>(1..=N_MAX.into()))]
    n: Option<u32>,
    /// Consistency level: replicas that must answer a get. [default: more than half of n]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_parser = parse_level)]
    r: Option<Level>,
    /// Consistency level: replicas that must acknowledge a put. [default: more than half of n]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_parser = parse_level)]
    w: Option<Level>,
    /// Use a sloppy quorum: fallback nodes accept writes for unreachable replicas.
    #[arg(long)]
    sloppy: bool,
    /// Default TTL (time to live) of values, such as 30m or 7d. [default: no expiry]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    ttl: Option<Duration>,
    /// Refuse writes that add data above this size, such as 20GiB. [default: no quota]
    ///
    /// It counts indexes and the history, but no replicas.
    #[arg(long, value_parser = parse_quota, value_name = "SIZE")]
    quota: Option<u64>,
    /// Keep a feed of changes, for watch and incremental backups.
    #[arg(long)]
    feed: bool,
    #[command(flatten)]
    history: HistoryArgs,
    /// Create an empty DynamoDB table with the schema of this one.
    ///
    /// It gets the same keys, indexes, TTL, tags, n and feed. Rights, the history, the quota, the audit setting and deletion protection are not copied.
    #[arg(long, value_name = "TABLE", conflicts_with_all = ["conflicts", "r", "w", "sloppy", "ttl"])]
    like: Option<String>,
}

impl KeyspaceVerb {
    /// Sends the request to one node, and prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        match self {
            KeyspaceVerb::Create(args) => args.run(global).await,
            KeyspaceVerb::List => {
                let all = list(global).await?;
                if global.json() {
                    let keyspaces: Vec<Value> = all.keyspaces.iter().map(to_json).collect();
                    output::print_json(&json!({ "map_version": all.map_version, "keyspaces": keyspaces }))?;
                } else {
                    output::print(to_text(&all.keyspaces))?;
                }
                Ok(Exit::Done)
            }
            KeyspaceVerb::Show { name } => show(global, &find(global, &name).await?),
            KeyspaceVerb::Update(args) => args.run(global).await,
            KeyspaceVerb::Drop(args) => args.run(global).await,
        }
    }
}

impl CreateArgs {
    async fn run(self, global: &Global) -> CliResult {
        let ttl_ms = match self.ttl {
            Some(ttl) if ttl.is_zero() => return Err(CliError::usage("--ttl: is 0, must be at least 1ms")),
            ttl => ttl.map_or(0, |ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
        };
        let mut request = proto::CreateKeyspaceRequest {
            feed: self.feed,
            history: self.history.history,
            history_shards: self.history.shards.unwrap_or(0),
            restoring: String::new(),
            table: String::new(),
            name: self.name,
            conflicts: self.conflicts,
            n: self.n.unwrap_or(0),
            r: replicas("--r", self.r, self.n)?.unwrap_or(0),
            w: replicas("--w", self.w, self.n)?.unwrap_or(0),
            quota_bytes: self.quota.unwrap_or(0),
            sloppy: self.sloppy,
            ttl_ms,
        };
        if let Some(name) = &self.like {
            let model = find(global, name).await?;
            request.table = schema_like(&model)?.to_json();
            request.conflicts = model.conflicts;
            request.n = self.n.unwrap_or(if model.n_grows { 0 } else { model.n });
            request.feed |= model.feed;
        }
        let answer = global
            .client()?
            .call_cluster(Op::Write, |mut cluster| {
                let request = request.clone();
                async move { cluster.create_keyspace(request).await }
            })
            .await?;
        let keyspace = in_answer(answer.keyspace)?;
        self.history.note_enabling(&keyspace);
        show(global, &keyspace)
    }
}

/// The schema for a new table. It has an id and a time of its own, by which tools tell that a table was replaced.
fn schema_like(model: &proto::KeyspaceInfo) -> Result<Table, CliError> {
    let Some(table) = Table::from_json(&model.table)? else {
        let name = &model.name;
        return Err(CliError::usage(format!(
            "--like: {name:?} is not a DynamoDB table; give the options that `quoral keyspace show {name}` shows instead"
        )));
    };
    let hex = format!("{:032x}", rand::random::<u128>());
    let id = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
    Ok(Table { id, created_ms: SystemClock::default().wall(), is_protected: false, ..table })
}

impl UpdateArgs {
    async fn run(self, global: &Global) -> CliResult {
        let UpdateArgs {
            name,
            n,
            r,
            w,
            sloppy,
            ttl,
            quota,
            audit,
            feed,
            no_feed,
            history,
            no_history,
            open,
            if_version,
        } = self;
        if let Some(n) = n {
            return Err(CliError::usage(format!(
                "--n: the number of replicas moves data, so it has a command of its own: quoral cluster replicas {name} {n}"
            )));
        }
        let has_mode = feed || no_feed || history.history || no_history || open || quota.is_some();
        if !has_mode && r.is_none() && w.is_none() && sloppy.is_none() && ttl.is_none() && audit.is_none() {
            return Err(CliError::usage(
                "keyspace update: one of --r, --w, --sloppy, --ttl, --quota, --audit, --feed, --no-feed, --history, --no-history and --open must be given",
            ));
        }
        let ttl_ms = ttl.map(|ttl| ttl.0);
        let needs_n = [r, w].iter().any(|level| matches!(level, Some(Level::Quorum | Level::All)));
        let n = if needs_n { Some(find(global, &name).await?.n) } else { None };
        let request = proto::UpdateKeyspaceRequest {
            feed: (feed || no_feed).then_some(feed),
            history: (history.history || no_history).then_some(history.history),
            history_shards: history.shards.unwrap_or(0),
            restoring: open.then(String::new),
            completed_id: None,
            name,
            r: replicas("--r", r, n)?,
            w: replicas("--w", w, n)?,
            sloppy,
            ttl_ms,
            quota_bytes: quota,
            if_version,
            audit,
        };
        let answer = global
            .client()?
            .call_cluster(Op::Write, |mut cluster| {
                let request = request.clone();
                async move { cluster.update_keyspace(request).await }
            })
            .await
            .map_err(not_found)?;
        let keyspace = in_answer(answer.keyspace)?;
        history.note_enabling(&keyspace);
        if no_history {
            tell_other_uses(&keyspace);
        }
        show(global, &keyspace)
    }
}

impl DropArgs {
    async fn run(self, global: &Global) -> CliResult {
        let DropArgs { name, yes, if_version } = self;
        let found = find(global, &name).await;
        if !yes {
            // If the keyspace does not exist, the user gets the usual error, and no request to confirm the drop.
            let found = found?;
            let can_be_restored =
                |of: &proto::HistoryInfo| of.uses.iter().any(|used_for| used_for != "stream");
            let kept = match found.history.as_ref().is_some_and(can_be_restored) {
                true => ", but only when its history's window has passed, or with `quoral history discard`",
                false => "",
            };
            return Err(CliError::usage(format!(
                "keyspace {name:?} and all its keys would be deleted permanently{kept}; add --yes to confirm"
            )));
        }
        let listed = match found {
            Ok(keyspace) => Some(keyspace),
            // The drop may be stored and wait for nodes, or the caller may lack a right. The node says which.
            Err(error) if matches!(error.exit, Exit::NotFound | Exit::Denied) => None,
            Err(error) => return Err(error),
        };
        let if_id = listed.as_ref().map(|keyspace| keyspace.id);
        let request = proto::DropKeyspaceRequest { name, if_version, if_id };
        let answer = global
            .client()?
            .call_cluster(Op::Write, |mut cluster| {
                let request = request.clone();
                async move { cluster.drop_keyspace(request).await }
            })
            .await
            .map_err(not_found)?;
        let dropped = in_answer(answer.keyspace)?;
        if global.json() {
            output::print_json(&json!({ "map_version": answer.map_version, "dropped": to_json(&dropped) }))?;
        } else if let Some(kept) = dropped.history.as_ref().and_then(kept_line) {
            output::note(format!("keyspace {:?} is dropped, but that frees no space yet", dropped.name));
            output::note(kept);
        } else {
            let name = dropped.name;
            output::note(format!("keyspace {name:?} is dropped; the nodes delete its records now"));
            if listed.is_some_and(|keyspace| keyspace.history.is_some()) {
                output::note(
                    "its history keeps old and new values for the window: see `quoral history list`",
                );
            }
        }
        Ok(Exit::Done)
    }
}

/// Returns the keyspace from the answer to a change. All nodes put it into the answer.
fn in_answer(keyspace: Option<proto::KeyspaceInfo>) -> Result<proto::KeyspaceInfo, CliError> {
    keyspace.ok_or_else(|| CliError::error("the answer has no keyspace"))
}

async fn list(global: &Global) -> Result<proto::ListKeyspacesResponse, CliError> {
    request::keyspaces(&global.client()?).await
}

/// Looks up the keyspace with this name. If it does not exist, the error has exit code 3.
async fn find(global: &Global, name: &str) -> Result<proto::KeyspaceInfo, CliError> {
    request::keyspace(&global.client()?, name, "read").await.map_err(not_found)
}

fn show(global: &Global, keyspace: &proto::KeyspaceInfo) -> CliResult {
    if global.json() {
        output::print_json(&to_json(keyspace))?;
    } else {
        output::print(to_text(std::slice::from_ref(keyspace)))?;
    }
    Ok(Exit::Done)
}

fn to_json(keyspace: &proto::KeyspaceInfo) -> Value {
    json!({
        "id": keyspace.id,
        "name": keyspace.name,
        "conflicts": keyspace.conflicts,
        "n": keyspace.n,
        "n_grows": keyspace.n_grows,
        "r": keyspace.r,
        "w": keyspace.w,
        "sloppy": keyspace.sloppy,
        "ttl_ms": if keyspace.ttl_ms == 0 { Value::Null } else { keyspace.ttl_ms.into() },
        "audit": audit(keyspace),
        "feed": keyspace.feed,
        "history": keyspace.history.as_ref().map(info_json),
        "restoring": (!keyspace.restoring.is_empty()).then_some(&keyspace.restoring),
        "dynamodb": !keyspace.table.is_empty(),
        "quota_bytes": (keyspace.quota_bytes > 0).then_some(keyspace.quota_bytes),
        "quota_used_bytes": (keyspace.quota_bytes > 0).then_some(keyspace.quota_used_bytes),
        "quota_counting": keyspace.quota_counting,
    })
}

/// A release without an audit log leaves the field empty.
fn audit(keyspace: &proto::KeyspaceInfo) -> &str {
    if keyspace.audit.is_empty() { "off" } else { &keyspace.audit }
}

/// The keyspace must have a quota.
fn show_used(keyspace: &proto::KeyspaceInfo) -> String {
    match (keyspace.quota_used_bytes.saturating_mul(100) / keyspace.quota_bytes, keyspace.quota_counting) {
        (0, true) => "counting".into(),
        (percent, true) => format!("{percent}%, counting"),
        (percent, false) => format!("{percent}%"),
    }
}

fn to_text(keyspaces: &[proto::KeyspaceInfo]) -> String {
    let mut rows: Vec<Vec<String>> = keyspaces
        .iter()
        .map(|keyspace| {
            vec![
                keyspace.name.clone(),
                keyspace.conflicts.clone(),
                keyspace.n.to_string(),
                keyspace.r.to_string(),
                keyspace.w.to_string(),
                if keyspace.sloppy { "yes" } else { "no" }.to_string(),
                show_ttl(keyspace.ttl_ms),
            ]
        })
        .collect();
    let mut head = vec!["KEYSPACE", "CONFLICTS", "N", "R", "W", "SLOPPY", "TTL"];
    let mut add_if_used = |title, usual: &str, cell: fn(&proto::KeyspaceInfo) -> &str| {
        if keyspaces.iter().any(|keyspace| cell(keyspace) != usual) {
            head.push(title);
            rows.iter_mut().zip(keyspaces).for_each(|(row, keyspace)| row.push(cell(keyspace).to_owned()));
        }
    };
    add_if_used("AUDIT", "off", audit);
    add_if_used("FEED", "no", |keyspace| if keyspace.feed { "yes" } else { "no" });
    add_if_used("HISTORY", "no", |keyspace| match keyspace.history.as_ref().map(|of| of.state.as_str()) {
        None => "no",
        Some("open") => "yes",
        Some(state) => state,
    });
    add_if_used("DYNAMODB", "no", |keyspace| if keyspace.table.is_empty() { "no" } else { "yes" });
    add_if_used("RESTORING", "no", |keyspace| if keyspace.restoring.is_empty() { "no" } else { "yes" });
    if keyspaces.iter().any(|keyspace| keyspace.quota_bytes > 0) {
        head.extend(["QUOTA", "USED"]);
        for (row, keyspace) in rows.iter_mut().zip(keyspaces) {
            row.extend(match keyspace.quota_bytes {
                0 => ["-".into(), "-".into()],
                quota => [show_quota(quota), show_used(keyspace)],
            });
        }
    }
    columns::table(&head, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyspaces_are_shown() {
        let keyspace = proto::KeyspaceInfo {
            feed: false,
            history: None,
            restoring: String::new(),
            table: String::new(),
            audit: "off".into(),
            id: 2,
            name: "carts".into(),
            conflicts: "siblings".into(),
            n: 3,
            r: 2,
            w: 2,
            sloppy: true,
            ttl_ms: 5_400_000,
            quota_bytes: 0,
            quota_used_bytes: 0,
            quota_counting: false,
            n_grows: false,
        };
        let json = to_json(&keyspace);
        let expected = json!({
            "conflicts": "siblings", "id": 2, "n": 3, "name": "carts", "r": 2, "sloppy": true,
            "ttl_ms": 5_400_000, "w": 2, "audit": "off", "feed": false, "history": null, "restoring": null, "dynamodb": false,
            "quota_bytes": null, "quota_used_bytes": null, "quota_counting": false, "n_grows": false,
        });
        assert_eq!(json, expected);
        assert_eq!(
            to_text(std::slice::from_ref(&keyspace)),
            "KEYSPACE  CONFLICTS  N  R  W  SLOPPY  TTL\ncarts     siblings   3  2  2  yes     90m\n"
        );
        let forever = proto::KeyspaceInfo { ttl_ms: 0, ..keyspace };
        assert_eq!(to_json(&forever)["ttl_ms"], Value::Null);
    }
}
