//! The levels of releases: which protocol and which formats a release can use, and which of them a cluster uses.
//!
//! A release that brings a new protocol between nodes, or a new format on disk, has the next *level*. Releases that
//! change neither have the same level. [`ReleaseLevel::brings`] is the table of all levels, and [`Feature`] that of
//! what users can't have below some level.
//!
//! 1. **Two nodes speak the newest protocol that both know.** Each one says in its greeting which levels it speaks, and
//!    both compute the same result ([`agree`]).
//! 2. **A cluster has a level too, which stands in the cluster map.** New formats are written only from that level on.
//!    The first map has level 1. The vote that founds a cluster raises it to the level of the founders that are there. Later
//!    it rises when all members can read what it brings (`src/ring/upgrade.rs`). It never falls.
//! 3. **A node that does not reach the level of its cluster is refused**, because it could not read the cluster map.
//!
//! So the nodes of a cluster can get a new release one by one. Until the level rises, each of them can also go back to
//! the release before.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::error::Invalid;

/// The version of this release, for people.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// How this program was built: cargo's profile, such as `debug`, `release` or `dist`. It ends with `+pgo` after profile-guided
/// optimization, and with `+instrumented` in the program that is trained for it.
pub const BUILD: &str = env!("QUORAL_BUILD");

/// A level. Greater levels belong to later releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReleaseLevel(pub u32);

