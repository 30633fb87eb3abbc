"""Tests both clients with a cluster of three real nodes, which are killed, freeze, or lose answers."""

from __future__ import annotations

import asyncio
import socket
import threading
import time
import unittest
import urllib.request
import uuid
from typing import Any, Awaitable, Callable, List, Optional, Union

import grpc

import quoral
from cluster import Cluster, await_true, error_of
from quoral import Applied, Delete, Get, Got, Overloaded, Put, Written, aio
from quoral import _route as route
from quoral.v1 import cluster_pb2, cluster_pb2_grpc

cluster: Cluster


def setUpModule() -> None:
    global cluster
    cluster = Cluster()


def tearDownModule() -> None:
    cluster.stop()


def unique(prefix: str) -> str:
    """A name for a key or keyspace that no other test uses."""
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


def forwarded() -> int:
    """How many requests the nodes have forwarded to other nodes, by their metrics."""
    total = 0
    for endpoint in cluster.endpoints:
        host, port = endpoint.split(":")
        with urllib.request.urlopen(f"http://{host}:{int(port) + 2}/metrics") as page:
            for line in page.read().decode().splitlines():
                if line.startswith("quoral_requests_forwarded"):
                    total += int(float(line.split()[-1]))
    return total


class LossyProxy:
    """A proxy in front of a node. After `lose` is set, it forwards the next request but not the answer, and
    closes the connection."""

    def __init__(self, target: str) -> None:
        host, port = target.split(":")
        self._target = (host, int(port))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.lose = threading.Event()
        self.lost = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            node = socket.create_connection(self._target)
            threading.Thread(target=self._pass, args=(client, node, False), daemon=True).start()
            threading.Thread(target=self._pass, args=(node, client, True), daemon=True).start()

    def _pass(self, source: socket.socket, sink: socket.socket, answers: bool) -> None:
        try:
            while data := source.recv(65_536):
                if answers and self.lose.is_set():
                    # Give the node time to apply the write, so that only the answer is lost.
                    time.sleep(0.3)
                    self.lost += 1
                    self.lose.clear()
                    break
                sink.sendall(data)
        except OSError:
            pass
        for end in (source, sink):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
        source.close()

    def close(self) -> None:
        self._listener.close()


class ForgetfulProxy:
    """A proxy in front of a node, like a load balancer. After `forget` it silently drops all data of the
    connections that existed, and does not close them."""

    def __init__(self, target: str) -> None:
        host, port = target.split(":")
        self._target = (host, int(port))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._connections: List[socket.socket] = []
        self._forgotten: List[socket.socket] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            node = socket.create_connection(self._target)
            self._connections += [client, node]
            for ends in ((client, node), (node, client)):
                threading.Thread(target=self._pass, args=ends, daemon=True).start()

    def _pass(self, source: socket.socket, sink: socket.socket) -> None:
        try:
            while data := source.recv(65_536):
                if source not in self._forgotten:
                    sink.sendall(data)
        except OSError:
            pass

    def forget(self) -> None:
        self._forgotten += self._connections

    def close(self) -> None:
        self._listener.close()
        for connection in self._connections:
            connection.close()


def knows_all_nodes(client: Union[quoral.Client, aio.Client]) -> bool:
    """Whether the client has a complete routing table. Then it does not ask for another one during the test."""
    table = client._core._table
    return table is not None and table.is_complete


def uses_all_nodes(client: quoral.Client) -> bool:
    endpoints = client._core._endpoints
    healthy = [endpoint for endpoint in endpoints.usable if endpoints._is_healthy(endpoint, time.monotonic())]
    return knows_all_nodes(client) and len(healthy) == len(cluster.endpoints)


def was_asked(client: Union[quoral.Client, aio.Client], node: int) -> bool:
    """Whether the client has asked this node, which is frozen, and has got the answer from another one.

    Fails if the connection to the node broke in the meantime: then the request has waited for that.
    """
    endpoints = client._core._endpoints
    endpoint = client._core.names.index(cluster.endpoints[node])
    assert endpoint not in endpoints._failures, "the request waited until its first call had failed"
    # A probe may have found out that the node is frozen. Then no request would go there.
    endpoints.down.pop(endpoint, None)
    if endpoint not in endpoints._avoided_until:
        return False
    # The next requests may ask this node again.
    endpoints.answered(endpoint, 0.0)
    return True


