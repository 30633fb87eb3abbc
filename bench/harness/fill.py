"""Fills a cluster by imports. The progress is saved beside the data, so a later run goes on where this one ended."""

from __future__ import annotations

import json
import sys
import time
from dataclasses import asdict, dataclass

from . import files
from .cluster import Cluster, output

STEP_ROWS = 1_000_000
PROGRESS = "filled.json"


@dataclass
class Filled:
    """The sums over all runs that have filled this cluster."""

    value_bytes: int
    rows: int = 0
    cpu_seconds: float = 0
    written_bytes: int = 0

    @property
    def cpu_us(self) -> float:
        return self.cpu_seconds * 1e6 / self.rows

    def __str__(self) -> str:
        return f"{self.rows} rows, each {self.cpu_us:.1f} µs of CPU and {self.written_bytes // self.rows} bytes written"


def fill(cluster: Cluster, value_bytes: int) -> Filled:
    path = cluster.folder / PROGRESS
    filled = Filled(**json.loads(path.read_text())) if path.exists() else Filled(value_bytes)
    if filled.value_bytes != value_bytes or filled.rows > cluster.keys:
        sys.exit(
            f"bench: {cluster.folder} has {filled.rows} values of {filled.value_bytes} bytes: use another --folder"
        )
    if filled.rows:
        print(f"from an earlier run, whose binary the figures of the fill include: {filled}")
    if filled.rows == cluster.keys:
        # An import of nothing opens the keyspace, which an interrupted fill of more rows has left closed.
        output(cluster.load("import", "--skip", filled.rows))
        cluster.settle(120)
    before = cluster.usage()
    while filled.rows < cluster.keys:
        began = time.monotonic()
        rows = min(filled.rows + STEP_ROWS, cluster.keys)
        output(cluster.load("import", "--skip", filled.rows, "--value-bytes", value_bytes, keys=rows))
        if rows == cluster.keys:
            # The merges that are still due belong to the cost of the fill.
            cluster.settle(60)
        after = cluster.usage()
        step = after.since(before)
        before = after
        filled.rows = rows
        filled.cpu_seconds += step.seconds
        filled.written_bytes += step.written_bytes
        path.with_suffix(".tmp").write_text(json.dumps(asdict(filled)))
        path.with_suffix(".tmp").replace(path)
        print(
            f"{filled}; {files.describe(cluster.data(1))}; most memory {cluster.most_memory()} MiB; "
            f"this step {time.monotonic() - began:.0f} s ({step.by_thread()})"
        )
    return filled