/// What a node may use from some level on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Brings {
    /// Whether the messages between nodes have checksums (`src/rpc/checksum.rs`).
    pub message_checksums: bool,
    /// The newest format of the cluster map (`src/ring/format.rs`).
    pub map_format: u8,
    /// The format of `identity.toml` in the data directory (`src/node/host/datadir/identity.rs`).
    pub identity_format: u32,
    /// Whether the outcomes of requests are stored in packs (`src/replica/request_packs.rs`). Packs never leave their node.
    /// So the first nodes of a new cluster have them from the start, before the level of the cluster rises.
    pub request_packs: bool,
    /// Whether a replica remembers the request id of each write that it acknowledges, even if it has a newer version. Then
    /// it can be found out that a write never took effect (`src/quorum/inquiry.rs`).
    pub witnesses: bool,
    /// Whether a node sends a ping as soon as its link is up.
    pub first_pings: bool,
    /// Whether the cluster map can have users and rights (`src/ring/access.rs`).
    pub access: bool,
    /// Whether there can be `cas` keyspaces, with their records and peer requests (`src/quorum/cas/mod.rs`).
    pub cas: bool,
    /// Whether there can be feeds and restores, with their journals and peer requests (`src/feed/mod.rs`).
    pub feed: bool,
    /// Whether the engine `lsm` compresses its tables, keeps large values apart, and writes format 2 of its manifest. Like packs,
    /// these files never leave their node, so the level of the data directory decides.
    pub compressed_tables: bool,
    /// Whether there can be indexes, with their entries and peer requests (`src/quorum/query.rs`).
    pub indexes: bool,
    /// Whether the coordinator of a `cas` key can be asked for the value that it touches.
    pub get_and_touch: bool,
    /// Whether there can be Redis commands, the collections that they store, and the right `scripts`.
    pub redis: bool,
    /// Whether a keyspace can have sites (`src/feed/mirror.rs`).
    pub sites: bool,
    /// Whether strict `lww` puts make offers, and replicas store firm consents (`src/quorum/put/offers.rs`).
    pub offers: bool,
    /// Whether offers and the reads of gets travel in frames (`src/rpc/messages/frames.rs`).
    pub frames: bool,
    /// Whether the tables of `lsm` have companions (`src/storage/lsm/format/companion.rs`). An older release would not delete them with
    /// their tables. The level of the data directory decides.
    pub companions: bool,
    /// Whether stored records may have XXH3 as their checksum (`src/storage/schema.rs`).
    pub xxh3_checksums: bool,
    /// Whether there can be DynamoDB tables with their writes, keys for signed requests, and names of over 64 characters.
    pub dynamodb: bool,
    /// Whether there can be transactions, with their ledger and held records (`src/quorum/transaction/mod.rs`).
    pub transactions: bool,
    /// Whether the versions of `cas` keys travel with annexes, and replicas can be asked for these (`src/version/cas/annex.rs`).
    pub annexes: bool,
    /// Whether nodes note the keys of transactions for a backup (`src/quorum/whole/mod.rs`).
    pub whole_backups: bool,
    /// Whether a replica may rescue a write whose version it hides (`src/quorum/rescue.rs`).
    pub rescues: bool,
    /// Whether the page of a scan may leave out dead rows (`src/quorum/omission.rs`).
    pub omissions: bool,
    /// Whether anti-entropy compares a large leaf by ranges of keys (`src/antientropy/ranges.rs`).
    pub leaf_ranges: bool,
    /// Whether the changes of Merkle trees are logged (`src/antientropy/change_log.rs`). An older release would not continue the log.
    pub tree_log: bool,
    /// Whether a line of dots may have several lanes (`src/replica/lines.rs`). After a return to an older release, the node would take
    /// the contexts that name them for forged. Folding needs it too: an older release could take a live sibling for a late copy.
    pub lanes: bool,
    /// Whether replicas have probations (`src/tombstone/probation.rs`), and round the times in their index of dead records.
    pub probations: bool,
    /// Whether a write of a `cas` key may take one round trip (rules 15 to 19 of `src/quorum/cas/mod.rs`).
    pub quick_votes: bool,
    /// Whether a transaction takes its holds without an open record, and others ban it (`src/quorum/transaction/mod.rs`).
    pub bans: bool,
    /// Whether there can be large transactions. Older releases would take and release all their keys at once.
    pub large_transactions: bool,
    /// Whether the schema of a table may be extended (`src/dynamodb/table.rs`).
    pub extended_tables: bool,
    /// Whether no node has to build an index that is created together with its keyspace (`src/node/store/index.rs`).
    pub ready_indexes: bool,
    /// Whether keyspaces can have histories, with their outboxes, volumes and peer requests (`src/history/mod.rs`).
    pub history: bool,
    /// Whether the hint of a fallback is delivered at any age, because all nodes wait for it before they purge (`src/hinted/reports.rs`).
    /// A sloppy scan finds only the hints that were stored from this level on (`src/hinted/ranges.rs`).
    pub ageless_hints: bool,
    /// Whether the cluster map says where the dropped changes of histories end (`src/ring/dropped_ends.rs`).
    pub dropped_ends: bool,
    /// Whether a delete without a context reads its `siblings` key first. Older releases return an empty context for an absent key, so
    /// a delete with that would remove values that its client has not seen.
    pub reading_deletes: bool,
    /// Whether each first attempt of an AWS SDK has an id of its own (rule 7 of `src/version/cas/receipts.rs`). An older release would
    /// not find its receipt for a retry.
    pub distinct_first_attempts: bool,
    /// Whether dropped keyspaces are kept for restores, a restore keeps its log open, and logs can be discarded (`src/ring/kept.rs`).
    pub kept_drops: bool,
    /// Whether a change in a history says that its date is in doubt (`src/history/dating.rs`).
    pub doubted_dates: bool,
    /// Whether the voters are chosen without a change of the nodes (`src/ring/voters.rs`). An older release would let a lost disk vote
    /// before it has heard from the other voters.
    pub chosen_voters: bool,
    /// Whether a node can send a `cas` command as a guest, or as a yielded one (rules 20 and 21 of `src/quorum/cas/mod.rs`).
    pub guests: bool,
    /// Whether a prepare can name the version that the coordinator has.
    pub named_versions: bool,
    /// Whether a node can ask for a tree only if that is small. An older release would send its first record, however large.
    pub small_trees: bool,
    /// Whether a hash picks the filer of each shard. With two ways to pick it, a shard might have no usual filer.
    pub spread_filers: bool,
    /// Whether the cluster map can have requests of nodes, and a hold on them (`src/ring/transition/requests.rs`).
    pub automation: bool,
    /// Whether a node's status says if it may be stopped (`src/ring/losses.rs`).
    pub judged_stops: bool,
    /// Whether keyspaces can have quotas, and nodes can be asked for their usage (`src/quorum/quota.rs`).
    pub quotas: bool,
    /// Whether the cluster map notes the complete restores of `cas` keyspaces (`src/version/restored.rs`).
    pub complete_restores: bool,
    /// Whether the cluster map notes the histories and streams that may lack their last changes (`src/ring/endings.rs`).
    pub history_gaps: bool,
    /// Whether a quota counts dead rows apart, and its expired values are shrunk (`src/tombstone/shrink.rs`).
    pub dead_row_ceilings: bool,
    /// Whether the cluster map says which data directories are retired (`src/ring/disks.rs`).
    pub disk_floors: bool,
    /// Whether the cluster map says who has not heard of a drop or a revocation (`src/ring/notices.rs`).
    pub notices: bool,
    /// Whether the cluster map notes the keyspaces that grow with the cluster (`src/ring/growth.rs`).
    pub growth: bool,
}

