//! How much space a disk has, and when a node should put no more data on it.

use super::limits::{DISK_PERCENT_MAX, DISK_RESERVE_BYTES, DISK_RESERVE_PART};

/// The space on a disk, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The size of the disk, without what the system reserves for itself.
    pub size: u64,
    /// How much of it is free.
    pub free: u64,
}

impl DiskSpace {
    /// How much of the disk is used, in percent, rounded up as `df` does it.
    pub fn used_percent(self) -> u64 {
        let used = u128::from(self.size.saturating_sub(self.free)) * 100;
        u64::try_from(used.div_ceil(u128::from(self.size.max(1)))).unwrap_or(u64::MAX)
    }

    /// How many bytes the values of clients must leave free.
    pub fn reserve(self) -> u64 {
        DISK_RESERVE_BYTES.min(self.size / DISK_RESERVE_PART)
    }

    /// The same disk with `bytes` more bytes on it.
    #[must_use]
    pub fn with(self, bytes: u64) -> DiskSpace {
        DiskSpace { free: self.free.saturating_sub(bytes), ..self }
    }

    /// Whether a node should copy no more partitions to this disk, on which its own data takes `own` bytes. The engine
    /// needs room to compact its files, at most as much as they take now. So a disk that is full of other things is good
    /// enough for a node with little data.
    pub fn is_crowded(self, own: u64) -> bool {
        self.used_percent() > DISK_PERCENT_MAX && self.free < own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_crowded_above_the_limit_unless_the_node_has_little_data() {
        let disk = |free| DiskSpace { size: 1_000, free };
        assert_eq!([0, 149, 150, 1_000].map(|free| disk(free).used_percent()), [100, 86, 85, 0]);
        assert_eq!(disk(150).with(1).used_percent(), 86);
        assert_eq!(disk(150).with(151).free, 0);
        // The free space, what the node's own data takes, and whether the disk is crowded.
        let cases = [(150, 850, false), (149, 850, true), (149, 150, true), (149, 149, false), (0, 1, true)];
        for (free, own, expected) in cases {
            assert_eq!(disk(free).is_crowded(own), expected, "{free} free, {own} own");
        }
    }
}
