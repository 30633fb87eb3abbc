"""The event `regions`: the latency of one cluster on three continents, beside etcd on the same links."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import http.client
import itertools
import json
import os
import random
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from .cluster import Cluster, output
from .consensus import PROXY, pass_gossip
from .run import Run
from .sites import carry

# A round trip between two regions is the sum of their parts, in seconds: 80, 150 and 220 ms.
PARTS = {1: 0.005, 2: 0.075, 3: 0.145}
LOST = 2
REQUESTS = 30
LARGE_REQUESTS = 10
LARGE_VALUE_BYTES = 100_000
# The offsets of etcd's ports: for clients, for peers, and of the proxy.
ETCD_CLIENT, ETCD_PEER, ETCD_PROXY = 6, 7, 8

Members = dict[int, subprocess.Popen[bytes]]
# The p90 in milliseconds, by the title of the request and by the client's region.
Latencies = dict[str, dict[int, float]]


class Measured(NamedTuple):
    healthy: Latencies
    without_a_region: Latencies


def region_of(member: int) -> int:
    return (member - 1) % len(PARTS) + 1


class Links:
    """Proxies that listen beside the members, and pass each connection on with the delay between its two regions."""

    def __init__(self, cluster: Cluster, members: Members, offset: int, real_offset: int) -> None:
        self.first_port, self.members, self.shift = cluster.port, members, real_offset - offset
        self.crossed_bytes = 0
        # By the ports of both ends.
        self.callers: dict[tuple[int, int], int | None] = {}
        self.loop = asyncio.new_event_loop()
        for member in cluster.first:
            host, port = cluster.address(member, offset).split(":")
            self.loop.run_until_complete(asyncio.start_server(self.connect, host, int(port)))
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def find_callers(self) -> None:
        owners = {}
        for member, process in list(self.members.items()):
            for descriptor in Path(f"/proc/{process.pid}/fd").glob("*"):
                with contextlib.suppress(OSError):
                    owners[os.readlink(descriptor)] = member
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
        sockets = {(row[1], row[2]): owners.get(f"socket:[{row[9]}]") for row in rows}
        self.callers = {(int(own[-4:], 16), int(far[-4:], 16)): member for (own, far), member in sockets.items()}

    def caller(self, ports: tuple[int, int]) -> int:
        """The member that has opened a connection. A search is slow, so it serves all that have arrived so far."""
        if ports not in self.callers:
            self.find_callers()
        if member := self.callers.pop(ports, None):
            return member
        raise ConnectionResetError

    async def connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, port = writer.get_extra_info("sockname")
        with contextlib.suppress(OSError), contextlib.closing(writer):
            far_reader, far_writer = await asyncio.open_connection(host, port + self.shift)
            with contextlib.closing(far_writer):
                source = region_of(self.caller((writer.get_extra_info("peername")[1], port)))
                target = region_of((port - self.first_port) // 10)
                delay = 0 if source == target else (PARTS[source] + PARTS[target]) / 2

                def count(size: int) -> None:
                    self.crossed_bytes += 0 if source == target else size

                await asyncio.gather(carry(reader, far_writer, delay, count), carry(far_reader, writer, delay, count))


class Client:
    """It is in the region of its server, keeps its connection, and never retries."""

    def __init__(self, address: str) -> None:
        self.connection = http.client.HTTPConnection(address, timeout=30)
        self.own_key = new_key()

    def send(
        self, method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None, wanted: int = 200
    ) -> bytes:
        self.connection.request(method, path, body, headers or {})
        answer = self.connection.getresponse()
        text = answer.read()
        if answer.status // 100 != wanted // 100:
            sys.exit(f"bench: {method} {path} has failed: {text!r}")
        return text

    def etcd(self, path: str, **request: object) -> Any:
        return json.loads(self.send("POST", f"/v3/{path}", json.dumps(request)))


def new_key() -> str:
    return random.randbytes(8).hex()


def etcd_key(key: str) -> str:
    return base64.b64encode(key.encode()).decode()


VALUE = "v" * 100
Rows = dict[str, Callable[[Client], object]]
QUORAL: Rows = {
    "put": lambda client: client.send("PUT", f"/v1/default/{new_key()}", VALUE),
    "get": lambda client: client.send("GET", "/v1/default/read"),
    "write of an own cas key": lambda client: client.send("PUT", f"/v1/cas/{client.own_key}", VALUE),
    "get of a cas key": lambda client: client.send("GET", "/v1/cas/read"),
    "transaction of two keys": lambda client: client.send(
        "POST", "/v1/cas:transact", json.dumps([{"key": new_key(), "value": VALUE} for _ in range(2)])
    ),
}
ETCD: Rows = {
    "put": lambda client: client.etcd("kv/put", key=etcd_key(new_key()), value=VALUE),
    "get": lambda client: client.etcd("kv/range", key=etcd_key("read")),
    "transaction of two keys": lambda client: client.etcd(
        "kv/txn", success=[{"request_put": {"key": etcd_key(new_key()), "value": VALUE}} for _ in range(2)]
    ),
}


def p90_ms(address: str, request: Callable[[Client], object]) -> float:
    client, times = Client(address), []
    # The first requests open the connection, and bring a key to its writer.
    for _ in range(3 + REQUESTS):
        began = time.monotonic()
        request(client)
        times.append(time.monotonic() - began)
    return 1000 * sorted(times[3:])[REQUESTS * 9 // 10 - 1]


def measure_rows(system: str, rows: Rows, cluster: Cluster, offset: int, regions: Sequence[int]) -> Latencies:
    limits = [min(PARTS[own] + PARTS[other] for other in regions if other != own) * 1000 for own in regions]
    print(f"{system}, regions {regions}: the nearest other one is {', '.join(f'{ms:.0f}' for ms in limits)} ms away")
    addresses = [cluster.address(region, offset) for region in regions]
    latencies = {}
    for title, request in rows.items():
        with ThreadPoolExecutor(len(regions)) as threads:
            times = list(threads.map(p90_ms, addresses, [request] * len(regions)))
        figures = ", ".join(f"{ms:.0f} ms ({ms / limit:.2f} trips)" for ms, limit in zip(times, limits))
        print(f"=> {system}, {title}, p90: {figures}")
        latencies[title] = dict(zip(regions, times))
    return latencies


def measure_latencies(system: str, rows: Rows, cluster: Cluster, offset: int, members: Members) -> Measured:
    healthy = measure_rows(system, rows, cluster, offset, list(PARTS))
    for member, process in members.items():
        if region_of(member) == LOST:
            process.kill()
    time.sleep(5)
    left = [region for region in PARTS if region != LOST]
    return Measured(healthy, measure_rows(f"{system} without a region", rows, cluster, offset, left))


@contextlib.contextmanager
def run_etcd(cluster: Cluster) -> Iterator[Members]:
    """Its leader is in the first region, which is nearest to the others."""
    members: Members = {}
    Links(cluster, members, ETCD_PROXY, ETCD_PEER)
    peers = ",".join(f"e{region}=http://{cluster.address(region, ETCD_PROXY)}" for region in PARTS)
    with contextlib.ExitStack() as undo:
        for region in PARTS:
            client, peer, proxy = (f"http://{cluster.address(region, at)}" for at in range(ETCD_CLIENT, ETCD_PROXY + 1))
            command = ["etcd", "--name", f"e{region}", "--initial-cluster", peers]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", proxy]
            # etcd advises a heartbeat of about a round trip, and ten of them for an election.
            command += ["--heartbeat-interval", "220", "--election-timeout", "2200"]
            log = undo.enter_context(open(cluster.folder / f"e{region}.log", "wb"))
            members[region] = undo.enter_context(subprocess.Popen(command, stderr=log, cwd=cluster.folder))
            undo.callback(members[region].kill)
        time.sleep(10)
        clients = [Client(cluster.address(region, ETCD_CLIENT)) for region in PARTS]
        states = [client.etcd("maintenance/status") for client in clients]
        ids = [state["header"]["member_id"] for state in states]
        clients[ids.index(states[0]["leader"])].etcd("maintenance/transfer-leadership", targetID=ids[0])
        clients[0].etcd("kv/put", key=etcd_key("read"), value=VALUE)
        yield members


def print_crossings(system: str, client: Client, links: Links) -> None:
    value = random.randbytes(LARGE_VALUE_BYTES // 2).hex()
    client.send("PUT", "/v1/cas/taken", value)
    rows: dict[str, Callable[[], object]] = {
        "put": lambda: client.send("PUT", f"/v1/default/{new_key()}", value),
        "write of a cas key": lambda: client.send("PUT", f"/v1/cas/{new_key()}", value),
        "failed condition": lambda: client.send("PUT", "/v1/cas/taken", value, {"If-None-Match": "*"}, wanted=412),
        "transaction": lambda: client.send(
            "POST", "/v1/cas:transact", json.dumps([{"key": new_key(), "value": text} for text in (value, "")])
        ),
    }
    for title, request in rows.items():
        time.sleep(2)
        before = links.crossed_bytes
        for _ in range(LARGE_REQUESTS):
            request()
        time.sleep(1)
        crossings = (links.crossed_bytes - before) / LARGE_REQUESTS / LARGE_VALUE_BYTES
        print(f"=> {system}, {title}: the value crosses between regions {crossings:.1f} times")


def warm_up(client: Client) -> None:
    """The first `cas` write between two nodes takes more round trips, because it fetches the ticket for quick votes."""
    for _ in range(REQUESTS):
        client.send("PUT", f"/v1/cas/{new_key()}", VALUE)


def measure_quoral(system: str, cluster: Cluster) -> Measured:
    cluster.zones, cluster.peer_offset = len(PARTS), PROXY
    cluster.variables["QUORAL_HTTP_API"] = "true"
    links = Links(cluster, cluster.nodes, PROXY, 1)
    pass_gossip(cluster, links.loop)
    cluster.start_all()
    output(cluster.command("health", "--all", "--wait", "60s"))
    cluster.create_cas_keyspace()
    # The nodes measure their distances meanwhile.
    time.sleep(5)
    with ThreadPoolExecutor(cluster.founders) as threads:
        list(threads.map(warm_up, (Client(cluster.address(node, 2)) for node in cluster.first)))
    client = Client(cluster.address(1, 2))
    for keyspace in ("default", "cas"):
        client.send("PUT", f"/v1/{keyspace}/read", VALUE)
    print_crossings(system, client, links)
    return measure_latencies(system, QUORAL, cluster, 2, cluster.nodes)


def measure_etcd(run: Run, slot: int) -> Measured:
    with run.cluster("now", 3, slot=slot) as unstarted, run_etcd(unstarted) as members:
        return measure_latencies("etcd", ETCD, unstarted, ETCD_CLIENT, members)


def measure(run: Run) -> None:
    if not shutil.which("etcd"):
        sys.exit("bench: there is no program 'etcd'. bench/peers installs it")
    # The proxies keep their ports, so each cluster needs others.
    slots = itertools.count(0, 4)
    for binary in run.each_binary():
        for nodes in (3, 9):
            with run.cluster(binary, nodes, slot=next(slots)) as cluster:
                measure_quoral(f"Quoral on {nodes} nodes", cluster)
    measure_etcd(run, next(slots))
