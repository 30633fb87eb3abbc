"""The event `scale`: what a request costs in clusters of several sizes.

The event `crowd`: a hundred nodes found a cluster, serve a light load, lose a node and take in a new one."""

from __future__ import annotations

import contextlib
import itertools
import json
import random
import shutil
import statistics
import sys
import time
import urllib.request
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from . import dynamodb
from .cluster import Cluster, Figures, output
from .dynamodb import KEY, TABLE, Request, Server
from .run import Run

SIZES = (3, 12, 24)
CROWD = 100
ZONES = 3
# So many nodes must fit into the memory of one machine.
SMALL_CACHES = {"QUORAL_STORAGE_CACHE_BYTES": "16MiB", "QUORAL_STORAGE_STAMP_CACHE_BYTES": "4MiB"}
LIGHT_LOAD_PER_SECOND = 20


def requests() -> dict[str, tuple[int, Request]]:
    """Each request has the offset of its port."""
    value = dynamodb.random_value(100)
    item = {"TableName": TABLE, "Item": dynamodb.item(pk=KEY, data=value)}
    key = {"TableName": TABLE, "Key": dynamodb.item(pk=KEY), "ConsistentRead": True}
    return {
        "lww put": (2, Request("PUT", f"/v1/default/{KEY}", {}, value, 0)),
        "lww get": (2, Request("GET", f"/v1/default/{KEY}", {}, "", 1)),
        "PutItem": (4, dynamodb.api_request("PutItem", item)),
        "GetItem": (4, dynamodb.api_request("GetItem", key, 1)),
    }


def fill(cluster: Cluster, server: Server) -> None:
    value = dynamodb.random_value(100)
    dynamodb.create_table(server, pk="HASH")
    dynamodb.fill_table(server, cluster.keys, lambda number: dynamodb.item(pk=KEY % number, data=value))
    rows = cluster.folder / "rows.json"
    rows.write_text("\n".join(json.dumps({"key": KEY % number, "value": value}) for number in range(cluster.keys)))
    output(cluster.command("load", rows, "--keyspace", "default"))


def costs(run: Run, binary: str, nodes: int, titles: Sequence[str]) -> dict[str, list[Figures]]:
    """Returns the turns of each of these requests, on a new cluster of this size."""
    turns = {}
    with run.cluster(binary, nodes) as cluster:
        cluster.zones = ZONES
        cluster.variables |= SMALL_CACHES
        fill(cluster, dynamodb.start(cluster))
        for title in titles:
            offset, request = requests()[title]
            server = Server([cluster.address(node, offset) for node in cluster.first], cluster.pids)
            dynamodb.send(server, request, cluster.keys, 1)
            turns[title] = [dynamodb.send(server, request, cluster.keys, run.seconds or 2) for _ in range(3)]
            cpu_us = statistics.median(turn["server_cpu_us"] for turn in turns[title])
            print(f"=> {title} on {nodes} nodes: CPU {cpu_us:.0f} µs")
    return turns


def measure_costs(run: Run) -> None:
    if not shutil.which("wrk"):
        sys.exit("bench: there is no program 'wrk'")
    for binary in run.each_binary():
        for nodes in SIZES:
            costs(run, binary, nodes, list(requests()))


def put_and_get(cluster: Cluster, node: int) -> tuple[float, bool]:
    """Returns the seconds that both have taken, and whether the get has found the value."""
    value = random.randbytes(50).hex().encode()
    url = f"http://{cluster.address(node, 2)}/v1/{random.choice(['default', 'cas'])}/{random.getrandbits(60)}"
    began, is_found = time.monotonic(), False
    with contextlib.suppress(OSError):
        urllib.request.urlopen(urllib.request.Request(url, value, method="PUT"), timeout=10).close()
        with urllib.request.urlopen(url, timeout=10) as answer:
            is_found = answer.read() == value
    return time.monotonic() - began, is_found


def under_light_load(cluster: Cluster, title: str, job: Callable[[], object]) -> int:
    """Returns how many pairs of a put and a get have failed. The last founder gets none, because it will be lost."""
    began, before = time.monotonic(), cluster.usage()
    with ThreadPoolExecutor(64) as threads:
        running, pairs = threads.submit(job), []
        for count in itertools.takewhile(lambda _: not running.done(), itertools.count(1)):
            pairs.append(threads.submit(put_and_get, cluster, random.choice(cluster.first[:-1])))
            time.sleep(max(began + count / LIGHT_LOAD_PER_SECOND - time.monotonic(), 0))
    running.result()
    seconds = time.monotonic() - began
    times = sorted(pair.result()[0] * 1000 for pair in pairs)
    failed = sum(not pair.result()[1] for pair in pairs)
    print(
        f"=> {title}: {seconds:.0f} s, {cluster.usage().since(before).seconds / seconds:.2f} cores; {failed} of "
        f"{len(pairs)} pairs failed, p50 {statistics.median(times):.0f} ms, p99 {times[len(times) * 99 // 100]:.0f} ms"
    )
    return failed


def replace_last_node(cluster: Cluster) -> None:
    lost, new = cluster.founders, cluster.founders + 1
    cluster.start(new)
    while f'"n{new}"' not in output(cluster.command("cluster", "plan", "-o", "json")):
        time.sleep(1)
    output(cluster.command("cluster", "replace", f"n{lost}", f"n{new}"))
    version = json.loads(output(cluster.command("cluster", "plan", "-o", "json")))["version"]
    output(cluster.command("cluster", "commit", "--version", version, "--yes"))
    cluster.wait_until_ready(new)


def measure_crowd(run: Run) -> None:
    seconds = run.seconds or 20
    with run.cluster("now", CROWD) as cluster:
        cluster.zones = ZONES
        cluster.variables |= SMALL_CACHES | {"QUORAL_HTTP_API": "true"}
        print(f"=> {CROWD} nodes are ready after {cluster.start_all():.0f} s")
        output(cluster.command("health", "--all", "--wait", "300s"))
        cluster.create_cas_keyspace()
        failed = under_light_load(cluster, "all nodes are up", lambda: time.sleep(seconds))
        cluster.kill(CROWD)
        failed += under_light_load(cluster, "one node is lost", lambda: time.sleep(seconds))
        failed += under_light_load(cluster, "a new node replaces it", lambda: replace_last_node(cluster))
        print(f"=> no node had more than {cluster.most_memory()} MiB")
        if failed:
            sys.exit("bench: requests have failed")
