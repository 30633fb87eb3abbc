//! The files of backups: their formats, the stores that keep them, and the rule that deletes them.
//!
//! This room talks to no cluster and prints nothing. `src/cli/backup` has the verbs, which move records between a cluster and these files.
//!
//! A *chain* has the events of one keyspace's stream (`src/feed/mod.rs`): a scan, and then a *piece* of the feed for each later backup.
//! Each of its files names the one before, and has the cursor behind it. So a stopped backup goes on from its last file. A *manifest*
//! is one backup: the users, and for each keyspace its settings, its mark and the last file of its chain.
//!
//! Last come the keys that transactions have changed during the backup, as events like those of the feed (`src/quorum/whole/mod.rs`).
//!
//! For a keyspace with a history (`src/history/mod.rs`), each backup also saves the *changes* since the last one, in a chain of their
//! own. With them a restore sets the backup's records back to any moment in between (`changes.rs`, `cut.rs`).
//!
//! # Rules
//!
//! They continue those of the feed.
//!
//! 10. Files never change, and the manifest is written last. Each name has the hash of the content. So half a backup never counts,
//!     and two commands can't overwrite each other's files, even on a server that ignores "only if absent".
//! 11. A restore takes the last event of each key, and merges none. A merge would bring back a sibling that was deleted and purged.
//! 12. A restore fills a keyspace that is closed to clients and purges, until a scan has found the keys and values of the backup.
//! 13. An import names the key and not its partition, so the keyspace may have another name and the cluster another shape.
//! 14. `cas` values get new ballots (`src/version/restored.rs`).
//! 15. One rule says what may be deleted (`retention.rs`), and commands need no lock. A backup or a restore writes a *hold*, and then
//!     checks that its manifest is still there. A deletion removes manifests, and then reads the holds before it removes chains. So
//!     one of the two sees the other. A restore that begins just as its manifest is deleted can finish, but not go on after a stop.
//! 16. A chain ends if the cluster may have lost what the chain has: at a gap, when a majority of the replicas has new
//!     incarnations, and if all nodes were restarted during a scan without a feed. Otherwise a backup would have what a
//!     return to a snapshot has undone.
//! 17. A backup builds on the newest finished chain, even if the newest backup uses an older one. A backup gets its
//!     number when it begins. So while a slow `--full` runs, incremental backups get higher numbers and still extend
//!     the old chain, which may have a damaged file. A restore would take one of those. Therefore each command lists
//!     the manifests again after it has written its own, and makes one more backup if the newest is on an old chain.
//!     Because each writes before it lists, at least one of two commands that end together sees the other's manifest.
//! 18. A backup's changes begin no later than the first one above the stamp at which the last backup's have ended, and no later than
//!     the ends that the shards had before the keyspace was read. So they have all that a restore must undo, and all that the records
//!     lack. No backup needs the changes of another one, so they are deleted with their manifest.
//! 19. The backup chooses one stamp for all its keyspaces. It drains and reads all their shards until a whole pass brings nothing up
//!     to that stamp. Otherwise a transaction could commit between the drains of two shards. `src/history/cut.rs` decides that.
//! 20. A key without saved changes gets its record. Any other one gets its image with the greatest stamp up to the cut, or stays
//!     absent. Its record is not needed, because it was read after the first of these images.
//! 21. A restore to a time takes each keyspace from the first backup whose changes cover that time. All others come from the last
//!     backup before it.
//! 22. A restore refuses to split a transaction, and to give a keyspace with a history an older state than the one
//!     that was asked for, unless the user allows that (`refusals.rs`).
//!
//! Hashes find damage, but no forgery: whoever can write the files can make a backup with any content.
//!
//! # When a new chain begins
//!
//! A backup is a new scan when the pieces are as large as the old scan and over 1 MiB, after 10 000 pieces, after a gap in the feed, when
//! a file is missing, when `--keep` finds one damaged, or when the feed makes no progress for a minute. A stopped scan without a feed keeps its mark, so it begins anew
//! after a pause of two hours.
//!
//! # The format
//!
//! New manifests and segments have format 4. The same code reads the formats 1 to 3, which only lack some
//! kinds of data. `tests/process/backup/format-*` are the fixtures.
//!
//! - `manifests/NUMBER-ENDED-HASH.json` is one backup (`manifest.rs`). If it is lost, the backup looks like one that was stopped, and a
//!   restore takes the one before. So a restore always prints its marks.
//! - `chains/NUMBER-BEGAN-RANDOM-KEYSPACE/NUMBER-HASH.zst` is a file of a chain, usually of up to 5 MiB. Its first line has `format`, the
//!   file before it and the cursor behind it. `segment.rs` describes the events that follow. An empty record is a delete.
//! - `chains/changes-NUMBER-BEGAN-RANDOM-KEYSPACE/NUMBER-HASH.zst` has changes.
//! - `chains/hold-RANDOM` is a hold (`hold.rs`).
//!
//! `HASH` is the first 128 bits of the file's BLAKE3, and times are milliseconds since 1970.

pub mod base;
pub mod catalog;
pub mod chain;
pub mod changes;
pub mod cut;
pub mod error;
pub mod folder;
pub mod hold;
pub mod last_events;
pub mod manifest;
pub mod names;
pub mod observer;
pub mod parts;
pub mod prune;
pub mod refusals;
pub mod retention;
mod s3;
pub mod segment;
pub mod store;
pub mod sums;
