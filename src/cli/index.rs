//! `index create`, `list` and `drop`.
//!
//! JSON: `{"created"}`, `{"indexes"}` and `{"dropped"}`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use quoral_client::{Code, Keyspace, NewIndex};
use serde_json::{Value, json};

use super::columns;
use super::global::Global;
use super::output::{self, CliError, CliResult, Exit};
use super::request::not_found;
use crate::proto::{IndexBuild, IndexInfo};
use crate::report::indexes::{is_built, to_json};
use crate::text::escape::escape;
use crate::types::index::Index;

const ASK_EVERY: Duration = Duration::from_millis(250);

/// Create, list and drop the indexes of a keyspace.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral index create by_email --field contact.email
  quoral index list
  quoral query by_email --eq ada@example.com")]
pub enum IndexVerb {
    /// Index a field of JSON values. The nodes build it in the background.
    #[command(after_help = "Examples:
  quoral index create by_email --field contact.email
  quoral index create by_total --field total --number --per-key")]
    Create {
        /// Name of the index: letters, digits, '.', '_' and '-'.
        #[arg(value_name = "NAME")]
        name: String,
        /// Path of the field, such as contact.email. Each element of an array is indexed.
        #[arg(long, value_name = "PATH")]
        field: String,
        /// Index only numbers, and order them by their values.
        #[arg(long)]
        number: bool,
        /// Each query looks into one partition key, and asks only its replicas.
        #[arg(long)]
        per_key: bool,
        /// Return only when all nodes have built it. Interrupting the command does not stop the build.
        #[arg(long)]
        wait: bool,
    },
    /// Show the indexes, and how far each node has built them.
    #[command(after_help = "Examples:
  quoral index list --keyspace users")]
    List,
    /// Remove an index. The records stay.
    #[command(after_help = "Examples:
  quoral index drop by_email")]
    Drop {
        /// Name of the index.
        #[arg(value_name = "NAME")]
        name: String,
    },
}

/// The same index for `quoral-client`.
pub fn new_index(Index { name, field, is_number, is_per_key, .. }: &Index) -> NewIndex {
    let new = if *is_number { NewIndex::number(name, field) } else { NewIndex::text(name, field) };
    if *is_per_key { new.per_key() } else { new }
}

/// A table, and a line for each node that has not built an index.
fn to_text(indexes: &[IndexInfo]) -> String {
    let mut rows = Vec::new();
    let mut notes = String::new();
    for IndexInfo { index, builds } in indexes {
        let index = index.clone().unwrap_or_default();
        for IndexBuild { node, partitions_built, partitions, problem } in
            builds.iter().filter(|build| !is_built(build))
        {
            let state = if problem.is_empty() {
                &format!("{partitions_built} of {partitions} partitions")
            } else {
                problem
            };
            notes += &columns::wrap(
                columns::WIDTH,
                &escape(format!("{} on {node}: {state}", index.name).as_bytes()),
            );
        }
        rows.push(vec![
            escape(index.name.as_bytes()),
            escape(index.field.as_bytes()),
            if index.number { "number" } else { "text" }.into(),
            if index.per_key { "yes" } else { "no" }.into(),
            match builds.len() {
                0 => "(needs `monitor`)".into(),
                all => format!("{} of {all} nodes", builds.iter().filter(|build| is_built(build)).count()),
            },
        ]);
    }
    columns::table(&["INDEX", "FIELD", "TERMS", "PER KEY", "BUILT ON"], &rows) + &notes
}

async fn list(keyspace: &Keyspace) -> Result<Vec<IndexInfo>, quoral_client::Error> {
    match keyspace.indexes().await {
        Err(error) if error.code == Code::PermissionDenied => keyspace.index_definitions().await,
        listed => listed,
    }
}

/// Says once for each node why it holds the build up.
async fn wait_for_build(keyspace: &Keyspace, name: &str) -> Result<(), CliError> {
    let mut named = BTreeSet::new();
    loop {
        let indexes = keyspace.indexes().await?;
        let own = indexes.iter().find(|info| info.index.as_ref().is_some_and(|index| index.name == name));
        let own = own.ok_or_else(|| CliError::error(format!("index {name:?} was dropped meanwhile")))?;
        if own.builds.iter().all(is_built) {
            return Ok(());
        }
        for IndexBuild { node, problem, .. } in &own.builds {
            if !problem.is_empty() && named.insert(node.clone()) {
                output::note(escape(format!("waiting for {node}: {problem}").as_bytes()));
            }
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

impl IndexVerb {
    /// The keyspace is that of `--keyspace`.
    pub async fn run(self, global: &Global) -> CliResult {
        let keyspace = global.client()?.keyspace(global.keyspace());
        let say = |json: Value, note: String| match global.json() {
            true => output::print_json(&json),
            false => {
                output::note(note);
                Ok(())
            }
        };
        match self {
            IndexVerb::Create { name, field, number, per_key, wait } => {
                let index = Index {
                    name: name.clone(),
                    field,
                    is_number: number,
                    is_per_key: per_key,
                    attributes: None,
                };
                index.validate()?;
                keyspace.create_index(new_index(&index)).await?;
                if wait {
                    wait_for_build(&keyspace, &name).await?;
                }
                let state =
                    if wait { "built" } else { "declared; `quoral index list` shows how far it is built" };
                let note = format!("index {name:?} is {state}");
                say(json!({ "created": name }), note)?;
            }
            IndexVerb::List => match (list(&keyspace).await?, global.json()) {
                (indexes, true) => output::print_json(&to_json(&indexes))?,
                (indexes, false) => output::print(to_text(&indexes))?,
            },
            IndexVerb::Drop { name } => {
                keyspace.drop_index(&name).await.map_err(CliError::from).map_err(not_found)?;
                say(
                    json!({ "dropped": name }),
                    format!("index {name:?} is dropped; the nodes delete its entries now"),
                )?;
            }
        }
        Ok(Exit::Done)
    }
}
