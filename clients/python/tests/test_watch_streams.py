"""Tests how both clients go on after a stream has ended, with a gRPC server that follows a script."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import grpc
from grpc import StatusCode

import quoral
from quoral import _watch
from quoral.v1 import cluster_pb2, cluster_pb2_grpc, feed_pb2, feed_pb2_grpc

#: Seconds. No test waits for this long unless it fails.
TIMEOUT = 60.0


class Node(feed_pb2_grpc.FeedServicer, cluster_pb2_grpc.ClusterServicer):
    """Each call gets one page, whose cursor is one byte longer than that of the call. Then it meets the ending with the
    index of its cursor's length, or the last one: a code, or None for silence."""

    def __init__(self, endings: tuple[StatusCode | None, ...]) -> None:
        self.endings = endings
        self.has_ended = threading.Event()

    def Watch(self, request: feed_pb2.WatchRequest, context: Any) -> Iterator[feed_pb2.WatchResponse]:
        has_ended = self.has_ended = threading.Event()
        if not context.add_callback(has_ended.set):
            return
        yield feed_pb2.WatchResponse(cursor=request.cursor + b"+")
        ending = self.endings[min(len(request.cursor), len(self.endings) - 1)]
        if ending is None:
            has_ended.wait()
        else:
            context.set_code(ending)

    def Identify(self, request: object, context: object) -> cluster_pb2.IdentifyResponse:
        return cluster_pb2.IdentifyResponse(cluster_id="a", founding_id="b")


class BlockingTest(unittest.TestCase):
    def serve(self, *endings: StatusCode | None) -> str:
        self.node = Node(endings)
        server = grpc.server(ThreadPoolExecutor(4))
        feed_pb2_grpc.add_FeedServicer_to_server(self.node, server)
        cluster_pb2_grpc.add_ClusterServicer_to_server(self.node, server)
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        self.addCleanup(lambda: server.stop(None).wait())
        return f"127.0.0.1:{port}"

    def watch(self, endpoint: str, **options: Any) -> contextlib.AbstractContextManager[Iterator[quoral.WatchPage]]:
        client = quoral.Client(endpoint, TIMEOUT, routing=False)
        self.addCleanup(client.close)
        return client.watch(**options)

    def test_each_call_goes_on_from_the_last_cursor(self) -> None:
        endpoint = self.serve(StatusCode.UNAVAILABLE, StatusCode.RESOURCE_EXHAUSTED, StatusCode.OK, None)
        with self.watch(endpoint) as pages:
            self.assertEqual([len(next(pages).cursor) for _ in range(4)], [1, 2, 3, 4])

    def test_a_stream_whose_token_is_revoked_logs_in_once_more(self) -> None:
        with mock.patch.object(_watch, "READ_EVERY", 0.0), self.watch(self.serve(StatusCode.UNAUTHENTICATED)) as pages:
            self.assertEqual([next(pages).cursor, next(pages).cursor], [b"+", b"++"])
            self.assertRaises(quoral.Unauthenticated, next, pages)

    def test_a_silent_stream_is_replaced_although_pings_are_answered(self) -> None:
        with mock.patch.object(_watch, "SILENCE", 0.3), self.watch(self.serve(None)) as pages:
            self.assertEqual([next(pages).cursor, next(pages).cursor], [b"+", b"++"])

    def test_pages_with_only_a_cursor_are_no_progress(self) -> None:
        with self.watch(self.serve(StatusCode.UNAVAILABLE), retry_for=0.2) as pages:
            self.assertRaises(quoral.Unavailable, lambda: [next(pages) for _ in range(30)])

    def test_final_errors_are_raised_and_only_a_node_can_report_a_gap(self) -> None:
        for code, kind, words in [
            (StatusCode.PERMISSION_DENIED, quoral.PermissionDenied, ""),
            (StatusCode.UNIMPLEMENTED, quoral.QuoralError, "does not know this request"),
            (StatusCode.OUT_OF_RANGE, quoral.QuoralError, ""),
        ]:
            with self.assertRaises(kind) as raised, self.watch(self.serve(code)) as pages:
                [next(pages) for _ in range(5)]
            self.assertIs(type(raised.exception), kind)
            self.assertIn(words, str(raised.exception))

    def test_the_end_of_the_block_ends_the_call(self) -> None:
        with self.watch(self.serve(None)) as pages:
            pass
        self.assertTrue(self.node.has_ended.wait(TIMEOUT))
        self.assertRaisesRegex(ValueError, "inside its block", next, pages)

    def test_bad_arguments_are_named(self) -> None:
        endpoint = self.serve(None)
        for name, value in [("key", ""), ("cursor", b""), ("cursor", "text"), ("begin", "end"), ("retry_for", -1)]:
            with self.assertRaisesRegex((quoral.InvalidArgument, TypeError), f"^{name} is"):
                with self.watch(endpoint, **{name: value}):
                    pass


class AsyncioTest(BlockingTest):
    loop: asyncio.AbstractEventLoop

    @classmethod
    def setUpClass(cls) -> None:
        cls.loop = asyncio.new_event_loop()
        cls.addClassCleanup(cls.loop.close)

    @contextlib.contextmanager
    def watch(self, endpoint: str, **options: Any) -> Iterator[Iterator[quoral.WatchPage]]:
        run = self.loop.run_until_complete
        client = quoral.aio.Client(endpoint, TIMEOUT, routing=False)
        self.addCleanup(lambda: run(client.close()))
        watch = client.watch(**options)
        self.pages = run(watch.__aenter__())
        try:
            yield iter(lambda: run(self.pages.__anext__()), None)
        finally:
            run(watch.__aexit__(None, None, None))

    def test_a_cancelled_wait_loses_nothing(self) -> None:
        async def cancel_a_wait() -> None:
            waiting = asyncio.ensure_future(self.pages.__anext__())
            self.loop.call_soon(waiting.cancel)
            await asyncio.wait([waiting])
            self.assertTrue(waiting.cancelled())

        with self.watch(self.serve(None)) as pages:
            next(pages)
            self.loop.run_until_complete(cancel_a_wait())
            self.assertEqual(next(pages).cursor, b"++")


if __name__ == "__main__":
    unittest.main()
