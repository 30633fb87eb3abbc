"""Tests conditional writes, `update` and locks of both clients with three real nodes."""

from __future__ import annotations

import asyncio
import contextlib
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import quoral
from cluster import READY_WITHIN, Cluster, await_true, error_of
from quoral import Add, ConditionFailed, DeleteIf, Get, InvalidArgument, LockLost, Put, PutIf, Touch

cluster: Cluster
client: quoral.Client
CAS: dict[str, Any] = {"keyspace": "shop"}
#: Seconds. A test waits for the first renewal of such a lock, which must not be lost on a busy machine.
SHORT_TTL = 6


def setUpModule() -> None:
    global cluster, client
    cluster = Cluster()
    unittest.addModuleCleanup(cluster.stop)
    client = quoral.Client(cluster.endpoints, timeout=30)
    unittest.addModuleCleanup(client.close)
    await_true(lambda: error_of(lambda: client.create_keyspace("shop", conflicts="cas")) is None)
    client.create_keyspace("plain")
    for endpoint in cluster.endpoints:
        with quoral.Client(endpoint, routing=False) as one:
            await_true(lambda: len(one.keyspaces()) == 3 and error_of(lambda: one.put("ready", "", **CAS)) is None)


def failed(call: Callable[[], object]) -> ConditionFailed:
    error = error_of(call)
    assert isinstance(error, ConditionFailed), error
    return error


def expiry(key: str) -> int:
    return client.get(key, **CAS).siblings[0].expires_at_ms


def plus_one(values: list[bytes]) -> str:
    return str(int(values[0]) + 1 if values else 1)


