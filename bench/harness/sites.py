"""The event `sites`: what a mirror costs its site, and how soon the other site has a write."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import statistics
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from .cluster import Cluster, output
from .run import Run, in_turns
from .usage import proc_number

ROUND_TRIP_SECONDS = 0.08
# Puts a second while latencies and delays are measured.
RATE = 500
# The puts whose delay is measured in one round.
PROBES = 10
# The offset of the port at which the proxy stands for a node.
PROXY = 3


async def carry(
    source: asyncio.StreamReader,
    target: asyncio.StreamWriter,
    delay: float,
    count_bytes: Callable[[int], None] = lambda _: None,
) -> None:
    """One direction of a connection. Reading goes on during the delay, so the throughput is not limited."""
    on_the_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(1024)

    async def deliver() -> None:
        with contextlib.closing(target):
            while True:
                due, data = await on_the_way.get()
                await asyncio.sleep(due - time.monotonic())
                if not data:
                    return
                target.write(data)
                await target.drain()

    async def receive() -> None:
        data = b"start"
        while data:
            data = await source.read(1 << 16)
            count_bytes(len(data))
            await on_the_way.put((time.monotonic() + delay, data))

    await asyncio.gather(deliver(), receive())


def start_proxy(cluster: Cluster, offset: int, real_offset: int, round_trip: float) -> asyncio.AbstractEventLoop:
    """Listens beside each node, and passes connections on to one of its ports. `round_trip` is in seconds."""

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, port = writer.get_extra_info("sockname")
        with contextlib.suppress(OSError), contextlib.closing(writer):
            far_reader, far_writer = await asyncio.open_connection(host, port - offset + real_offset)
            with contextlib.closing(far_writer):
                delay = round_trip / 2
                await asyncio.gather(carry(reader, far_writer, delay), carry(far_reader, writer, delay))

    loop = asyncio.new_event_loop()
    for node in cluster.first:
        host, port = cluster.address(node, offset).split(":")
        loop.run_until_complete(asyncio.start_server(connect, host, int(port)))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


@contextlib.contextmanager
def on_cores(cores: Sequence[int]) -> Iterator[None]:
    """Processes and threads that begin in this block keep to these cores."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores)
    yield
    os.sched_setaffinity(0, before)


def ask(cluster: Cluster, *words: object) -> Any:
    return json.loads(output(cluster.command(*words, "-o", "json")))


