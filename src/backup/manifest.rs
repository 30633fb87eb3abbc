//! The manifest of one backup. The names of these fields are a stored format, which `src/backup/mod.rs` describes.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::names::{ChainName, ManifestName, SegmentName, check_hash, hash, label};
use crate::dynamodb::table::Table;
use crate::history::cut::stamp_at;
use crate::history::eras::Doubt;
use crate::ring::histories::ClockStep;
use crate::ring::ledger::USUAL_REPLICAS;
use crate::types::ids::LogId;
use crate::types::index::Index;
use crate::types::limits::{ACCESS_BYTES, CLOCK_SKEW_DEFAULT, CLOCK_SKEW_MAX, CLOCK_STEP_MIN, N_MAX};
use crate::types::policy::{Conflicts, check_long_name, check_name};
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// The version of manifests and segments. A new kind of record needs a new version too.
pub const FORMAT: u32 = 4;
/// Users and rights are much longer in JSON than in the cluster map.
pub const MANIFEST_BYTES: usize = 32 * ACCESS_BYTES;
/// Changes of this size never end a chain. Otherwise each backup of a small keyspace would begin a new one.
const SMALL_CHANGES: u64 = 1 << 20;
/// A restore reads a file for each piece. This is about a week of one piece a minute.
const PIECES_MAX: u32 = 10_000;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    pub number: u32,
    pub ended_ms: WallMs,
    /// The id and the founding id.
    pub cluster: String,
    /// Whether it has all open keyspaces, so that a missing one was dropped.
    pub complete: bool,
    /// Sorted by name.
    pub keyspaces: Vec<Saved>,
    /// `None` if the command had no right to list them.
    pub users: Option<Vec<SavedUser>>,
    /// The keyspaces that the command saw and did not save, or that were deleted since. Older releases write neither this field nor the next.
    #[serde(default)]
    pub left_out: Vec<String>,
    #[serde(default)]
    pub job: Option<Job>,
}

/// The regular command that has made a backup. Several may share a place.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Job {
    pub name: JobName,
    /// Its `--keep`, or 0.
    pub keep_ms: u64,
    /// The cutoff with which it has last looked for old backups.
    pub pruned_to_ms: WallMs,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobName {
    All,
    Keyspace(String),
    /// A login with rights on only some keyspaces.
    User(String),
}

/// One keyspace in a backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    pub name: String,
    pub settings: Settings,
    pub mark_ms: WallMs,
    pub chain: ChainName,
    pub tip: Tip,
    /// Whether the chain is that of an earlier backup.
    pub incremental: bool,
    /// What this backup has added to the chain: events, and compressed bytes.
    pub records: u64,
    pub bytes: u64,
    /// For a `cas` keyspace: whether each transaction is complete or absent in all keyspaces of this backup. Older releases
    /// don't write this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub whole: Option<bool>,
    /// Set if the keyspace has a history. Older releases ignore this, and restore the backup as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<SavedChanges>,
}

/// These fields of `KeyspaceInfo`, and the indexes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub conflicts: Conflicts,
    pub n: u32,
    /// Releases below level 16 don't write this, and ignore it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub n_grows: bool,
    pub r: u32,
    pub w: u32,
    pub sloppy: bool,
    pub ttl_ms: u64,
    pub audit: String,
    pub feed: bool,
    /// Releases below level 8 don't write these, and restore the keyspace without them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<Index>,
    /// The schema of a DynamoDB table. It has the table's indexes, so `indexes` is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<Table>,
}

/// The changes of one keyspace in one backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedChanges {
    pub log: LogId,
    /// It has each change between these two. They are equal if the backup could save none, and the next one then begins there.
    pub after: Moment,
    pub until: Moment,
    /// The jumps of the cluster's time. A restore needs them to compare the dates of changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clock_steps: Vec<ClockStep>,
    /// The changes that were dated in doubt, also those in earlier backups. A doubt may last beyond the backup that has its changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub doubts: Vec<Doubt>,
    /// The cluster's setting `clock.max_skew_ms`. Releases below level 15 don't tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_skew_ms: Option<u64>,
    pub chain: ChainName,
    pub tip: Tip,
}

