"""The steps of `update`, for both clients. The client calls `merge` between them, because it may have to await it.

In a cas keyspace the write is made again only after a failed condition, which says that it never takes effect. An
unknown outcome ends the update, because another round could apply the change twice.
"""

from __future__ import annotations

import random
from dataclasses import replace

from . import _check as check
from ._core import Core, Operation, Token, Wait
from .conditional import PutIf
from .errors import Applied, ConditionFailed, QuoralError
from .types import Get, Level, Put, Written

#: The pause after lost races is random, up to a limit in seconds that doubles from the first value to the second.
PAUSE_FIRST = 0.005
PAUSE_MAX = 0.2
#: Part of a node's message when it refuses a condition because of the keyspace's policy.
NOT_CAS = "has conflicts = "


class Update:
    """One update. `put` has all options of the write, and no value yet."""

    def __init__(self, core: Core, put: Put, r: Level | None, deadline: float, token: Token | None) -> None:
        #: What `merge` gets next.
        self.values: list[bytes] = []
        self._core = core
        self._get = Get(put.key, put.keyspace, put.sort, r, put.sloppy)
        self._put = put
        self._deadline = deadline
        self._token = token
        self._stamp: int | None = None
        self._lost_races = 0

    def read(self) -> Operation[None]:
        got = yield from self._core.get(self._get, self._deadline, self._token)
        self.values = got.values
        self._stamp = got.siblings[0].stamp if got.siblings else None
        self._put = replace(self._put, context=got.context)

    def write(self, merged: object) -> Operation[Written | None]:
        """Returns None if another write came first. Then `values` must be merged again."""
        put = replace(self._put, value=check.to_bytes("the value that merge returned", merged))
        conflicts = yield from self._core.conflicts(put.keyspace, self._deadline)
        # If the policy is unknown, the condition is tried first. A plain put could undo another write.
        if conflicts not in ("lww", "siblings"):
            put_if = PutIf(**vars(put), if_stamp=self._stamp, keep_ttl=put.ttl is None)
            try:
                return (yield from self._core.conditional(put_if, self._deadline))
            except ConditionFailed as failed:
                yield from self._prepare_retry(failed)
                return None
            except QuoralError as error:
                if conflicts is not None or error.applied is Applied.MAYBE or NOT_CAS not in error.message:
                    raise
        return (yield from self._core.put(put, self._deadline, self._token))

    def _prepare_retry(self, failed: ConditionFailed) -> Operation[None]:
        """Every second retry uses the returned value at once. The others pause and read again, because a busy key has
        changed by the end of the pause."""
        self._lost_races += 1
        longest = min(PAUSE_MAX, PAUSE_FIRST * 2.0 ** min(self._lost_races // 2, 16))
        # A write that began just before the deadline would end with an unknown outcome.
        if self._core.time_left(self._deadline) <= 2 * longest:
            raise failed
        if self._lost_races % 2:
            self.values = [] if failed.value is None else [failed.value]
            self._stamp = failed.stamp
        else:
            yield Wait(random.random() * longest)
            yield from self.read()
