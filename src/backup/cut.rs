//! Sets the records of a backup back to a moment that its changes cover (rule 20 of `mod.rs`).
//!
//! The *cut* is the greatest stamp that is restored. It is the same for all keyspaces, and all writes of a transaction have one
//! stamp. So a restore has each transaction completely or not at all.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use super::catalog::Selection;
use super::chain::{Chain, Checked};
use super::error::{BackupError, BackupErrorKind};
use super::last_events::{KeyHash, LastEvents, key_hash};
use super::observer::Observer;
use super::segment::Event;
use super::store::Store;
use crate::history::dating::{ClockFacts, Dating};
use crate::history::placing::Placing;
use crate::types::limits::CLOCK_SKEW_MAX;
use crate::types::time::{WallMs, millis};
use crate::version::codec::decode_record;
use crate::version::hlc::Stamp;

/// The saved changes of one keyspace, whose files are all good, and the stamp up to which they count.
pub struct Cut {
    pub chain: Chain,
    pub files: Vec<Checked>,
    stamp: Stamp,
}

/// The records were checked with their files. An empty one stands for a key without a record.
fn stamp_of(event: &Event<'_>) -> Stamp {
    decode_record(event.record).map_or(Stamp(0), |record| record.stamp())
}

impl Cut {
    /// Checks the changes of the keyspaces that get their state of the time `at`, and chooses their stamp. They are keyed by name.
    pub async fn all(
        store: &Store,
        selection: &Selection,
        at: WallMs,
        observer: &dyn Observer,
    ) -> Result<BTreeMap<String, Cut>, BackupError> {
        let mut exact = Vec::new();
        for (name, (_, saved)) in &selection.keyspaces {
            if let (Some(changes), Some(manifest)) = (&saved.changes, selection.exact.get(name)) {
                exact.push((saved, changes, manifest.ended));
            }
        }
        let Some(ended) = exact.iter().map(|(_, _, ended)| *ended).max() else { return Ok(BTreeMap::new()) };
        let all_steps = exact.iter().map(|(_, changes, _)| &changes.clock_steps[..]);
        let steps = all_steps.max_by_key(|steps| steps.last().map(|step| step.stamp)).unwrap_or_default();
        let mut doubts = Vec::new();
        let mut skew = Duration::ZERO;
        let mut least = Stamp::default();
        let mut window = WallMs(0)..=ended;
        let mut cuts = BTreeMap::new();
        for (saved, changes, _) in exact {
            let chain = Chain::list(store, &changes.chain).await?;
            let files = chain.check(&changes.tip, saved.settings.conflicts, observer).await?;
            doubts.extend_from_slice(&changes.doubts);
            skew = skew.max(changes.clock_skew());
            least = least.max(changes.after.stamp);
            window = changes.after.ms.max(*window.start())..=changes.until.ms.min(*window.end());
            cuts.insert(saved.name.clone(), Cut { chain, files, stamp: changes.until.stamp });
        }
        // The end of a backup is dated by the clock of the command.
        let now = WallMs(ended.0.saturating_add(millis(CLOCK_SKEW_MAX)));
        let facts = ClockFacts { steps, doubts: &doubts, skew, now };
        let earliest = *window.start();
        let mut placing = Placing::new(at, window, facts.slack_ms());
        while let Some(time) = placing.wanted() {
            let mut dating = Dating::new(time, facts);
            dating.see_beginning(earliest, least);
            for cut in cuts.values() {
                cut.show_changes(&mut dating).await?;
            }
            placing.learn(time, dating.cut());
        }
        let stamp = placing.finish().map_err(|refusal| BackupError {
            kind: BackupErrorKind::NoBackup,
            message: format!("--at: is {}, but {refusal}", at.utc()),
        })?;
        for cut in cuts.values_mut() {
            cut.stamp = cut.stamp.min(stamp.max(least));
        }
        Ok(cuts)
    }

    async fn show_changes(&self, dating: &mut Dating) -> Result<(), BackupError> {
        let see = |event: &Event<'_>| {
            if let Some(changed_at) = event.changed_at {
                dating.see(changed_at, stamp_of(event));
            }
        };
        self.chain.visit(self.files.iter().map(|file| file.name), see).await
    }

    /// Chooses the images of the keys for which `last` makes its present pass. Each of these keys has an old image, which
    /// counts as `changed`. So their number is known when the passes are planned.
    pub async fn choose(&self, last: &LastEvents) -> Result<Chosen, BackupError> {
        let mut chosen = Chosen::default();
        let offer = |event: &Event<'_>| {
            if let Some(hash) = last.in_this_pass(event) {
                let best = chosen.stamps.entry(hash).or_default();
                let stamp = stamp_of(event);
                if stamp <= self.stamp {
                    *best = (*best).max(Some(stamp));
                }
            }
        };
        self.chain.visit(self.files.iter().map(|file| file.name), offer).await?;
        Ok(chosen)
    }
}

/// The image that each key with a change gets.
#[derive(Default)]
pub struct Chosen {
    /// `None` if the key gets no image, or if that has been taken.
    stamps: HashMap<KeyHash, Option<Stamp>>,
}

impl Chosen {
    /// Whether the changes decide what this key gets.
    pub fn has_key(&self, event: &Event<'_>) -> bool {
        !self.stamps.is_empty() && self.stamps.contains_key(&key_hash(event.key, event.sort))
    }

    /// Whether the key gets this image. It is true at most once for each key.
    pub fn take(&mut self, event: &Event<'_>) -> bool {
        let Some(best) = self.stamps.get_mut(&key_hash(event.key, event.sort)) else { return false };
        best.take_if(|best| *best == stamp_of(event)).is_some()
    }
}
