"""The decisions of `watch`, for both clients. No I/O happens here; `_streams.py` reads the streams.

1. Each call after the first has the cursor of the last page. So nothing is missed, also with `begin="now"`.
2. A gap is raised, and never bridged by a new beginning.
3. The first page must come within the client's timeout, so that a wrong address is noticed at once.
4. A page with only a cursor is no progress, because a node that is cut off sends those too.
"""

from __future__ import annotations

import math
import random

from . import _check as check
from . import _wire as wire
from ._core import Call, Core, Operation, Wait
from ._credentials import READ_EVERY
from ._decide import BACKOFF_FIRST, BACKOFF_MAX, RETRIED, FailedAttempt, another_node_may_help
from .changes import WatchPage
from .errors import Applied, FeedGap, InvalidArgument, QuoralError
from .v1 import feed_pb2

#: Seconds without a message after which another node is asked. A node sends one after at most 10 s. Probes find a
#: frozen node sooner, but not behind a proxy.
SILENCE = 15.0
#: That time doubles up to this one until there is progress, because a large message may be slow to arrive.
SILENCE_MAX = 240.0
#: Seconds without a message after which the node is probed, and after which the watch looks at the result.
CHECK_EVERY = 0.6

SILENT = FailedAttempt("DEADLINE_EXCEEDED", "the node has sent nothing for too long", Applied.NO)
ENDED = FailedAttempt("UNAVAILABLE", "the node has ended the stream", Applied.NO)


class Watcher:
    """The progress of one watch, over all its calls."""

    def __init__(self, core: Core, request: feed_pb2.WatchRequest, retry_for: float | None) -> None:
        self._retry_for = math.inf if retry_for is None else check.seconds("retry_for", retry_for)
        if not self._retry_for >= 0:
            raise InvalidArgument(f"retry_for is {retry_for}, must be at least 0, or None for no limit")
        self._core = core
        self._request = request
        self._has_begun = False
        self._endpoint = 0
        #: Seconds to wait before the next call.
        self._wait = 0.0
        #: Seconds to wait for the next message.
        self.patience = SILENCE
        #: Failures since the last progress.
        self._failures = 0
        self._give_up_at: float | None = None
        self._may_log_in_again = False

    def next_call(self) -> Operation[Call]:
        """Chooses a node. The caller makes the returned call, but without its deadline."""
        while True:
            if self._wait:
                yield Wait(self._wait)
                self._wait = 0.0
            deadline = self._core.deadline(None)
            if not self._has_begun:
                deadline = self._give_up_at = self._give_up_at or deadline
            try:
                call = yield from self._core.stream_call(wire.WATCH, self._request, deadline)
            except QuoralError as error:
                if not self._has_begun or (error.code and error.code not in RETRIED):
                    raise
                self._retry_or_raise(error, None)
                continue
            self._endpoint = call.endpoint
            if not self._has_begun:
                self.patience = min(SILENCE, call.timeout)
            return call

    def next_check(self, waited: float) -> float | None:
        """Seconds to go on waiting for a message after `waited` seconds. None means that the call is `SILENT`."""
        if waited >= self.patience or (waited >= CHECK_EVERY and self._core.stream_must_leave(self._endpoint)):
            return None
        return min(CHECK_EVERY, self.patience - waited)

    def received(self, message: feed_pb2.WatchResponse) -> WatchPage:
        self._request.cursor = message.cursor
        if message.mark_ms or message.changes or message.scanned or not self._has_begun:
            self._core.stream_advanced(self._endpoint)
            self.patience = SILENCE
            self._failures = 0
            self._give_up_at = None
            self._may_log_in_again = True
        self._has_begun = True
        return wire.watch_page(message)

    def failed(self, failure: FailedAttempt) -> None:
        """Notes the end of a call. Raises the error if there is to be no other call."""
        # gRPC libraries use this code too, but only a node adds details.
        if failure.code == "OUT_OF_RANGE" and failure.details is not None:
            raise FeedGap(f"{failure.code}: {failure.message}", code=failure.code, details=failure.details)
        if failure.code == "UNAUTHENTICATED" and self._may_log_in_again:
            # A node ends a stream when its token is revoked. After this wait, the token file is read again.
            self._may_log_in_again = False
            self._wait = READ_EVERY
            return
        error = wire.error_of(failure, Applied.NO, self._request.keyspace)
        if not another_node_may_help(failure):
            raise error
        self._core.stream_failed(self._endpoint, failure)
        if failure is SILENT:
            self.patience = min(SILENCE_MAX, 2 * self.patience)
        self._retry_or_raise(error, failure.retry_after)
        self._core.log_retry(wire.WATCH, self._endpoint, failure.code)

    def _retry_or_raise(self, error: QuoralError, retry_after: float | None) -> None:
        now = self._core.now()
        if self._give_up_at is None:
            self._give_up_at = now + self._retry_for
        longest = min(BACKOFF_MAX, BACKOFF_FIRST * 2.0 ** min(self._failures, 16))
        self._wait = max(random.random() * longest, retry_after or 0.0)
        self._failures += 1
        if now + self._wait >= self._give_up_at:
            self._give_up_at = None
            raise error
