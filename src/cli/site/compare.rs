//! `site compare`: runs `src/mirror/compare.rs` for each keyspace that a mirror of the site would serve, and prints the results.
//!
//! Each line has the keyspace, the key and any sort key, separated by tabs. The first column is left out with `--keyspace`, and if only
//! `default` is linked. If a keyspace can't be compared, the command goes on with the others, and ends with that error and its exit code.
//! With JSON output it then prints only the error.

use std::cell::RefCell;
use std::time::Duration;

use clap::Args;
use serde_json::{Map, json};

use super::end::{ClusterEnd, SiteArgs};
use crate::cli::columns;
use crate::cli::global::{Global, parse_duration};
use crate::cli::output::{self, CliError, CliResult, Exit, note};
use crate::cli::progress::{Progress, thousands};
use crate::mirror::compare::{self, Comparison, DIFFERENCES_MAX, Stage};
use crate::mirror::end::End as _;
use crate::mirror::error::EndError as _;
use crate::mirror::links::Selector;
use crate::mirror::survey::Survey;
use crate::proto::SiteStatus;
use crate::ring::layout::DEFAULT_KEYSPACE;
use crate::text::escape::escape;

/// After `--wait` has run out for one keyspace, each later keyspace waits at most this long. Otherwise a stopped
/// mirror would cost the whole wait for each of them. A mirror that has caught up needs about a second.
const WAIT_AGAIN: Duration = Duration::from_secs(5);

/// Check that two running sites have the same data, or print the keys that differ.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral site compare us
  quoral site compare us --keyspace carts --wait 1h

It compares each keyspace that lists the site, or only that of --keyspace.
The exit code is 4 if keys differ.")]
pub struct CompareArgs {
    #[command(flatten)]
    site: SiteArgs,
    /// How long to wait for the mirror if keys differ.
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "TIME")]
    wait: Duration,
}

impl CompareArgs {
    /// Exits with 4 if any keyspace differs. If one can't be compared, the others still are, and its error decides the exit code.
    pub async fn run(&self, global: &Global) -> CliResult {
        let here = ClusterEnd::here(global)?;
        let ours = here.survey().await?;
        let selector = Selector { site: &self.site.name, keyspace: global.keyspace.as_deref() };
        let links = selector.links(&ours)?;
        let there = self.site.connect(global, &links)?;
        let theirs = there.survey().await?;
        here.warn_of_clocks(&ours, &theirs, &links[0].own_name, &self.site.name).await?;
        if selector.keyspace.is_none() {
            note_one_sided_links(&links, &theirs);
        }
        let has_keyspace_column =
            selector.keyspace.is_none() && links.iter().any(|link| link.keyspace != DEFAULT_KEYSPACE);
        let ends = [here, there];
        let mut wait = self.wait;
        let mut results = Vec::new();
        let mut failure: Option<CliError> = None;
        for link in links {
            let keyspace = link.keyspace.as_str();
            let found = match compare_keyspace(&ends, link, wait).await {
                Ok(found) => found,
                Err(error) => {
                    // The last error is printed when the command ends.
                    if let Some(earlier) = failure.replace(error.about(&format!("keyspace {keyspace:?}"))) {
                        note(earlier.message);
                    }
                    continue;
                }
            };
            if found.is_mirror_behind {
                wait = wait.min(WAIT_AGAIN);
            }
            if !global.json() {
                print_text(keyspace, has_keyspace_column, &found)?;
            }
            results.push((keyspace, found));
        }
        // The JSON output is one document, which is the error if there is one.
        if global.json() && failure.is_none() {
            print_json(&results)?;
        }
        let are_equal = results.iter().all(|(_, found)| found.different.is_empty());
        failure.map_or(Ok(if are_equal { Exit::Done } else { Exit::Conflict }), Err)
    }
}

/// Names the keyspaces in which the other site still lists this one, after this one has removed the link or dropped the keyspace.
fn note_one_sided_links(links: &[&SiteStatus], theirs: &Survey) {
    for listed in &theirs.status.sites {
        let names_this_site = links.iter().any(|link| link.own_name == listed.name);
        if names_this_site && links.iter().all(|link| link.keyspace != listed.keyspace) {
            let SiteStatus { keyspace, own_name, .. } = listed;
            note(format!(
                "keyspace {keyspace:?} is not compared or mirrored: only site {own_name} lists the link"
            ));
        }
    }
}

async fn compare_keyspace(
    ends: &[ClusterEnd; 2],
    link: &SiteStatus,
    wait: Duration,
) -> Result<Comparison, CliError> {
    let progress = RefCell::new(Progress::new("compare", 0.0));
    let show = |stage| {
        let mut progress = progress.borrow_mut();
        match stage {
            Stage::Scanning { keys } => progress.update(keys, None),
            Stage::FoundSuspects => {
                progress.note("compare: some keys differ for now; waiting for the mirror")
            }
            Stage::Waiting => progress.tell("waiting for the mirror", None),
            Stage::ReadingAgain => progress.tell("reading the keys again that have differed", None),
        }
    };
    let found = compare::run(ends, link, wait, &show).await;
    progress.borrow().clear();
    found
}

fn print_text(keyspace: &str, has_keyspace_column: bool, found: &Comparison) -> Result<(), CliError> {
    let Comparison { keys, different, is_mirror_behind } = found;
    if different.is_empty() {
        let unit = if *keys == 1 { "key" } else { "keys" };
        note(format!("in keyspace {keyspace:?} the sites are equal: {} {unit}", thousands(*keys)));
        return Ok(());
    }
    let first_column = if has_keyspace_column { format!("{keyspace}\t") } else { String::new() };
    for key in different {
        let line = format!("{first_column}{}\t{}", escape(key.partition_key()), escape(key.sort_key()));
        output::print_line(line.trim_end_matches('\t'))?;
    }
    let more = if different.len() == DIFFERENCES_MAX { "at least " } else { "" };
    let count = columns::count(different.len() as u64, "key differs", "keys differ");
    let behind =
        "; the mirror is stopped or behind, so it may still bring them, and --wait gives it more time";
    note(format!("in keyspace {keyspace:?} {more}{count}{}", if *is_mirror_behind { behind } else { "" }));
    Ok(())
}

fn print_json(results: &[(&str, Comparison)]) -> Result<(), CliError> {
    let mut different = Vec::new();
    for (keyspace, found) in results {
        for key in &found.different {
            let mut object = Map::new();
            object.insert("keyspace".into(), (*keyspace).into());
            output::insert_bytes(&mut object, "key", key.partition_key());
            output::insert_bytes(&mut object, "sort", key.sort_key());
            different.push(object);
        }
    }
    output::print_json(&json!({
        "keyspaces": Vec::from_iter(results.iter().map(|(keyspace, _)| keyspace)),
        "keys": results.iter().map(|(_, found)| found.keys).sum::<u64>(),
        "different": different,
        "mirror_behind": results.iter().any(|(_, found)| found.is_mirror_behind),
    }))
}
