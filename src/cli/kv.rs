//! `put`, `get` and `del`: write, read and delete one key.
//!
//! In a `siblings` keyspace `put` and `del` first read the key, and then write with the context from that
//! read. So the write replaces the versions that the read has found. If another client writes a version in
//! the meantime, that version is kept as a sibling. With `--context` or `--blind` the command reads nothing, and
//! a blind `del` leaves the read to the node.
//! [`super::condition`] says what a write with a condition prints.
//!
//! Text: `get` writes the value as it is. On a terminal a newline follows, so that the prompt of the shell stands on
//! a line of its own; in a pipe or a file nothing follows. `get --all` writes one line for each sibling, escaped as
//! [`crate::text::escape`] says. JSON: parts that are not UTF-8 are in base64, in a field whose
//! name ends in `_b64`. Contexts are always in base64.

use std::ffi::OsString;
use std::io::{IsTerminal as _, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};

use super::client::{Client, Kv};
use super::condition::{self, ConditionArgs};
use super::global::{Global, parse_ttl};
use super::number_keys;
use super::outfile;
use super::output::{self, CliError, CliResult, Exit, Op};
use super::request::{
    arg_bytes, client_key, client_level, conflicts, delete_level, get, key_object, keyspace, millis,
    note_sloppy, put_level, read_level, show_key, siblings_json, value_text,
};
use super::rows::{self, RowsArgs};
use crate::proto;
use crate::text::escape::excerpt;
use crate::text::number_keys::NamedKey;
use crate::types::error::Invalid;
use crate::types::ids::RequestId;
use crate::types::key::Key;
use crate::types::limits;
use crate::types::policy::{Conflicts, Level};
use crate::version::codec::{NO_VERSIONS, cover_the_same};

/// The arguments that name the key to write, read or delete.
#[derive(Debug, Clone, Args)]
pub struct KeyArgs {
    /// Partition key.
    #[arg(value_name = "KEY", allow_negative_numbers = true)]
    pub key: OsString,
    /// Sort key.
    #[arg(long, value_name = "SORT", default_value = "", hide_default_value = true)]
    #[arg(allow_negative_numbers = true)]
    pub sort: OsString,
    /// KEY and --sort are in base64.
    #[arg(long)]
    pub b64: bool,
}

/// Options that `put` and `del` share.
#[derive(Debug, Clone, Args)]
pub struct WriteArgs {
    /// Context of the versions that the write replaces, in base64.
    ///
    /// `quoral get KEY -o json` prints it. `none` replaces nothing.
    #[arg(long, value_name = "BASE64", conflicts_with_all = ["blind", "condition"])]
    pub context: Option<String>,
    /// In a siblings keyspace: read nothing first, so a put replaces nothing.
    #[arg(long, conflicts_with = "condition")]
    pub blind: bool,
    /// Consistency level: replicas that must acknowledge the write. [default: the keyspace's w]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_name = "W")]
    pub w: Option<Level>,
    /// Use a sloppy quorum: fallback nodes accept writes for unreachable replicas.
    ///
    /// Without this option the policy of the keyspace decides.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub sloppy: Option<bool>,
    /// Id of this write, 32 hex digits.
    ///
    /// If the write is sent again with the same id, it is applied only once.
    #[arg(long, value_name = "HEX")]
    pub request_id: Option<RequestId>,
    /// In a cas keyspace: only if the key has no value, else exit 4.
    #[arg(long, group = "condition")]
    if_absent: bool,
    #[command(flatten)]
    condition: ConditionArgs,
}

/// Gives the [`WriteArgs`] to a put or a delete of `quoral-client`, which have the same methods. `None` without a condition.
macro_rules! conditional {
    ($write:expr, $args:expr) => {{
        let mut write = $write;
        if let Some(w) = $args.w {
            write = write.w(client_level(w));
        }
        if let Some(sloppy) = $args.sloppy {
            write = write.sloppy(sloppy);
        }
        match ($args.condition.stamp(), $args.condition.value()) {
            (Some(stamp), _) => Some(write.if_stamp(stamp)),
            (None, Some(value)) => Some(write.if_value(value)),
            (None, None) => $args.if_absent.then(|| write.if_absent()),
        }
    }};
}

/// Write a value.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral put greeting hello
  quoral put photo --file cat.jpg --ttl 10m
  date | quoral put now
  quoral put seat:7 Ada --if-absent --keyspace shop
  quoral put order:1 shipped --if-value paid --keyspace shop
  quoral put ada --sort milk 2 --keyspace carts --context \\
    \"$(quoral get ada --sort milk --keyspace carts -o json | jq -r .context)\"