/// A time, and the greatest stamp that belongs to it. The stamp is ahead of the time if a clock once was.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    pub ms: WallMs,
    pub stamp: Stamp,
}

impl Moment {
    /// The end of this millisecond.
    pub fn at(ms: WallMs) -> Moment {
        Moment { ms, stamp: stamp_at(ms, Stamp(0)) }
    }
}

impl SavedChanges {
    /// The skew by which their dates are judged. Release 0.4.0 has recorded none, and took dates that were five seconds out of order.
    pub fn clock_skew(&self) -> Duration {
        self.max_skew_ms.map_or(2 * CLOCK_STEP_MIN, Duration::from_millis).min(CLOCK_SKEW_MAX)
    }

    /// A restore from these changes is exact within this bound, if one is known.
    pub fn exact_within(&self) -> Option<Duration> {
        self.max_skew_ms.map(|_| self.clock_skew().max(CLOCK_SKEW_DEFAULT))
    }

    /// The first and the last time that it can restore.
    pub fn range(&self) -> Option<(WallMs, WallMs)> {
        (self.after.ms < self.until.ms).then_some((self.after.ms, self.until.ms))
    }

    /// Whether the clocks were set back behind the end of these changes since they were saved. `steps` are those of a later backup.
    pub fn were_dated_ahead(&self, steps: &[ClockStep]) -> bool {
        let known = self.clock_steps.last().map(|step| step.stamp);
        steps.iter().any(|step| Some(step.stamp) > known && step.is_back() && step.to < self.until.ms)
    }

    pub fn covers(&self, at: WallMs) -> bool {
        self.range().is_some_and(|(first, last)| (first..=last).contains(&at))
    }
}

/// The end of a chain at some moment, with all that is needed to extend it.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Tip {
    /// `None` while the chain has no event.
    pub segment: Option<SegmentName>,
    /// In base64. It is empty before the first message, and in the middle of one.
    pub cursor: String,
    pub scan_only: bool,
    pub pieces: u32,
    pub records: u64,
    /// The sizes of the events of the scan and of the feed, before compression.
    pub scanned_bytes: u64,
    pub changed_bytes: u64,
    /// The size of all files up to `segment`.
    pub stored_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedUser {
    pub name: String,
    pub rights: Vec<SavedRight>,
}

/// These fields of `UserRight`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedRight {
    pub right: String,
    pub keyspace: String,
    pub prefix: Vec<u8>,
}

impl Tip {
    /// Whether the next backup should be a piece of this chain. So a restore reads at most about twice the keyspace.
    pub fn takes_a_piece(&self) -> bool {
        !self.scan_only
            && self.pieces < PIECES_MAX
            && self.changed_bytes < self.scanned_bytes.max(SMALL_CHANGES)
    }
}

/// Looks only at the version, because a newer format may have changed all else.
fn check_format(json: &[u8], newest: u32) -> Result<(), String> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u64,
    }
    match serde_json::from_slice(json) {
        Ok(Versioned { format }) if !(1..=u64::from(newest)).contains(&format) => Err(format!(
            "has format {format}, but this release reads only up to format {newest}; it needs a newer `quoral`"
        )),
        _ => Ok(()),
    }
}

/// Decodes a manifest, or the header of a segment, whose format may be up to `newest`.
pub fn from_json<T: DeserializeOwned>(json: &[u8], newest: u32) -> Result<T, String> {
    check_format(json, newest)?;
    serde_json::from_slice(json).map_err(|error| format!("is not valid: {:.300}", error.to_string()))
}

impl Manifest {
    /// What is left when the other keyspaces are deleted.
    pub fn with_only(mut self, kept: &BTreeSet<String>) -> Manifest {
        let deleted = self.keyspaces.extract_if(.., |saved| !kept.contains(&saved.name));
        self.left_out.extend(deleted.map(|saved| saved.name));
        Manifest { complete: false, ..self }
    }

    pub fn encode(&self) -> (ManifestName, Vec<u8>) {
        let mut bytes = serde_json::to_vec(self).expect("JSON can hold each field");
        bytes.push(b'\n');
        (ManifestName { number: self.number, ended: self.ended_ms, hash: hash(&bytes) }, bytes)
    }

