//! `backup verify`: reads all backups of a store. A file that many of them share is read once.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures_util::StreamExt as _;
use serde_json::json;

use super::store_args::StoreArgs;
use super::terminal::Terminal;
use crate::backup::catalog::{Catalog, backup_of};
use crate::backup::chain::{Chain, Checked};
use crate::backup::error::BackupError;
use crate::backup::manifest::{Manifest, Tip};
use crate::backup::names::{ChainName, SegmentName};
use crate::backup::store::Store;
use crate::cli::columns::count;
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, note};
use crate::cli::progress::Progress;
use crate::types::policy::Conflicts;

/// After so many, more names would not help.
const PROBLEMS_MAX: usize = 20;

/// Check each file of each backup; exits 1 if one is missing or damaged.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup verify /backups/quoral

It needs no cluster, and exits 5 if it can't read all files. After damage,
`quoral backup create --full` makes a backup that needs no earlier file.")]
pub struct VerifyArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
}

#[derive(Default)]
struct Findings {
    good: BTreeMap<ChainName, BTreeSet<SegmentName>>,
    records: u64,
    damage: Vec<String>,
    /// Why files that may be whole could not be read.
    unread: Vec<String>,
    /// Whether the store can't be reached, which ends the check.
    is_away: bool,
}

impl Findings {
    /// Takes the newest backup of a chain first, because its files include those of the others.
    async fn check(
        &mut self,
        store: &Store,
        name: &ChainName,
        tip: &Tip,
        conflicts: Conflicts,
    ) -> Result<(), BackupError> {
        let Some(last) = tip.segment else { return Ok(()) };
        let good = self.good.entry(name.clone()).or_default();
        if good.contains(&last) {
            return Ok(());
        }
        let chain = Chain::list(store, name).await?;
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
        let files = chain.check(tip, conflicts, &Terminal).await?;
        let new = files.iter().filter(|file| good.insert(file.name));
        self.records += new.map(Checked::events).sum::<u64>();
        Ok(())
    }

    fn add(&mut self, error: BackupError) {
        self.is_away |= error.is_unreachable();
        if error.is_damage() {
            self.damage.push(error.message);
        } else if self.unread.len() < PROBLEMS_MAX {
            self.unread.push(error.message);
        }
    }
}

impl VerifyArgs {
    pub(super) async fn run(self, global: &Global, store: &Store) -> CliResult {
        let only = global.keyspace.as_deref();
        let catalog = Catalog::list(store).await?;
        for pair in catalog.names.windows(2).filter(|pair| pair[0].number - pair[1].number > 1) {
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
        let mut manifests = catalog.manifests();
        while !findings.is_away
            && findings.damage.len() < PROBLEMS_MAX
            && let Some((name, manifest)) = manifests.next().await
        {
            let Ok(Manifest { mut keyspaces, .. }) = manifest.map_err(|error| findings.add(error)) else {
                continue;
            };
            keyspaces.retain(|saved| only.is_none_or(|name| name == saved.name));
            backups += u64::from(!keyspaces.is_empty());
            for saved in keyspaces {
                for (chain, tip) in saved.chains() {
                    let Some(last) = tip.segment else { continue };
                    let newest = || (tip.clone(), saved.settings.conflicts, BTreeMap::new());
                    let (_, _, lasts) = tips.entry(chain.clone()).or_insert_with(newest);
                    lasts.entry(last).or_insert(name);
                }
            }
            progress.tell(&format!("{backups} manifests"), None);
        }
        let chains = tips.len();
        for (done, (chain, (mut tip, conflicts, lasts))) in tips.into_iter().enumerate() {
            for (last, name) in lasts.into_iter().rev() {
                tip.segment = Some(last);
                if findings.is_away {
                    break;
                }
                // Another command may have deleted the backup meanwhile.
                if let Err(error) = findings.check(store, &chain, &tip, conflicts).await
                    && !(error.is_damage() && catalog.is_gone(name).await)
                {
                    findings.add(error);
                    break;
                }
            }
            progress.tell(&format!("{} of {chains} chains", done + 1), None);
        }
        progress.clear();
        let Findings { good, records, damage, unread, .. } = findings;
        let files = backups + good.values().map(|files| files.len() as u64).sum::<u64>();
        if !damage.is_empty() {
            let advice = "Backups that need these files can't be restored. `quoral backup create --full` makes one that needs none of them, \
                and `quoral backup drill` tries the newest.";
            unread.iter().for_each(|why| note(format!("verify: not checked: {why}")));
            return Err(CliError::error(format!("{}\n{advice}", damage.join("\n"))));
        } else if !unread.is_empty() {
            let text = format!(
                "{}\nThe check is not complete, because not all files could be read.",
                unread.join("\n")
            );
            return Err(CliError::new(Exit::Unavailable, text));
        } else if backups == 0 {
            return Err(store.lacks(&backup_of(only)).into());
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
