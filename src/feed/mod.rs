//! The *feed* tells a reader what has changed in a keyspace, and when it has everything. Watchers, backups and
//! mirrors ([`mirror`]) are readers.
//!
//! Each node keeps a *journal* for the keyspace (`src/replica/journal.rs`), whose entries name keys but have no values. The node
//! that serves a reader works in rounds: it lists the new entries of all journals, reads their keys, and sends the results. The
//! reader's *cursor* has a position in each journal. So nodes keep nothing for a reader, and any node can go on.
//!
//! **The invariant: a reader has each version that a node had stored up to the reader's position in its journal, or a newer one.**
//! A get that begins at the time T finds each write that was acknowledged before T. So if the reader has reached the ends that the
//! journals of a read quorum had after T, it has these writes too. Then T is a *mark*.
//!
//! # Rules
//!
//! 1. Each change of a stored record has an entry in the same batch, also one by a hint or a repair. A purge has none. Only synced
//!    entries are listed, because a crash could let a position be used twice.
//! 2. An entry only names a key, and a get of a majority says what is there. So the changes of a key never go backwards, and show no
//!    hidden `lww` version and no undecided `cas` version. "Nothing" is sent as a delete, because the tombstone may be purged.
//! 3. If that get finds another version than the entry names, the node of the entry is asked as a *witness*, even while it copies or
//!    is refilled. What only a witness has is stored on a majority, and read again. If the node has given the partition away, all
//!    copies are witnesses. Without this rule the get could come before the write has reached a majority. The reader would
//!    then pass the entry, and miss the write.
//! 4. A mark needs the journals of `n − w + 1` owners of each partition, and of a majority. Owners count as in a get: complete, in the
//!    reader's epoch, and in both lists.
//! 5. A page of a transfer makes one entry, a *pointer* to the end of its source's journal. A reader passes the pointer if it had read
//!    that far before it asked for the pointer. So moved records are neither missed nor sent again.
//! 6. A *gap* ends the stream: entries that are trimmed or damaged, a pointer into a journal that is gone unread, a copy that was
//!    filled without pages, records from before the feed was switched on, or a disk that was set back behind the reader's position, or to
//!    an earlier incarnation. A scan would not show the deletes in a gap.
//! 7. A journal belongs to one incarnation of a node's data. So the first entries of a new disk are not skipped.
//! 8. A new reader first notes the ends of the journals. Then it scans with all owners that answer, in turns with its rounds.
//! 9. A journal is read from [`cursor::LOOK_BACK`] before the start if its end was not noted, if its node has missed a page of the
//!    scan, or if a pointer from before the end of the scan names it. That node may have stored a write before the start which is
//!    acknowledged only afterwards.
//!
//! # Caveats
//!
//! - A sloppy write, one with a lower `w`, and one that has failed come when a home replica stores them. Marks don't cover them.
//! - A mark is a time of the serving node's clock. Rule 9 trusts that clocks differ by less than some minutes.
//! - A key that can't be read holds up the journal that names it. So does a pointer whose source is down, and a witness that is down.
//!   A reader that was behind during a transfer may therefore get no mark until all nodes are back.
//! - In a keyspace with a history, the trim of an outbox makes a new version of its key. Its entry costs a get, but a stream that has just
//!   sent that write does not repeat it.
//! - A new incarnation keeps the entries of the old one, because it keeps the records. Readers get those changes again.
//! - A disk that was set back makes no gap if its node begins a new incarnation, or if the reader's last round came
//!   before the snapshot. Backups therefore scan anew when a majority has new incarnations.

pub mod cursor;
pub mod entry;
pub mod linking;
pub mod lookup;
pub mod marks;
pub mod mirror;
pub mod reader;
pub mod topology;
