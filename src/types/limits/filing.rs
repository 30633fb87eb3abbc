//! The limits of the filer of one shard (`src/history/filer.rs`), and of the reports that it gets.

use std::time::Duration;

/// A page takes no further key at this size. Only a page of one key is larger: it has at most a full outbox and two values.
pub const HISTORY_PAGE_BYTES: usize = 1 << 20;
/// A page that is not full begins this long after the one before it at the earliest, so that many changes share its cost. A longer
/// time would let the outboxes of hot keys grow, which each of their versions stores again.
pub const FILER_GATHER: Duration = Duration::from_millis(20);
/// A node sends its reports this often at most.
pub const REPORT_GATHER: Duration = Duration::from_millis(10);
/// The most keys in one report. It has 2 MiB at most.
pub const REPORT_KEYS: usize = 1_024;
/// The pause after a failed step of a filer.
pub const FILER_PAUSE: Duration = Duration::from_millis(100);
/// That pause doubles up to this while pages keep failing, because their keys are read again each time.
pub const FILER_PAUSE_MAX: Duration = Duration::from_millis(1_600);
/// The search for the end of a shard reads up to some dozens of pages, one after the other.
pub const FILER_SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The most keys that a filer reads or trims at a time.
pub const FILER_WIDTH: usize = 256;
/// The memory for changes that wait for a page. The reads in progress get as much, judged by the sizes of the last ones.
pub const FILER_READ_BYTES: usize = 8 << 20;
/// The memory for keys that wait for their first read. Further reports are dropped, and the hidden index brings them back.
pub const FILER_QUEUE_BYTES: usize = 8 << 20;
/// The memory for keys from their first read to their trim. So this bounds the list of untrimmed keys in a page.
pub const FILER_ACTIVE_BYTES: usize = 512 << 10;
/// What a key counts towards these two, beside its length.
pub const FILER_KEY_BYTES: usize = 128;
/// A partition may have this many keys beyond each of the two. So one that is stuck can't shut the others out.
pub const FILER_OWN_KEYS: usize = 8;
/// The most callers that wait until a filer has filed their keys.
pub const FILER_WAITERS: usize = 256;
/// So many busy filers of a node get all the memory above. More of them share as much, down to a few keys each.
pub const FILERS_AT_FULL_SIZE: usize = 8;
/// The records and pages that all filers, drains and readers of a node hold at one time, in bytes. It has room for the largest record.
/// Each byte is in memory a few times while it is sent and stored.
pub const HISTORY_MEMORY_BYTES: usize = 48 << 20;
/// A call of a filer gets the usual timeout once more for so many bytes.
pub const FILER_BYTES_PER_TIMEOUT: usize = 8 << 20;
