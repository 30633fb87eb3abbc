"""`bench/peers --before`: only Quoral's rows, for two binaries in turns."""

from __future__ import annotations

from .cluster import Figures, output
from .run import Run, compare, in_turns


def measure(run: Run, rows: dict[str, tuple[str, str, int]]) -> None:
    """Each row has a system of bench/load, an operation, and the number of requests in flight."""
    with run.clusters(3) as clusters:
        for cluster in clusters.values():
            cluster.start_all()
            output(cluster.load("fill", "quoral-session", "--in-flight", 256))
        for title, (system, operation, in_flight) in rows.items():
            is_restarted = title.startswith("restarted")
            options = ["--in-flight", in_flight, "--warmup", 0 if is_restarted else 1]
            options += ["--pattern", "busy"] if title.startswith("hot") else []
            turns: dict[str, list[Figures]] = {name: [] for name in clusters}
            for name in in_turns(list(clusters), run.rounds or 3):
                cluster = clusters[name]
                if is_restarted:
                    cluster.stop_all()
                    cluster.start_all()
                figures = cluster.measure(
                    f"{title}, {name}", run.seconds or 2, operation=operation, options=options, system=system
                )
                turns[name].append(figures)
            compare(title, turns)
