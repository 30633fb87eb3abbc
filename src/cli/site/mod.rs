//! `site add`, `list`, `remove` and `compare`, and `mirror`. `src/feed/mirror.rs` has the rules, and `src/mirror`
//! carries them out.
//!
//! JSON: `{"added", "not_linked_with"}`, `{"sites"}`, `{"removed"}` and `{"keys", "different", "mirror_behind"}`.

mod add;
mod end;
pub mod mirror;

use clap::Subcommand;
use serde_json::{Map, Value, json};

use self::add::AddArgs;
use self::end::{ClusterEnd, SiteArgs};
use super::columns;
use super::global::Global;
use super::output::{self, CliError, CliResult, Exit};
use super::progress::{Progress, thousands};
use crate::mirror::compare::{self, Comparison, DIFFERENCES_MAX};
use crate::mirror::end::End as _;
use crate::proto::change_sites_request::Change;
use crate::report::sites;
use crate::text::escape::escape;
use crate::types::key::Key;

/// Keep a keyspace in several clusters, such as one in each data centre.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral site add us --at us1:7400,us2:7400 --as eu
  quoral mirror us
  quoral site compare us")]
pub enum SiteVerb {
    Add(AddArgs),
    /// Show the sites of all keyspaces, with their replication lag and watermarks.
    #[command(after_help = "Examples:
  quoral site list")]
    List,
    /// Remove a site. Tombstones stop waiting for it, so it must be empty to be added again.
    #[command(after_help = "Examples:
  quoral site remove us --keyspace carts --yes

It changes only this cluster, so it also works when the other site is gone.")]
    Remove {
        /// Name of the other site.
        #[arg(value_name = "SITE")]
        name: String,
        /// Confirm that the site must erase its keys before it can be added again.
        #[arg(long)]
        yes: bool,
    },
    /// Check that two running sites have the same data, or print the keys that differ.
    #[command(after_help = "Examples:
  quoral site compare us --keyspace carts

The exit code is 4 if keys differ.")]
    Compare(SiteArgs),
}

fn say(global: &Global, json: Value, note: String) -> CliResult {
    if global.json() {
        output::print_json(&json)?;
    } else {
        output::note(note);
    }
    Ok(Exit::Done)
}

/// Compares the keyspace of `global` with its copy at a site.
async fn compare_with(global: &Global, site: &SiteArgs) -> Result<Comparison, CliError> {
    let keyspace = global.keyspace();
    let here = ClusterEnd::here(global)?;
    let ours = here.survey().await?;
    let there = site.connect(global, Some(ours.listed(keyspace, &site.name)?))?;
    let surveys = [ours, there.survey().await?];
    let mut progress = Progress::new("compare", 0.0);
    let on_progress = |keys| progress.update(keys, None);
    let found =
        compare::run(&[here, there], &surveys, keyspace, &site.name, |text| output::note(text), on_progress)
            .await?;
    progress.clear();
    Ok(found)
}

fn report(global: &Global, Comparison { keys, different, is_mirror_behind }: Comparison) -> CliResult {
    let as_json = |key: &Key| {
        let mut object = Map::new();
        output::insert_bytes(&mut object, "key", key.partition_key());
        output::insert_bytes(&mut object, "sort", key.sort_key());
        object
    };
    let json = json!({ "keys": keys, "different": different.iter().map(as_json).collect::<Vec<_>>(), "mirror_behind": is_mirror_behind });
    if different.is_empty() {
        return say(
            global,
            json,
            format!("the sites are equal: {} {}", thousands(keys), if keys == 1 { "key" } else { "keys" }),
        );
    }
    for key in different.iter().filter(|_| !global.json()) {
        output::print_line(
            format!("{}\t{}", escape(key.partition_key()), escape(key.sort_key())).trim_end_matches('\t'),
        )?;
    }
    let more = if different.len() == DIFFERENCES_MAX { "at least " } else { "" };
    let behind =
        if is_mirror_behind { "; the mirror is stopped or behind, so it may still bring them" } else { "" };
    let count = columns::count(different.len() as u64, "key differs", "keys differ");
    say(global, json, format!("{more}{count}{behind}")).and(Ok(Exit::Conflict))
}

impl SiteVerb {
    /// The keyspace is that of `--keyspace`.
    pub async fn run(self, global: &Global) -> CliResult {
        let keyspace = global.keyspace();
        match self {
            SiteVerb::Add(args) => {
                let (missing, name) = (args.run(global).await?, &args.site.name);
                let next = match missing.is_empty() {
                    true => format!("`quoral mirror {name}` copies it"),
                    false => format!(
                        "link the new site with {} too, before it gets a mirror or a write",
                        missing.join(" and ")
                    ),
                };
                let note = format!("keyspace {keyspace:?} has the site {name:?}; {next}");
                say(global, json!({ "added": name, "not_linked_with": missing }), note)
            }
            SiteVerb::List => {
                let status = ClusterEnd::here(global)?.survey().await?.status;
                match global.json() {
                    true => output::print_json(&json!({ "sites": sites::to_json(&status) }))?,
                    false => output::print(columns::table(&sites::HEAD, &sites::rows(&status)))?,
                }
                Ok(Exit::Done)
            }
            SiteVerb::Remove { name, yes } => {
                let here = ClusterEnd::here(global)?;
                let link = here.survey().await?.listed(keyspace, &name)?.link;
                if !yes {
                    let problem = format!(
                        "site {name:?} could come back to keyspace {keyspace:?} only after erasing its keys; add --yes to confirm"
                    );
                    return Err(CliError::usage(problem));
                }
                add::change(&here, keyspace, link, Change::Remove(true)).await?;
                say(
                    global,
                    json!({ "removed": name }),
                    format!("site {name:?} is removed from keyspace {keyspace:?} here"),
                )
            }
            SiteVerb::Compare(site) => report(global, compare_with(global, &site).await?),
        }
    }
}