def key_on(client: Union[quoral.Client, aio.Client], node: int) -> str:
    """A new key whose puts go to this node first. A node must be asked soon after it was frozen, because its connections
    break after some seconds."""
    table = client._core._table
    assert table is not None
    while True:
        key = unique("home")
        if table.home_replicas("default", key.encode())[0] == cluster.endpoints[node]:
            return key


class BlockingClientTest(unittest.TestCase):
    client: quoral.Client

    def setUp(self) -> None:
        self.client = quoral.Client(cluster.endpoints, timeout=10)
        self.addCleanup(self.client.close)

    def create_keyspace(self, conflicts: str = "siblings", **policy: Any) -> str:
        """Creates a keyspace, and waits until all nodes know it. Returns its name."""
        name = unique("keyspace")
        self.client.create_keyspace(name, conflicts=conflicts, timeout=30, **policy)
        for endpoint in cluster.endpoints:
            with quoral.Client(endpoint, routing=False) as client:
                await_true(lambda: any(keyspace.name == name for keyspace in client.keyspaces()))
        return name

    def test_put_get_delete(self) -> None:
        key = unique("ä")
        value = bytes(range(256))
        self.assertEqual(self.client.get(key).value, None)
        put = self.client.put(key, value)
        self.assertEqual((put.w, put.sloppy), (2, False))
        got = self.client.get(key.encode())
        self.assertEqual((got.found, got.value, got.r), (True, value, 2))
        self.assertEqual(got.siblings[0].stamp, put.stamp)
        self.assertEqual(self.client.put(key, "text", w="all").acks, 3)
        self.assertEqual(self.client.get(key, r=1).value, b"text")
        self.client.delete(key)
        self.assertFalse(self.client.get(key).found)
        self.client.put(key, "", ttl=60)
        got = self.client.get(key)
        self.assertEqual(got.value, b"", "an empty value is a value")
        self.assertGreater(got.siblings[0].expires_at_ms, 0)

    def test_scan(self) -> None:
        key = unique("room")
        for sort in ("a1", "a2", "b", "c"):
            self.client.put(key, sort.upper(), sort=sort)
        self.assertEqual([e.sort for e in self.client.scan(key)], [b"a1", b"a2", b"b", b"c"])
        self.assertEqual([e.value for e in self.client.scan(key, prefix="a")], [b"A1", b"A2"])
        self.assertEqual([e.sort for e in self.client.scan(key, start="a2", end="c")], [b"a2", b"b"])
        self.assertEqual([e.sort for e in self.client.scan(key, reverse=True, limit=3)], [b"c", b"b", b"a2"])
        self.assertEqual(list(self.client.scan(key, limit=0)), [])
        self.assertEqual(list(self.client.scan(unique("none"))), [])
        (page,) = self.client.scan_pages(key, prefix="b", sloppy=True)
        self.assertEqual(([e.sort for e in page.entries], page.sloppy), ([b"b"], False))

    def test_a_long_scan_reads_all_pages(self) -> None:
        keyspace = self.create_keyspace("lww")
        value = "x" * 200_000
        puts = [Put(f"{n:05}", "") for n in range(1_000)]
        puts += [Put("big", value, sort=f"{n:02}") for n in range(30)]
        while puts:
            # A busy node may refuse items. These were surely not applied, so they are sent again.
            outcomes = self.client.batch(puts[:1_000], keyspace=keyspace, timeout=30)
            refused = [put for put, outcome in zip(puts, outcomes) if isinstance(outcome, Overloaded)]
            bad = [o for o in outcomes if isinstance(o, Exception) and not isinstance(o, Overloaded)]
            self.assertEqual(bad, [])
            puts = refused + puts[1_000:]
        found = [(e.key, e.sort) for e in self.client.scan(keyspace=keyspace)]
        self.assertEqual((len(found), len(set(found))), (1_030, 1_030))
        big = [e.sort for e in self.client.scan("big", keyspace=keyspace, reverse=True)]
        self.assertEqual(big, [b"%02d" % n for n in reversed(range(30))])

    def test_batch(self) -> None:
        key = unique("batch")
        outcomes = self.client.batch(
            [Put(key, "v"), Get(key), Put("", "v"), Delete(key), Get(key), Get(key, keyspace="nowhere")]
        )
        kinds = [type(outcome) for outcome in outcomes]
        self.assertEqual(kinds, [Written, Got, quoral.InvalidArgument, Written, Got, quoral.NotFound])
        assert isinstance(outcomes[1], Got) and isinstance(outcomes[4], Got)
        self.assertEqual((outcomes[1].value, outcomes[4].found), (b"v", False))
        with self.assertRaises(quoral.InvalidArgument):
            self.client.batch([])

    def test_siblings_and_update(self) -> None:
        keyspace = self.create_keyspace()
        key = unique("cart")
        self.client.put(key, "milk", keyspace=keyspace)
        self.client.put(key, "eggs", keyspace=keyspace)
        got = self.client.get(key, keyspace=keyspace)
        with self.assertRaises(quoral.Conflict) as raised:
            got.value
        self.assertEqual(sorted(raised.exception.values), [b"eggs", b"milk"])
        written = self.client.update(key, lambda values: b",".join(sorted(values)), keyspace=keyspace)
        self.assertEqual(self.client.get(key, keyspace=keyspace).value, b"eggs,milk")
        self.client.delete(key, keyspace=keyspace, context=written.context)
        self.assertFalse(self.client.get(key, keyspace=keyspace).found)
        seen: List[List[bytes]] = []

        def merge(values: List[bytes]) -> bytes:
            seen.append(values)
            return b""

        self.client.update(unique("new"), merge, keyspace=keyspace)
        self.assertEqual(seen, [[]])

    def test_refused_requests_have_the_right_error(self) -> None:
        refused = error_of(lambda: self.client.put("", "v"))
        assert isinstance(refused, quoral.InvalidArgument)
        self.assertIs(refused.applied, Applied.NO)
        self.assertIn("key", refused.message)
        for size, words in [((1 << 20) + 1, "1048577"), (65 << 20, "larger than max")]:
            refused = error_of(lambda: self.client.put("k", b"v" * size))
            assert isinstance(refused, quoral.InvalidArgument), refused
            self.assertIn(words, refused.message)
        refused = error_of(lambda: self.client.get("k", keyspace="nowhere"))
        assert isinstance(refused, quoral.NotFound)
        self.assertEqual(refused.keyspace, "nowhere")
        refused = error_of(lambda: self.client.create_keyspace("default"))
        self.assertIsInstance(refused, quoral.AlreadyExists)

    def test_a_session_sees_its_writes(self) -> None:
        keyspace = self.create_keyspace("lww", r=1, w=1)
        with self.client.session() as session:
            for n in range(50):
                session.put("k", str(n), keyspace=keyspace)
                self.assertEqual(session.get("k", keyspace=keyspace).value, b"%d" % n)
            token = session.token
        self.assertTrue(token)
        with quoral.Client(cluster.endpoints[::-1]) as other, other.session(token) as session:
            self.assertEqual(session.get("k", keyspace=keyspace).value, b"49")

    def test_a_request_id_belongs_to_one_write(self) -> None:
        key = unique("once")
        request_id = uuid.uuid4().bytes
        first = self.client.put(key, "v", request_id=request_id)
        again = self.client.put(key, "v", request_id=request_id)
        self.assertEqual(first.stamp, again.stamp)
        with self.assertRaises(quoral.InvalidArgument):
            self.client.put(key, "other", request_id=request_id)

    def lossy_put(self, keyspace: str, others: List[str], **fields: Any) -> Optional[quoral.QuoralError]:
        """Sends puts without a context until the proxy has lost an answer. Returns the error of that put.

        Each put has a key of its own. If one were applied twice, its key would have two values.
        """
        proxy = LossyProxy(cluster.endpoints[0])
        self.addCleanup(proxy.close)
        with quoral.Client([proxy.endpoint, *others], routing=False) as client:
            while True:
                key = unique("lossy")
                client.get(key, keyspace=keyspace)
                proxy.lose.set()
                error = error_of(lambda: client.put(key, "v", keyspace=keyspace, **fields))
                values = self.client.get(key, keyspace=keyspace).values
                self.assertIn(values, [[b"v"], []] if error else [[b"v"]])
                if proxy.lost:
                    return error

    def test_a_put_whose_answer_is_lost_is_applied_once(self) -> None:
        keyspace = self.create_keyspace()
        for others in ([], [], cluster.endpoints[1:]):
            self.assertIsNone(self.lossy_put(keyspace, others), "the client must send it again")

    def test_without_a_request_id_a_lost_answer_raises_unknown(self) -> None:
        keyspace = self.create_keyspace()
        # Sometimes the connection closes just before the put, which then succeeds over a new one.
        errors = [self.lossy_put(keyspace, [], request_id=None) for _ in range(4)]
        self.assertIn(quoral.Unknown, [type(error) for error in errors])
        for error in errors:
            self.assertTrue(error is None or error.applied is Applied.MAYBE, error)

    def test_a_forgotten_connection_is_replaced(self) -> None:
        proxy = ForgetfulProxy(cluster.endpoints[0])
        self.addCleanup(proxy.close)
        with quoral.Client(proxy.endpoint, timeout=1, routing=False) as client:
            client.put("forgotten", "v")
            proxy.forget()
            await_true(lambda: error_of(lambda: client.get("forgotten")) is None, within=10)

    def test_threads_share_a_client(self) -> None:
        key = unique("threads")
        errors: List[Optional[quoral.QuoralError]] = []

        def work(thread: int) -> None:
            for n in range(20):
                errors.append(error_of(lambda: self.client.put(key, "v", sort=f"{thread}:{n}")))

        threads = [threading.Thread(target=work, args=(thread,)) for thread in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(errors, [None] * 160)
        self.assertEqual(len(list(self.client.scan(key))), 160)

    def test_requests_succeed_after_a_node_is_killed(self) -> None:
        keyspace = self.create_keyspace()
        node = 1
        self.addCleanup(cluster.await_alive)
        self.addCleanup(cluster.start, node)
        for n in range(60):
            if n == 10:
                cluster.kill(node)
            # The puts have no context. So a put that was applied twice would leave two values.
            self.client.put(f"{n}", f"{n}", keyspace=keyspace)
        for n in range(60):
            self.assertEqual(self.client.get(f"{n}", keyspace=keyspace).value, b"%d" % n)

    def test_requests_succeed_while_a_node_is_frozen(self) -> None:
        keyspace = self.create_keyspace()
        node = 2
        self.addCleanup(cluster.await_alive)
        self.addCleanup(cluster.thaw, node)
        for n in range(20):
            if n == 5:
                cluster.freeze(node)
            began = time.monotonic()
            self.client.put(f"{n}", f"{n}", keyspace=keyspace, timeout=10)
            self.assertLess(time.monotonic() - began, 14)
        self.assertEqual(
            [self.client.get(f"{n}", keyspace=keyspace).value for n in range(20)],
            [b"%d" % n for n in range(20)],
        )

    def test_a_frozen_node_does_not_hold_requests_up(self) -> None:
        await_true(lambda: self.client.put(unique("first"), "v") and knows_all_nodes(self.client))
        key = key_on(self.client, 1)
        self.addCleanup(cluster.thaw, 1)
        requests: List[Callable[[], object]] = [
            lambda: self.client.put(key, "v"),
            lambda: self.client.get(key),
            lambda: self.client.delete(key),
        ]
        for request in requests:
            cluster.freeze(1)
            while not was_asked(self.client, 1):
                request()
            cluster.thaw(1)
            cluster.await_alive()

    def test_a_delete_without_a_context_deletes_all_siblings(self) -> None:
        keyspace = unique("deletes")
        self.client.create_keyspace(keyspace, conflicts="siblings")
        for endpoint in cluster.endpoints:
            with quoral.Client(endpoint, routing=False) as one:
                await_true(lambda: keyspace in [info.name for info in one.keyspaces()])
        absent = self.client.get("kept", keyspace=keyspace).context
        for key in ("alone", "in a batch", "kept"):
            for value in ("milk", "eggs"):
                self.client.put(key, value, keyspace=keyspace)
        self.client.delete("alone", keyspace=keyspace)
        kept = Delete("kept", context=absent)
        items: List[quoral.Item] = [Delete("k", keyspace="nowhere"), Delete("in a batch"), kept]
        outcomes = self.client.batch(items, keyspace=keyspace)
        self.assertEqual([type(outcome) for outcome in outcomes], [quoral.NotFound, Written, Written])
        left = [len(self.client.get(key, keyspace=keyspace).values) for key in ("alone", "in a batch", "kept")]
        self.assertEqual(left, [0, 0, 2])

    def test_closing_a_client_ends_its_requests(self) -> None:
        self.addCleanup(cluster.await_alive)
        self.addCleanup(cluster.thaw, 0)
        client = quoral.Client(cluster.endpoints[0], timeout=60, routing=False)
        client.put(unique("first"), "v")
        cluster.freeze(0)
        threading.Timer(0.5, client.close).start()
        with self.assertRaises(ValueError):
            client.put(unique("closed"), "v")

    def test_with_too_few_nodes_a_put_fails(self) -> None:
        key = unique("few")

        def restart() -> None:
            for node in (0, 1):
                cluster.start(node)
            cluster.await_alive()

        self.addCleanup(restart)
        for node in (0, 1):
            cluster.kill(node)

        def put() -> Optional[quoral.QuoralError]:
            began = time.monotonic()
            error = error_of(lambda: self.client.put(key, "v", timeout=2))
            self.assertLess(time.monotonic() - began, 5)
            # The outcome is unknown until the coordinator has noticed that the nodes are down.
            assert isinstance(error, (quoral.Unavailable, quoral.Unknown)), error
            self.assertIs(
                error.applied, Applied.NO if isinstance(error, quoral.Unavailable) else Applied.MAYBE
            )
            return error

        await_true(lambda: isinstance(put(), quoral.Unavailable))
        error = put()
        assert error is not None
        self.assertEqual((error.code, error.required), ("UNAVAILABLE", 2))

    def test_with_no_node_nothing_was_applied(self) -> None:
        # The port is free again after the `with` block.
        with socket.create_server(("127.0.0.1", 0)) as listener:
            endpoint = f"127.0.0.1:{listener.getsockname()[1]}"
        with quoral.Client(endpoint, timeout=1) as client:
            began = time.monotonic()
            self.assertIsInstance(error_of(lambda: client.put("k", "v")), quoral.Unavailable)
            self.assertLess(time.monotonic() - began, 4)


class RoutingTest(unittest.TestCase):
    def test_positions_match_those_of_the_server(self) -> None:
        with grpc.insecure_channel(cluster.endpoints[0]) as channel:
            stub = cluster_pb2_grpc.ClusterStub(channel)
            for key in (b"k", b"cart:42", b"\xff\x00", b"x" * 64, b"y" * 1_023, b"z" * 1_024):
                explained = stub.Explain(cluster_pb2.ExplainRequest(keyspace="default", key=key))
                position = route.position("default", key)
                self.assertEqual(f"{position:016x}", explained.position)
                self.assertEqual(route.partition(position, 256), explained.partition)

    def put_60_keys(self, client: quoral.Client) -> None:
        """Puts keys in a way that shows whether the client knows their home replicas.

        A home replica forwards a write only if it isn't the first one, if w is below a majority, and if the write may
        have been sent before. The client can't exclude that for request ids of the caller. A session asks a second
        node only if the first one is down or very late.
        """
        with client.session() as session:
            for _ in range(60):
                session.put(unique("routed"), "v", w=1, request_id=uuid.uuid4().bytes)

    def test_with_routing_no_request_is_forwarded(self) -> None:
        with quoral.Client(cluster.endpoints[0], timeout=10) as client:
            # The first table of a fresh cluster may lack a node, and a slow node is avoided for a while.
            await_true(lambda: client.put(unique("first"), "v") and uses_all_nodes(client))
            self.assertEqual(sorted(client._core.names), sorted(cluster.endpoints))

            def has_clean_round() -> bool:
                before = forwarded()
                self.put_60_keys(client)
                return forwarded() == before

            # The client leaves a node that a busy machine has held up for a tenth of a second, and a round then has
            # forwarded puts. Without routing no round is clean, because two of three puts are forwarded.
            self.assertTrue(any(has_clean_round() for _ in range(10)))
        before = forwarded()
        with quoral.Client(cluster.endpoints[0], timeout=10, routing=False) as client:
            self.put_60_keys(client)
            self.assertGreater(forwarded(), before, "without routing, nodes must forward some requests")


class AsyncioClientTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.client = aio.Client(cluster.endpoints, timeout=10)
        self.addAsyncCleanup(self.client.close)

    async def test_all_methods(self) -> None:
        key = unique("aio")
        await self.client.put(key, "v")
        self.assertEqual((await self.client.get(key)).value, b"v")

        async def merge(values: List[bytes]) -> bytes:
            await asyncio.sleep(0)
            return b"+".join([*values, b"w"])

        await self.client.update(key, merge)
        await self.client.update(key, lambda values: b"+".join([*values, b"x"]))
        self.assertEqual((await self.client.get(key)).value, b"v+w+x")
        await self.client.delete(key)
        self.assertFalse((await self.client.get(key)).found)
        kinds = [type(o) for o in await self.client.batch([Put(key, "v"), Get(key), Put("", "")])]
        self.assertEqual(kinds, [Written, Got, quoral.InvalidArgument])
        for sort in "abc":
            await self.client.put(key, sort, sort=sort)
        self.assertEqual([e.sort async for e in self.client.scan(key, reverse=True, limit=2)], [b"c", b"b"])
        self.assertIn("default", [k.name for k in await self.client.keyspaces()])
        with self.assertRaises(quoral.NotFound):
            await self.client.get(key, keyspace="nowhere")
        with self.assertRaises(quoral.AlreadyExists):
            await self.client.create_keyspace("default")

    async def test_many_requests_at_once(self) -> None:
        key = unique("many")
        # The debug mode of `unittest` records a stack for each callback, which takes longer than the requests.
        asyncio.get_running_loop().set_debug(False)

        async def put(sort: str) -> None:
            while True:
                try:
                    await self.client.put(key, "v", sort=sort, timeout=30)
                    return
                except Overloaded as refused:
                    # On a busy machine the nodes refuse some of the requests. These were surely not applied.
                    await asyncio.sleep(refused.retry_after or 0.1)
                except quoral.Unknown as refused:
                    # A node may also refuse a request that another node has already tried. Each put has a key of
                    # its own, so to repeat it does no harm.
                    if refused.code != "RESOURCE_EXHAUSTED":
                        raise
                    await asyncio.sleep(0.1)

        await asyncio.gather(*[put(str(n)) for n in range(300)])
        self.assertEqual(len([e async for e in self.client.scan(key)]), 300)

    async def test_a_session_sends_one_request_at_a_time(self) -> None:
        async with self.client.session() as session:
            await asyncio.gather(*[session.put(unique("turn"), "v") for _ in range(20)])
            late = [session.put("k", "v", timeout=0.0001) for _ in range(3)]
            for error in await asyncio.gather(*late, return_exceptions=True):
                self.assertIsInstance(error, (quoral.Unavailable, quoral.Unknown))
            await session.put("k", "after")
            self.assertEqual((await session.get("k")).value, b"after")

    async def test_a_cancelled_request_ends(self) -> None:
        cluster.freeze(0)
        self.addAsyncCleanup(asyncio.to_thread, cluster.await_alive)
        self.addCleanup(cluster.thaw, 0)
        async with aio.Client(cluster.endpoints[0], routing=False) as client:
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(client.put("k", "v", timeout=30), 0.5)

    async def test_a_frozen_node_does_not_hold_requests_up(self) -> None:
        while not knows_all_nodes(self.client):
            await self.client.put(unique("first"), "v")
            await asyncio.sleep(0.02)
        key = key_on(self.client, 1)
        self.addCleanup(cluster.thaw, 1)
        requests: List[Callable[[], Awaitable[object]]] = [
            lambda: self.client.put(key, "v"),
            lambda: self.client.get(key),
        ]
        for request in requests:
            cluster.freeze(1)
            while not was_asked(self.client, 1):
                await request()
            cluster.thaw(1)
            await asyncio.to_thread(cluster.await_alive)

    async def test_it_learns_the_other_nodes(self) -> None:
        async with aio.Client(cluster.endpoints[:1]) as client:
            await client.put(unique("first"), "v")
            deadline = time.monotonic() + 60
            while len(client._channels) < 3:
                self.assertLess(time.monotonic(), deadline)
                await client.put(unique("home"), "v")

    async def test_a_forgotten_connection_is_replaced(self) -> None:
        proxy = ForgetfulProxy(cluster.endpoints[0])
        self.addCleanup(proxy.close)
        async with aio.Client(proxy.endpoint, timeout=10, routing=False) as client:
            await client.put("forgotten", "v")
            proxy.forget()
            self.assertEqual(
                (await client.get("forgotten")).value, b"v", "one request is enough to replace it"
            )

    async def test_a_put_whose_answer_is_lost_is_applied_once(self) -> None:
        keyspace = unique("keyspace")
        await self.client.create_keyspace(keyspace, conflicts="siblings", timeout=30)
        proxy = LossyProxy(cluster.endpoints[0])
        self.addCleanup(proxy.close)
        key = unique("lossy")
        async with aio.Client([proxy.endpoint], routing=False) as client:
            while keyspace not in [known.name for known in await client.keyspaces()]:
                await asyncio.sleep(0.05)
            while proxy.lost == 0:
                proxy.lose.set()
                await client.put(key, "v", keyspace=keyspace)
                got = await self.client.get(key, keyspace=keyspace)
                self.assertEqual(got.values, [b"v"])
                await self.client.delete(key, keyspace=keyspace, context=got.context)


if __name__ == "__main__":
    unittest.main()
