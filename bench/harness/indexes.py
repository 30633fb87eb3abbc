"""The event `indexes`: what the build of an index, its queries and its puts cost."""

from __future__ import annotations

import contextlib
import json
import statistics
import time

from .cluster import Cluster, Figures, output
from .run import Run, compare, in_turns, take_turns

# Requests a second while an index is built.
RATE = 2_000


def load(cluster: Cluster, keys: int) -> None:
    cluster.keys = keys
    cluster.start_all()
    while json.loads(output(cluster.command("status", "-o", "json")))["upgrade"]:
        time.sleep(0.1)
    output(cluster.load("import", "--json"))
    cluster.settle(60)


def build(cluster: Cluster, seconds: int) -> None:
    def p99(title: str) -> float:
        return cluster.measure(title, seconds, RATE, operation="put-json")["p99_us"]

    # A new process has none of the memory that the import has left.
    cluster.stop_all()
    cluster.start_all()
    quiet = [p99("quiet") for _ in range(4)]
    memory = cluster.most_memory()
    began = time.monotonic()
    output(cluster.command("index", "create", "email", "--field", "email"))
    building = [p99("building")]
    while not json.loads(output(cluster.command("index", "list", "-o", "json")))["indexes"][0]["built"]:
        building.append(p99("building"))
    print(
        f"=> build of {cluster.keys} keys: under {time.monotonic() - began:.0f} s; "
        f"p99 {statistics.median(building):.0f} µs (at most {max(building):.0f}), "
        f"quiet {statistics.median(quiet):.0f} µs (at most {max(quiet):.0f}); "
        f"most memory {memory} MiB before and {cluster.most_memory()} MiB after"
    )
    cluster.settle(60)


def read(large: Cluster, small: Cluster, rounds: int, seconds: int) -> None:
    sides = {"query": (large, "query"), "get": (large, "get"), "query of a tenth": (small, "query")}
    for in_flight in (1, 64):
        turns: dict[str, list[Figures]] = {name: [] for name in sides}
        for name in in_turns(list(sides), rounds):
            cluster, operation = sides[name]
            with cluster.turn():
                figures = cluster.measure(name, seconds, operation=operation, options=["--in-flight", in_flight])
            if figures["unmet"]:
                print("a query has not found its one row")
            turns[name].append(figures)
        for other in list(sides)[1:]:
            compare(f"{in_flight} in flight", {name: turns[name] for name in ("query", other)})


def measure(run: Run) -> None:
    rounds, seconds = run.rounds or 4, run.seconds or 3
    with run.cluster("now", 3) as indexed:
        with indexed.turn():
            load(indexed, run.keys // 10)
            build(indexed, seconds)
        with run.cluster("now", 3, slot=1) as large:
            with large.turn():
                load(large, run.keys)
                build(large, seconds)
            read(large, indexed, rounds, seconds)
    for operation in ("put-json", "put-new-email"):
        with contextlib.ExitStack() as undo:
            slots = enumerate(("index", "none"))
            pair = {name: undo.enter_context(run.cluster("now", 3, slot=slot)) for slot, name in slots}
            for name, cluster in pair.items():
                with cluster.turn():
                    load(cluster, run.keys // 10)
                    if name == "index":
                        output(cluster.command("index", "create", "email", "--field", "email"))
                        cluster.settle(60)
            take_turns(operation, pair, rounds, seconds, operation, [])
