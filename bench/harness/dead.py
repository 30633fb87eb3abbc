"""The events `backlog` and `queue`: what many dead rows cost while they wait, when they are purged, and to a read."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import statistics
import sys
import time
from collections.abc import Callable, Mapping, Sequence

from .churn import grace_variables
from .cluster import Cluster
from .run import Run, in_turns
from .soak import total

# The rows are written with a grace that outlasts the writing, and purged with a short one.
WRITING_GRACE_SECONDS = 500
GRACE_SECONDS = 20
# A node rounds the time of a row's purge up, by at most a quarter of the grace with which it was written.
DUE_SECONDS = WRITING_GRACE_SECONDS // 4 + GRACE_SECONDS
# By then a node with that grace has finished its first probation, and has looked at its dead rows.
FIRST_PASS_SECONDS = 15
# The purge has stalled if no row goes for this long.
STALL_SECONDS = DUE_SECONDS
BATCH_ROWS = 1000
# Linux counts CPU time in steps of 10 ms, so a turn must take seconds.
READS_OF_TURN = 5000


def records(cluster: Cluster) -> int:
    """Those of the node that has most."""
    pages = [cluster.http(node, "metrics") for node in cluster.first]
    return round(max(total(page, "quoral_repair_tree_items") for page in pages))


def send(connection: http.client.HTTPConnection, path: str, rows: Sequence[Mapping[str, str]] = ()) -> str:
    """Posts the rows, or without any, gets the path."""
    connection.request("POST" if rows else "GET", f"/v1/default?timeout=60s&{path}", json.dumps(rows) if rows else None)
    answer = connection.getresponse()
    text = answer.read().decode()
    if answer.status != 200:
        sys.exit(f"bench: a request has failed with status {answer.status}: {text[:500]}")
    return text


def connect(cluster: Cluster) -> contextlib.closing[http.client.HTTPConnection]:
    return contextlib.closing(http.client.HTTPConnection(cluster.address(1, 2)))


def start_with_dead_rows(cluster: Cluster, place: Callable[[int], Mapping[str, str]]) -> None:
    """`place` gives the keys of the row with this number."""
    cluster.variables |= {"QUORAL_HTTP_API": "true", **grace_variables(WRITING_GRACE_SECONDS)}
    cluster.start_all()
    with connect(cluster) as connection:
        for first in range(0, cluster.keys, BATCH_ROWS):
            numbers = range(first, min(first + BATCH_ROWS, cluster.keys))
            send(connection, "ttl=1s", [{**place(number), "value": os.urandom(50).hex()} for number in numbers])


def idle_share(cluster: Cluster, seconds: int) -> float:
    """The share of one core that each running node uses."""
    before = cluster.usage()
    time.sleep(seconds)
    return cluster.usage().since(before).seconds / seconds / len(cluster.pids)


def purge(cluster: Cluster, live: int) -> tuple[float, float]:
    """Waits until only `live` records are left. Returns the seconds and the CPU seconds from the first purge on."""
    left = at_first = records(cluster)
    began = progressed = time.monotonic()
    before = cluster.usage()
    while left > live:
        time.sleep(1)
        earlier, left = left, records(cluster)
        if left >= at_first:
            began = time.monotonic()
            before = cluster.usage()
        if left < earlier:
            progressed = time.monotonic()
        elif time.monotonic() > progressed + STALL_SECONDS:
            sys.exit(f"bench: the purge stands still, and {left} records are left")
    seconds = time.monotonic() - began
    cluster.settle(60)
    print(f"threads: {cluster.usage().since(before).by_thread()}")
    return seconds, cluster.usage().since(before).seconds


def measure_backlog(run: Run) -> None:
    with run.cluster("before" if "before" in run.binaries else "now", 3) as cluster:
        start_with_dead_rows(cluster, lambda number: {"key": f"{number:016x}"})
        cluster.stop_all()
        cluster.quoral = run.binaries["now"]
        print(f"the nodes are ready after {cluster.start_all():.1f} s")
        # The level rises only while all nodes run.
        cluster.settle(60)
        dead = records(cluster)
        cluster.stop_all()
        time.sleep(DUE_SECONDS)

        cluster.variables |= grace_variables(GRACE_SECONDS)
        cluster.start_all(only=(1, 2))
        time.sleep(FIRST_PASS_SECONDS)
        cluster.settle(120)
        waiting = idle_share(cluster, run.seconds or 60)
        memory = cluster.memory(1)
        cluster.start_all(only=(3,))
        seconds, cpu = purge(cluster, live=0)
        print(f"=> {dead} dead records were purged in {seconds:.0f} s, or {dead / seconds:.0f} a second")
        print(f"=> memory: n1 had {memory // 1024} MiB before, and no node more than {cluster.most_memory()} MiB")

        cluster.kill(3)
        time.sleep(FIRST_PASS_SECONDS)
        idle = idle_share(cluster, run.seconds or 60)
        print(f"=> while n3 is down, a node uses {waiting:.2%} of a core with these records, and {idle:.2%} without")
        cluster.start_all(only=(3,))
        each = cpu / dead * 1e6
        put = cluster.measure("puts", 10, operation="put", options=["--pattern", "new"])["server_cpu_us"]
        print(f"=> CPU time: {each:.0f} µs to purge a record, and {put:.0f} µs to put one; ratio {each / put:.2f}")


def read_first(connection: http.client.HTTPConnection, key: str) -> None:
    page = json.loads(send(connection, f"key={key}&limit=1"))
    if [row["sort"] for row in page["rows"]] != ["live"]:
        sys.exit(f"bench: a read has not found the live row: {page}")


def compare_reads(title: str, cluster: Cluster, rounds: int) -> None:
    """Reads the only live row of the partition key "queue", and that of the key "plain"."""
    costs: dict[str, list[float]] = {"queue": [], "plain": []}
    with connect(cluster) as connection:
        began = time.monotonic()
        read_first(connection, "queue")
        print(f"=> {title}: the first read took {(time.monotonic() - began) * 1000:.0f} ms")
        for key in in_turns(list(costs), rounds):
            before = cluster.usage()
            for _ in range(READS_OF_TURN):
                read_first(connection, key)
            costs[key].append(cluster.usage().since(before).seconds / READS_OF_TURN * 1e6)
    behind, plain = (statistics.median(costs[key]) for key in costs)
    print(f"=> {title}, CPU time of a read: {behind:.0f} µs, and {plain:.0f} µs without; ratio {behind / plain:.2f}")


def measure_queue(run: Run) -> None:
    for binary in run.each_binary():
        with run.cluster(binary, 3) as cluster:
            start_with_dead_rows(cluster, lambda number: {"key": "queue", "sort": f"{number:010}"})
            with connect(cluster) as connection:
                send(connection, "", [{"key": key, "sort": "live", "value": "v"} for key in ("queue", "plain")])
            cluster.settle(120)
            compare_reads(f"behind {run.keys} dead rows", cluster, run.rounds or 4)
            cluster.stop_all()
            cluster.variables |= grace_variables(GRACE_SECONDS)
            cluster.start_all()
            purge(cluster, live=2)
            compare_reads(f"behind {run.keys} purged rows", cluster, run.rounds or 4)
