//! How much memory the storage cache takes if the configuration does not say it.

use crate::types::limits::{CACHE_BYTES_DEFAULT, CACHE_BYTES_SHARE_MAX, CACHE_PART};

/// The files in which Linux says how many bytes the processes of a container may use.
const CONTAINER_LIMITS: [&str; 2] =
    ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];

/// A part of the memory of the machine, or of the container if that has less.
pub fn share_for_cache() -> u64 {
    let machine = rustix::system::sysinfo();
    let machine = machine.totalram.saturating_mul(machine.mem_unit.into());
    let container = CONTAINER_LIMITS.iter().find_map(|path| std::fs::read_to_string(path).ok());
    let container = container.and_then(|limit| limit.trim().parse().ok()).unwrap_or(u64::MAX);
    share_of(machine.min(container))
}

fn share_of(memory: u64) -> u64 {
    (memory / CACHE_PART).clamp(CACHE_BYTES_DEFAULT, CACHE_BYTES_SHARE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_takes_a_share_of_the_memory_within_bounds() {
        let mib = 1 << 20;
        for (memory, cache) in [(256, 24), (2_048, 64), (24_576, 128)] {
            assert_eq!(share_of(memory * mib), cache * mib, "{memory} MiB");
        }
        assert!((CACHE_BYTES_DEFAULT..=CACHE_BYTES_SHARE_MAX).contains(&share_for_cache()));
    }
}