impl ReleaseLevel {
    /// The level of the first releases, and of each first map. It is also the oldest that this release speaks.
    pub const FIRST: ReleaseLevel = ReleaseLevel(1);
    /// The level of this release.
    pub const NEWEST: ReleaseLevel = ReleaseLevel(16);

    /// The level that a message names. Releases of the first level do not name it, which is read as 0.
    pub fn of_wire(level: u32) -> ReleaseLevel {
        ReleaseLevel(level).max(ReleaseLevel::FIRST)
    }

    /// The protocol and the formats of this level.
    pub const fn brings(self) -> Brings {
        let level = self.0;
        Brings {
            message_checksums: level >= 2,
            map_format: match level {
                0 | 1 => 2,
                2 | 3 => 3,
                4 | 5 => 4,
                6 | 7 => 5,
                8 | 9 => 6,
                10 | 11 => 7,
                12 | 13 => 8,
                _ => 9,
            },
            identity_format: if level >= 2 { 3 } else { 2 },
            request_packs: level >= 3,
            witnesses: level >= 3,
            first_pings: level >= 4,
            access: level >= 4,
            cas: level >= 5,
            feed: level >= 6,
            compressed_tables: level >= 7,
            indexes: level >= 8,
            get_and_touch: level >= 8,
            redis: level >= 9,
            sites: level >= 10,
            offers: level >= 11,
            frames: level >= 11,
            companions: level >= 11,
            xxh3_checksums: level >= 11,
            dynamodb: level >= 12,
            transactions: level >= 13,
            annexes: level >= 14,
            whole_backups: level >= 14,
            rescues: level >= 14,
            omissions: level >= 14,
            leaf_ranges: level >= 14,
            tree_log: level >= 14,
            lanes: level >= 14,
            probations: level >= 14,
            quick_votes: level >= 14,
            bans: level >= 14,
            large_transactions: level >= 14,
            extended_tables: level >= 14,
            ready_indexes: level >= 14,
            history: level >= 14,
            ageless_hints: level >= 15,
            dropped_ends: level >= 15,
            reading_deletes: level >= 15,
            distinct_first_attempts: level >= 15,
            kept_drops: level >= 15,
            doubted_dates: level >= 15,
            chosen_voters: level >= 15,
            guests: level >= 15,
            named_versions: level >= 15,
            small_trees: level >= 15,
            spread_filers: level >= 15,
            automation: level >= 15,
            judged_stops: level >= 15,
            quotas: level >= 15,
            complete_restores: level >= 15,
            history_gaps: level >= 16,
            dead_row_ceilings: level >= 16,
            disk_floors: level >= 16,
            notices: level >= 16,
            growth: level >= 16,
        }
    }
}

impl Default for ReleaseLevel {
    fn default() -> ReleaseLevel {
        ReleaseLevel::FIRST
    }
}

impl fmt::Display for ReleaseLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What a cluster lacks below some level, because a node of an older release could not read it or take part in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    Users,
    Cas,
    Feeds,
    Indexes,
    Redis,
    Scripts,
    Sites,
    Tables,
    SigningKeys,
    LongNames,
    Transactions,
    LargeTransactions,
    WholeBackups,
    ExtendedTables,
    History,
    KeptDrops,
    Automation,
    Quotas,
}

