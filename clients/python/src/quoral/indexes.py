"""The values that the requests about indexes take and return. None of them needs gRPC."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from decimal import Decimal
from typing import Union

from .types import Entry

#: What the field of an index holds. A number must be finite, and can also be given as its decimal text.
Term = Union[str, int, float, Decimal]


@dataclass(frozen=True)
class IndexBuild:
    """How far one node has built an index. It answers queries when it has built all partitions."""

    node: str
    partitions_built: int
    partitions: int
    #: Why the build waits, or why the node has not answered. Mostly empty.
    problem: str


@dataclass(frozen=True)
class IndexInfo:
    """An index, as `create_index` has declared it."""

    name: str
    field: str
    number: bool
    per_key: bool
    #: One for each node, if they were asked for.
    builds: tuple[IndexBuild, ...]


@dataclass(frozen=True)
class QueryRow(Entry):
    """A key that a query has found. It comes once for each of its terms."""

    #: As a value has it, without quotes and escapes. At least one of the siblings has it.
    term: str


@dataclass(frozen=True)
class QueryPage:
    """One answer to a query. It may have no rows, even if more pages follow."""

    rows: tuple[QueryRow, ...]
    #: Where a query goes on after this page. Empty if no rows are left.
    cursor: bytes


class Query:
    """An iterator of the rows of a query. Read either its rows or its pages."""

    def __init__(self, pages: Iterator[QueryPage]) -> None:
        self._pages = pages
        self._rows = (row for page in pages for row in page.rows)

    def __iter__(self) -> Query:
        return self

    def __next__(self) -> QueryRow:
        return next(self._rows)

    def pages(self) -> Iterator[QueryPage]:
        """The pages that were not read yet. Their cursors let a later query go on."""
        return self._pages

    def count(self) -> int:
        """Reads the remaining rows, and returns their number."""
        return sum(1 for _ in self)


class AsyncQuery:
    """`Query` for asyncio."""

    def __init__(self, pages: AsyncIterator[QueryPage]) -> None:
        self._pages = pages
        self._rows = (row async for page in pages for row in page.rows)

    def __aiter__(self) -> AsyncQuery:
        return self

    async def __anext__(self) -> QueryRow:
        return await self._rows.__anext__()

    def pages(self) -> AsyncIterator[QueryPage]:
        """The pages that were not read yet. Their cursors let a later query go on."""
        return self._pages

    async def count(self) -> int:
        """Reads the remaining rows, and returns their number."""
        count = 0
        async for _ in self:
            count += 1
        return count
