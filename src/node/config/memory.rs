//! How much memory the caches and the request ids take if the configuration does not say it.
//!
//! Linux limits the memory of containers and of systemd's services by control groups (cgroups). The limit of a group also holds for
//! all groups below it, so the lowest one between the group of this process and the root counts.

use std::path::{Component, Path, PathBuf};

use crate::types::limits::{
    CACHE_BYTES_DEFAULT, CACHE_BYTES_MAX, CACHE_BYTES_SHARE_MAX, CACHE_PART, REQUESTS_REMEMBERED,
    REQUESTS_REMEMBERED_MAX, STAMP_CACHE_BYTES_MAX, STAMP_CACHE_PART,
};

/// The files of a group that have limits, in bytes. The first two belong to cgroup v2: systemd's `MemoryMax=` and `MemoryHigh=`.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];
/// Where a container usually sees its own group, in v2 and in v1. These are read even if `/proc` says nothing.
const CONTAINER_GROUPS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/memory"];

/// On a large machine the cache takes this part of the memory. The part is small, because a node can't see
/// what else runs there: the caches of sixteen nodes together take half of the memory, with the engine `lsm`.
const LARGE_CACHE_PART: u64 = 32;
/// On a large machine the stamp cache takes at most this part of the memory.
const LARGE_STAMP_CACHE_PART: u64 = 64;
/// A node remembers one request id for so many bytes of memory. So at their limit the ids take at most half of a small machine, and a
/// quarter of a large one. Only the writes of the last ten minutes take any memory.
const SMALL_BYTES_PER_REQUEST: u64 = 64;
const LARGE_BYTES_PER_REQUEST: u64 = 128;

/// The cache for each of `nodes` nodes that share the memory of the machine, or the cgroup's limit if that is less.
pub fn share_for_cache(nodes: usize) -> u64 {
    share_of(usable() / nodes.max(1) as u64)
}

/// The size of the stamp cache beside a storage cache of `cache_bytes`.
pub fn share_for_stamps(cache_bytes: u64) -> u64 {
    stamps_of(usable(), cache_bytes)
}

/// How many request ids each of `nodes` nodes on this machine may remember.
pub fn share_for_requests(nodes: usize) -> u64 {
    requests_of(usable() / nodes.max(1) as u64)
}

fn usable() -> u64 {
    let machine = rustix::system::sysinfo();
    let machine = machine.totalram.saturating_mul(machine.mem_unit.into());
    let read = |path: &Path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    machine.min(cgroup_limit(read).unwrap_or(u64::MAX))
}

/// The lowest limit that holds for this process. `read` returns the text of a file, and an empty one if there is no such file.
fn cgroup_limit(read: impl Fn(&Path) -> String) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"));
    let mounts = read(Path::new("/proc/self/mountinfo"));
    let found = mounts.lines().filter_map(|mount| own_groups(mount, &groups)).flatten();
    let folders = found.chain(CONTAINER_GROUPS.map(PathBuf::from));
    let files = folders.flat_map(|folder| LIMIT_FILES.map(|name| folder.join(name)));
    // Without a limit the file says `max`, or has a huge number.
    files.filter_map(|file| read(&file).trim().parse().ok()).min()
}

/// The folders of this process's group and of those above it, if this line of `mountinfo` is a hierarchy that limits memory. See
/// proc_pid_mountinfo(5) and cgroups(7) for the formats.
fn own_groups(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let (place, file_system) = mount.split_once(" - ")?;
    let is_v2 = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => true,
        ["cgroup", _, options] if has_memory(options) => false,
        _ => return None,
    };
    let mut paths = place.split(' ').skip(3).map(|path| path.replace(r"\040", " ").replace(r"\134", r"\"));
    // A container may see only a part of the hierarchy, which begins at `top`.
    let (top, mount_point) = (paths.next()?, paths.next()?);
    let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, own) = lines.find(|(list, _)| if is_v2 { list.is_empty() } else { has_memory(list) })?;
    let own = Path::new(own).strip_prefix(top).ok()?;
    let is_visible = !own.components().any(|part| part == Component::ParentDir);
    is_visible.then(|| own.ancestors().map(|group| Path::new(&mount_point).join(group)).collect())
}

