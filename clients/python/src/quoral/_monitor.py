"""Looks names up and probes nodes in the background, for both clients. `_upkeep.py` makes the decisions.

The asyncio client uses these threads too, because a lookup blocks. They begin when there is work, and end when the
client is closed or has not needed them for a while. So a client that nobody closes leaves nothing behind.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import socket
import threading
import time
from typing import Any

import grpc

from . import _channel as channels
from . import _wire as wire
from ._core import Core
from ._credentials import Credentials
from ._decide import FailedAttempt
from ._directory import host_and_port
from ._forks import GUARD
from ._log import log
from .errors import Applied

#: Seconds that a probe may take, with its connection.
PROBE_TIMEOUT = 2.0
#: The thread ends after this many seconds in which no request has woken it.
IDLE = 30.0


class Monitor:
    """Serves one `Core`, which wakes it."""

    def __init__(self, core: Core, credentials: Credentials) -> None:
        self._core = core
        self._credentials = credentials
        self._options = channels.options()
        self._has_news = threading.Event()
        self._is_closed = False
        #: It is set and cleared under the lock of the core.
        self._is_running = False
        self._woken_at = 0.0
        #: The endpoints that were last reported as down.
        self._reported: set[int] = set()
        #: Endpoints whose next probe needs a new channel. gRPC would wait before it connects again on the old one.
        self._unconnected: set[int] = set()
        core.wake = self._wake

    def close(self) -> None:
        self._is_closed = True
        self._has_news.set()

    def _wake(self) -> None:
        with self._core.lock:
            self._woken_at = time.monotonic()
            must_start = not self._is_running and not self._is_closed
            self._is_running = True
        self._has_news.set()
        if must_start:
            try:
                threading.Thread(target=self._run, name="quoral-monitor", daemon=True).start()
            except RuntimeError:
                # The system has no more threads. A later request tries again.
                self._is_running = False

    def _run(self) -> None:
        core = self._core
        opened: dict[int, grpc.Channel] = {}
        while not self._is_closed:
            self._has_news.clear()
            with core.lock:
                now = time.monotonic()
                if now >= self._woken_at + IDLE:
                    self._is_running = False
                    break
                work = core.upkeep.work(now)
                wait = min(core.upkeep.due_at, self._woken_at + IDLE) - now
                current, down = core.directory.endpoints(), core.down()
            self._report(current, down)
            for endpoint in [one for one in opened if one not in current or one in self._unconnected]:
                self._unconnected.discard(endpoint)
                opened.pop(endpoint).close()
            for name in work.lookups:
                self._in_thread(functools.partial(self._look_up, name))
            for endpoint in work.probes:
                if endpoint not in opened:
                    opened[endpoint] = self._open(endpoint)
                self._in_thread(functools.partial(self._probe, endpoint, opened[endpoint]))
            self._has_news.wait(wait)
        for channel in opened.values():
            channel.close()

    def _in_thread(self, job: functools.partial[None]) -> None:
        try:
            threading.Thread(target=job, name="quoral-monitor-job", daemon=True).start()
        except RuntimeError:
            job()

    def _report(self, current: set[int], down: set[int]) -> None:
        for endpoint in sorted(down - self._reported):
            log(logging.WARNING, "node %s is down or silent", self._core.names[endpoint])
        for endpoint in sorted((self._reported - down) & current):
            log(logging.INFO, "node %s answers again", self._core.names[endpoint])
        self._reported = down

    def _look_up(self, name: str) -> None:
        addresses = []
        if split := host_and_port(name):
            with contextlib.suppress(OSError, UnicodeError):
                for family, *_, (host, port, *_) in socket.getaddrinfo(*split, type=socket.SOCK_STREAM):
                    addresses.append(f"[{host!s}]:{port!s}" if family == socket.AF_INET6 else f"{host!s}:{port!s}")
        with self._core.lock:
            self._core.upkeep.found(name, list(dict.fromkeys(addresses)), time.monotonic())
        self._has_news.set()

    def _open(self, endpoint: int) -> grpc.Channel:
        address, options = channels.target(self._core.directory, endpoint, self._options)
        tls = self._credentials.for_channel()
        return grpc.insecure_channel(address, options) if tls is None else grpc.secure_channel(address, tls, options)

    def _probe(self, endpoint: int, channel: grpc.Channel) -> None:
        began = time.monotonic()
        answer = self._identify(channel)
        took = time.monotonic() - began
        is_interrupted = isinstance(answer, FailedAttempt) and answer.code == "CANCELLED"
        if is_interrupted or (isinstance(answer, FailedAttempt) and not answer.sent):
            self._unconnected.add(endpoint)
        if is_interrupted:
            # This process has closed the channel, which says nothing about the node.
            with self._core.lock:
                self._core.upkeep.forget_probe(endpoint)
        else:
            self._core.probed(endpoint, answer, took)
        self._has_news.set()

    def _identify(self, channel: grpc.Channel) -> Any:
        """Returns the answer, or a `FailedAttempt`."""
        metadata = self._core.metadata() + self._credentials.metadata
        try:
            with GUARD.calling(channel):
                identify = channels.stub(channel, wire.IDENTIFY)
                return identify(wire.IDENTIFY.request(), timeout=PROBE_TIMEOUT, metadata=metadata)
        except grpc.RpcError as error:
            return channels.failed_attempt(error, self._credentials)
        except ValueError:
            return FailedAttempt("CANCELLED", "the channel is closed", Applied.NO)
