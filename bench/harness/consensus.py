"""The event `consensus`: what `cas` writes and transactions cost, and how long a failed node holds up a key."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import shutil
import signal
import statistics
import sys
import threading
import time
import urllib.request
from collections.abc import Callable

from . import dynamodb, resp, sites
from .cluster import Cluster, Figures
from .run import Run, compare, in_turns

CONNECTIONS = 64
FIELDS = {"per second": "per_second", "CPU µs": "server_cpu_us"}
# Between the nodes. The proxy adds about a millisecond of its own.
ROUND_TRIP_SECONDS = 0.002
# The offset of the port at which the proxy stands for a node.
PROXY = 5
HELD_KEYS = 20
FAULTS_OF_A_KIND = 7
# These keys are written at an interval. A key has the most receipts after 32 writes, so the later rounds count.
RENEWED_KEYS = 2_000
RENEWAL_SECONDS = 5
RENEWALS_BEFORE = 32
RENEWALS_MEASURED = 4

Load = Callable[[Cluster, int], Figures]


def start(cluster: Cluster) -> None:
    cluster.redis_keyspace = "cas"
    dynamodb.create_table(dynamodb.start(cluster), pk="HASH")


def put_item(cluster: Cluster, seconds: int) -> Figures:
    server = dynamodb.Server([cluster.address(node, 4) for node in cluster.first], cluster.pids)
    item = dynamodb.item(pk=dynamodb.KEY, data=dynamodb.random_value(100))
    request = dynamodb.api_request("PutItem", {"TableName": dynamodb.TABLE, "Item": item})
    return dynamodb.send(server, request, cluster.keys, seconds)


def by_redis(command: Callable[[int], bytes]) -> Load:
    def send(cluster: Cluster, seconds: int) -> Figures:
        ports = [int(cluster.address(node, 3).split(":")[1]) for node in cluster.first]
        commands = [command(random.randrange(cluster.keys)) for _ in range(30_000 * seconds)]
        began, before = time.monotonic(), cluster.usage()
        count = resp.write(ports, CONNECTIONS, resp.for_seconds(commands, seconds), 1, waits=False)
        cpu_us = cluster.usage().since(before).seconds / count * 1e6
        return {"per_second": count / (time.monotonic() - began), "server_cpu_us": cpu_us}

    return send


def by_grpc(system: str, operation: str, pattern: str, in_flight: int = CONNECTIONS) -> Load:
    def send(cluster: Cluster, seconds: int) -> Figures:
        options = ["--pattern", pattern, "--in-flight", in_flight]
        return cluster.measure(operation, seconds, operation=operation, options=options, system=system)

    return send


LOADS: dict[str, Load] = {
    "PutItem": put_item,
    "SET": by_redis(lambda number: resp.encode(b"SET", b"key:%012d" % number, random.randbytes(100))),
    "transaction": by_grpc("quoral-cas", "put-two", "new"),
    "lww put": by_grpc("quoral-default", "put", "random"),
    "INCR of one key": by_redis(lambda _: resp.encode(b"INCR", b"hot")),
}


def take_turns(run: Run, title: str, clusters: dict[str, Cluster], load: Load, fields: dict[str, str]) -> None:
    turns: dict[str, list[Figures]] = {name: [] for name in clusters}
    for name in in_turns(list(clusters), run.rounds or 3):
        with clusters[name].turn():
            if not turns[name]:
                load(clusters[name], 1)
            turns[name].append(load(clusters[name], run.seconds or 2))
    compare(title, turns, fields)


def measure_costs(run: Run) -> None:
    with run.clusters(3) as clusters:
        for cluster in clusters.values():
            with cluster.turn():
                start(cluster)
        for title, load in LOADS.items():
            take_turns(run, title, clusters, load, FIELDS)


class Datagrams(asyncio.DatagramProtocol):
    """Passes gossip on without a delay."""

    def __init__(self, target: tuple[str, int]) -> None:
        self.target = target
        self.last_sender: tuple[str, int] | None = None

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override]
        self.transport = transport

    def datagram_received(self, data: bytes, sender: tuple[str, int]) -> None:
        # A node answers a greeting at the address from which that came.
        if sender != self.target:
            self.last_sender = sender
            self.transport.sendto(data, self.target)
        elif self.last_sender:
            self.transport.sendto(data, self.last_sender)


def pass_gossip(cluster: Cluster, loop: asyncio.AbstractEventLoop) -> None:
    async def listen(node: int) -> None:
        host, port = cluster.address(node, PROXY).split(":")
        protocol = Datagrams((host, int(port) - PROXY + 1))
        await loop.create_datagram_endpoint(lambda: protocol, (host, int(port)))

    for node in cluster.first:
        asyncio.run_coroutine_threadsafe(listen(node), loop).result()


def delay_peers(cluster: Cluster) -> None:
    """The nodes reach each other through proxies, and clients reach them directly."""
    cluster.peer_offset = PROXY
    pass_gossip(cluster, sites.start_proxy(cluster, PROXY, 1, ROUND_TRIP_SECONDS))


def measure_latency(run: Run) -> None:
    with run.clusters(3) as clusters:
        for cluster in clusters.values():
            delay_peers(cluster)
            with cluster.turn():
                start(cluster)
        load = by_grpc("quoral-cas", "put-two", "new", in_flight=1)
        take_turns(run, "one transaction at a time, with a delay", clusters, load, {"p50 µs": "p50_us"})


def call(cluster: Cluster, node: int, method: str, path: str, body: str) -> None:
    request = urllib.request.Request(f"http://{cluster.address(node, 2)}/v1/{path}", body.encode(), method=method)
    urllib.request.urlopen(request, timeout=10).close()


def write_after(cluster: Cluster, fault: str) -> float:
    """Lets n1 fail while it runs transactions. Returns the seconds that a write of one of their keys then takes."""
    keys = [f"held-{random.getrandbits(40)}" for _ in range(HELD_KEYS)]
    actions = json.dumps([{"key": key, "value": "1"} for key in keys])
    has_failed = threading.Event()

    def hold_keys() -> None:
        with contextlib.suppress(OSError):
            while not has_failed.is_set():
                call(cluster, 1, "POST", "cas:transact", actions)

    # With several clients, the keys are held nearly all the time.
    holders = [threading.Thread(target=hold_keys) for _ in range(3)]
    for holder in holders:
        holder.start()
    time.sleep(random.uniform(0.3, 0.5))
    cluster.nodes[1].send_signal(signal.SIGSTOP)
    has_failed.set()
    if fault != "hangs":
        cluster.kill(1)
    if fault == "restarts":
        cluster.start_all(only=[1])
    began = time.monotonic()
    call(cluster, 2, "PUT", f"cas/{keys[0]}", "2")
    seconds = time.monotonic() - began
    cluster.nodes[1].send_signal(signal.SIGCONT)
    if fault == "dies":
        cluster.start_all(only=[1])
    for holder in holders:
        holder.join()
    time.sleep(1.2)
    return seconds


def measure_faults(run: Run) -> None:
    for binary in run.each_binary():
        with run.cluster(binary, 3) as cluster:
            start(cluster)
            for fault in ("dies", "hangs", "restarts"):
                times = [write_after(cluster, fault) * 1000 for _ in range(FAULTS_OF_A_KIND)]
                median = statistics.median(times)
                print(f"=> a write after its key's holder {fault}: median {median:.0f} ms, at most {max(times):.0f} ms")


def renew_keys(cluster: Cluster, rounds: int) -> None:
    ports = [int(cluster.address(node, 3).split(":")[1]) for node in cluster.first]
    for _ in range(rounds):
        end = time.monotonic() + RENEWAL_SECONDS
        commands = (resp.encode(b"SET", b"key:%012d" % at, random.randbytes(100)) for at in range(RENEWED_KEYS))
        resp.write(ports, CONNECTIONS, commands, 16, waits=False)
        time.sleep(max(end - time.monotonic(), 0))


def measure_receipts(run: Run) -> None:
    for binary in run.each_binary():
        with run.cluster(binary, 3) as cluster:
            start(cluster)
            renew_keys(cluster, RENEWALS_BEFORE)
            before = cluster.usage()
            renew_keys(cluster, RENEWALS_MEASURED)
            written = cluster.usage().since(before).written_bytes / RENEWED_KEYS / RENEWALS_MEASURED
            print(f"=> a SET of a key that is written every {RENEWAL_SECONDS} s: {written:.0f} bytes to three disks")


def measure(run: Run) -> None:
    if not shutil.which("wrk"):
        sys.exit("bench: there is no program 'wrk'")
    for part in (measure_costs, measure_latency, measure_faults, measure_receipts):
        part(run)
