"""Tests `watch` and the example that keeps a copy in SQLite, with real nodes."""

from __future__ import annotations

import asyncio
import contextlib
import pathlib
import random
import sqlite3
import subprocess
import sys
import threading
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import quoral
from cluster import Cluster, await_true, error_of

EXAMPLE = pathlib.Path(__file__).resolve().parents[1] / "examples" / "sqlite_copy.py"
#: Seconds. No test waits for this long unless it fails.
TIMEOUT = 60.0

cluster: Cluster
client: quoral.Client


def setUpModule() -> None:
    global cluster, client
    cluster = Cluster(partitions=16)
    unittest.addModuleCleanup(cluster.stop)
    client = quoral.Client(cluster.endpoints, TIMEOUT)
    unittest.addModuleCleanup(client.close)
    # A new cluster allows feeds when its nodes have agreed on their level.
    await_true(lambda: error_of(lambda: client.create_keyspace("chat", feed=True)) is None)
    await_feed("chat", True)


def await_feed(keyspace: str, on: bool) -> None:
    """Waits for all nodes. One that learns of a feed after a stream has begun would end that stream with a gap."""

    def knows(endpoint: str) -> bool:
        with quoral.Client(endpoint, TIMEOUT, routing=False) as one, contextlib.suppress(quoral.NotFound):
            return one.has_feed(keyspace) == on
        return False

    await_true(lambda: all(map(knows, cluster.endpoints)))


def switch_feed(keyspace: str, on: bool) -> None:
    client.set_feed(keyspace, on)
    await_feed(keyspace, on)


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def caught_up(pages: Iterator[quoral.WatchPage]) -> tuple[dict[bytes, list[bytes]], bytes]:
    """Reads until a mark covers all writes so far. Returns the last values by key and sort key, and the cursor."""
    began = now_ms()
    values = {}
    while True:
        page = next(pages)
        values.update({change.key + change.sort: sorted(change.values) for change in page.changes})
        if (page.mark_ms or 0) > began:
            return values, page.cursor
        assert now_ms() < began + 1000 * TIMEOUT, "no mark has come"


def serving_node(pages: Any) -> int:
    return cluster.endpoints.index(pages._client._core.names[pages._watcher._endpoint])


class WatchTest(unittest.TestCase):
    def test_from_the_start_and_from_a_cursor(self) -> None:
        client.create_keyspace("carts", conflicts="siblings", feed=True)
        for key, value in [("a", "milk"), ("a", "eggs"), ("b", "tea")]:
            client.put(key, value, keyspace="carts")
        with client.watch(keyspace="carts", begin="start") as pages:
            values, cursor = caught_up(pages)
        self.assertEqual(values, {b"a": [b"eggs", b"milk"], b"b": [b"tea"]})
        client.delete("b", keyspace="carts")
        with client.watch(keyspace="carts", cursor=cursor) as pages:
            self.assertEqual(caught_up(pages)[0][b"b"], [])

    def test_one_key_from_now(self) -> None:
        with client.watch("room", keyspace="chat") as pages:
            client.put("room", "hello", sort=":1", keyspace="chat")
            client.put("roomy", "other", keyspace="chat")
            self.assertEqual(caught_up(pages)[0], {b"room:1": [b"hello"]})

    def test_a_missing_feed_and_a_gap_have_their_errors(self) -> None:
        self.assertRaises(quoral.NotFound, client.has_feed, "switched")
        with self.assertRaises(quoral.NotFound), client.watch(keyspace="switched"):
            pass
        client.create_keyspace("switched")
        with self.assertRaisesRegex(quoral.InvalidArgument, "feed"), client.watch(keyspace="switched"):
            pass
        switch_feed("switched", True)
        with client.watch(keyspace="switched") as pages:
            switch_feed("switched", False)
            self.assertRaises(quoral.InvalidArgument, lambda: [caught_up(pages) for _ in range(2)])
            switch_feed("switched", True)
            # Reading on does not get past the gap.
            for _ in range(2):
                self.assertRaises(quoral.FeedGap, next, pages)

    def test_it_goes_on_when_its_node_dies_or_freezes(self) -> None:
        with client.watch("blocking", keyspace="chat") as pages:
            for fail, recover in [(cluster.kill, cluster.start), (cluster.freeze, cluster.thaw)]:
                node = serving_node(pages)
                fail(node)
                try:
                    client.put("blocking", fail.__name__, keyspace="chat")
                    self.assertEqual(caught_up(pages)[0], {b"blocking": [fail.__name__.encode()]})
                finally:
                    recover(node)
                    cluster.await_alive()

    def test_asyncio_goes_on_when_its_node_freezes(self) -> None:
        async def first_value() -> bytes | None:
            awaited = quoral.aio.Client(cluster.endpoints, TIMEOUT)
            async with awaited, awaited.watch("awaited", keyspace="chat") as pages:
                self.addCleanup(cluster.await_alive)
                self.addCleanup(cluster.thaw, serving_node(pages))
                cluster.freeze(serving_node(pages))
                await awaited.put("awaited", "v", keyspace="chat")
                async for page in pages:
                    if page.changes:
                        break
                return page.changes[0].value

        self.assertEqual(asyncio.run(asyncio.wait_for(first_value(), TIMEOUT)), b"v")


