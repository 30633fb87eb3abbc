"""Tests what the suite of conformance can't reach: the asyncio client's queries, and their arguments."""

from __future__ import annotations

import math
import unittest
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from typing import Any

import grpc

import quoral
from quoral.v1 import cluster_pb2, cluster_pb2_grpc, index_pb2, index_pb2_grpc


class Node(index_pb2_grpc.IndexesServicer, cluster_pb2_grpc.ClusterServicer):
    """Knows only queries. They have five pages, of which the second and the fourth have a row."""

    def Identify(self, request: object, context: object) -> cluster_pb2.IdentifyResponse:
        return cluster_pb2.IdentifyResponse(cluster_id="a", founding_id="b")

    def Query(self, request: index_pb2.QueryRequest, context: Any) -> index_pb2.QueryResponse:
        assert dict(context.invocation_metadata())["quoral-cluster"] == "a/b"
        page = len(request.cursor)
        rows = [index_pb2.QueryRow(term=request.eq)] * (page % 2)
        return index_pb2.QueryResponse(rows=rows, cursor=b"+" * ((page + 1) % 5))


class QueryTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        server = grpc.server(ThreadPoolExecutor(2))
        index_pb2_grpc.add_IndexesServicer_to_server(Node(), server)
        cluster_pb2_grpc.add_ClusterServicer_to_server(Node(), server)
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        self.addCleanup(lambda: server.stop(None).wait())
        self.client = quoral.aio.Client(f"127.0.0.1:{port}", 60, routing=False)
        self.addAsyncCleanup(self.client.close)

    async def test_only_an_empty_cursor_or_the_limit_ends_a_query(self) -> None:
        self.assertEqual([await self.client.query("i", limit=limit).count() for limit in (None, 1, 0)], [2, 1, 0])
        pages = self.client.query("i", cursor=b"++", limit=1).pages()
        self.assertEqual([(len(page.rows), page.cursor) async for page in pages], [(0, b"+++"), (1, b"++++")])

    async def test_numbers_keep_their_digits(self) -> None:
        for term, text in (2**64 - 1, "18446744073709551615"), (0.1, "0.1"), (Decimal("1e400"), "1E+400"):
            self.assertEqual([row.term async for row in self.client.query("i", eq=term, limit=1)], [text])

    async def test_bad_arguments_are_named(self) -> None:
        for name, value in ("eq", math.nan), ("end", math.inf), ("start", True), ("prefix", 1), ("cursor", b""):
            with self.assertRaisesRegex((quoral.InvalidArgument, TypeError), f"^{name} is"):
                self.client.query("i", **{name: value})
