//! The limits of quotas (`src/quorum/quota.rs`).

use std::time::Duration;

/// The smallest quota, in bytes. A smaller one is more likely a mistake in the unit.
pub const QUOTA_BYTES_MIN: u64 = 1 << 20;
/// All nodes together may write one part in this many of a quota before they measure again. A history stores each value a second
/// time, so the overshoot can be twice that.
pub const QUOTA_PARTS: u64 = 20;
/// But each node may write this many bytes, or a small quota in a large cluster would need a measurement for every few writes.
pub const QUOTA_ALLOWANCE_MIN: u64 = 1 << 20;
/// The dead rows of a keyspace may take this many times its quota. A tombstone can be as large as the row
/// that it replaces, so with less, deleting all rows of a full keyspace could fill it again.
pub const QUOTA_DEAD_FACTOR: u64 = 2;
/// About how many bytes a record has beside its key and value.
pub const QUOTA_RECORD_BYTES: u64 = 128;
/// A write is refused only on a measurement that is younger than this, so deletes make room within that time.
pub const QUOTA_REFUSES_FOR: Duration = Duration::from_secs(1);
/// How long a measurement, and so all writes, may wait for the first estimate of a replica. After that the keyspace counts as empty.
pub const QUOTA_AWAITS_ESTIMATE: Duration = Duration::from_millis(500);
/// How often a keyspace is measured while a node takes writes for it, and while it takes none.
pub const QUOTA_PERIOD_BUSY: Duration = Duration::from_secs(2);
pub const QUOTA_PERIOD_IDLE: Duration = Duration::from_secs(10);
/// `status` warns from this share of a quota on, in percent. The alert in `packaging/monitoring/alerts.yaml` has the same.
pub const QUOTA_WARN_PERCENT: u64 = 80;
