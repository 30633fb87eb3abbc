"""The event `resume`: how fast puts are just after a start with many keys."""

from __future__ import annotations

import signal
import statistics
import time

from .cluster import Cluster
from .fill import fill
from .run import Run


def puts(title: str, cluster: Cluster, windows: int, seconds: int, value_bytes: int) -> float:
    """Returns the puts a second over all windows."""
    before = cluster.usage()
    options = ["--warmup", 0, "--value-bytes", value_bytes]
    speeds = [cluster.measure(title, seconds, operation="put", options=options)["per_second"] for _ in range(windows)]
    print(f"threads: {cluster.usage().since(before).by_thread()}; most memory {cluster.most_memory()} MiB")
    return statistics.mean(speeds)


def measure(run: Run) -> None:
    seconds = run.seconds or 10
    value_bytes = run.value_bytes or 100
    for binary in run.each_binary():
        with run.cluster(binary, run.nodes or 1, reusable=True) as cluster:
            cluster.start_all()
            fill(cluster, value_bytes)
            usual = puts("before the restarts", cluster, 3, seconds, value_bytes)
            for title, number in (("after a clean stop", signal.SIGTERM), ("after kill -9", signal.SIGKILL)):
                began = time.monotonic()
                cluster.stop_all(number)
                stop = time.monotonic() - began
                start = cluster.start_all()
                speed = puts(title, cluster, 6, seconds, value_bytes)
                print(
                    f"=> {6 * seconds} s {title}: {speed:.0f} puts a second, before {usual:.0f}; "
                    f"ratio {speed / usual:.2f}; the stop took {stop:.1f} s, and the start {start:.1f} s"
                )
