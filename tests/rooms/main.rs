//! Tests of the parts that a node is made of, each through its public functions and without a network.
//!
//! They are one program, because each test program is linked with the whole database, which takes longer than
//! most of these tests.
//!
//! - [`golden`]: one script for each rule of each state machine.
//! - [`model`]: small models of records, searched completely.
//! - [`backup`]: the changes that backups save: what they restore, which backup has them, and when they are deleted.
//! - [`cas`]: properties of the drafts, receipts and promises of `cas` keyspaces, with seeded random input.
//! - [`feed`]: the same for journals, cursors, modes and restored records.
//! - [`index`]: terms, entries and declarations of indexes, and a scene for each of their rules.
//! - [`dead_rows`]: scans behind deleted and expired rows.
//! - [`dynamodb`]: numbers, items, expressions and tables of DynamoDB.
//! - [`histories`]: logs, streams and volumes in the cluster map.
//! - [`memory`]: budgets of memory, and the copies and buffers of large values.
//! - [`map_format`]: the sections of the cluster map, with each subset of its parts.
//! - [`restore`]: what a restore from a history contains, and its way through the cluster map.
//! - [`pages`]: the encoding of the pages of a history, and the search among them.
//! - [`pinned`]: the exact bytes of the formats that no fixture has.
//! - [`siblings`]: dead versions beside live ones, over many writes.
//! - [`storage_conformance`], [`storage_model`], [`storage_disk`], [`storage_file_systems`]: the storage engines, also
//!   after crashes.
//! - [`storage_space`]: the space of deleted data comes back.
//! - [`times`]: dates and durations as people write them.
//! - [`fuzz_corpora`]: what fuzzing found, replayed.

mod backup;
mod canaries;
mod cas;
mod dead_rows;
mod dynamodb;
mod feed;
mod fuzz_corpora;
mod golden;
mod histories;
mod index;
mod map_format;
mod memory;
mod model;
mod mounts;
mod pages;
mod pinned;
mod restore;
mod siblings;
mod storage_conformance;
mod storage_disk;
mod storage_file_systems;
mod storage_model;
mod storage_space;
mod times;
