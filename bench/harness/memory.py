"""The event `memory`: the peak memory of nodes that file and serve large changes.

Nodes without a history are measured beside them.
"""

from __future__ import annotations

import json
import os
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from .cluster import Cluster, output
from .history import FILED
from .run import Run

# The caches are those that a node chooses under a limit of 1 GiB. No real limit is set, so that a peak above it can be
# measured.
CACHES = {"QUORAL_STORAGE_CACHE_BYTES": "128MiB", "QUORAL_STORAGE_STAMP_CACHE_BYTES": "64MiB"}
VARIABLES = CACHES | {"QUORAL_LIMITS_VALUE_BYTES": "16MiB", "QUORAL_HTTP_API": "true"}
READERS = 16


class Load(NamedTuple):
    title: str
    writes: int
    keys: int
    value_bytes: int
    writers: int
    shards: int


LOADS = [
    Load("4 writes of 16 MiB to one key", writes=4, keys=1, value_bytes=16 << 20, writers=1, shards=4),
    Load("a burst of 75 MB", writes=300, keys=300, value_bytes=250_000, writers=32, shards=4),
    Load("a burst of 75 MB on 64 shards", writes=75, keys=75, value_bytes=1_000_000, writers=32, shards=64),
    Load("16 MiB to each of 8 keys", writes=8, keys=8, value_bytes=16 << 20, writers=2, shards=16),
]


def request(cluster: Cluster, number: int, path: str, value: bytes | None = None) -> bytes:
    """The requests go to the nodes in turn. One that is refused for overload is sent again."""
    url = f"http://{cluster.address(1 + number % cluster.founders, 2)}/v1/{path}"
    while True:
        try:
            with urllib.request.urlopen(urllib.request.Request(url, value, method="PUT" if value else "GET")) as answer:
                return bytes(answer.read())
        except urllib.error.HTTPError as error:
            if error.code not in (429, 503):
                raise
            time.sleep(0.1)


def filed(cluster: Cluster) -> float:
    lines = [line for node in cluster.first for line in cluster.http(node, "metrics").splitlines()]
    return sum(float(line.removeprefix(FILED)) for line in lines if line.startswith(FILED))


def in_threads(threads: int, count: int, work: Callable[[int], object]) -> None:
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(work, range(count)))


def peaks(cluster: Cluster, load: Load, has_history: bool) -> str:
    cluster.variables.update(VARIABLES)
    cluster.start_all()
    while json.loads(output(cluster.command("status", "-o", "json")))["upgrade"]:
        time.sleep(0.1)
    history = ["--history", "--shards", load.shards] if has_history else []
    output(cluster.command("keyspace", "create", "big", "--conflicts", "cas", *history))
    text = f"{cluster.most_memory()} MiB at first"

    def write(number: int) -> None:
        request(cluster, number, f"big/{number % load.keys}?timeout=60s", os.urandom(load.value_bytes))

    began = time.monotonic()
    in_threads(load.writers, load.writes, write)
    # The count lacks a page whose outcome its filer has not learnt, so the wait has an end.
    deadline = time.monotonic() + 30
    while has_history and filed(cluster) < load.writes and time.monotonic() < deadline:
        time.sleep(0.1)
    seconds = time.monotonic() - began
    cluster.settle(10)
    text += f", {cluster.most_memory()} after the writes ({seconds:.1f} s)"
    if has_history:
        in_threads(READERS, READERS, lambda _: request(cluster, 0, "big:history?key=none&from=1h&timeout=60s"))
        text += f", {cluster.most_memory()} after {READERS} readers"
    return text


def measure(run: Run) -> None:
    for binary in run.each_binary():
        for load in LOADS:
            for has_history in (False, True):
                with run.cluster(binary, 3) as cluster:
                    kind = "history" if has_history else "no history"
                    print(f"=> {load.title}, {kind}: {peaks(cluster, load, has_history)}")
