"""The event `redis`: Quoral's Redis ports beside gRPC, and beside a Redis that also syncs each write on two of three
servers."""

from __future__ import annotations

import contextlib
import csv
import functools
import json
import random
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from . import resp
from .cluster import Cluster, output
from .run import Run, in_turns

CONNECTIONS = 50
KEYSPACE = "cas"
WARMUP_SECONDS = 1
# A turn of redis-benchmark aims at so many times its length, so that it rarely ends too early and must be repeated.
TURN_MARGIN = 1.2


class Row(NamedTuple):
    command: str
    pipeline: int = 1
    is_hot: bool = False

    def __str__(self) -> str:
        return self.command + ", one key" * self.is_hot + f", pipeline of {self.pipeline}" * (self.pipeline > 1)


ROWS = [Row("GET"), Row("SET"), Row("INCR"), Row("INCR", is_hot=True), Row("GET", 16), Row("SET", 16)]
# A row has the ratios whose two sides it has. "script" is the client in resp.py.
RATIOS = [
    ("Quoral", "gRPC streams"),
    ("Quoral", "gRPC calls"),
    ("Quoral", "Redis"),
    ("Quoral by script", "Redis by script"),
    ("Quoral by script", "Quoral"),
]


@contextlib.contextmanager
def durable_redis(folder: Path, master: int) -> Iterator[None]:
    """Runs a master, and two replicas on the next ports."""
    with contextlib.ExitStack() as undo:
        servers = []
        for port in range(master, master + 3):
            own = folder / f"redis-{port}"
            own.mkdir()
            command = f"redis-server --bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always".split()
            command += ["--save", "", "--repl-diskless-sync-delay", "0", "--logfile", "log"]
            command += ["--replicaof", "127.0.0.1", str(master)] * (port != master)
            servers.append(undo.enter_context(subprocess.Popen(command, cwd=own)))
            undo.callback(servers[-1].kill)
        ask = ["redis-cli", "-p", str(master), "INFO", "replication"]
        deadline = time.monotonic() + 60
        while subprocess.run(ask, capture_output=True).stdout.count(b"state=online") < 2:
            if time.monotonic() > deadline or any(server.poll() is not None for server in servers):
                logs = "".join(log.read_text()[-600:] for log in folder.glob("redis-*/log"))
                sys.exit(f"bench: Redis has not started; the ends of its logs:\n{logs}")
            time.sleep(0.1)
        yield


