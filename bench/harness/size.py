"""The event `size`: a node with far more data than memory, beside one with a tenth of that data."""

from __future__ import annotations

import signal

from . import files
from .cgroup import memory_limits
from .cluster import Cluster
from .fill import fill
from .run import Run


def cpu_us_of_puts(title: str, cluster: Cluster, seconds: int, options: list[object]) -> float:
    """Includes the work that the puts leave for later: the reads of blind writes, and merges.

    Short turns would move that work out of the measurement, so each node has a single long one. The other node is not
    paused meanwhile, because a compaction rests after a step that seems long.
    """
    before = cluster.usage()
    figures = cluster.measure(title, seconds, operation="put", options=[*options, "--warmup", 0])
    cluster.settle(seconds // 2)
    used = cluster.usage().since(before)
    print(f"threads: {used.by_thread()}")
    return used.seconds * 1e6 / (figures["per_second"] * seconds)


def compare_sizes(run: Run, large: Cluster, small: Cluster) -> None:
    value_bytes = run.value_bytes or 1000
    seconds = run.seconds or 40
    clusters = {"large": large, "small": small}
    filled = {}
    for name, cluster in reversed(clusters.items()):
        # Pages that an earlier run has cached would not count towards the limit.
        files.sync(cluster.folder, evict=True)
        cluster.start_all()
        filled[name] = fill(cluster, value_bytes)
        print(f"=> fill, {name}: {filled[name]}; {files.describe(cluster.data(1))}")
    print(f"=> fill, mean CPU: ratio {filled['large'].cpu_us / filled['small'].cpu_us:.2f}")
    for title, pattern in (("overwrites", "random"), ("new keys", "new")):
        options = ["--pattern", pattern, "--value-bytes", value_bytes]
        many, few = (cpu_us_of_puts(f"{title}, {name}", clusters[name], seconds, options) for name in clusters)
        print(f"=> {title}, mean CPU µs: large {many:.1f}, small {few:.1f}; ratio {many / few:.2f}")
    for name, cluster in clusters.items():
        print(f"=> {name}: {files.describe(cluster.data(1))}; most memory {cluster.most_memory()} MiB")
        # The node has stood still since its last put, so it had no time to tidy up.
        cluster.kill(1)
        files.sync(cluster.folder, evict=True)
        print(f"=> {name}: ready {cluster.start_all():.1f} s after kill -9, with a cold page cache")
        cluster.measure(f"first gets, {name}", 3, operation="get", options=["--warmup", 0])
        cluster.signal_all(signal.SIGSTOP)


def measure(run: Run) -> None:
    for binary in run.each_binary():
        with memory_limits(2, (run.memory_mib or 1024) << 20) as launchers:
            # The small node is never kept, because the puts of each run would let it grow by much.
            with run.cluster(binary, 1, reusable=True) as large, run.cluster(binary, 1, slot=1) as small:
                large.launcher, small.launcher = launchers
                small.keys = max(run.keys // 10, 1)
                compare_sizes(run, large, small)
