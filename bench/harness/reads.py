"""The event `reads`: gets from a node whose disk takes 1 ms for each read."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from .cluster import output
from .run import Run, take_turns

SETTINGS = {
    "QUORAL_STORAGE_CACHE_BYTES": str(16 << 20),
    # The warm-up of the stamp cache and the scrub would read beside the gets.
    "QUORAL_STORAGE_STAMP_CACHE_BYTES": "0",
    "QUORAL_REPAIR_SCRUB_INTERVAL_MS": "0",
}


def measure(run: Run) -> None:
    shim = run.folder / "slow_reads.so"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", shim, Path(__file__).with_name("slow_reads.c")], check=True)
    with run.clusters(1) as clusters:
        for name, cluster in clusters.items():
            with cluster.turn():
                cluster.start_all()
                # Older releases have no imports.
                options = ["--in-flight", 256, "--value-bytes", run.value_bytes or 1000]
                output(cluster.load("fill", "quoral-session", *options))
                cluster.settle(20)
                cluster.stop_all()
                cluster.variables.update(SETTINGS, LD_PRELOAD=str(shim))
                cluster.start_all()
                # These gets also bring the filters and indexes into the cache.
                cluster.measure(f"warm-up, {name}", 2, operation="get")
                lone = cluster.measure(f"one at a time, {name}", 1, operation="get", options=["--in-flight", 1])
            if lone["p50_us"] < 1000:
                sys.exit("bench: most gets were not delayed: give more --keys, and a dynamically linked binary")
        take_turns("gets", clusters, run.rounds or 3, run.seconds or 3, "get", [])
