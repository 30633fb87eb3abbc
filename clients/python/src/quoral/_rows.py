"""The steps of `delete_all` and `expire_all`, for both clients. Each page of the scan is followed by its writes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from . import _check as check
from . import _wire as wire
from ._core import Core, Operation, Scan
from .conditional import DeleteIf, Touch
from .errors import Applied, ConditionFailed, InvalidArgument, QuoralError, Unavailable, Unknown
from .types import Delete, Entry, Put, Text

#: A busy node refuses a large batch as a whole, and works on little more than this at a time anyway.
BATCH_MAX = 100
#: A batch is sent when its values have this many bytes. With the largest value on top, it is below a node's limit.
BATCH_BYTES = 4 << 20


def _batches(items: Sequence[wire.AnyItem]) -> Iterator[Sequence[wire.AnyItem]]:
    start = size = 0
    for end, item in enumerate(items, 1):
        size += len(item.value) if isinstance(item, Put) else 0
        if end in (start + BATCH_MAX, len(items)) or size >= BATCH_BYTES:
            yield items[start:end]
            start, size = end, 0


class AllRows:
    """Gives all rows of a partition key a time to live, or deletes them if `ttl` is None."""

    def __init__(self, core: Core, key: Text, keyspace: str, prefix: Text, ttl: float | None, timeout: float | None):
        if not check.to_bytes("key", key):
            raise InvalidArgument("key is empty, must have at least 1 byte")
        wire.put_request(Put(key, b"", ttl=ttl))  # Refuses a bad ttl also if there are no rows.
        self._core = core
        self._keyspace = keyspace
        self._ttl = ttl
        self._timeout = timeout
        self._has_written = False
        # Fallbacks may lack rows, and the number that is returned could not say so.
        self._scan = Scan(core, wire.scan_request(keyspace, key, prefix, b"", b"", False, None, sloppy=False), None)

    def run(self) -> Operation[int]:
        try:
            return (yield from self._change_all())
        except QuoralError as error:
            if not self._has_written:
                raise
            problem = error.message.removesuffix("; nothing was applied")
            message = f"{problem}; some rows may have been changed, and it can be run again"
            raise Unknown(message, applied=Applied.MAYBE, code=error.code) from error

    def _change_all(self) -> Operation[int]:
        conflicts = yield from self._core.conflicts(self._keyspace, self._deadline())
        if conflicts is None:
            # The keyspace may be newer than the list that the client remembers.
            listed = yield from self._core.keyspaces(self._deadline())
            conflicts = next((one.conflicts for one in listed if one.name == self._keyspace), None)
        count = 0
        while not self._scan.is_finished:
            rows = yield from self._scan.next_page(self._deadline())
            if conflicts is None:
                # A guess could delete a newer value of a cas keyspace.
                raise Unavailable(f"the policy of the keyspace {self._keyspace!r} is not known yet")
            if self._ttl is not None:
                # A row's last put replaces all its siblings, so the others must be stored again before it.
                yield from self._send([self._put(row, one.value, None) for row in rows for one in row.siblings[1:]])
            count += yield from self._send([self._write(row, conflicts) for row in rows])
        return count

    def _deadline(self) -> float:
        return self._core.deadline(self._timeout)

    def _put(self, row: Entry, value: bytes, context: bytes | None) -> Put:
        return Put(row.key, value, sort=row.sort, context=context, ttl=self._ttl)

    def _write(self, row: Entry, conflicts: str) -> wire.AnyItem:
        if conflicts == "cas" and self._ttl is None:
            return DeleteIf(row.key, sort=row.sort, if_stamp=row.stamp)
        if conflicts == "cas":
            return Touch(row.key, sort=row.sort, ttl=self._ttl)
        if self._ttl is None:
            return Delete(row.key, sort=row.sort, context=row.context)
        return self._put(row, row.siblings[0].value, row.context)

    def _send(self, items: Sequence[wire.AnyItem]) -> Operation[int]:
        """Returns how many have taken effect. A failed condition means that a newer write stays."""
        count = 0
        for batch in _batches(items):
            outcomes = yield from self._core.batch(batch, self._keyspace, self._deadline())
            errors = [outcome for outcome in outcomes if isinstance(outcome, QuoralError)]
            count += len(outcomes) - len(errors)
            self._has_written |= count > 0 or any(error.applied is Applied.MAYBE for error in errors)
            for error in errors:
                if not isinstance(error, ConditionFailed):
                    raise error
        return count
