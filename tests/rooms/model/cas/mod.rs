//! An exhaustive model of one key in a `cas` keyspace. docs/cas-model.md has the method, the bounds, and what is not covered.
//!
//! The coordinator's machine, the promises, the drafts, the receipts and both merges are the real ones. The model replaces
//! `src/node/consensus` and the background jobs, and that is where [`rules`] leaves each rule out.

mod cluster;
mod coordinator;
mod gets;
mod history;
mod jobs;
mod owners;
mod replica;
mod rules;
mod searches;
mod setup;