fn share_of(memory: u64) -> u64 {
    let small = (memory / CACHE_PART).clamp(CACHE_BYTES_DEFAULT, CACHE_BYTES_SHARE_MAX);
    small.max((memory / LARGE_CACHE_PART).min(CACHE_BYTES_MAX))
}

fn stamps_of(memory: u64, cache_bytes: u64) -> u64 {
    let small = (2 * CACHE_BYTES_SHARE_MAX).min(memory / STAMP_CACHE_PART);
    let large = (memory / LARGE_STAMP_CACHE_PART).min(STAMP_CACHE_BYTES_MAX);
    (2 * cache_bytes).min(small.max(large))
}

fn requests_of(memory: u64) -> u64 {
    let small = (memory / SMALL_BYTES_PER_REQUEST).clamp(1, REQUESTS_REMEMBERED);
    small.max((memory / LARGE_BYTES_PER_REQUEST).min(REQUESTS_REMEMBERED_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_takes_a_share_of_the_memory_within_bounds() {
        let mib = 1 << 20;
        for (memory, cache, stamps) in [
            (128, 24, 8),
            (512, 64, 32),
            (1_024, 128, 64),
            (4_096, 128, 256),
            (24_576, 768, 384),
            (1 << 20, 32_768, 16_384),
        ] {
            assert_eq!(stamps_of(memory * mib, cache * mib), stamps * mib, "{memory} MiB");
            assert_eq!(share_of(memory * mib), cache * mib, "{memory} MiB");
        }
        assert_eq!(stamps_of(1 << 40, mib), 2 * mib, "a small storage cache is configured");
        assert_eq!(share_for_cache(usize::MAX), CACHE_BYTES_DEFAULT);
    }

    #[test]
    fn the_room_for_request_ids_grows_with_the_memory() {
        let millions =
            [256, 1_024, 2_048, 16_384, 1 << 20].map(|mib: u64| requests_of(mib << 20) / 1_000_000);
        assert_eq!(millions, [4, 16, 30, 134, 500]);
    }

    const V2: &str = "30 20 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n";
    const V1: &str = "31 20 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                      32 20 0:28 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n";

    /// The limit on a machine with these files below `/sys/fs/cgroup`.
    fn limit(mounts: &str, groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let all = [&[("/proc/self/mountinfo", mounts), ("/proc/self/cgroup", groups)], files].concat();
        cgroup_limit(|path| {
            let found = all.iter().find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path);
            found.map(|(_, text)| format!("{text}\n")).unwrap_or_default()
        })
    }

    #[test]
    fn the_lowest_limit_of_a_service_and_its_slices_counts() {
        let of_service = |files| limit(V2, "0::/db.slice/quoral.service", files);
        let (service, slice) = ("db.slice/quoral.service/memory.max", "db.slice/memory.max");
        let cases: [(&[(&str, &str)], _); 5] = [
            (&[(service, "max"), ("other.slice/memory.max", "1")], None),
            (&[(service, "300"), (slice, "max")], Some(300)),
            (&[(service, "300"), (slice, "200")], Some(200)),
            (&[(service, "300"), ("db.slice/quoral.service/memory.high", "250")], Some(250)),
            (&[(service, "max"), ("memory.max", "400")], Some(400)),
        ];
        for (files, expected) in cases {
            assert_eq!(of_service(files), expected, "{files:?}");
        }
    }

    #[test]
    fn in_cgroup_v1_the_group_of_the_memory_controller_counts() {
        let groups = "5:cpu:/other.slice\n4:memory:/db.slice/quoral.service\n0::/";
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/db.slice/memory.limit_in_bytes", "200"),
            ("memory/other.slice/memory.limit_in_bytes", "1"),
        ];
        assert_eq!(limit(V1, groups, &files), Some(200));
    }

    #[test]
    fn a_container_sees_only_a_part_of_the_hierarchy() {
        let mount = r"30 20 0:26 /my\134x2dbox /sys/fs/cgroup/a\040b rw - cgroup2 cgroup2 rw";
        let files = [("a b/quoral.service/memory.max", "200"), ("memory.max", "300")];
        assert_eq!(limit(mount, r"0::/my\x2dbox/quoral.service", &files), Some(200));
        assert_eq!(limit("", "", &files), Some(300), "without /proc");
    }
}
