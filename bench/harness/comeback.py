"""The event `comeback`: a node is away under half of the full load, and then catches up without hints."""

from __future__ import annotations

import sys
import time

from .cluster import Cluster
from .run import Run
from .soak import total

IN_FLIGHT = 256
NEW_KEYS = ["--pattern", "new"]
# A node updates its count of records this often.
COUNTED_EVERY_SECONDS = 0.5


def records(cluster: Cluster, node: int) -> float:
    """Each put makes a new one."""
    return total(cluster.http(node, "metrics"), "quoral_repair_tree_items")


def lacks(cluster: Cluster, node: int) -> float:
    return records(cluster, 2) - records(cluster, node)


def come_back(cluster: Cluster, node: int, absence: int) -> None:
    rate = round(cluster.measure("full load", 10, operation="put", options=NEW_KEYS)["per_second"] / 2)
    schedule = ["--rate", rate, "--in-flight", IN_FLIGHT, "--seconds", 4 * absence]
    load = cluster.load("measure", "put", "quoral-default", *NEW_KEYS, *schedule)
    # The counts of two equal nodes can differ by this much.
    blur = rate * COUNTED_EVERY_SECONDS + IN_FLIGHT
    try:
        time.sleep(2)
        cluster.kill(node)
        had = records(cluster, 2)
        time.sleep(absence)
        began = time.monotonic()
        written = records(cluster, 2)
        cluster.start_all(only=(node,))
        while lacks(cluster, node) > blur:
            if load.poll() is not None:
                sys.exit(f"bench: the load has ended, and n{node} still lacks {lacks(cluster, node):.0f} records")
            time.sleep(0.2)
        seconds = time.monotonic() - began
        reached = (records(cluster, 2) - written) / seconds
    finally:
        load.kill()
    time.sleep(2 * COUNTED_EVERY_SECONDS)
    print(f"=> n{node} has missed {written - had:.0f} puts, and has caught up after {seconds:.1f} s")
    print(f"=> that is {seconds / absence:.2f} of its absence, with {reached:.0f} of {rate} puts a second meanwhile")
    print(f"=> a second after the end of the load, it lacks {lacks(cluster, node):.0f} records")


def measure(run: Run) -> None:
    for binary in run.each_binary():
        # Of two nodes, the one with the lower id compares their trees. So n1 fetches, and n3 is sent to.
        for node in (1, 3):
            with run.cluster(binary, 3) as cluster:
                cluster.variables["QUORAL_HINTS_WINDOW_MS"] = "0"
                cluster.start_all()
                come_back(cluster, node, run.seconds or 120)
