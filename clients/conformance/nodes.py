"""A cluster of real processes, and proxies in front of it that lose answers, are slow, and note requests.

`servers` is the module in tests/redis.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import servers

#: Seconds after which something that must happen counts as failed.
PATIENCE = 120
#: The types DATA and HEADERS. An answer on a stream that is open already has no headers.
ANSWER_FRAMES = (0, 1)
#: The proxies note which nodes get the requests that have such a key.
TRACED = re.compile(rb"traced-\d{4}")
#: Bytes that a slow link passes on at a time.
PACKET = 4096


class Cluster:
    """`quoral dev` writes the configurations. The nodes are children of this process, so that it can restart them."""

    def __init__(self, program: str, folder: Path, size: int, secure: bool = False) -> None:
        self.program = program
        #: What a client of this cluster needs.
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("QUORAL_")}
        #: The variables with which each node starts.
        self.node_envs = [dict(self.env) for _ in range(size)]
        self._killing = threading.Lock()
        dev = servers.Cluster(program, folder / "nodes", size)
        with dev.running("--partitions", "16", *(["--secure"] if secure else [])):
            pass
        self.folder = dev.folder
        self.ports = dev.grpc_ports
        self.endpoints = [f"127.0.0.1:{port}" for port in self.ports]
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        if secure:
            self.env["QUORAL_CA_FILE"] = str(self.folder / "secrets/ca.pem")
            self.env["QUORAL_TOKEN"] = (self.folder / "secrets/token").read_text().strip()

    def cli(self, line: str, given: str = "") -> subprocess.CompletedProcess[str]:
        env = {**self.env, "QUORAL_ENDPOINTS": ",".join(self.endpoints)}
        words = [self.program, *shlex.split(line)]
        return subprocess.run(words, input=given, capture_output=True, text=True, env=env, timeout=PATIENCE)

    def kill(self, node: int) -> None:
        with self._killing:
            self.nodes[node].kill()
            self.nodes[node].wait()

    def http(self, node: int, path: str, body: str | None = None) -> str:
        """Sends a POST if there is a body, and otherwise a GET."""
        ca_file = self.env.get("QUORAL_CA_FILE")
        url = f"{'https' if ca_file else 'http'}://127.0.0.1:{self.ports[node] + 2}{path}"
        login = {"Authorization": f"Bearer {self.env['QUORAL_TOKEN']}"} if ca_file else {}
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca_file))
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        request = urllib.request.Request(url, None if body is None else body.encode(), login)
        with direct.open(request, timeout=PATIENCE) as page:
            return str(page.read().decode())

    def gets(self, node: int) -> int:
        """How many gets of clients the node has coordinated."""
        metrics = self.http(node, "/metrics")
        return sum(map(int, re.findall(r'^quoral_requests_total\{verb="Get".* (\d+)$', metrics, re.MULTILINE)))

    def heal(self) -> None:
        """Returns when all nodes run, and each reaches all others."""
        for node in range(len(self.ports)):
            # A client that hedges can be done while a proxy still waits for the end of its node.
            with self._killing:
                is_running = node in self.nodes and self.nodes[node].poll() is None
            if is_running:
                self.nodes[node].send_signal(signal.SIGCONT)
                continue
            home = self.folder / f"n{node + 1}"
            with (home / "log").open("ab") as log:
                serve = [self.program, "serve", "--config", str(home / "quoral.toml")]
                self.nodes[node] = subprocess.Popen(serve, stdout=log, stderr=log, env=self.node_envs[node])
        deadline = time.monotonic() + PATIENCE
        for endpoint in self.endpoints:
            while (put := self.cli(f"put ready yes --w all --endpoints {endpoint}")).returncode:
                assert time.monotonic() < deadline, put.stderr
                time.sleep(0.02)

    def close(self) -> None:
        for node in self.nodes:
            self.kill(node)


class Clusters(contextlib.ExitStack):
    """Starts each cluster when it is first needed."""

    program = ""

    def __init__(self) -> None:
        super().__init__()
        self._started: dict[str, Cluster] = {}

    def get(self, name: str) -> Cluster:
        if name not in self._started:
            folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
            self._started[name] = Cluster(self.program, folder, 1 if name == "other" else 3, name == "secure")
            self.callback(self._started[name].close)
        self._started[name].heal()
        return self._started[name]

    def only(self, name: str) -> Cluster:
        """Also kills the nodes of the other clusters. The idle nodes of five suites would use much of a core."""
        for other in self._started.keys() - {name}:
            self._started[other].close()
        return self.get(name)


CLUSTERS = Clusters()


@dataclass
class Loss:
    """Loses an answer that contains `text`, or whose request does. `then` is `cut`, `kill` or `freeze`."""

    text: str
    then: str
    times: int = 1
    has_happened: bool = False

    def __post_init__(self) -> None:
        #: With `kill`, how many of the nodes that must die still run.
        self.survivors = self.times


class Proxies:
    """One port for each node. They understand the frames of HTTP/2, so they can't serve a cluster with TLS."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.loss: Loss | None = None
        #: Each action runs once, before any request that contains its text is passed on.
        self.before: dict[bytes, Callable[[], object]] = {}
        self._acting = threading.Lock()
        #: The speed of each connection in each direction. None means no limit.
        self.bytes_per_second: int | None = None
        #: For each traced key, the nodes to which a request with it was sent, in that order.
        self.arrivals: dict[str, list[int]] = {}
        self.endpoints: list[str] = []
        self._targets = list(cluster.ports)
        self._open: dict[socket.socket, int] = {}
        self._frozen: list[socket.socket] = []
        for node in range(len(cluster.ports)):
            listener = socket.create_server(("127.0.0.1", 0))
            self.endpoints.append(f"127.0.0.1:{listener.getsockname()[1]}")
            threading.Thread(target=self._accept, args=(listener, node), daemon=True).start()

    def redirect(self, node: int, port: int) -> None:
        """Lets the address of a node lead to another port, and cuts its connections."""
        self._targets[node] = port
        for client in [client for client, its_node in self._open.copy().items() if its_node == node]:
            _cut(client)

    def heal(self) -> None:
        """Ends the connections whose node was frozen. They have lost a frame, so they would stay silent for ever."""
        while self._frozen:
            _cut(self._frozen.pop())

    def _accept(self, listener: socket.socket, node: int) -> None:
        while True:
            threading.Thread(target=self._serve, args=(listener.accept()[0], node), daemon=True).start()

    def _serve(self, client: socket.socket, node: int) -> None:
        self._open[client] = node
        with client, contextlib.suppress(OSError):
            with socket.create_connection(("127.0.0.1", self._targets[node])) as server:
                for end in client, server:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                was_asked = threading.Event()
                ends = (client, server, node, was_asked)
                requests = threading.Thread(target=self._pass_requests, args=ends, daemon=True)
                requests.start()
                with contextlib.suppress(OSError):
                    loss = self._pass_answers(server, client, was_asked)
                    if loss and loss.then == "kill":
                        self.cluster.kill(node)
                        loss.survivors -= 1
                    elif loss and loss.then == "freeze":
                        self._frozen.append(client)
                        self.cluster.nodes[node].send_signal(signal.SIGSTOP)
                        requests.join()
                _cut(client)
                requests.join()
        del self._open[client]

    def _pass_requests(
        self, client: socket.socket, server: socket.socket, node: int, was_asked: threading.Event
    ) -> None:
        with contextlib.suppress(OSError):
            while chunk := client.recv(1 << 16):
                for key in TRACED.findall(chunk):
                    self.arrivals.setdefault(key.decode(), []).append(node)
                if (loss := self.loss) and loss.survivors > 0 and loss.text.encode() in chunk:
                    was_asked.set()
                with self._acting:
                    for text in [text for text in self.before if text in chunk]:
                        self.before.pop(text)()
                self._send(server, chunk)
        _cut(server)

    def _pass_answers(self, server: socket.socket, client: socket.socket, was_asked: threading.Event) -> Loss | None:
        """Returns at the frame that is lost, or when the connection ends."""
        with server.makefile("rb") as frames:
            while len(head := frames.read(9)) == 9:
                frame = head + frames.read(int.from_bytes(head[:3], "big"))
                if (loss := self.loss) and loss.times > 0:
                    if loss.text.encode() in frame or (was_asked.is_set() and head[3] in ANSWER_FRAMES):
                        loss.times -= 1
                        loss.has_happened = True
                        return loss
                elif was_asked.is_set() and loss and loss.then == "kill":
                    # A hedge was sent before the nodes were dead. It must not succeed with their help.
                    return None
                elif was_asked.is_set():
                    was_asked.clear()
                self._send(client, frame)
        return None

    def _send(self, sink: socket.socket, data: bytes) -> None:
        if (speed := self.bytes_per_second) is None:
            sink.sendall(data)
            return
        # Times count from the beginning, so that the late wake-ups of a busy machine don't add up.
        began = time.monotonic()
        for start in range(0, len(data), PACKET):
            end = min(start + PACKET, len(data))
            time.sleep(max(0.0, began + end / speed - time.monotonic()))
            sink.sendall(data[start:end])


def _cut(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