Without VALUE and --file, or with VALUE '-', the value is read from stdin.")]
pub struct PutArgs {
    #[command(flatten)]
    key: KeyArgs,
    /// Value; '-' or nothing means stdin.
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Read the value from this file.
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
    /// TTL (time to live) of the value, such as 10s or 7d.
    #[arg(long, value_name = "TIME", value_parser = super::global::parse_duration)]
    ttl: Option<Duration>,
    /// With a condition: keep the expiry time of the old value.
    #[arg(long, requires = "condition")]
    keep_ttl: bool,
    #[command(flatten)]
    write: WriteArgs,
}

/// Read a key.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral get greeting
  quoral get photo --file cat.jpg
  quoral get seat:7 --keyspace shop --stamp
  quoral get session:7 --keyspace shop --touch 30m
  quoral get cart --keyspace carts --all
  quoral get cart --keyspace carts -o json

On a terminal, a newline follows the value. A pipe or a file gets only the
value.

Exit codes: 0 found, 3 not found, 4 several siblings (only without --all and
-o json), 5 unavailable, 6 the outcome of --touch is unknown.")]
pub struct GetArgs {
    #[command(flatten)]
    key: KeyArgs,
    /// Print all siblings, one line each, with the escapes \\ \t \n \r \xHH.
    #[arg(long)]
    all: bool,
    /// Print the timestamp instead of the value, for --if-stamp.
    #[arg(long, conflicts_with_all = ["all", "file"])]
    stamp: bool,
    /// Write the value to this file instead of stdout.
    #[arg(long, value_name = "FILE", conflicts_with = "all")]
    file: Option<PathBuf>,
    /// In a cas keyspace: also give the value this TTL, counted from now.
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, conflicts_with_all = ["r", "sloppy"])]
    touch: Option<Duration>,
    /// Consistency level: replicas that must answer. [default: the keyspace's r]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_name = "R")]
    r: Option<Level>,
    /// Let fallback nodes answer with the hints that they keep.
    ///
    /// Without this option the policy of the keyspace decides.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    sloppy: Option<bool>,
}

/// Delete a key.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral del greeting
  quoral del seat:7 --if-value Ada --keyspace shop
  quoral del cart --keyspace carts --w all
  quoral del room:7 --all-sorts --prefix 2025-

With --all-sorts, a value that is written meanwhile survives, except in lww.")]
#[command(mut_arg("all_sorts", |all| all.conflicts_with_all(["context", "blind", "w", "sloppy"])))]
pub struct DelArgs {
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    write: WriteArgs,
    #[command(flatten)]
    rows: RowsArgs,
}

impl KeyArgs {
    /// The key that the arguments name. Returns an error if the key is over a limit or is not valid base64.
    pub fn parse(&self) -> Result<Key, Invalid> {
        Key::new(arg_bytes("key", &self.key, self.b64)?, arg_bytes("sort", &self.sort, self.b64)?)
    }
}

/// The versions that a write replaces.
#[derive(Default)]
struct Seen {
    context: Bytes,
    /// Whether fallbacks have answered the read that found them. Then the key may have others.
    is_sloppy: bool,
    /// Whether the command has read them itself, although it may be a repeat. They may then include values that the write has spared.
    is_read_again: bool,
}

impl WriteArgs {
    /// The context of the write: the one that the user gave, or that of the stored versions, or none.
    async fn seen(&self, client: &Client, keyspace_name: &str, key: &Key) -> Result<Seen, CliError> {
        if let Some(text) = &self.context {
            let context = match text.as_str() {
                "" | "none" => Bytes::from_static(NO_VERSIONS),
                text => output::parse_base64("context", text)?.into(),
            };
            return Ok(Seen { context, ..Seen::default() });
        }
        if self.blind {
            return Ok(Seen::default());
        }
        let info = keyspace(client, keyspace_name, "write").await?;
        match conflicts(&info)? {
            Conflicts::Lww | Conflicts::Cas => return Ok(Seen::default()),
            Conflicts::Siblings => {}
        }
        let request = proto::GetRequest {
            keyspace: keyspace_name.into(),
            key: key.partition_key().clone(),
            sort: key.sort_key().clone(),
            timeout_ms: millis(client.timeout()),
            answers: None,
            sloppy: self.sloppy,
            session: None,
        };
        let explain = |mut error: CliError| {
            if error.code == "PERMISSION_DENIED" {
                error.message += ". In a siblings keyspace a write first reads the key. With --blind or --context it does not";
            }
            error
        };
        let found = get(client, request).await.map_err(explain)?;
        Ok(Seen { context: found.context, is_sloppy: found.sloppy, is_read_again: self.request_id.is_some() })
    }

    fn op(&self) -> Op {
        if self.request_id.is_some() { Op::NamedWrite } else { Op::Write }
    }

    fn request_id(&self) -> Bytes {
        self.request_id.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id.0.to_be_bytes()))
    }
}

