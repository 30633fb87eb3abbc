"""Starts a cluster of Quoral, or a real Redis, on ports of its own.

The tests in tests/dynamodb and clients/conformance start their clusters with this module too.
"""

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

#: Seconds.
READY_WITHIN = 90.0
#: Ports are reserved in blocks of this size.
BLOCK = 100
#: The first port of each block. They lie below the ports that the system takes for outgoing connections.
BLOCKS = range(10_000, 30_000, BLOCK)

_reservations: list[socket.socket] = []


def free_ports(count: int) -> int:
    """Reserves `count` free ports in a row until this process ends, and returns the first.

    The ports of a node seem free before it starts and after it was killed. So this process keeps the last port of the
    block bound, which tells other processes that the block is taken.
    """
    assert count < BLOCK, f"a block has no room for {count} ports"
    for first in random.SystemRandom().sample(BLOCKS, len(BLOCKS)):
        with contextlib.suppress(OSError), contextlib.ExitStack() as undo:
            reservation = undo.enter_context(socket.socket())
            reservation.bind(("127.0.0.1", first + BLOCK - 1))
            for port in range(first, first + count):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(socket.AF_INET, kind) as probe:
                        probe.bind(("127.0.0.1", port))
            undo.pop_all()
            _reservations.append(reservation)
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


class Cluster:
    """The folder and the ports of a `quoral dev`. Its nodes are numbered from 0 here."""

    def __init__(self, program: str, folder: pathlib.Path, nodes: int = 3, front_end: str | None = None) -> None:
        """`front_end` is `redis` or `dynamodb`, if the nodes serve one of these."""
        self.program = program
        self.folder = folder
        # Each node takes ten ports, and those of the front end follow these.
        self.base_port = free_ports(11 * nodes)
        self.grpc_ports = [self.base_port + 10 * node for node in range(nodes)]
        #: The port of the front end of each node, on 127.0.0.1.
        self.ports = [self.base_port + 10 * nodes + node for node in range(nodes)]
        #: The gRPC address of the first node, for the verbs of the command line.
        self.endpoint = f"127.0.0.1:{self.base_port}"
        self._options = ["--nodes", str(nodes), "--base-port", str(self.base_port), "--dir", str(folder)]
        if front_end:
            self._options += [f"--{front_end}", f"--{front_end}-port", str(self.ports[0])]

    def dev_command(self, *options: str) -> list[str]:
        return [self.program, "dev", *self._options, *options]

    def running(self, *options: str, variables: Sequence[str] = ()) -> contextlib.AbstractContextManager[None]:
        """Runs the nodes with further options, such as `--secure`, and with variables as `NAME=VALUE`."""
        return running(["env", *variables, *self.dev_command(*options)], b"ready")


@contextlib.contextmanager
def quoral(program: str, *options: str, nodes: int = 3, variables: Sequence[str] = ()) -> Iterator[Cluster]:
    """Runs `quoral dev --redis` in a temporary folder."""
    with tempfile.TemporaryDirectory(prefix="quoral-redis-") as folder:
        cluster = Cluster(program, pathlib.Path(folder), nodes, "redis")
        with cluster.running(*options, variables=variables):
            yield cluster
