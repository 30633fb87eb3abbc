//! `backup verify`: reads all backups of a store. A file that many of them share is read once.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures_util::StreamExt as _;
use serde_json::json;

use super::chain::Chain;
use super::history::{History, backup_of};
use super::manifest::Saved;
use super::names::{ChainName, SegmentName};
use super::store::{Store, StoreArgs};
use crate::cli::columns::count;
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, note};
use crate::cli::progress::Progress;

/// After so many, more names would not help.
const PROBLEMS_MAX: usize = 20;

/// Check each file of each backup; exits 1 if one is missing or damaged.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup verify /backups/quoral

It needs no cluster. After damage, `quoral backup create --full` makes a backup
that builds on no earlier file.")]
pub struct VerifyArgs {
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Default)]
struct Findings {
    good: BTreeMap<ChainName, BTreeSet<SegmentName>>,
    broken: BTreeSet<ChainName>,
    records: u64,
    problems: Vec<String>,
}

impl Findings {
    /// Takes the newest backup of a chain first, because its files include those of the others.
    async fn check(&mut self, store: &Store, saved: &Saved) -> Result<(), CliError> {
        let Some(last) = saved.tip.segment.filter(|_| !self.broken.contains(&saved.chain)) else {
            return Ok(());
        };
        let good = self.good.entry(saved.chain.clone()).or_default();
        if good.contains(&last) {
            return Ok(());
        }
        let chain = Chain::list(store, &saved.chain).await?;
        if let Some(newer) =
            chain.newest_first().next().filter(|newer| good.is_empty() && newer.number > last.number)
        {
            note(format!(
                "verify: {}",
                chain.error(
                    newer,
                    "is in no backup: one is running, was stopped, or has lost its manifest".into()
                )
            ));
        }
        match chain.check(saved).await {
            Ok(files) => {
                self.records += files
                    .iter()
                    .filter(|file| good.insert(file.name))
                    .map(|file| file.scanned + file.changed)
                    .sum::<u64>()
            }
            Err(error) => {
                self.broken.insert(saved.chain.clone());
                self.add(error)?;
            }
        }
        Ok(())
    }

    /// A store that can't be reached says nothing about its files, so that ends the check.
    fn add(&mut self, error: CliError) -> Result<(), CliError> {
        if error.exit == Exit::Unavailable {
            return Err(error);
        }
        self.problems.push(error.message);
        Ok(())
    }
}

impl VerifyArgs {
    pub(super) async fn run(self, global: &Global) -> CliResult {
        let only = global.keyspace.as_deref();
        let store = self.store.open()?;
        let history = History::list(&store).await?;
        for pair in history.names.windows(2).filter(|pair| pair[0].number - pair[1].number > 1) {
            note(format!(
                "verify: the manifests between {} and {} were deleted",
                pair[1].ended.utc(),
                pair[0].ended.utc()
            ));
        }
        let mut findings = Findings::default();
        let mut backups = 0;
        let mut progress = Progress::new("verify", 0.0);
        // Chains are read only afterwards: requests for manifests that are in flight would time out meanwhile.
        let mut tips = BTreeMap::new();
        let mut manifests = history.manifests();
        while findings.problems.len() < PROBLEMS_MAX
            && let Some((_, manifest)) = manifests.next().await
        {
            let mut keyspaces = manifest
                .map(|manifest| manifest.keyspaces)
                .or_else(|error| findings.add(error).map(|()| Vec::new()))?;
            keyspaces.retain(|saved| only.is_none_or(|name| name == saved.name));
            backups += u64::from(!keyspaces.is_empty());
            for saved in keyspaces {
                let Some(last) = saved.tip.segment else { continue };
                tips.entry(saved.chain.clone()).or_insert((saved, BTreeSet::new())).1.insert(last);
            }
            progress.tell(&format!("{backups} manifests"), None);
        }
        let chains = tips.len();
        for (done, (mut saved, lasts)) in tips.into_values().enumerate() {
            for last in lasts.into_iter().rev() {
                saved.tip.segment = Some(last);
                findings.check(&store, &saved).await?;
            }
            progress.tell(&format!("{} of {chains} chains", done + 1), None);
        }
        progress.clear();
        let Findings { good, records, problems, .. } = findings;
        let files = backups + good.values().map(|files| files.len() as u64).sum::<u64>();
        if !problems.is_empty() {
            let advice = "Backups that need these files can't be restored. `quoral backup create --full` makes one that needs none of them, \
                and `quoral backup drill` tries the newest.";
            return Err(CliError::error(format!("{}\n{advice}", problems.join("\n"))));
        } else if backups == 0 {
            return Err(store.lacks(&backup_of(only)));
        } else if global.json() {
            output::print_json(&json!({ "backups": backups, "files": files, "records": records }))?;
        } else {
            let backups = count(backups, "backup is", "backups are");
            output::print_line(format!(
                "{backups} whole: {}, {}",
                count(files, "file", "files"),
                count(records, "record", "records")
            ))?;
        }
        Ok(Exit::Done)
    }
}
