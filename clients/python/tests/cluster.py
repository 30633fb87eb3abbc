"""A cluster of real nodes for the tests. The environment variable QUORAL_BIN names the binary.

`quoral dev` makes the data directories and configuration files. Then each node is started as a process of its
own, so that a test can kill it, freeze it and start it again.
"""

from __future__ import annotations

import os
import pathlib
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from typing import Callable, Dict, List, Optional, Sequence

import quoral

#: Seconds.
READY_WITHIN = 60.0


def free_base(nodes: int) -> int:
    """Returns a base port for which all ports of the nodes are free.

    All of them are below the range that the system uses for outgoing connections, and above those of
    tests/process/cluster.rs, which runs at the same time.
    """
    slots: Sequence[int] = range(30_280, 32_700, 40)
    first = os.getpid() % len(slots)
    for base in [*slots[first:], *slots[:first]]:
        try:
            for node in range(nodes):
                for port in range(base + 10 * node, base + 10 * node + 3):
                    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                        with socket.socket(socket.AF_INET, kind) as probe:
                            probe.bind(("127.0.0.1", port))
            return base
        except OSError:
            continue
    raise AssertionError("no free ports")


def binary() -> str:
    """The path of the binary. Skips the test if there is none, or fails if QUORAL_REQUIRE_PYTHON is 1."""
    path = os.environ.get("QUORAL_BIN")
    if path:
        return path
    if os.environ.get("QUORAL_REQUIRE_PYTHON") == "1":
        raise AssertionError("QUORAL_BIN is not set")
    raise unittest.SkipTest("QUORAL_BIN is not set")


class Cluster:
    """Nodes are numbered from 0. A secure cluster has cluster.key, ca.pem and an administrator's token in `secrets`."""

    def __init__(self, nodes: int = 3, secure: bool = False, partitions: int = 256) -> None:
        self.binary = binary()
        self.base = free_base(nodes)
        self.endpoints = [f"127.0.0.1:{self.base + 10 * node}" for node in range(nodes)]
        self._folder = tempfile.TemporaryDirectory(prefix="quoral-python-")
        self.folder = pathlib.Path(self._folder.name) / "cluster"
        self.secrets = self.folder / "secrets"
        self._is_secure = secure
        self._nodes: Dict[int, subprocess.Popen[bytes]] = {}
        self._make_files(nodes, partitions)
        for node in range(nodes):
            self.start(node)
        self.await_alive()

    def _make_files(self, nodes: int, partitions: int) -> None:
        """Runs `quoral dev` until it is ready, and stops it again."""
        command = [self.binary, "dev", "--nodes", str(nodes), "--base-port", str(self.base), "--dir"]
        dev = subprocess.Popen(
            [*command, str(self.folder), "--partitions", str(partitions), *(["--secure"] if self._is_secure else [])],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        watchdog = threading.Timer(READY_WITHIN, dev.kill)
        watchdog.start()
        try:
            assert dev.stdout is not None
            output: List[bytes] = []
            for line in dev.stdout:
                output.append(line)
                if line.strip() == b"ready":
                    break
            else:
                raise AssertionError(f"`quoral dev` ended before it was ready: {b''.join(output).decode()}")
            dev.terminate()
            dev.communicate(timeout=READY_WITHIN)
        finally:
            watchdog.cancel()
            dev.kill()

    def start(self, node: int) -> None:
        with open(self.folder / f"n{node + 1}" / "test.log", "ab") as log:
            command = [self.binary, "serve", "--config", str(self.folder / f"n{node + 1}" / "quoral.toml")]
            self._nodes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, node: int) -> None:
        process = self._nodes.pop(node)
        process.kill()
        process.wait()

    def freeze(self, node: int) -> None:
        self._nodes[node].send_signal(signal.SIGSTOP)

    def thaw(self, node: int) -> None:
        self._nodes[node].send_signal(signal.SIGCONT)

    def await_alive(self) -> None:
        """Waits until each running node accepts a write that needs all replicas."""
        key_file = self.secrets / "cluster.key" if self._is_secure else None
        for node in self._nodes:
            with quoral.Client(self.endpoints[node], timeout=2, routing=False, key_file=key_file) as client:
                await_true(lambda: error_of(lambda: client.put("await alive", "", w="all")) is None)

    def stop(self) -> None:
        for process in self._nodes.values():
            # A frozen process would not react to the signal to terminate.
            process.send_signal(signal.SIGCONT)
            process.terminate()
        for process in self._nodes.values():
            try:
                process.wait(timeout=20)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self._folder.cleanup()


def error_of(call: Callable[[], object]) -> Optional[quoral.QuoralError]:
    """Makes the call. Returns the error that it raised, or None."""
    try:
        call()
    except quoral.QuoralError as error:
        return error
    return None


def await_true(condition: Callable[[], object], within: float = READY_WITHIN) -> None:
    """Waits until the condition is true. Fails after `within` seconds."""
    end = time.monotonic() + within
    while not condition():
        assert time.monotonic() < end, f"the condition was still false after {within} s"
        time.sleep(0.05)
