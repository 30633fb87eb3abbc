//! The ring: which nodes own which keys, and how the cluster agrees on that.
//!
//! **Partitions.** Each key has one of 2^64 positions on a ring. The ring is divided into Q equal arcs, the
//! [`partition`]s. Q never changes during the life of the cluster.
//!
//! **The cluster map.** A [`layout`] gives each partition an ordered list of owners. Layout, keyspaces and
//! banned node ids together are the *cluster map*, one value with one version number. Every node computes
//! version 1 from the bootstrap list. The members of version k decide version k + 1 with a single-decree
//! Paxos ([`decree`]). It needs a majority, so the two sides of a network partition can't decide two
//! different maps.
//!
//! **One request.** The coordinator takes the newest map that it has. The key's position gives the partition,
//! and [`preflist`] gives the partition's home replicas, followed by the fallbacks in an order that is the
//! same on every node.
//!
//! **Changes.** [`keyspaces`] turns the change of a keyspace into the next map to propose, or says why the
//! change is no longer possible. [`placement`] computes the owners of all partitions. [`transition`] carries a
//! change of the owners through while the cluster serves. [`joining`] decides when a starting node may serve, and
//! [`candidacy`] when a new one asks to become a member. [`founding`] keeps the first nodes from founding their cluster
//! a second time. [`aside`] decides whether a node may give up a damaged storage, and [`automatic`] when a change needs no operator.
//! [`disks`] decides which data directory of a node id is the present one.
//! [`served`] says which partitions serve clients now, `voters.rs` who votes, and `votes.rs` whether a next map can be decided. [`history`] says
//! what the latest maps have changed. [`histories`] lists the logs of changed keys, and the [`volumes`] that have them.
//! A dropped keyspace is [`kept`] while its log can restore it, unless an operator wants to [`discard`] both.
//! [`notices`] say who has not heard of a drop or a revocation, and [`growth`] when a keyspace gets more replicas.
//!
//! **Releases.** [`release`] says which protocol and which formats the nodes of a cluster can use, and [`upgrade`] when
//! all of them are ready for newer ones.
//!
//! Why the partitions are fixed and their owners are computed, instead of random tokens on the ring: the load
//! is balanced exactly (within one replica of the weighted share), as few replicas as possible move when a
//! node joins or leaves, and each partition is one range of keys to scan, hand over and compare. The price is
//! the table of owners. It takes at most 2 bytes for each owner: about 1 KiB for three nodes and 256
//! partitions, and at most 2 MiB for 65 536 partitions.
//!
//! This is layer 1 and pure. The module `node` stores maps, spreads them by gossip and fetches newer ones.
//!
//! Caveats:
//! - If zones and weights contradict each other, zones win. Suppose that one zone has a single small node,
//!   and two others have three big nodes each. The small node still gets a replica of every partition. A
//!   placement has a note for each weight that can't be respected.
//! - A node that is down keeps its partitions. Only a decided map changes ownership.

pub mod access;
mod access_checks;
mod addresses;
pub mod aside;
pub mod automatic;
pub mod candidacy;
mod clock_steps;
pub mod decree;
pub mod discard;
pub mod disks;
pub mod dropped;
mod dropped_ends;
mod endings;
mod flow;
mod format;
pub mod founding;
pub mod growth;
pub mod histories;
pub mod history;
mod history_checks;
mod history_uses;
mod indexed;
pub mod joining;
pub mod kept;
pub mod keyspaces;
pub mod layout;
pub mod ledger;
pub mod losses;
pub mod member;
pub mod modes;
pub mod new_restore;
mod notice_steps;
pub mod notices;
pub mod partition;
pub mod placement;
pub mod preflist;
mod quotas;
mod rank;
pub mod release;
mod restore_steps;
pub mod restores;
pub mod route;
pub mod samples;
mod sections;
pub mod served;
mod share;
pub mod sites;
mod tables;
pub mod transition;
pub mod upgrade;
pub mod volumes;
mod voters;
mod votes;
