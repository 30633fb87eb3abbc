//! `inspect`: shows the layout, the preference list of a key, a partition, a record or the quarantine. It
//! asks a running cluster, or reads the data directory of a stopped node.
//!
//! Both ways print the same fields, but not every field is known in both: only the cluster knows which nodes
//! are alive, and only a data directory shows exactly what is stored. With `-o json`:
//! - `layout`:
//!   `{"cluster_id","map_version","layout_version","partitions","members":[{"node","name","address",
//!   "zone","weight","share"}]}`, with the share as in `status`. `--partitions` adds a line for each
//!   partition, `{"partition","owners":[node]}`.
//! - `preflist`: `{"key","sort"?,"keyspace","partition","position","layout_version","nodes":[{"node","name",
//!   "zone","role","state"}]}`, in the order of the preference list. `role` is `home` or `fallback`. `state`
//!   is null from a data directory.
//! - `partition`: `{"partition","first_position","last_position","map_version","layout_version","owners":
//!   [{"node","name","zone","state"}]}`. A data directory adds `"node"` (the node it belongs to), `"strays"`,
//!   `"keyspaces":[{"id","name","records","versions","siblings","tombstones","expired","bytes","damaged"}]`
//!   and the first few damaged records, `"damaged":[{"keyspace","key","sort"?,"why"}]`.
//! - `record`: from the cluster the same as `explain`; from a data directory see `record`.
//! - `quarantine`:
//!   `{"node","quarantine":[{"key","sort"?,"keyspace","partition","why","found_at","healed_at","raw_bytes",
//!   "raw_hex"}],"not_kept"}`. `healed_at` is null while a record is not healed. `raw_hex` has the first
//!   bytes of the damaged record. `not_kept` is the number of damaged records for which the quarantine had no
//!   room.
//!
//! Exit code 3: there is no such record. The cluster gives this answer only if all home replicas have
//! answered. Exit code 1: something damaged was found, and is shown.
//!
//! The owners of a partition are listed for the largest possible `n`. The home replicas of a keyspace are the
//! first `n` of them.

mod layout;
pub(super) mod offline;
mod partition;
mod preflist;
mod quarantine;
pub(super) mod record;
mod source;

use clap::{Args, Subcommand};

use self::offline::Offline;
use self::source::{KeyArgs, Where, blocking};
use crate::cli::explain::{self, key_text};
use crate::cli::global::Global;
use crate::cli::number_keys;
use crate::cli::output::{self, CliError, CliResult, Exit};
use crate::clock::{Clock as _, SystemClock};
use crate::proto;
use crate::text::number_keys::NumberKeys;

/// Look into the cluster, or into the data directory of a stopped node.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral inspect layout --partitions
  quoral inspect preflist cart:42
  quoral inspect partition 7 --data-dir quoral-dev/n1/data
  quoral inspect record cart:42 --data-dir quoral-dev/n1/data -o json")]
pub enum InspectVerb {
    /// Show the members of the cluster, and what they own.
    Layout(layout::LayoutArgs),
    /// Show the home replicas and fallback nodes of a key, in order.
    Preflist(preflist::PreflistArgs),
    /// Show the owners of a partition.
    ///
    /// From a data directory it also shows how much is stored.
    Partition(partition::PartitionArgs),
    /// Show all stored versions of a key.
    Record(RecordArgs),
    /// Show the damaged records in the quarantine of a stopped node.
    ///
    /// It also shows whether they are healed.
    Quarantine(quarantine::QuarantineArgs),
}

/// Arguments of `inspect record`.
#[derive(Debug, Args)]
pub struct RecordArgs {
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    from: Where,
}

impl InspectVerb {
    /// Asks the cluster or reads the data directory, and prints the result.
    pub fn run(self, global: &Global) -> CliResult {
        match self {
            InspectVerb::Layout(args) => args.run(global),
            InspectVerb::Preflist(args) => args.run(global),
            InspectVerb::Partition(args) => args.run(global),
            InspectVerb::Record(args) => args.run(global),
            InspectVerb::Quarantine(args) => args.run(global),
        }
    }
}

impl RecordArgs {
    fn run(self, global: &Global) -> CliResult {
        let key = self.key.key()?;
        let Some(path) = &self.from.data_dir else {
            let (key, answer) = blocking(explain::ask(global, key))?;
            explain::show(global, &key, &answer)?;
            return Ok(exit_of(&answer));
        };
        let offline = Offline::open(path)?;
        let key = number_keys::named(NumberKeys::in_map(&offline.map, global.keyspace()), key)?.stored;
        let place = offline.place(global.keyspace(), &key)?;
        let found = offline.found(&place, &key)?;
        let now = SystemClock::default().wall();
        let view = record::View { offline: &offline, place: &place, key: &key, found: found.as_ref(), now };
        if global.json() {
            output::print_json(&view.to_json())?;
        }
        match &found {
            None if global.json() => Ok(Exit::NotFound),
            None => Err(CliError::new(
                Exit::NotFound,
                format!(
                    "node {} holds no record of {} in keyspace {} (partition {})",
                    offline.identity.node_id,
                    key_text(&key),
                    place.keyspace.name,
                    place.partition
                ),
            )),
            Some(found) => {
                if !global.json() {
                    output::print(view.to_text(found))?;
                }
                Ok(if found.stored.is_ok() { Exit::Done } else { Exit::Error })
            }
        }
    }
}

/// The exit code of `inspect record` for an answer of the cluster.
fn exit_of(answer: &proto::ExplainResponse) -> Exit {
    let any = |version: &str| answer.replicas.iter().any(|replica| replica.version == version);
    let is_stored = answer.replicas.iter().any(|r| !["none", "?", "damaged"].contains(&r.version.as_str()));
    let home_is_silent = answer.replicas.iter().any(|r| r.role == "home" && r.version == "?");
    match () {
        () if any("damaged") => Exit::Error,
        () if is_stored => Exit::Done,
        () if home_is_silent => Exit::Unavailable,
        () => Exit::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(versions: [(&str, &str); 3]) -> proto::ExplainResponse {
        let replica = |(role, version): (&str, &str)| proto::ReplicaView {
            role: role.into(),
            version: version.into(),
            ..proto::ReplicaView::default()
        };
        proto::ExplainResponse {
            replicas: versions.map(replica).to_vec(),
            ..proto::ExplainResponse::default()
        }
    }

    #[test]
    fn not_found_needs_an_answer_of_every_home() {
        for (versions, exit) in [
            ([("home", "none"), ("home", "none"), ("fallback", "?")], Exit::NotFound),
            ([("home", "none"), ("home", "?"), ("fallback", "none")], Exit::Unavailable),
            ([("home", "none"), ("home", "?"), ("fallback", "1.0@a")], Exit::Done),
            ([("home", "1.0@a"), ("home", "?"), ("home", "none")], Exit::Done),
            ([("home", "1.0@a"), ("home", "damaged"), ("home", "none")], Exit::Error),
        ] {
            assert_eq!(exit_of(&answer(versions)), exit, "{versions:?}");
        }
    }
}