/// Reads a value, but not more bytes than the largest value that a node can be configured to accept.
fn read_value(what: &str, from: impl Read) -> Result<Bytes, CliError> {
    let mut value = Vec::new();
    let most = limits::VALUE_BYTES_MAX;
    from.take(most as u64 + 1).read_to_end(&mut value).map_err(|error| CliError::io(what, &error))?;
    if value.len() > most {
        return Err(CliError::usage(format!("value: {what} is over the limit of {most} bytes")));
    }
    Ok(value.into())
}

pub(super) fn read_file(path: &Path) -> Result<Bytes, CliError> {
    let name = path.display().to_string();
    let file = std::fs::File::open(path).map_err(|error| CliError::io(&name, &error))?;
    read_value(&name, file)
}

impl PutArgs {
    fn value(&self, global: &Global) -> Result<Bytes, CliError> {
        match (&self.file, &self.value) {
            (Some(path), _) => read_file(path),
            (None, Some(value)) if value != "-" => Ok(value.clone().into_vec().into()),
            _ => {
                global.may_read_stdin("put")?;
                let stdin = std::io::stdin().lock();
                if stdin.is_terminal() {
                    output::note("type the value, and end it with Ctrl-D");
                }
                read_value("stdin", stdin)
            }
        }
    }

    /// Writes the value, and with `-o json` prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let key = self.key.parse()?;
        if self.ttl == Some(Duration::ZERO) {
            return Err(CliError::usage("--ttl: is 0, must be at least 1ms"));
        }
        let value = self.value(global)?;
        let client = global.client()?;
        let put = client.keyspace(global.keyspace()).put(client_key(&key), value.clone());
        if let Some(mut put) = conditional!(put, self.write) {
            if let Some(ttl) = self.ttl {
                put = put.ttl(ttl);
            }
            if self.keep_ttl {
                put = put.keep_ttl();
            }
            return condition::report(global, &key, &condition::send(put, self.write.request_id).await?);
        }
        let Seen { context, is_sloppy, is_read_again } =
            self.write.seen(&client, global.keyspace(), &key).await?;
        let request = proto::PutRequest {
            first_attempt: false,
            keyspace: global.keyspace().to_owned(),
            key: key.partition_key().clone(),
            sort: key.sort_key().clone(),
            value,
            context,
            acks: self.write.w.map(put_level),
            ttl_ms: self.ttl.map_or(0, millis),
            timeout_ms: millis(global.timeout()),
            sloppy: self.write.sloppy,
            request_id: self.write.request_id(),
            session: None,
            first_sent: None,
            age_ms: None,
        };
        let send = |mut kv: Kv| {
            let request = request.clone();
            async move { kv.put(request).await }
        };
        let answer = client.call_kv(self.write.op(), send).await?;
        if is_sloppy {
            note_sloppy(&show_key(&key), "an older value may survive this put");
        }
        if global.json() {
            let proto::PutResponse { mut context, w, acks, sloppy, .. } = answer;
            if is_read_again && cover_the_same(&request.context, &context) {
                context = Bytes::from_static(NO_VERSIONS);
            }
            output::print_json(
                &Acknowledged { context, w, acks, sloppy: sloppy || is_sloppy }.to_json(&key),
            )?;
        }
        Ok(Exit::Done)
    }
}

async fn send_delete(
    client: &Client,
    op: Op,
    request: &proto::DeleteRequest,
) -> Result<proto::DeleteResponse, CliError> {
    let send = |mut kv: Kv| {
        let request = request.clone();
        async move { kv.delete(request).await }
    };
    client.call_kv(op, send).await
}

impl DelArgs {
    /// Deletes the key, and with `-o json` prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let key = self.key.parse()?;
        if let Some(scan) = self.rows.scan(global, &key, self.key.b64)? {
            return rows::report(global, scan.delete_all().await?);
        }
        let client = global.client()?;
        let delete = client.keyspace(global.keyspace()).delete(client_key(&key));
        if let Some(delete) = conditional!(delete, self.write) {
            return condition::report(global, &key, &condition::send(delete, self.write.request_id).await?);
        }
        let Seen { context, is_sloppy, is_read_again } =
            self.write.seen(&client, global.keyspace(), &key).await?;
        let request = proto::DeleteRequest {
            first_attempt: false,
            keyspace: global.keyspace().to_owned(),
            key: key.partition_key().clone(),
            sort: key.sort_key().clone(),
            context,
            acks: self.write.w.map(delete_level),
            timeout_ms: millis(global.timeout()),
            sloppy: self.write.sloppy,
            request_id: self.write.request_id(),
            session: None,
            first_sent: None,
            age_ms: None,
        };
        let answer = send_delete(&client, self.write.op(), &request).await?;
        let sloppy = answer.sloppy || is_sloppy;
        if sloppy {
            note_sloppy(&show_key(&key), "a value may survive this delete");
        }
        if global.json() {
            let proto::DeleteResponse { context, w, acks, .. } = answer;
            let context = if is_read_again { Bytes::from_static(NO_VERSIONS) } else { context };
            output::print_json(&Acknowledged { context, w, acks, sloppy }.to_json(&key))?;
        }
        Ok(Exit::Done)
    }
}