class SqliteCopyTest(unittest.TestCase):
    def begin(self, keyspace: str) -> None:
        self.keyspace = keyspace
        self.file = cluster.folder / f"{keyspace}.db"
        self.log = self.file.with_suffix(".log")
        client.create_keyspace(keyspace, conflicts="siblings", feed=True)
        for number in range(30):
            client.put(f"old:{number % 20}", bytes([number, 255]), keyspace=keyspace, ttl=3600)
        # A change of the journal's mode fails at once if the test reads at that moment.
        self.query("PRAGMA journal_mode = WAL")
        self.start()
        self.addCleanup(self.kill)
        await_true(lambda: self.query("SELECT 1 FROM sqlite_master WHERE name = 'live'"))

    def start(self) -> None:
        options = [self.keyspace, str(self.file), "--endpoints", ",".join(cluster.endpoints)]
        with open(self.log, "ab") as log:
            self.example = subprocess.Popen([sys.executable, str(EXAMPLE), *options], stderr=log)

    def kill(self) -> None:
        self.example.kill()
        self.example.wait()

    def query(self, sql: str) -> list[Any]:
        with contextlib.closing(sqlite3.connect(self.file, timeout=TIMEOUT)) as db:
            return db.execute(sql).fetchall()

    def await_mark(self) -> None:
        has_mark = f"SELECT 1 FROM progress WHERE mark_ms > {now_ms()}"
        await_true(lambda: self.example.poll() is not None or self.query(has_mark))
        self.assertIsNone(self.example.poll(), self.log.read_text())

    def is_equal_to_a_scan(self) -> bool:
        scanned = [
            (entry.key, entry.sort, one.value, one.stamp, one.expires_at_ms or None)
            for entry in client.scan(keyspace=self.keyspace, r="all")
            for one in entry.siblings
        ]
        return sorted(self.query("SELECT * FROM live")) == sorted(scanned)

    def write_until(self, stop: threading.Event) -> None:
        chance = random.Random(1)
        while not stop.wait(0.02):
            # With many keys, a later write seldom mends a change that was missed.
            key = f"key:{chance.randrange(200)}"
            with contextlib.suppress(quoral.Unavailable, quoral.Unknown, quoral.Overloaded):
                if chance.random() < 0.3:
                    client.delete(key, keyspace=self.keyspace)
                else:
                    client.put(key, chance.randbytes(8), keyspace=self.keyspace, sort=chance.choice(["", "s"]))

    def test_the_copy_ends_equal_although_nodes_and_the_example_are_killed(self) -> None:
        self.begin("killed")
        stop = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(self.write_until, stop)
            try:
                # One process lives through the death of each node, so its own node is among them.
                for node in range(3):
                    self.await_mark()
                    cluster.kill(node)
                    self.await_mark()
                    cluster.start(node)
                    cluster.await_alive()
                for number in range(3):
                    self.kill()
                    client.delete(f"old:{number}", keyspace=self.keyspace)
                    self.start()
                    self.await_mark()
            finally:
                stop.set()
            writing.result()
        # Marks don't cover an attempt that has failed and is applied later.
        await_true(self.is_equal_to_a_scan)
        self.assertTrue(self.query("SELECT 1 FROM live WHERE CAST(key AS TEXT) LIKE 'key:%'"))
        self.assertNotIn("anew", self.log.read_text())

    def test_values_expire_and_a_gap_leaves_no_deleted_key(self) -> None:
        self.begin("gap")
        client.put("short", "v", keyspace="gap", ttl=1)
        self.await_mark()
        await_true(lambda: not self.query("SELECT 1 FROM siblings WHERE key = CAST('short' AS BLOB)"))
        self.kill()
        switch_feed("gap", False)
        client.delete("old:0", keyspace="gap", w="all")
        switch_feed("gap", True)
        self.start()
        await_true(lambda: "building the copy anew" in self.log.read_text())
        self.await_mark()
        self.assertTrue(self.is_equal_to_a_scan())


if __name__ == "__main__":
    unittest.main()
