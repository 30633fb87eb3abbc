//! `--keep`: deletes what no restore to the last days needs.
//!
//! Invariants:
//! 1. A restore to any time since the cutoff gives what it gave before. So the last backup before the cutoff stays.
//! 2. Only a backup of the same cluster replaces another. So the last one of a lost cluster stays.
//! 3. Nothing is deleted unless all manifests could be read. Manifests go first, and then the chains that none of the others names.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;

use super::chain::chains;
use super::folder::DRAFT;
use super::history::History;
use super::manifest::Manifest;
use super::names::{ChainName, MANIFESTS, SegmentName};
use super::store::Store;
use super::times::ago;
use crate::cli::output::CliError;
use crate::types::time::WallMs;

/// A pass reads all manifests, so it waits until one in so many is old. Otherwise each minute would cost thousands of requests.
const OLD_SHARE: usize = 20;
/// A chain without a manifest stays for at least this long, because a backup may still be writing it.
const UNFINISHED_FOR: Duration = Duration::from_secs(7 * 86_400);

/// Decides about the manifests, from the newest to the oldest.
#[derive(Default)]
struct Retention {
    /// The clusters, and the pairs of cluster and keyspace, whose state at the cutoff has been found.
    whole_clusters: BTreeSet<String>,
    keyspaces: BTreeSet<(String, String)>,
    needed: BTreeSet<ChainName>,
    finished: BTreeSet<ChainName>,
}

impl Retention {
    fn keeps(&mut self, manifest: &Manifest, cutoff: WallMs) -> bool {
        let Manifest { cluster, keyspaces, .. } = manifest;
        let mut keeps = manifest.ended_ms > cutoff;
        if !keeps && !self.whole_clusters.contains(cluster) {
            keeps = manifest.complete && self.whole_clusters.insert(cluster.clone());
            for saved in keyspaces {
                keeps |= self.keyspaces.insert((cluster.clone(), saved.name.clone()));
            }
        }
        let chains = if keeps { &mut self.needed } else { &mut self.finished };
        chains.extend(keyspaces.iter().map(|saved| saved.chain.clone()));
        keeps
    }

    fn deletes(&self, chain: &ChainName, abandoned_before: WallMs) -> bool {
        !self.needed.contains(chain) && (self.finished.contains(chain) || chain.began < abandoned_before)
    }
}

/// Returns how many backups were deleted.
pub async fn prune(store: &Store, keep: Duration) -> Result<usize, CliError> {
    let cutoff = ago(keep);
    let history = History::list(store).await?;
    if history.names.iter().filter(|name| name.ended <= cutoff).count() * OLD_SHARE <= history.names.len() {
        return Ok(0);
    }
    let mut retention = Retention::default();
    let mut old = Vec::new();
    let mut manifests = history.manifests();
    while let Some((name, manifest)) = manifests.next().await {
        if !retention.keeps(&manifest?, cutoff) {
            old.push(name.to_string());
        }
    }
    let deleted = old.len();
    store.remove(MANIFESTS, old).await?;
    let abandoned_before = ago(keep.max(UNFINISHED_FOR));
    for chain in chains(store).await?.iter().filter(|chain| retention.deletes(chain, abandoned_before)) {
        let names = store.list(&chain.path()).await?.files.into_iter().map(|(name, _)| name);
        let own = names.filter(|name| SegmentName::parse(name).is_some() || name.starts_with(DRAFT));
        store.remove(&chain.path(), own.collect()).await?;
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::backup::history::Selection;
    use proptest::prelude::*;
    use proptest::{collection::vec, sample::subsequence};

    fn restored(history: &[Manifest], at: u64) -> Selection {
        let mut selection = Selection::default();
        history
            .iter()
            .filter(|manifest| manifest.ended_ms.0 <= at)
            .for_each(|manifest| selection.offer(manifest.clone(), None));
        selection
    }

    proptest! {
        #[test]
        fn each_time_since_the_cutoff_can_still_be_restored(
            runs in vec((any::<bool>(), subsequence(vec!["a", "b", "c"], 1..=3), 0..3_u32), 1..10),
            founded in 0..10_u32,
            cutoff in 0..12_u64,
        ) {
            let mut all = Vec::new();
            for (number, (complete, names, chain)) in (1..).zip(runs) {
                let mut manifest = Manifest::sample(number, if number > founded { "new" } else { "old" }, complete, &names);
                for saved in &mut manifest.keyspaces {
                    saved.chain = ChainName { backup: chain, began: WallMs(0), ..saved.chain.clone() };
                }
                all.insert(0, manifest);
            }
            let mut retention = Retention::default();
            let kept: Vec<_> = all.iter().filter(|manifest| retention.keeps(manifest, WallMs(cutoff))).cloned().collect();
            for at in (cutoff..13).chain([founded.into()]) {
                prop_assert_eq!(restored(&kept, at), restored(&all, at));
            }
            for saved in all.iter().flat_map(|manifest| &manifest.keyspaces) {
                let is_used = kept.iter().flat_map(|manifest| &manifest.keyspaces).any(|other| other.chain == saved.chain);
                prop_assert_eq!(retention.deletes(&saved.chain, WallMs(cutoff)), !is_used);
            }
            let old = kept.iter().filter(|manifest| manifest.complete && manifest.ended_ms.0 <= cutoff);
            prop_assert!(old.count() <= 2, "one for each cluster");
        }
    }
}