impl GetArgs {
    /// Reads the key, and prints its value or its siblings.
    pub async fn run(self, global: &Global) -> CliResult {
        if self.file.is_some() && global.json() {
            return Err(CliError::usage("get: --file writes the value alone; it can't be used with -o json"));
        }
        let typed = self.key.parse()?;
        let client = global.client()?;
        let named = number_keys::ask_named(&client, global.keyspace(), typed).await?;
        let key = &named.stored;
        let request = proto::GetRequest {
            keyspace: global.keyspace().to_owned(),
            key: key.partition_key().clone(),
            sort: key.sort_key().clone(),
            answers: self.r.map(read_level),
            timeout_ms: millis(global.timeout()),
            sloppy: self.sloppy,
            session: None,
        };
        let answer = match self.touch {
            None => get(&client, request).await?,
            Some(ttl) => {
                let touch = client.keyspace(global.keyspace()).touch(client_key(key)).ttl(ttl);
                let siblings = Vec::from_iter(condition::current(&touch.and_get().await?));
                proto::GetResponse { found: !siblings.is_empty(), siblings, ..Default::default() }
            }
        };
        let found = if answer.found { Exit::Done } else { Exit::NotFound };
        if global.json() {
            output::print_json(&found_json(&named, &answer, self.touch.is_some()))?;
        }
        if answer.sloppy {
            note_sloppy(&show_key(&named.typed), "the key may have a value that this get has missed");
        }
        match answer.siblings.as_slice() {
            [] => {
                output::note(format!("quoral: {}: not found", show_key(&named.typed)));
                return Ok(Exit::NotFound);
            }
            _ if global.json() => {}
            siblings if self.all => {
                let lines: String = siblings.iter().map(|s| value_text(s) + "\n").collect();
                output::print(lines)?;
            }
            [only] if self.stamp => output::print_line(only.stamp.to_string())?,
            // A script would take the encoded bytes for a string.
            [only] if !only.r#type.is_empty() => {
                return Err(CliError::error(format!(
                    "{}: is a {} and not a string: read it with a Redis client, or get its encoding with -o json",
                    show_key(key),
                    excerpt(only.r#type.as_bytes())
                )));
            }
            [only] => match &self.file {
                Some(path) => outfile::write(path, &only.value)?,
                None => output::print_value(&only.value)?,
            },
            several => {
                list_siblings(key, several);
                return Ok(Exit::Conflict);
            }
        }
        Ok(found)
    }
}

fn list_siblings(key: &Key, siblings: &[proto::Sibling]) {
    let mut text = format!("quoral: {} has {} siblings (--all prints them):", show_key(key), siblings.len());
    for sibling in siblings {
        text = format!("{text}\n  {}", excerpt(&sibling.value));
    }
    output::note(text);
}

/// What the answers to a put and to a delete have in common.
struct Acknowledged {
    /// The context that covers this write and the versions that it replaced.
    context: Bytes,
    /// How many replicas had to acknowledge the write.
    w: u32,
    /// How many replicas have acknowledged the write.
    acks: u32,
    /// Whether fallbacks have acknowledged the write, or have answered the read before it.
    sloppy: bool,
}

impl Acknowledged {
    fn to_json(&self, key: &Key) -> Value {
        let mut object = key_object(key.partition_key(), key.sort_key());
        object.insert("context".into(), output::context_text(&self.context).into());
        object.insert("w".into(), self.w.into());
        object.insert("acks".into(), self.acks.into());
        object.insert("sloppy".into(), self.sloppy.into());
        Value::Object(object)
    }
}

/// The answer to a touch has no context, and says nothing of the replicas.
fn found_json(key: &NamedKey, answer: &proto::GetResponse, is_touch: bool) -> Value {
    let mut object = key_object(key.stored.partition_key(), key.stored.sort_key());
    number_keys::insert_number(&mut object, key.sort_number.clone());
    object.insert("found".into(), answer.found.into());
    object.insert("siblings".into(), siblings_json(&answer.siblings));
    if is_touch {
        return Value::Object(object);
    }
    object.insert("context".into(), output::context_text(&answer.context).into());
    object.insert("r".into(), answer.r.into());
    object.insert("replies".into(), answer.replies.into());
    object.insert("sloppy".into(), json!(answer.sloppy));
    Value::Object(object)
}
