//! Changes the owners of partitions while the cluster serves, and loses no write.
//!
//! When nodes join or leave, partitions get other owners. A new owner begins with an empty copy, and copying the data
//! takes minutes or days. Meanwhile clients read and write.
//!
//! **The idea: copy first, count later.** The new owners copy the data while the old owners alone serve. Only when
//! the copies are there do the new owners begin to count. Then each request needs a quorum of the old owners *and*
//! one of the new owners, for the few seconds in which the new ones take the last differences. So a new node that
//! dies while it copies harms nobody. The second part is the *joint consensus* of Raft (Ongaro and Ousterhout 2014),
//! applied to the quorums of reads and writes.
//!
//! # Phases
//!
//! | phase | who serves | what happens |
//! | --- | --- | --- |
//! | steady | the owners | nothing |
//! | copying | the owners | the new owners copy the data, and count for no request |
//! | joint | the old and the new owners, with a quorum in each list | the new owners compare their copies with the old ones |
//! | steady | the new owners | the former owners hand on what they have written lately, and delete their copies |
//!
//! Each step is a new cluster map, which the voters decide (`src/ring/decree.rs`). *Commit* begins to copy, *join*
//! begins the joint phase, *retire* ends it. *Back* leads from the joint phase to copying, if the new owners can't
//! serve. *Abort* ends the copying, and the old owners stay. All partitions that are ready take a step in the same
//! map. Any member may propose it, so it does not matter if the node dies at which the operator began the change.
//!
//! # Rules
//!
//! `n`, `r` and `w` are the numbers of a keyspace: how many replicas it has, and how many of them a get and a put
//! need. A node that stands in both lists counts in both. The *epoch* of a partition is the version of the map that
//! made its last join, retire or back.
//!
//! 1. **Each request carries the epoch that its coordinator knows, and a replica serves only its own epoch.** The
//!    node that is behind first takes the newer map. Without this rule, a coordinator that slept through a change
//!    would read from former owners that slept too, and miss what was written since.
//! 2. **The epoch is checked at the moment when a write is stored.** Without this rule, a write could pass the check,
//!    wait for the disk while a new owner copies the partition, and then be acknowledged. The new owner would never
//!    get it.
//! 3. **A put that meets a newer map begins again with its acknowledgements.** It sends the same version to the
//!    owners of the newer map. Without this rule, it would count an owner that has acknowledged the write, left,
//!    deleted its copy, and become an owner again.
//! 4. **In the joint phase each request needs its quorum in both lists. In every phase, a get returns only what
//!    `min(r, w)` owners of each list hold.** If fewer hold it, the get first writes it back. Without this rule, the
//!    next get could return an older value: the write is only in the list that is not asked, or on an owner with
//!    which the new one did not compare.
//! 5. **In each joint phase, every new owner compares its copy with all old owners that are up.** A node that was an
//!    owner before must do this too. When it has compared with `n − min(r, w) + 1` of them or more, it is *synced*:
//!    each completed write is on one of so many owners. With fewer, the new owner could miss a write. Or an old owner that
//!    has not heard of the change could answer a get with `r = 1` alone.
//! 6. **The old owners retire when all new owners that are up are synced, and at least `w` of them.** Without this
//!    rule, a write would be left on too few owners, and gets would miss it.
//! 7. **An owner that was not synced when the old owners retired answers no gets, until it has compared with the
//!    other owners.** One complete owner is enough if the rest is down. In the joint phase it may answer, because the old
//!    owners are asked too. Without this rule, a get that asks one owner (`r = 1`) would miss a write that all owners had
//!    acknowledged.
//! 8. **A node uses its copy only if it has been an owner without a break since the copy was made.** The map says for
//!    each owner *since* which version it has been one. A copy that was made under another version is deleted.
//!    Without this rule, a partition could leave a node and return, and a key that was deleted and purged in between
//!    would be alive again.
//! 9. **A tombstone is purged only if the nodes that copy agree too. In the joint phase nothing is purged.** Without
//!    this rule, a node could copy a value, and never hear that it was deleted.
//! 10. **An answer to a peer request that was sent in an earlier epoch is not stored.** It may bring a value that was
//!     deleted and purged since.
//! 11. **A hint belongs to the owners of its key, not to one node.** If the node that missed the write is no owner
//!     any more, the hint goes to those who are. In the joint phase, a fallback keeps its hint unless the target is in both
//!     lists. Without this rule, a sloppy write would be lost with its hint.
//! 12. **A node that drops its copy first hands on its young versions as hints, and never old ones.** Without the
//!     first part, a node that slept through the change could delete the only copy of a write with `w = 1`. With old
//!     versions, it would bring back values whose tombstones were purged.
//! 13. **For ten minutes, a new owner can't say that it has never seen a request id.** The owners before it may have
//!     seen it. Without this rule, a write that is sent again would be applied twice, the second time over a later
//!     write. But when too few owners are left that can say it, the new ones are believed (`src/quorum/recall.rs`):
//!     otherwise a change of most owners would refuse all writes with a request id for ten minutes.
//! 14. **Nodes that join vote on cluster maps only after the change, and only when more than half of the next voters
//!     are up.** Otherwise three nodes that join three others and never start would leave a cluster that can decide
//!     nothing, not even to abort the change.
//! 15. **A node that lost its disk takes part only with a newer map than the lost disk can have known, and its copy
//!     counts only when all requests have ended that may rely on the lost disk.** Without the first part, it would
//!     serve requests of an epoch that it had left. Without the second, a write could be acknowledged although too
//!     few owners have it.
//! 16. **New owners join when they have copied the data.** In the joint phase clients wait for the new owners, so it
//!     must be short. Besides, an old owner learns of the change when it is asked for its data, and then agrees to no
//!     purge without the new owners. Without this rule, a new owner could keep a value that it got through a hint,
//!     while the old owners purge the tombstone.
//!
//! `tests/rooms/model/owners` tries every order of events for small clusters. It finds no failure with these rules,
//! and finds the failure that is described here when one of them is left out. Rule 14 has its tests in this folder.
//!
//! # Files
//!
//! | file | what it does |
//! | --- | --- |
//! | [`assignment`] | the owners of one partition, and what each step does to them |
//! | [`conditions`] | when a partition may take a step (rules 6 and 16) |
//! | [`steps`] | finds the next map of a change that is going on (rule 14) |
//! | [`partition_copy`] | the machine of one copy at one node: what it copies, compares and deletes, and what it may answer (rules 1, 5, 7, 8, 10, 12, 13 and 15) |
//! | [`stake`] | what the map says about one node and one copy |
//! | [`replicas`] | which nodes a request needs, and who must agree to a purge (rules 4 and 9) |
//! | [`quorum`] | how many owners are enough |
//! | [`tables`] | the owners of all partitions |
//! | `creation.rs` | the owners of a new keyspace, also while nodes join |
//! | [`plans`], [`staging`] | what operators want, and the map that begins the change |
//! | [`requests`] | the staged changes that nodes have asked for themselves |
//! | `own_edits.rs` | the edits that only the nodes make |
//! | [`obstacles`] | the nodes and keyspaces that a change waits for |
//! | [`preview`] | what a change would move, and which node an operator means |
//! | [`room`] | how much each node copies, how long that takes, and whether its disk has room |
//! | `warnings.rs` | what speaks against a change |
//! | [`owners_version`] | since which map a partition has its present owners (rule 1) |
//! | `follow.rs` | checks a map that another node proposes |
//!
//! Rules 3 and 4 are carried out by `src/quorum/put.rs` and `src/quorum/read.rs`, rule 11 by `src/hinted/heirs.rs`,
//! and rule 2 by the thread that writes to the storage.
//!
//! # Caveats
//!
//! - Only one change can go on at a time. Others can be staged meanwhile.
//! - A request with `r + w ≤ n` or `2 r ≤ n` is promised less, and its get waits for no write-back beyond its own
//!   `r`. So a change of owners may lose what only such a get has seen.
//! - No failure is known that the second part of rule 9 alone prevents, and the model finds none. It is a precaution,
//!   and costs little because the joint phase is short.
//! - The model knows no concurrent writes.

pub mod assignment;
pub mod conditions;
mod creation;
mod follow;
pub mod obstacles;
mod own_edits;
pub mod owners_version;
pub mod partition_copy;
pub mod plans;
pub mod preview;
pub mod quorum;
pub mod replicas;
pub mod requests;
pub mod room;
pub mod staging;
pub mod stake;
pub mod steps;
pub mod tables;
mod warnings;

#[cfg(test)]
mod tests;