class WritesTest(unittest.TestCase):
    def test_the_last_ticket_goes_to_one_buyer(self) -> None:
        def buy(name: bytes) -> Any:
            return error_of(lambda: client.put("ticket", name, if_absent=True, **CAS))

        names = [b"ann", b"bob", b"cy", b"dee"]
        with ThreadPoolExecutor(4) as pool:
            errors = list(pool.map(buy, names))
        self.assertEqual([error.value for error in errors if error], [names[errors.index(None)]] * 3)

    def test_each_condition(self) -> None:
        absent = client.get("k", **CAS)
        first = client.put("k", "", if_stamp=absent.stamp, **CAS)
        for condition in ({"if_stamp": absent.stamp}, {"if_value": absent.value}, {"if_stamp": 0}, {"if_value": "x"}):
            with self.assertRaises(ConditionFailed) as raised:
                client.put("k", "lost", **{**CAS, **condition})
            self.assertEqual((raised.exception.value, raised.exception.stamp), (b"", first.stamp))
        second = client.session().put("k", "2", if_value="", **CAS)
        self.assertEqual([entry.stamp for entry in client.scan("k", **CAS)], [second.stamp])
        failed(lambda: client.delete("k", if_stamp=first.stamp, **CAS))
        client.delete("k", if_stamp=client.get("k", **CAS).stamp, **CAS)
        self.assertIsNone(failed(lambda: client.delete("k", if_value="2", **CAS)).current)

    def test_a_sum_stays_within_its_bounds(self) -> None:
        self.assertEqual(client.add("stock", 2, **CAS).number, 2)
        self.assertEqual(failed(lambda: client.add("stock", -3, min=0, **CAS)).number, 2)
        self.assertEqual(client.add("stock", -2, min=0, **CAS).number, 0)
        self.assertEqual(failed(lambda: client.add("stock", max=0, **CAS)).number, 0)

    def test_bad_input_changes_nothing(self) -> None:
        stamp = client.put("text", "abc", **CAS).stamp
        calls: list[tuple[str, Callable[[], object]]] = [
            ("decimal number", lambda: client.add("text", **CAS)),
            ("amount is", lambda: client.add("text", 2**63, **CAS)),
            ("if_stamp is", lambda: client.delete("text", if_stamp=-1, **CAS)),
            ("only one", lambda: client.put("text", "", if_absent=True, if_value="abc", **CAS)),
            ("need one", lambda: client.put("text", "", keep_ttl=True, **CAS)),
            ("need one", lambda: client.batch([DeleteIf("text")], **CAS)),
            ("ttl", lambda: client.touch("text", **CAS)),
            ("cas", lambda: client.put("text", "", if_value="abc", w=1, **CAS)),
            ("cas", lambda: client.put("text", "", if_absent=True)),
            ("cas", lambda: client.lock("text").__enter__()),
        ]
        for text, call in calls:
            self.assertRaisesRegex(InvalidArgument, text, call)
        self.assertEqual((client.get("text", **CAS).stamp, client.get("text").found), (stamp, False))

    def test_a_batch(self) -> None:
        create = PutIf("b", "1", if_absent=True)
        items: Any = [create, create, Add("b", 4), Touch("b", ttl=600), DeleteIf("b", if_value="5"), Get("b")]
        outcomes: Any = client.batch(items, **CAS)
        kinds = [type(outcome).__name__ for outcome in outcomes]
        self.assertEqual(kinds, ["Written", "ConditionFailed", "Added", "Written", "Written", "Got"])
        self.assertEqual((outcomes[1].value, outcomes[2].number, outcomes[5].found), (b"1", 5, False))

    def test_a_refresh_never_undoes_a_logout(self) -> None:
        def visit(values: list[bytes]) -> str:
            if not values:
                raise LookupError("logged out")
            return plus_one(values)

        def refresh(key: str) -> None:
            with contextlib.suppress(ConditionFailed, LookupError):
                client.touch(key, ttl=600, **CAS)
                client.update(key, visit, ttl=600, **CAS)

        def log_out_during_visit(values: list[bytes]) -> str:
            client.delete(keys[0], **CAS)
            return visit(values)

        keys = [f"session:{number}" for number in range(20)]
        client.batch([Put(key, "0", ttl=600) for key in keys], **CAS)
        self.assertRaises(LookupError, client.update, keys[0], log_out_during_visit, **CAS)
        with ThreadPoolExecutor(1) as pool:
            for key in keys:
                refreshing = pool.submit(refresh, key)
                client.delete(key, **CAS)
                refreshing.result()
                failed(lambda key=key: client.touch(key, ttl=600, **CAS))  # type: ignore[misc]
                self.assertFalse(client.get(key, **CAS).found)

    def test_updates_count_exactly_and_keep_the_time_of_expiry(self) -> None:
        client.put("count", "0", ttl=600, **CAS)
        before = expiry("count")
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda _: client.update("count", plus_one, **CAS), range(20)))
        self.assertEqual((client.get("count", **CAS).value, expiry("count")), (b"20", before))
        client.update("count", plus_one, ttl=6000, **CAS)
        self.assertGreater(expiry("count"), before)

    def test_update_works_in_an_lww_keyspace_that_the_client_does_not_know_yet(self) -> None:
        with mock.patch.object(client._core, "_policies", (float("inf"), {})):
            client.update("k", plus_one, keyspace="plain")
        self.assertEqual(client.get("k", keyspace="plain").value, b"1")


class LockTest(unittest.TestCase):
    def test_holders_take_turns_and_their_tokens_grow(self) -> None:
        tokens = []

        def work(_: int) -> None:
            with client.lock("turns", **CAS) as held:
                tokens.append(held.token)
                self.assertEqual(failed(client.lock("turns", wait=0, **CAS).__enter__).value, held.owner.encode())
                tokens.append(held.token)

        with ThreadPoolExecutor(3) as pool:
            list(pool.map(work, range(6)))
        self.assertEqual((tokens, len(set(tokens))), (sorted(tokens), 6))

    def test_it_follows_a_dead_holder_and_is_released_after_an_exception(self) -> None:
        dead = client.put("dead", "somebody", ttl=0.3, **CAS)
        with self.assertRaises(KeyError), client.lock("dead", **CAS) as held:
            raise KeyError
        self.assertGreater(held.token, dead.stamp)
        self.assertFalse(client.get("dead", **CAS).found)

    def test_it_renews_itself_and_tells_when_it_is_taken_away(self) -> None:
        with self.assertRaisesRegex(LockLost, "another owner"), client.lock("taken", ttl=SHORT_TTL, **CAS) as held:
            before = expiry("taken")
            await_true(lambda: expiry("taken") > before)
            self.assertFalse(held.is_lost)
            client.put("taken", "other", **CAS)
            self.assertTrue(held.wait_lost(READY_WITHIN))
            self.assertRaises(LockLost, held.check)
        self.assertEqual((client.get("taken", **CAS).value, expiry("taken")), (b"other", 0))


class AsyncioTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.client = quoral.aio.Client(cluster.endpoints, timeout=30)
        self.addAsyncCleanup(self.client.close)

    async def test_each_write(self) -> None:
        await self.client.put("aio", "0", if_absent=True, **CAS)
        adds = [self.client.add("aio", **CAS) for _ in range(5)]
        await asyncio.gather(*adds, *[self.client.update("aio", plus_one, **CAS) for _ in range(5)])
        touched = await self.client.touch("aio", ttl=600, if_value="10", **CAS)
        with self.assertRaises(ConditionFailed):
            await self.client.put("aio", "0", if_absent=True, **CAS)
        with self.assertRaises(ConditionFailed):
            await self.client.delete("aio", if_value="9", **CAS)
        await self.client.delete("aio", if_stamp=touched.stamp, **CAS)

    async def test_a_transaction_with_the_same_id_is_applied_once(self) -> None:
        actions: list[quoral.Action] = [Add("shelf", -2), PutIf("order", "2", if_absent=True)]
        first = await self.client.transact(actions, request_id=b"0123456789abcdef", **CAS)
        self.assertEqual(await self.client.transact(actions, request_id=b"0123456789abcdef", **CAS), first)
        with self.assertRaises(quoral.TransactionRefused):
            await self.client.transact(actions, **CAS)
        found = await self.client.transact_get(["shelf", Get("order"), "no order"], **CAS)
        self.assertEqual([one and one.value for one in found], [b"-2", b"2", None])

    async def test_both_clients_get_and_touch_and_change_all_rows(self) -> None:
        async def call(one: Any, method: str, **arguments: Any) -> Any:
            result = getattr(one, method)("rows", **arguments, **CAS)
            return await result if one is self.client else result

        for one in client, self.client:
            client.batch([Put("rows", sort, sort=sort) for sort in ("a1", "a2", "b")], **CAS)
            self.assertEqual(await call(one, "expire_all", prefix="a", ttl=600), 2)
            self.assertEqual([row.siblings[0].expires_at_ms > 0 for row in client.scan("rows", **CAS)], [1, 1, 0])
            touched = await call(one, "get_and_touch", sort="b", ttl=600)
            self.assertEqual((touched.value, touched.expires_at_ms > 0), (b"b", True))
            self.assertIsNone(await call(one, "get_and_touch", ttl=600))
            self.assertEqual((await call(one, "delete_all", prefix="a"), await call(one, "count")), (2, 1))

    async def test_a_cancelled_holder_releases_its_lock(self) -> None:
        holding = asyncio.Event()

        async def hold() -> None:
            async with self.client.lock("cancelled", **CAS) as held:
                holding.set()
                await held.wait_lost()

        holder = asyncio.ensure_future(hold())
        await asyncio.wait_for(holding.wait(), READY_WITHIN)
        holder.cancel()
        await asyncio.wait([holder])
        async with self.client.lock("cancelled", wait=0, **CAS) as held:
            self.assertFalse(await held.wait_lost(0.01))

    async def test_a_lock_tells_when_it_is_lost(self) -> None:
        with self.assertRaisesRegex(LockLost, "deleted"):
            async with self.client.lock("deleted", ttl=SHORT_TTL, **CAS) as held:
                await self.client.delete("deleted", **CAS)
                self.assertTrue(await held.wait_lost(READY_WITHIN))
