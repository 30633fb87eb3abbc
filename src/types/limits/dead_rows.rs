//! The limits for reads behind deleted and expired rows (`src/quorum/omission.rs`, `src/replica/dead_spans.rs`).

use std::ops::RangeInclusive;
use std::time::Duration;

/// The least number of records that a scan fetches after a first fetch has not filled its page.
pub const SCAN_FETCH_MIN: usize = 128;
/// How many dead rows a replica reads for the first fetch of a scan, and for any later one. The number doubles in between.
pub const SCAN_DEAD_READS: RangeInclusive<u64> = 2_048..=1 << 20;
/// The longest time for which a listing of an index passes expired values. It holds a thread that gets from the disk need too.
pub const QUERY_CHECKING: Duration = Duration::from_millis(250);
/// The most rows of a small, a medium and a large span. After a write into a span, a scan reads the rows of a small one, and skips
/// about 64 spans of each smaller size.
pub const DEAD_SPAN_ROWS: [u64; 3] = [128, 128 << 6, 128 << 12];
/// The memory for the spans of each size. With short keys, that is enough for 40 000 separate runs of dead rows, and the small spans
/// cover five million rows.
pub const DEAD_SPANS_BYTES: usize = 8 << 20;
/// The most readers whose spans wait for the end of a slow write.
pub const DEAD_SPAN_DRAFTS: usize = 256;
