"""Real nodes on this machine, and the load on them."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from .usage import Usage, proc_number, usage_of

# bench/events sets this variable in a network of its own. There each node runs in a group of its own, so that the
# firewall can tell their packets apart.
OWN_NETWORK = "QUORAL_EVENTS_OWN_NETWORK"
FIRST_GROUP = 60_000
# What bench/load prints.
Figures = dict[str, float]


def output(process: subprocess.Popen[str]) -> str:
    try:
        text = process.communicate()[0]
    finally:
        process.kill()
    if process.returncode != 0:
        sys.exit(f"bench: this command has failed: {process.args!r}\n{text}")
    return text


@dataclass(eq=False)
class Cluster:
    """The nodes have numbers from 1. Those above `founders` join later."""

    folder: Path
    quoral: str
    load_program: str
    port: int
    keys: int
    founders: int = 3
    # Nodes that will join, and already count when the cores are shared.
    joiners: int = 0
    # It is added to the number of a node to make its id. Sites must not share ids.
    id_offset: int = 0
    # The nodes take turns in so many zones.
    zones: int = 1
    is_secure: bool = False
    # A secure cluster has a user, who may only read and write the keyspace `default`.
    token: str | None = None
    # The keyspace that the nodes serve to Redis clients, on the port with the offset 3.
    redis_keyspace: str | None = None
    # Whether they serve DynamoDB clients, on the port with the offset 4.
    serves_dynamodb: bool = False
    # The offset of the port at which other nodes reach a node. It listens at 1, so any other offset needs a proxy.
    peer_offset: int = 1
    # Variables for the next start of a node. Those of the caller win.
    variables: dict[str, str] = field(default_factory=dict)
    # A command that executes the node under its own process id.
    launcher: Sequence[str] = ()
    nodes: dict[int, subprocess.Popen[bytes]] = field(default_factory=dict)

    @property
    def first(self) -> range:
        return range(1, self.founders + 1)

    @property
    def endpoints(self) -> list[str]:
        return ["--endpoints", ",".join(self.address(node, 0) for node in self.first)]

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self.nodes.values() if process.poll() is None]

    def address(self, node: int, offset: int) -> str:
        return f"127.0.0.1:{self.port + 10 * node + offset}"

    def data(self, node: int) -> Path:
        return self.folder / f"n{node}"

    def zone(self, node: int) -> str:
        return f"z{node % self.zones}"

    def start(self, node: int) -> None:
        members = ", ".join(
            f'{{ id = "{self.id_offset + k:016x}", name = "n{k}", zone = "{self.zone(k)}", '
            f'address = "{self.address(k, self.peer_offset)}" }}'
            for k in self.first
        )
        bootstrap = f"nodes = [{members}]" if node in self.first else f'join = ["{self.address(1, 1)}"]'
        security = '[security]\nkey_file = "cluster.key"' if self.is_secure else ""
        redis = f'[redis]\nlisten = "{self.address(node, 3)}"\ndatabases = ["{self.redis_keyspace}"]'
        dynamodb = f'[dynamodb]\nlisten = "{self.address(node, 4)}"' if self.serves_dynamodb else ""
        config = self.folder / f"n{node}.toml"
        config.write_text(f"""
            {security}
            {redis if self.redis_keyspace else ""}
            {dynamodb}
            [node]
            id = "{self.id_offset + node:016x}"
            name = "n{node}"
            zone = "{self.zone(node)}"
            data_dir = "n{node}"
            [listen]
            client = "{self.address(node, 0)}"
            peer = "{self.address(node, 1)}"
            advertise_peer = "{self.address(node, self.peer_offset)}"
            http = "{self.address(node, 2)}"
            [bootstrap]
            {bootstrap}
            """)
        variables = {**self.variables, **os.environ}
        if self.founders > 1:
            share = len(os.sched_getaffinity(0)) // (self.founders + self.joiners)
            variables.setdefault("QUORAL_RUNTIME_THREADS", str(min(max(share, 1), 64)))
        group = FIRST_GROUP + node if OWN_NETWORK in os.environ else None
        command = [*self.launcher, self.quoral, "serve", "--config", str(config)]
        with open(self.folder / f"n{node}.log", "ab") as log:
            self.nodes[node] = subprocess.Popen(command, stderr=log, group=group, env=variables)

    def start_all(self, only: Sequence[int] = ()) -> float:
        """Returns the seconds until all are ready."""
        began = time.monotonic()
        for node in only or self.first:
            self.start(node)
        for node in only or self.first:
            self.wait_until_ready(node)
        return time.monotonic() - began

    def wait_until_ready(self, node: int) -> None:
        self.http(node, "readyz")

    def signal_all(self, number: int) -> None:
        for process in self.nodes.values():
            process.send_signal(number)

    def stop_all(self, number: int = signal.SIGTERM) -> None:
        self.signal_all(number)
        self.signal_all(signal.SIGCONT)
        try:
            for process in self.nodes.values():
                process.wait(120)
        finally:
            for node in self.nodes:
                self.kill(node)

    def kill(self, node: int) -> None:
        self.nodes[node].kill()
        self.nodes[node].wait()

    @contextlib.contextmanager
    def turn(self) -> Iterator[None]:
        """Outside this block the nodes stand still, so that their merges take no time from another cluster."""
        self.signal_all(signal.SIGCONT)
        if len(self.nodes) > 1:
            # After a pause the nodes must find each other again.
            time.sleep(1)
        yield
        self.signal_all(signal.SIGSTOP)

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """The reverse of `turn`, for the turn of another system."""
        self.signal_all(signal.SIGSTOP)
        yield
        self.signal_all(signal.SIGCONT)
        time.sleep(1)

    def settle(self, seconds: int) -> None:
        """Waits at most this long for two seconds in which the nodes do next to nothing."""
        for _ in range(0, seconds, 2):
            before = self.usage()
            time.sleep(2)
            if self.usage().since(before).seconds < 0.1 * len(self.pids):
                return
        print(f"the background work has not ended after {seconds} s")

    def usage(self) -> Usage:
        return usage_of(self.pids)

    def most_memory(self) -> int:
        """The most resident memory that any node has had since its start, in MiB."""
        return max(proc_number(pid, "status", "VmHWM") for pid in self.pids) // 1024

    def memory(self, node: int) -> int:
        """The resident memory of a node, in KiB."""
        return proc_number(self.nodes[node].pid, "status", "VmRSS")

    def http(self, node: int, path: str, seconds: int = 300) -> str:
        """Returns a page of a node, as soon as it answers without an error."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self.nodes[node].poll() is None:
            try:
                with urllib.request.urlopen(f"http://{self.address(node, 2)}/{path}", timeout=5) as page:
                    return str(page.read(), "utf-8")
            except OSError:
                time.sleep(0.1)
        log = (self.folder / f"n{node}.log").read_text()[-2000:]
        sys.exit(f"bench: n{node} does not answer (exit code {self.nodes[node].poll()}); the end of its log:\n{log}")

    def command(self, *words: object, stderr: int | None = None) -> subprocess.Popen[str]:
        command = [self.quoral, *map(str, words), *self.endpoints]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, text=True)

    def create_cas_keyspace(self) -> None:
        """bench/load knows such a keyspace only by the name `cas`."""
        while json.loads(output(self.command("status", "-o", "json")))["upgrade"]:
            time.sleep(0.1)
        output(self.command("keyspace", "create", "cas", "--conflicts", "cas"))

    def load(self, *words: object, keys: int | None = None) -> subprocess.Popen[str]:
        command = [self.load_program, *map(str, words), *self.endpoints, "--keys", str(keys or self.keys)]
        return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)

    def measure(
        self,
        title: str,
        seconds: int,
        rate: int | None = None,
        event: Callable[[], None] | None = None,
        operation: str = "mixed",
        options: Sequence[object] = (),
        system: str = "quoral-default",
    ) -> Figures:
        """Sends load, and prints its figures. `event` is called after the first quarter of the time."""
        schedule = ["--rate", rate, "--in-flight", 256] if rate else []
        # An event may end a process, whose processor time is then unknown.
        pids = [] if event else ["--pids", ",".join(map(str, self.pids))]
        load = self.load("measure", operation, system, "--seconds", seconds, *schedule, *pids, *options)
        if event:
            time.sleep(1 + seconds / 4)
            event()
        figures: Figures = json.loads(output(load))
        latencies = "  ".join(f"{name} {figures[f'{name}_us'] / 1000:6.1f} ms" for name in ("p50", "p99", "max"))
        cpu = f"  CPU {figures['server_cpu_us']:.0f} µs" if pids else ""
        print(f"{title:26} {figures['per_second']:6}/s  {latencies}  {figures['errors']} failed{cpu}", flush=True)
        return figures
