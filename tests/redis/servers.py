"""Starts a real Redis, or a cluster of Quoral with its Redis front end, on free ports and in a temporary folder."""

from __future__ import annotations

import contextlib
import os
import pathlib
import random
import socket
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

#: Seconds.
READY_WITHIN = 90.0


@dataclass(frozen=True)
class Cluster:
    """A running `quoral dev`."""

    #: The Redis port of each node, on 127.0.0.1.
    ports: list[int]
    #: The gRPC address of the first node, for the verbs of the command line.
    endpoint: str
    folder: pathlib.Path


def free_ports(count: int) -> int:
    """The first of `count` free ports in a row, below those that the system takes for outgoing connections."""
    for _ in range(100):
        first = random.SystemRandom().randrange(10_000, 20_000, 10)
        with contextlib.suppress(OSError):
            for port in range(first, first + count):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(socket.AF_INET, kind) as probe:
                        probe.bind(("127.0.0.1", port))
            return first
    raise RuntimeError("there are no free ports")


@contextlib.contextmanager
def running(command: list[str], ready: bytes) -> Iterator[None]:
    """Runs a program, and enters the block when a line of its output ends with `ready`."""
    # These variables would change the configuration of the nodes.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORAL_")}
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, env=environment)
    watchdog = threading.Timer(READY_WITHIN, process.terminate)
    watchdog.start()
    try:
        assert process.stdout is not None
        output = b""
        for line in process.stdout:
            output += line
            if line.rstrip().endswith(ready):
                break
        else:
            raise RuntimeError(f"{command} ended before it was ready: {output.decode(errors='replace')}")
        watchdog.cancel()
        # A full pipe would block the program.
        threading.Thread(target=process.stdout.read, daemon=True).start()
        yield
    finally:
        watchdog.cancel()
        process.terminate()
        try:
            process.wait(READY_WITHIN)
        finally:
            process.kill()


@contextlib.contextmanager
def redis(*options: str) -> Iterator[int]:
    """Runs the `redis-server` of the PATH with further options, and yields its port."""
    port = free_ports(1)
    with tempfile.TemporaryDirectory(prefix="redis-") as folder:
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", folder, "--save", ""]
        with running([*command, *options], b"Ready to accept connections tcp"):
            yield port


@contextlib.contextmanager
def quoral(program: str, *options: str, nodes: int = 3, variables: Sequence[str] = ()) -> Iterator[Cluster]:
    """Runs `quoral dev --redis` with further options, such as `--secure`, and with variables as `NAME=VALUE`."""
    # Each node takes ten ports, and the Redis ports follow these.
    base = free_ports(11 * nodes)
    first = base + 10 * nodes
    with tempfile.TemporaryDirectory(prefix="quoral-redis-") as folder:
        command = ["env", *variables, program, "dev", "--nodes", str(nodes), "--base-port", str(base), "--dir", folder]
        with running([*command, "--redis", "--redis-port", str(first), *options], b"ready"):
            yield Cluster(list(range(first, first + nodes)), f"127.0.0.1:{base}", pathlib.Path(folder))
