//! The limits of restores from histories.

use std::time::Duration;

/// The most restores at a time. One node runs them all, and the cluster map has their progress.
pub const RESTORES_MAX: usize = 16;
/// The most keyspaces of one restore. A transaction can't have more.
pub const RESTORE_KEYSPACES: usize = 100;
/// How many pages a restore reads at once. Each has about 1 MiB.
pub const RESTORE_PAGES_AT_ONCE: usize = 8;
/// The pages that all restores of a node hold at one time, in bytes. Under the usual limit for values, two restores run at full width.
pub const RESTORE_MEMORY_BYTES: usize = 48 << 20;
/// How often a restore notes its progress. Each time makes a new cluster map.
pub const RESTORE_NOTES_EVERY: Duration = Duration::from_secs(5);
/// For how long beyond the window a restore keeps the volumes that it needs. One that is stuck must not fill the disks.
pub const RESTORE_KEEPS_VOLUMES: Duration = Duration::from_secs(24 * 3_600);
/// A stored date must be this far in the future to show that the clocks were set back. It must be well above what right clocks differ by.
pub const CLOCK_STEP_MIN: Duration = Duration::from_secs(5);
/// How many steps of the clocks the cluster map keeps. The windows of all histories begin after those that it has forgotten.
pub const CLOCK_STEPS_MAX: usize = 32;