impl Feature {
    /// All features, the oldest first.
    const ALL: &[Feature] = &[
        Feature::Users,
        Feature::Cas,
        Feature::Feeds,
        Feature::Indexes,
        Feature::Redis,
        Feature::Scripts,
        Feature::Sites,
        Feature::Tables,
        Feature::SigningKeys,
        Feature::LongNames,
        Feature::Transactions,
        Feature::LargeTransactions,
        Feature::WholeBackups,
        Feature::ExtendedTables,
        Feature::History,
        Feature::KeptDrops,
        Feature::Automation,
        Feature::Quotas,
    ];

    /// The name that refusals and `status` give the feature, and whether a cluster of this level has it.
    fn at(self, level: ReleaseLevel) -> (&'static str, bool) {
        let brings = level.brings();
        match self {
            Feature::Users => ("users and audits", brings.access),
            Feature::Cas => ("`cas` keyspaces", brings.cas),
            Feature::Feeds => ("feeds and backups", brings.feed),
            Feature::Indexes => ("indexes", brings.indexes),
            Feature::Redis => ("Redis commands and types", brings.redis),
            Feature::Scripts => ("the right `scripts`", brings.redis),
            Feature::Sites => ("sites", brings.sites),
            Feature::Tables => ("DynamoDB tables", brings.dynamodb),
            Feature::SigningKeys => ("tokens for DynamoDB clients", brings.dynamodb),
            Feature::LongNames => ("names of over 64 characters", brings.dynamodb),
            Feature::Transactions => ("transactions", brings.transactions),
            Feature::LargeTransactions => ("Redis transactions of over 100 keys", brings.large_transactions),
            Feature::WholeBackups => ("backups with whole transactions", brings.whole_backups),
            Feature::ExtendedTables => {
                ("tables with SSESpecification or multi-attribute index keys", brings.extended_tables)
            }
            Feature::History => ("histories and streams", brings.history),
            Feature::KeptDrops => ("restores of dropped keyspaces and `history discard`", brings.kept_drops),
            Feature::Automation => ("automatic changes of the nodes", brings.automation),
            Feature::Quotas => ("quotas", brings.quotas),
        }
    }
}

impl ReleaseLevel {
    fn has(self, feature: Feature) -> bool {
        feature.at(self).1
    }

    /// Refuses a feature that a cluster of this level lacks. The error names the level that it needs, and how the cluster gets there.
    pub fn require(self, feature: Feature) -> Result<(), Invalid> {
        let (name, false) = feature.at(self) else { return Ok(()) };
        let mut later = (self.0..ReleaseLevel::NEWEST.0).map(ReleaseLevel);
        let needed = later.find(|level| level.has(feature)).unwrap_or(ReleaseLevel::NEWEST);
        let problem = format!(
            "needs level {needed} for {name}, but has level {self}. The level rises when all nodes have run a newer release for \
             upgrade.settle_ms, and `quoral status` says what it waits for"
        );
        Err(Invalid::new("cluster", problem))
    }

    /// The names of the features that a cluster gains when it rises from this level to `higher`.
    pub fn gains_at(self, higher: ReleaseLevel) -> Vec<&'static str> {
        let gained = Feature::ALL.iter().filter(|feature| higher.has(**feature) && !self.has(**feature));
        gained.map(|feature| feature.at(higher).0).collect()
    }
}

/// The levels whose protocol a node speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spoken {
    /// The oldest one.
    pub oldest: ReleaseLevel,
    /// The newest one, which is the level of the node's release.
    pub newest: ReleaseLevel,
}

impl Spoken {
    /// What this release speaks.
    pub const OWN: Spoken = Spoken { oldest: ReleaseLevel::FIRST, newest: ReleaseLevel::NEWEST };
}