@dataclass
class Load:
    """Each client has keys of its own. Methods that measure return requests a second."""

    cluster: Cluster
    master: int
    seconds: int
    value_bytes: int
    # Whether the script may have been slower than the servers in any turn.
    was_script_busy: bool = False

    @property
    def ports(self) -> list[int]:
        return [int(self.cluster.address(node, 3).split(":")[1]) for node in self.cluster.first]

    def fill(self) -> None:
        numbers = range(self.cluster.keys)
        # These are the keys of redis-benchmark, of `quoral bench`, and of bench/load.
        for pattern in (b"key:%012d", b"counter:%012d", b"bench-%08d", b"key-%08d"):
            is_counter = pattern in (b"counter:%012d", b"key-%08d")
            values = (b"0" if is_counter else random.randbytes(self.value_bytes) for _ in numbers)
            commands = [resp.encode(b"SET", pattern % number, value) for number, value in zip(numbers, values)]
            resp.write(self.ports, CONNECTIONS, iter(commands), 16, waits=False)
            if b":" in pattern:
                resp.write([self.master], CONNECTIONS, iter(commands), 16, waits=True)

    def benchmark(self, row: Row, ports: Sequence[int]) -> float:
        def send(requests: float) -> float:
            """Returns the requests a second until the last process has ended. An error reply makes that one fail."""
            options = ["-t", row.command, "-P", row.pipeline, "-d", self.value_bytes, "--csv"]
            options += ["-r", 1 if row.is_hot else self.cluster.keys]
            pipelines = max(round(requests / CONNECTIONS / row.pipeline), 1)
            with contextlib.ExitStack() as undo:
                processes = {}
                for at, port in enumerate(ports):
                    connections = len(range(at, CONNECTIONS, len(ports)))
                    count = connections * pipelines * row.pipeline
                    words = ["redis-benchmark", "-p", port, "-c", connections, "-n", count, *options]
                    process = subprocess.Popen(list(map(str, words)), stdout=subprocess.PIPE, text=True)
                    undo.callback(process.kill)
                    processes[process] = count
                rates = {each: float(next(csv.DictReader(output(each).splitlines()))["rps"]) for each in processes}
            return sum(processes.values()) / max(count / rates[each] for each, count in processes.items())

        # redis-benchmark sends a number of requests, so each run tells how many the next one needs.
        rate = send(send(1_000) * WARMUP_SECONDS)
        while True:
            requests = rate * self.seconds * TURN_MARGIN
            rate = send(requests)
            if requests / rate >= self.seconds:
                return rate

    def script(self, row: Row, ports: Sequence[int], waits: bool) -> float:
        numbers = random.choices(range(1 if row.is_hot else self.cluster.keys), k=2 * self.cluster.keys)
        if row.command == "SET":
            commands = [resp.encode(b"SET", b"key:%012d" % at, random.randbytes(self.value_bytes)) for at in numbers]
        else:
            commands = [resp.encode(b"INCR", b"counter:%012d" % at) for at in numbers]
        resp.write(ports, CONNECTIONS, resp.for_seconds(commands[::-1], WARMUP_SECONDS), row.pipeline, waits)
        began, used = time.monotonic(), time.process_time()
        count = resp.write(ports, CONNECTIONS, resp.for_seconds(commands, self.seconds), row.pipeline, waits)
        seconds = time.monotonic() - began
        if (share := (time.process_time() - used) / seconds) > 0.7:
            print(f"the script has used {share:.0%} of a core, so the next figure may be its own limit")
            self.was_script_busy = True
        return count / seconds

    def grpc(self, row: Row, *way: str) -> float:
        in_flight = CONNECTIONS * row.pipeline
        options = ["--seconds", self.seconds, "--warmup", WARMUP_SECONDS, "--value-bytes", self.value_bytes]
        if row.command == "INCR":
            options += ["--in-flight", in_flight, "--pattern", "busy" if row.is_hot else "random"]
            figures = json.loads(output(self.cluster.load("measure", "add", "quoral-cas", *options)))
        else:
            options += ["--workload", "put" if row.command == "SET" else "get", "--concurrency", in_flight, *way]
            options += ["--keyspace", KEYSPACE, "--keys", self.cluster.keys, "--keep", "--no-preload", "-o", "json"]
            # With the same seed each turn would find the keys of the last one in the caches.
            options += ["--seed", random.getrandbits(32)]
            figures = json.loads(output(self.cluster.command("bench", *options, stderr=subprocess.DEVNULL)))
        if figures["errors"]:
            sys.exit(f"bench: gRPC requests have failed: {figures['errors']}")
        return float(figures["per_second" if row.command == "INCR" else "ops_per_second"])

    def sides(self, row: Row) -> dict[str, Callable[[], float]]:
        sides = {"gRPC streams": lambda: self.grpc(row, "--stream"), "Quoral": lambda: self.benchmark(row, self.ports)}
        if row.pipeline == 1 and row.command != "INCR":
            sides["gRPC calls"] = lambda: self.grpc(row)
        if row.command == "GET":
            return sides | {"Redis": lambda: self.benchmark(row, [self.master])}
        return sides | {
            "Quoral by script": functools.partial(self.script, row, self.ports, waits=False),
            "Redis by script": functools.partial(self.script, row, [self.master], waits=True),
        }


def compare(load: Load, row: Row, rounds: int, only: Sequence[str] = ()) -> dict[str, list[float]]:
    """Returns the rates of each side's turns. `only` chooses some of the sides."""
    sides = load.sides(row)
    rates: dict[str, list[float]] = {name: [] for name in only or sides}
    for name in in_turns(list(rates), rounds):
        with load.cluster.paused() if name.startswith("Redis") else contextlib.nullcontext():
            rates[name].append(sides[name]())
        print(f"{row!s:22} {name:17} {rates[name][-1]:8.0f}/s")
    for name, values in rates.items():
        print(f"=> {row}, {name}, per second: {spread(values, 0)}")
    for own, other in RATIOS:
        if own in rates and other in rates:
            ratios = [a / b for a, b in zip(rates[own], rates[other])]
            print(f"=> {row}, {own} ÷ {other}: {spread(ratios, 2)}")
    return rates


def spread(values: Sequence[float], digits: int) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


@contextlib.contextmanager
def filled_servers(run: Run, binary: str) -> Iterator[Load]:
    with run.cluster(binary, 3) as cluster, durable_redis(cluster.folder, run.port + 40):
        cluster.redis_keyspace = KEYSPACE
        cluster.start_all()
        cluster.create_cas_keyspace()
        load = Load(cluster, run.port + 40, run.seconds or 2, run.value_bytes or 100)
        load.fill()
        cluster.settle(30)
        yield load


def measure(run: Run) -> None:
    if not all(map(shutil.which, ("redis-server", "redis-cli", "redis-benchmark"))):
        sys.exit("bench: this event needs Redis 7.2 or later on the PATH: run `source .ci/tools; need redis-server`")
    print(subprocess.check_output(["redis-server", "--version"], text=True), end="")
    for binary in run.each_binary():
        with filled_servers(run, binary) as load:
            for row in ROWS:
                compare(load, row, run.rounds or 3)