    /// The error continues a sentence that begins with the file.
    pub fn decode(name: ManifestName, bytes: &[u8]) -> Result<Manifest, String> {
        check_hash(bytes, name.hash).map_err(|damage| match check_format(bytes, FORMAT) {
            Ok(()) => damage,
            Err(newer) => format!("{damage}. Or it {newer}"),
        })?;
        let manifest: Manifest = from_json(bytes, FORMAT)?;
        if (manifest.number, manifest.ended_ms) != (name.number, name.ended) {
            return Err("was renamed: it has another number or time than its name".into());
        }
        check_name("cluster", &manifest.cluster).map_err(|invalid| format!("is not valid: {invalid}"))?;
        let mut left_out = manifest.left_out.iter();
        left_out
            .try_for_each(|name| check_long_name("left_out", name))
            .map_err(|invalid| format!("is not valid: {invalid}"))?;
        let is_sorted = manifest.keyspaces.is_sorted_by(|a, b| a.name < b.name);
        if !is_sorted || !manifest.keyspaces.iter().all(Saved::is_valid) {
            return Err(
                "is not valid: a keyspace is out of order, or has an impossible name or setting".into()
            );
        }
        Ok(manifest)
    }
}

impl Saved {
    /// The chain of its records, and that of its changes. Each comes with its end.
    pub fn chains(&self) -> impl Iterator<Item = (&ChainName, &Tip)> {
        let changes = self.changes.iter().map(|changes| (&changes.chain, &changes.tip));
        [(&self.chain, &self.tip)].into_iter().chain(changes)
    }

    /// Whether transactions can change this keyspace.
    pub fn has_transactions(&self) -> bool {
        match self.settings.conflicts {
            Conflicts::Cas => true,
            Conflicts::Lww | Conflicts::Siblings => false,
        }
    }

    /// Whether it has no part of a transaction without the rest. `None` if an older release has made the backup.
    pub fn is_whole(&self) -> Option<bool> {
        if self.has_transactions() { self.whole } else { Some(true) }
    }

    /// Whether the backup has failed to make it whole.
    pub fn is_split(&self) -> bool {
        self.is_whole() == Some(false)
    }

    fn is_valid(&self) -> bool {
        let Settings { n, r, w, ref audit, .. } = self.settings;
        let has_quorums = n <= N_MAX.into() && (1..=n).contains(&r) && (1..=n).contains(&w);
        check_long_name("name", &self.name).is_ok()
            && self.chains().all(|(chain, _)| chain.label == label(&self.name))
            && self.changes.iter().all(|changes| self.has_transactions() && changes.after <= changes.until)
            && self.settings.table.iter().all(|table| table.validate().is_ok())
            && has_quorums
            && ["off", "writes", "all"].contains(&audit.as_str())
            && self.settings.indexes.iter().all(|index| index.validate().is_ok())
    }
}

impl Settings {
    /// The settings for a new keyspace in a cluster of so many nodes. If only the size of a cluster has set the
    /// number of replicas and the quorums, the keyspace gets the defaults, and grows with its cluster.
    pub fn for_cluster_of(&self, members: u32) -> Settings {
        let fitted = self.lowered_to(self.n.min(members));
        let is_cut_short = fitted.n < self.n && fitted.n < USUAL_REPLICAS.into();
        if !(fitted.has_majorities() && (self.n_grows || is_cut_short)) {
            return Settings { n_grows: false, ..fitted };
        }
        let n = members.min(USUAL_REPLICAS.into());
        Settings { n, n_grows: true, r: n / 2 + 1, w: n / 2 + 1, ..fitted }
    }

    fn has_majorities(&self) -> bool {
        self.r == self.n / 2 + 1 && self.w == self.r
    }

    /// The settings for `n` replicas, which are no more than before. Majorities stay majorities, and quorums that overlapped still do.
    fn lowered_to(&self, n: u32) -> Settings {
        let most = if self.has_majorities() { n / 2 + 1 } else { n };
        Settings { n, r: self.r.min(most), w: self.w.min(most), ..self.clone() }
    }
}

