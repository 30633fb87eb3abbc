//! Makes a backup *whole*: it has all of a transaction or none of it, in all its keyspaces.
//!
//! A backup reads its keys at different times, so it can read one key before a commit and another one after it. But each commit needs
//! the votes of a majority of its ledger partition, and the record that they vote for names the keys. So while a backup runs, the ledger's
//! replicas keep *notes* of these keys, and the backup reads them again. It has caught up when nothing was noted during its last reads.
//! Under load that never happens by itself, so the nodes *pause*: they delay new transactions for a moment.
//!
//! Notes are in memory only. So a backup needs no feed and no change of the cluster map, and one that is killed leaves nothing behind.
//!
//! # Rules
//!
//! 1. **A read of a backup that meets a hold waits for the decision**, and aborts the attempt when it is overdue. All holds are taken
//!    before the first vote. So a read that begins after that vote has the transaction, if it ever commits. Otherwise the last vote
//!    could fall between two reads, on a node that the backup does not hear.
//! 2. **A replica of the ledger notes the keys of a commit before it votes.** Its notes count only if it has said that they have begun,
//!    before the backup's first read.
//! 3. **The backup is whole if it has read each noted key after hearing of it, and a majority of each ledger partition then has nothing
//!    new.** Each commit that the backup has seen has a voter in that majority.
//! 4. **A node that has forgotten notes never counts again**, whether it was restarted, had no room, or was not asked for too long.
//! 5. **A node counts only while the ledger has the owners that it had at the beginning.** New owners commit without the old ones.
//! 6. **A pause ends by itself, and so does each wait in it.** Only progress depends on it, so a node that misses it can't make a backup wrong.
//!
//! [`notes`] is the part of a replica, and [`census`] judges their answers. `src/node/requests/feed/catch_up.rs` drives both.
//! [`rereads`] decides when the backup is whole, and `src/cli/backup/whole.rs` drives it. `src/node/consensus/holds.rs` has rule 1.
//!
//! Caveats:
//! - Rule 1 waits only for the first hold that a read meets, because a busy key is always held. A later hold was taken during the read,
//!   so its commit is noted. A feed reads such a key again (`src/feed/reader.rs`).
//! - Writes of single keys are not noted. A backup has those that a transaction in it has met, but is no snapshot of the others.
//! - A cluster without a ledger keeps no notes. Its backup is whole if the newest map of a majority still has no ledger at the end.
//!   That misses a very first transaction, if all nodes that know its map are cut off before they can pass it on.

pub mod census;
pub mod notes;
pub mod rereads;
