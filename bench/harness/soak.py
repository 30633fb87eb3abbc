"""The event `soak`: an hour of light load with deletes and expiry, in which nothing may keep growing."""

from __future__ import annotations

import json
import os
import statistics
import sys

from . import files
from .cluster import Cluster, Figures, output
from .run import Run

RATE = 30
SETTINGS = {
    # A small cache makes the memtables small, so little load causes many flushes and merges.
    "QUORAL_STORAGE_CACHE_BYTES": str(2 << 20),
    "QUORAL_STORAGE_COMPACT_BYTES": str(1 << 20),
    "QUORAL_REPAIR_TOMBSTONE_GRACE_MS": "30000",
    # Together these two must be shorter than the grace.
    "QUORAL_HINTS_WINDOW_MS": "10000",
    "QUORAL_REPAIR_MESSAGE_AGE_MS": "15000",
}


def total(metrics: str, name: str) -> float:
    return sum(float(line.split()[-1]) for line in metrics.splitlines() if line.startswith(name))


def window(run: Run, cluster: Cluster) -> Figures:
    """Memory, files and disk are those of the node that has most. The other figures count all nodes."""
    seconds = run.seconds or 60
    before = cluster.usage()
    options = ["--rate", RATE, "--seconds", seconds, "--warmup", 0, "--value-bytes", run.value_bytes or 4000]
    load = json.loads(output(cluster.load("measure", "churn", "quoral-default", *options)))
    metrics = "".join(cluster.http(node, "metrics") for node in cluster.nodes)
    used = cluster.usage().since(before)
    found = [files.sizes(cluster.data(node)) for node in cluster.nodes]
    return {
        "memory MiB": max(map(cluster.memory, cluster.nodes)) / 1024,
        "files": max(map(len, found)),
        "open files": max(len(os.listdir(f"/proc/{pid}/fd")) for pid in cluster.pids),
        "disk MB": max(sum(sizes.values()) for sizes in found) / 1e6,
        "p99 ms": load["p99_us"] / 1000,
        "failed": load["errors"],
        "merges": total(metrics, "quoral_compactions_total"),
        "purged": total(metrics, "quoral_repair_tombstones_purged"),
        "% of core": 100 * (used.seconds / seconds + load["client_cpu_us"] * load["per_second"] / 1e6),
        "load avg": os.getloadavg()[0],
    }


def print_row(title: object, figures: Figures) -> None:
    print(f"{title:>9}", *(f"{round(value, 1):10g}" for value in figures.values()))


def measure(run: Run) -> None:
    problems = []
    for binary in run.each_binary():
        with run.cluster(binary, run.nodes or 3) as cluster:
            cluster.variables.update(SETTINGS)
            cluster.start_all()
            rows: list[Figures] = []
            for number in range(1, (run.rounds or 60) + 1):
                rows.append(window(run, cluster))
                if number == 1:
                    print(f"{'round':>9}", *(f"{name:>10}" for name in rows[0]))
                print_row(number, rows[-1])
        print("=> medians. In the first quarter of an hour, keys and request ids are still accumulating")
        for quarter in range(4):
            if part := rows[len(rows) * quarter // 4 : len(rows) * (quarter + 1) // 4]:
                medians = {name: statistics.median(row[name] for row in part) for name in part[0]}
                print_row(f"quarter {quarter + 1}", medians)
        if failed := sum(row["failed"] for row in rows):
            problems.append(f"{failed:.0f} requests have failed")
        # Flat figures prove nothing about work that never ran.
        if not rows[-1]["purged"]:
            problems.append("no tombstone was purged")
        if not rows[-1]["merges"]:
            problems.append("no tables were merged")
    if problems:
        sys.exit(f"bench: {'; '.join(problems)}")
    print("=> no request has failed")