/// Why two nodes can't speak with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Disagreement {
    /// The other node can't read the cluster map.
    #[error(
        "the node runs a release of level {theirs}, but its cluster uses the formats of level {cluster}: start the node \
         with a newer release"
    )]
    BelowCluster {
        /// The level of the other node's release.
        theirs: ReleaseLevel,
        /// The level of the cluster.
        cluster: ReleaseLevel,
    },
    /// There is no protocol that both nodes speak.
    #[error(
        "the node speaks the protocols {} to {}, the other node {} to {}",
        .theirs.oldest, .theirs.newest, .ours.oldest, .ours.newest
    )]
    NothingInCommon {
        /// What the other node speaks.
        theirs: Spoken,
        /// What this node speaks.
        ours: Spoken,
    },
}

/// Returns an error if a release of the level `theirs` can't read the map of a cluster of the level `cluster`.
pub fn check_reads(theirs: ReleaseLevel, cluster: ReleaseLevel) -> Result<(), Disagreement> {
    if theirs < cluster { Err(Disagreement::BelowCluster { theirs, cluster }) } else { Ok(()) }
}

/// The level whose protocol two nodes use with each other, in a cluster of the level `cluster`.
pub fn agree(ours: Spoken, theirs: Spoken, cluster: ReleaseLevel) -> Result<ReleaseLevel, Disagreement> {
    check_reads(theirs.newest, cluster)?;
    let common = ours.newest.min(theirs.newest);
    match common >= ours.oldest.max(theirs.oldest) {
        true => Ok(common),
        false => Err(Disagreement::NothingInCommon { theirs, ours }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spoken(oldest: u32, newest: u32) -> Spoken {
        Spoken { oldest: ReleaseLevel(oldest), newest: ReleaseLevel(newest) }
    }

    #[test]
    fn two_nodes_speak_the_newest_protocol_that_both_know() {
        for (ours, theirs, cluster, expected) in [
            (spoken(1, 2), spoken(1, 1), 1, Ok(1)),
            (spoken(1, 1), spoken(1, 2), 1, Ok(1)),
            (spoken(1, 2), spoken(1, 2), 1, Ok(2)),
            (spoken(1, 2), spoken(1, 3), 2, Ok(2)),
            (spoken(2, 4), spoken(1, 3), 2, Ok(3)),
            (spoken(1, 2), spoken(1, 1), 2, Err(true)),
            (spoken(3, 4), spoken(1, 2), 1, Err(false)),
            (spoken(1, 2), spoken(3, 4), 1, Err(false)),
        ] {
            let found = agree(ours, theirs, ReleaseLevel(cluster));
            let is_below = |why| matches!(why, Disagreement::BelowCluster { .. });
            assert_eq!(found.map_err(is_below), expected.map(ReleaseLevel), "{ours:?} {theirs:?} {cluster}");
            if cluster == 1 {
                assert_eq!(
                    found.is_ok(),
                    agree(theirs, ours, ReleaseLevel(1)).is_ok(),
                    "both nodes find the same"
                );
            }
        }
    }

    #[test]
    fn a_feature_is_refused_exactly_below_the_level_that_its_refusal_names() {
        let levels = || (ReleaseLevel::FIRST.0..=ReleaseLevel::NEWEST.0).map(ReleaseLevel);
        for feature in Feature::ALL {
            let first = levels().find(|level| level.require(*feature).is_ok()).expect("this release has it");
            for level in levels() {
                let (name, _) = feature.at(level);
                let words = format!("cluster: needs level {first} for {name}, but has level {level}.");
                let refusal = level.require(*feature).err().map(|invalid| invalid.to_string());
                assert_eq!(refusal.is_some_and(|text| text.starts_with(&words)), level < first, "{words}");
                assert_eq!(level.gains_at(ReleaseLevel::NEWEST).contains(&name), level < first, "{words}");
            }
        }
        assert_eq!(ReleaseLevel(7).gains_at(ReleaseLevel(8)), ["indexes"]);
    }

    #[test]
    fn each_level_keeps_or_raises_the_formats() {
        let (first, newest) = (ReleaseLevel::FIRST.brings(), ReleaseLevel::NEWEST.brings());
        assert!(first.map_format < newest.map_format && first.identity_format < newest.identity_format);
        assert!(!first.message_checksums && newest.message_checksums);
    }
}
