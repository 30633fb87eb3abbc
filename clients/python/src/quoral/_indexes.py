"""The steps of the requests about indexes, for both clients."""

from __future__ import annotations

import numbers
from decimal import Decimal
from typing import Any, cast

from . import _check as check
from . import _wire as wire
from ._core import Core, Operation, Scan
from .errors import InvalidArgument
from .indexes import IndexBuild, IndexInfo, QueryPage, QueryRow, Term
from .types import Level, Text
from .v1 import index_pb2


def create(
    core: Core, keyspace: str, name: str, field: str, number: bool, per_key: bool, deadline: float
) -> Operation[None]:
    index = index_pb2.IndexDefinition(
        name=check.string("name", name),
        field=check.string("field", field),
        number=check.flag("number", number),
        per_key=check.flag("per_key", per_key),
    )
    request = index_pb2.CreateIndexRequest(keyspace=check.string("keyspace", keyspace), index=index)
    yield from core.request(wire.CREATE_INDEX, lambda _: request, deadline, repeatable=True, keyspace=keyspace)


def listed(core: Core, keyspace: str, builds: bool, deadline: float) -> Operation[list[IndexInfo]]:
    check.flag("builds", builds)
    request = index_pb2.ListIndexesRequest(keyspace=check.string("keyspace", keyspace), builds=builds)
    answer = yield from core.request(wire.LIST_INDEXES, lambda _: request, deadline, reads=True, keyspace=keyspace)
    return [_info(info) for info in answer.indexes]


def _info(info: index_pb2.IndexInfo) -> IndexInfo:
    builds = tuple(IndexBuild(one.node, one.partitions_built, one.partitions, one.problem) for one in info.builds)
    return IndexInfo(info.index.name, info.index.field, info.index.number, info.index.per_key, builds)


def drop(core: Core, keyspace: str, name: str, deadline: float) -> Operation[None]:
    request = index_pb2.DropIndexRequest(keyspace=check.string("keyspace", keyspace), name=check.string("name", name))
    yield from core.request(wire.DROP_INDEX, lambda _: request, deadline, keyspace=keyspace)


def _term(name: str, term: Term | None) -> str | None:
    if term is None or isinstance(term, str):
        return term
    if isinstance(term, bool) or not isinstance(term, (numbers.Integral, float, Decimal)):
        raise TypeError(f"{name} is of type {type(term).__name__}, must be str, int, float or Decimal")
    text = str(int(term) if isinstance(term, numbers.Integral) else term)
    if not Decimal(text).is_finite():
        raise InvalidArgument(f"{name} is {text}, must be a finite number")
    return text


def query_request(
    keyspace: str,
    index: str,
    key: Text | None,
    eq: Term | None,
    prefix: str | None,
    start: Term | None,
    end: Term | None,
    reverse: bool,
    cursor: bytes | None,
    r: Level | None,
) -> index_pb2.QueryRequest:
    fields: dict[str, Any] = {}
    wire.add_level(fields, "r", r)
    request = index_pb2.QueryRequest(
        keyspace=check.string("keyspace", keyspace),
        index=check.string("index", index),
        key=b"" if key is None else check.to_bytes("key", key),
        eq=_term("eq", eq),
        prefix=None if prefix is None else check.string("prefix", prefix),
        start=_term("start", start),
        end=_term("end", end),
        reverse=check.flag("reverse", reverse),
        cursor=b"" if cursor is None else check.only_bytes("cursor", cursor),
        **fields,
    )
    # The empty cursor of a last page would begin the query again.
    if cursor is not None and not request.cursor:
        raise InvalidArgument("cursor is empty, must be that of a page before the last, or None")
    return request


def next_page(query: Scan, deadline: float) -> Operation[QueryPage]:
    rows = yield from query.next_page(deadline)
    return QueryPage(tuple(cast(list[QueryRow], rows)), query.cursor)
