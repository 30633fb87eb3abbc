"""Tests a value that is on its way for longer than the client waits for a dead node."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
import unittest

import quoral
from cluster import Cluster

BYTES_PER_SECOND = 100_000


def carry(source, sink):
    with contextlib.suppress(OSError):
        while packet := source.recv(2_000):
            sink.sendall(packet)
            time.sleep(len(packet) / BYTES_PER_SECOND)


class SlowNetworkTest(unittest.TestCase):
    def slow_way_to(self, endpoint):
        """Returns an address at which one connection reaches the node slowly."""
        host, port = endpoint.rsplit(":", 1)
        listener = socket.create_server(("127.0.0.1", 0))

        def serve():
            with listener:
                near = listener.accept()[0]
            with near, socket.create_connection((host, int(port))) as far:
                threading.Thread(target=carry, args=(far, near), daemon=True).start()
                carry(near, far)

        threading.Thread(target=serve, daemon=True).start()
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def test_a_large_value_is_put_and_read_on_one_connection(self):
        cluster = Cluster(nodes=1)
        self.addCleanup(cluster.stop)
        value = os.urandom(400_000)
        with quoral.Client(self.slow_way_to(cluster.endpoints[0]), timeout=60, routing=False) as client:
            client.put("photo", value)
            self.assertEqual(client.get("photo").value, value)


if __name__ == "__main__":
    unittest.main()
