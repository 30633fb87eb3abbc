//! What one replica does with its own storage, for one key at a time.
//!
//! A *version* is one write of a client; the *record* of a key has its current versions. Each home replica
//! stores the record. The functions here read it, compute what must change, and return a batch for the caller
//! to write. They are synchronous, and take the storage, the time and everything else as arguments.
//!
//! - [`mint`] makes a new version on the node that coordinates the write, while its [`lease`] holds. [`lines`] chooses its dot.
//! - [`apply`] merges a record that another node sent into the record that is stored here.
//! - [`stamp_cache`] knows the stamps of stored `lww` versions, so that most writes need not read the old record.
//!   [`stamp_warm_up`] fills it after a start.
//! - [`open_offers`] keeps the consents to stamps whose versions are not stored yet. [`sealed`] is the form in which
//!   an offer brings its version.
//! - [`hold_list`] lists the holds of transactions for which this node has voted, and decides when it tries to end them.
//! - [`fetch`] reads one record, and [`scan`] a page of a partition. [`stored`] is the format in which
//!   records are stored.
//! - [`dead_spans`] remembers ranges that have only deleted and expired rows, and a [`dead_walk`] skips them.
//! - [`requests`] remembers the outcomes of writes with a request id, so that a repeated request is applied
//!   once. [`duplicates`] uses this to remove late copies of replaced writes.
//! - [`scrub`] reads everything to find damaged records, at the speed that [`pace`] allows. [`quarantine`]
//!   sets a damaged record aside, and [`heal`] decides when it can be restored from the other replicas.
//! - [`lost`] finds the trees that a damaged file has taken keys from. [`range_heal`] decides when these can be restored from the
//!   pages that [`salvage`] reads on the other replicas.
//! - [`request_memory`] finds the outcomes of requests. Most of them are stored in [`request_packs`], and
//!   [`request_index`] says in which one.
//! - [`partition_copies`] knows of which partitions this node may use its copy.
//! - [`transfer`] reads a page of a tree for a node that copies all of it.
//! - [`index`] keeps the entries of indexes in step with the records. [`live_entries`] lists them without the expired ones.
//! - [`unfiled`] is the hidden index of the records whose changes are not in their history yet.
//! - [`unfiled_entries`] keeps its live entries in memory.
//! - [`meter`] counts the bytes of the keyspaces that have a quota.
//! - [`sweep`] finds the records of dropped keyspaces.
//! - [`refill`] says what a node that lost its disk must not do until it has its records back.
//!
//! Only the jobs of the node (`node::store`) call [`mint`] and [`apply`], one at a time for each key. So nothing changes a
//! record between the moment at which it is read and the moment at which its successor is written.
//!
//! A version in a `siblings` keyspace has a unique name, its *dot*: the node that made it, the incarnation of
//! its data directory, an actor epoch, and a counter. All dots with the same actor epoch form a *line*, in which the
//! counter grows. A node continues a line only if its own stored record has a *local mark*, which says that
//! this node issued the last dot of the line. The mark is never sent to other nodes. Without that rule a node
//! that lost a record, and got it back from a replica, could issue a dot twice, and one of the two versions
//! would vanish. For a record without a mark the node begins a new actor epoch (known failures F10, F11).
//!
//! Caveat: a batch that is returned here has no effect before it is written, and must not be acknowledged
//! before it is synced.

pub mod annexes;
pub mod apply;
pub mod dead_spans;
pub mod dead_walk;
pub mod duplicates;
pub mod fetch;
pub mod heal;
pub mod hold_list;
pub mod index;
pub mod journal;
pub mod last_purge;
pub mod lease;
mod lengths;
pub mod lines;
pub mod live_entries;
pub mod lost;
pub mod meter;
pub mod mint;
pub mod open_offers;
pub mod pace;
pub mod partition_copies;
pub mod promises;
pub mod quarantine;
pub mod range_heal;
pub mod refill;
pub mod request_index;
pub mod request_memory;
pub mod request_packs;
pub mod request_periods;
pub mod requests;
pub mod salvage;
pub mod sample;
pub mod scan;
pub mod scrub;
pub mod sealed;
pub mod stamp_cache;
pub mod stamp_ceilings;
pub mod stamp_warm_up;
pub mod stored;
pub mod sweep;
pub mod transfer;
pub mod unfiled;
pub mod unfiled_entries;