#[cfg(test)]
impl Manifest {
    /// A backup that ended at the time `number`, with a new chain for each keyspace.
    pub fn sample(number: u32, cluster: &str, complete: bool, keyspaces: &[&str]) -> Manifest {
        let ended_ms = WallMs(number.into());
        let saved = |name: &&str| Saved {
            name: name.to_string(),
            settings: Settings {
                conflicts: Conflicts::Lww,
                n: 3,
                n_grows: false,
                r: 2,
                w: 2,
                sloppy: false,
                ttl_ms: 0,
                audit: "off".into(),
                feed: true,
                indexes: Vec::new(),
                table: None,
            },
            mark_ms: ended_ms,
            chain: ChainName {
                backup: number,
                began: ended_ms,
                nonce: 0,
                label: label(name),
                kind: super::names::ChainKind::Records,
            },
            tip: Tip::default(),
            incremental: false,
            records: 0,
            bytes: 0,
            whole: None,
            changes: None,
        };
        Manifest {
            format: FORMAT,
            number,
            ended_ms,
            cluster: cluster.into(),
            complete,
            keyspaces: keyspaces.iter().map(saved).collect(),
            users: None,
            left_out: Vec::new(),
            job: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_manifest_with_a_good_hash_is_checked_too() {
        let manifest = Manifest::sample(1, "c", true, &["carts"]);
        let (name, bytes) = manifest.encode();
        assert_eq!(Manifest::decode(name, &bytes), Ok(manifest));
        for (from, to, why) in [
            ("\"format\":4", "\"format\":5", "newer"),
            ("\"number\":1", "\"number\":2", "renamed"),
            ("-carts", "-carts/../../..", "not a name inside"),
            ("\"segment\":null", "\"segment\":\"../../other\"", "not a name inside"),
            ("\"carts", "\"\\u001b[2J", "impossible"),
            ("\"w\":2", "\"w\":4", "impossible"),
        ] {
            let bad = String::from_utf8_lossy(&bytes).replace(from, to).into_bytes();
            let error = Manifest::decode(ManifestName { hash: hash(&bad), ..name }, &bad).expect_err(to);
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn a_chain_ends_when_its_pieces_are_as_large_as_its_scan() {
        let tip = |scanned_bytes, changed_bytes| Tip { scanned_bytes, changed_bytes, ..Tip::default() };
        assert!(tip(0, 500).takes_a_piece() && tip(9 << 20, 8 << 20).takes_a_piece());
        assert!(!tip(9 << 20, 9 << 20).takes_a_piece());
        assert!(!Tip { pieces: PIECES_MAX, ..tip(0, 0) }.takes_a_piece());
        assert!(!Tip { scan_only: true, ..tip(0, 0) }.takes_a_piece());
    }

    #[test]
    fn only_default_numbers_follow_the_cluster_of_a_restore() {
        let sample = Manifest::sample(1, "c", true, &["a"]).keyspaces.remove(0).settings;
        for ((n, r, w, n_grows), members, expected) in [
            ((1, 1, 1, true), 5, (3, 2, 2, true)),
            ((1, 1, 1, false), 5, (1, 1, 1, false)),
            ((2, 1, 1, true), 2, (2, 1, 1, false)),
            ((3, 2, 2, false), 2, (2, 2, 2, true)),
            ((3, 1, 3, false), 2, (2, 1, 2, false)),
        ] {
            let new = Settings { n, r, w, n_grows, ..sample.clone() }.for_cluster_of(members);
            assert_eq!((new.n, new.r, new.w, new.n_grows), expected);
        }
    }

    proptest! {
        #[test]
        fn lowered_quorums_still_overlap((n, r, w, to) in (1..8_u32).prop_flat_map(|n| (Just(n), 1..=n, 1..=n, 1..=n))) {
            let old = Settings { n, r, w, ..Manifest::sample(1, "c", true, &["a"]).keyspaces.remove(0).settings };
            let new = old.lowered_to(to);
            prop_assert!(new.r <= to && new.w <= to && (r + w <= n || new.r + new.w > to));
            prop_assert!(to < n || new == old);
        }
    }
}