@dataclass
class Sites:
    near: Cluster
    far: Cluster
    far_cores: Sequence[int]
    mirror_mib: int = 0

    def lag(self) -> float:
        """In seconds."""
        return float(ask(self.near, "site", "list")["sites"][0]["lag_ms"]) / 1000

    def catch_up(self, mirror: subprocess.Popen[str]) -> None:
        began = time.monotonic()
        while time.monotonic() - began < self.lag():
            if mirror.poll() is not None or time.monotonic() > began + 300:
                sys.exit(f"bench: the mirror does not catch up:\n{(self.near.folder / 'mirror.log').read_text()}")
            time.sleep(0.2)

    @contextlib.contextmanager
    def mirrored(self) -> Iterator[None]:
        """A mirror runs during this block. It has caught up before the block, and after it."""
        folder = self.near.folder
        with open(folder / "mirror.log", "a") as log, on_cores(self.far_cores):
            mirror = self.near.command(
                "mirror", "far", "--no-discovery", "--state", folder / "mirror.json", stderr=log.fileno()
            )
        try:
            self.catch_up(mirror)
            yield
            self.catch_up(mirror)
            self.mirror_mib = max(self.mirror_mib, proc_number(mirror.pid, "status", "VmHWM") // 1024)
        finally:
            mirror.kill()
            mirror.communicate()

    @contextlib.contextmanager
    def putting(self, seconds: int, rate: int | None) -> Iterator[subprocess.Popen[str]]:
        words = ["bench", "--keyspace", "default", "--workload", "put", "--stream", "--keep", "-o", "json"]
        schedule = ["--rate", rate, "--concurrency", 256] if rate else []
        with self.near.command(*words, "--keys", self.near.keys, "--seconds", seconds, *schedule) as load:
            try:
                yield load
            finally:
                load.kill()

    def put(self, title: str, seconds: int, rate: int | None) -> Any:
        with self.putting(seconds, rate) as load:
            return report(title, load)

    def delay(self, key: str) -> float:
        """The milliseconds from the acknowledgement of a put until a get at the other site finds it."""
        near, far = (f"http://{site.address(1, 2)}/v1/default/{key}" for site in (self.near, self.far))
        # The random pause keeps the puts out of step with the rounds of the feed.
        time.sleep(random.uniform(0, 0.1))
        urllib.request.urlopen(urllib.request.Request(near, b"v", method="PUT"), timeout=10).close()
        began = time.monotonic()
        while time.monotonic() < began + 60:
            with contextlib.suppress(urllib.error.HTTPError), urllib.request.urlopen(far, timeout=10):
                return (time.monotonic() - began) * 1000
            time.sleep(0.01)
        sys.exit(f"bench: the other site has not got {key}")


def report(title: str, load: subprocess.Popen[str]) -> Any:
    figures = json.loads(output(load))
    latencies = "  ".join(f"{name} {figures['latency_us']['put'][name] / 1000:6.1f} ms" for name in ("p50", "p99"))
    missed = f"failed {figures['errors'] or 0}, unsent {figures['unsent'] or 0}"
    print(f"{title:26} {figures['ops_per_second']:6.0f}/s  {latencies}  {missed}")
    return figures


def latency(sites: Sites, rounds: int, seconds: int) -> None:
    turns: dict[str, list[Any]] = {"with a mirror": [], "without": []}
    delays: list[float] = []
    for name in in_turns(list(turns), rounds):
        if name == "without":
            turns[name].append(sites.put(name, seconds, RATE))
            continue
        with sites.mirrored():
            turns[name].append(sites.put(name, seconds, RATE))
            with sites.putting(600, RATE):
                delays += [sites.delay(f"probe-{len(delays) + number}") for number in range(PROBES)]
    for share in ("p50", "p99"):
        own, other = ([figures["latency_us"]["put"][share] / 1000 for figures in side] for side in turns.values())
        ratios = [first / second for first, second in zip(own, other)]
        print(
            f"=> {share} of {RATE} puts a second: with a mirror {statistics.median(own):.2f} ms, "
            f"without {statistics.median(other):.2f} ms; "
            f"ratio {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        )
    print(f"=> delay of {len(delays)} puts: median {statistics.median(delays):.0f} ms, at most {max(delays):.0f} ms")


def keeping_up(sites: Sites, seconds: int) -> None:
    full = sites.put("full load, no mirror", 2 * seconds, None)["ops_per_second"]
    lags: list[float] = []
    with sites.mirrored(), sites.putting(9 * seconds, max(round(full / 2), 1)) as load:
        while len(lags) < 3 or load.poll() is None:
            time.sleep(1)
            lags.append(sites.lag())
        reached = report("half of it, with a mirror", load)["ops_per_second"]
    thirds = [max(lags[part * len(lags) // 3 : (part + 1) * len(lags) // 3]) for part in range(3)]
    most = ", ".join(f"{lag:.1f} s" for lag in thirds)
    print(f"=> at {reached:.0f} of {full:.0f} puts a second, the greatest lag in each third of the time: {most}")


def measure(run: Run) -> None:
    cores = sorted(os.sched_getaffinity(0))
    near_cores, far_cores = cores[: len(cores) // 2] or cores, cores[len(cores) // 2 :]
    with run.cluster("now", 3) as near, run.cluster("now", 3, slot=1) as far, on_cores(near_cores):
        far.id_offset = 0x100
        for cluster, own_cores in ((near, near_cores), (far, far_cores)):
            cluster.variables["QUORAL_HTTP_API"] = "true"
            with on_cores(own_cores):
                cluster.start_all()
            while ask(cluster, "status")["upgrade"]:
                time.sleep(0.1)
        with on_cores(far_cores):
            start_proxy(far, PROXY, 0, ROUND_TRIP_SECONDS)
        proxies = ",".join(far.address(node, PROXY) for node in far.first)
        ask(near, "site", "add", "far", "--at", proxies, "--no-discovery")
        sites = Sites(near, far, far_cores)
        latency(sites, run.rounds or 4, run.seconds or 5)
        keeping_up(sites, run.seconds or 5)
        with sites.mirrored():
            print(f"=> the sites are equal: {ask(near, 'site', 'compare', 'far')['keys']} keys")
        print(f"=> most memory of the mirror: {sites.mirror_mib} MiB")
