"""The event `values`: puts and gets of large values."""

from __future__ import annotations

from . import files
from .cluster import output
from .run import Run, take_turns


def measure(run: Run) -> None:
    seconds = run.seconds or 10
    for size in [run.value_bytes] if run.value_bytes else [64 << 10, 1 << 20]:
        options = ["--value-bytes", size, "--in-flight", 16]
        with run.clusters(run.nodes or 3) as clusters:
            for cluster in clusters.values():
                with cluster.turn():
                    cluster.start_all()
                    output(cluster.load("fill", "quoral-default", *options))
            take_turns(f"put {size / 1024:g} KiB", clusters, run.rounds or 3, seconds, "put", options)
            take_turns(f"get {size / 1024:g} KiB", clusters, run.rounds or 3, max(seconds // 5, 1), "get", options)
            for name, cluster in clusters.items():
                print(f"{name}: n1 has {files.describe(cluster.data(1))}; most memory {cluster.most_memory()} MiB")
