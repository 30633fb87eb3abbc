"""Retries: whether a request is sent again, to which endpoint, and after how long. No I/O happens here.

Both clients use this code. The caller passes the time, in seconds on a monotonic clock, and random numbers
from 0 to 1, so tests can choose them.

1. Each attempt has all the time that is left. The deadline holds: no attempt lasts longer, and no wait ends after it.
   Once a node has refused the request, no attempt begins just before the deadline: its timeout would hide the reason.
2. A request that may have been applied is sent again only if it is a read or a write with a request id.
3. A request that was surely not applied is sent again if another node or a later moment can help: the node
   was unreachable, overloaded or too slow.
4. If an overloaded node names a delay, the client waits at least that long.
5. Retries that load the cluster are limited by a budget, so that clients don't make an outage worse. An
   attempt that never reached a node costs nothing. One retry of each request is free too if its node has gone away,
   and another endpoint has not failed lately: then the load only moves.
6. Once one attempt may have been applied, the request counts as "may have been applied". A write does not fail while
   one of its attempts is in progress.
7. A small request for one key does not wait for a node that is silent: after `HEDGE_AFTER` another node is asked
   too, if rule 2 allows it and more than half of the budget is left. The rest is for retries. If only that one node is
   silent, this costs nothing. If no other node may be asked yet, the client checks again later.
   Other requests may simply take long, so they go to another node only when their own counts as down (`_upkeep.py`),
   or, if they are small, after half of their time. A node that answers probes may still be stuck on a request.
   At most two nodes that are not down are asked at the same time. The first wait grows by two round trips to the
   farthest node, because the node that was asked may be far, or may wait for a far replica. That adds at most a third
   of the time that is left.
8. The first attempt of a write may tell the node that it is the only one. Then no other attempt begins within
   `ALONE`, unless the node has answered or was never reached.
9. A request ends at once when TLS has failed at each endpoint, because somebody must correct a setting first. Other
   addresses of the same name that can't be reached don't count: `localhost` often has one.
10. An attempt says `first_attempt` exactly if the client has made its id, and no other attempt may take effect. A cas
    key does not remember that such an attempt has changed nothing. So that answer counts only if it is still alone.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Callable, Dict, List, Optional, Sequence, Set, Tuple

from ._distance import is_far
from .errors import Applied, Details

#: The wait before a retry is random, from 0 to a limit. The limit starts at the first value, in seconds, and
#: doubles with each failure up to the second.
BACKOFF_FIRST = 0.05
BACKOFF_MAX = 2.0
#: An endpoint that failed is used only as a last resort for this many seconds. The time doubles with each
#: failure in a row up to the second value.
AVOID_FIRST = 1.0
AVOID_MAX = 30.0
#: The budget holds at most this many retries. Each request adds a tenth of a retry, and each second adds one.
BUDGET_MAX = 20.0
BUDGET_PER_REQUEST = 0.1
BUDGET_PER_SECOND = 1.0
#: The node's own deadline is this share of the attempt's time. So the node can still answer with an error
#: that says more than a time-out does.
NODE_SHARE = 0.9
#: After a refusal, an attempt needs more than this many seconds, or this share of the request's time if that is less.
RETRY_TIME_MIN = 0.1
RETRY_SHARE_MIN = 0.1

#: If a node is silent for this many seconds, another one is asked as well.
HEDGE_AFTER = 0.075
#: A message with more bytes may need longer than that on a slow link, where a second copy would halve its speed.
LARGE_BYTES = 16 << 10
#: A large message, or a stream, is sent again only when its node has counted as down for this many seconds.
LONG_SILENCE = 0.3
#: Another node is only asked if more than this many seconds are left for its answer.
HEDGE_TIME_MIN = 0.02
#: For this many seconds after a write began, the client keeps its promise that the first attempt is the only one.
#: proto/README.md sets this value, under "Request ids".
ALONE = 0.075
#: The clock of a node is used for this many seconds after it was heard. Then the two clocks may differ too much.
CLOCK_LIFETIME = 10.0
#: A clock that was heard less than this many seconds ago is not replaced, which saves work.
CLOCK_FRESH = 1.0

#: gRPC codes after which another attempt can succeed.
RETRIED = frozenset(
    {"UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED", "INTERNAL", "UNKNOWN", "CANCELLED"}
)


@dataclass(frozen=True)
class FailedAttempt:
    """Why one attempt of a request failed."""

    #: gRPC's name of the status code, such as `UNAVAILABLE`.
    code: str
    message: str
    #: Whether this attempt may have changed anything, if the request was a write.
    applied: Applied
    #: Further details from the node; None if the error did not come from a node.
    details: Optional[Details] = None
    #: Seconds to wait before the next attempt, if the node named a delay.
    retry_after: Optional[float] = None
    #: False if no node took the request: there was no connection, or the node belongs to another cluster.
    sent: bool = True
    is_other_cluster: bool = False
    #: Whether the client and the node disagree about TLS. Waiting does not help then, but another node may.
    is_tls_mistake: bool = False

    @property
    def is_node_gone(self) -> bool:
        """Whether the node seems to have gone away: its connection broke, it did not answer in time, or it refused the
        request without asking any replica. A node does the last while it starts or shuts down."""
        if self.details is None:
            return self.sent and self.code in ("UNAVAILABLE", "DEADLINE_EXCEEDED")
        return self.code == "UNAVAILABLE" and self.details.required == 0


class Budget:
    """Limits the retries of all requests of a client: a bucket of tokens, of which each retry takes one."""

    def __init__(self, now: float) -> None:
        self._tokens = BUDGET_MAX
        self._filled_at = now

    def request(self, now: float) -> None:
        """Counts a new request, which adds a part of a retry."""
        self._fill(now, BUDGET_PER_REQUEST)

    def take(self, now: float) -> bool:
        """Takes a retry out of the budget. Returns False if none is left."""
        self._fill(now, 0.0)
        if self._tokens < 1.0:
            return False
        self._tokens -= 1.0
        return True

    def take_for_hedge(self, now: float) -> bool:
        """Takes a retry out of the budget, but leaves half of the largest budget for requests that fail."""
        self._fill(now, 0.0)
        return self._tokens - 1.0 >= BUDGET_MAX / 2 and self.take(now)

    def _fill(self, now: float, earned: float) -> None:
        earned += max(0.0, now - self._filled_at) * BUDGET_PER_SECOND
        self._tokens = min(BUDGET_MAX, self._tokens + earned)
        self._filled_at = max(self._filled_at, now)


class Endpoints:
    """Chooses the endpoint for an attempt: home replicas of the key first, then the others in turn. Endpoints
    that failed recently or are down come last, and far ones just before them.
    An endpoint is a number, its index in `Core.names`."""

    def __init__(self, count: int) -> None:
        if count < 1:
            raise ValueError("there must be at least one endpoint")
        self._usable = list(range(count))
        #: Index in `_usable` of the endpoint whose turn is next.
        self._next = 0
        #: The endpoints that are a last resort until they answer a probe or a request, and since when.
        self.down: Dict[int, float] = {}
        #: Seconds, for the endpoints whose distance is known (`_distance.py`).
        self.distances: Dict[int, float] = {}
        #: Failures in a row, by endpoint.
        self._failures: Dict[int, int] = {}
        #: The time until which a failed endpoint is a last resort.
        self._avoided_until: Dict[int, float] = {}
        #: When each endpoint last answered a request.
        self._answered_at: Dict[int, float] = {}
        #: The clock of the node behind each endpoint: the number of its process, its microseconds, and when they came.
        self._clocks: Dict[int, Tuple[int, int, float]] = {}

    @property
    def usable(self) -> List[int]:
        return list(self._usable)

    @property
    def count(self) -> int:
        return len(self._usable)

    def add(self, endpoint: int) -> None:
        """Adds an endpoint that has answered from here."""
        if endpoint not in self._usable:
            self._usable.append(endpoint)

    def keep_only(self, endpoints: Set[int]) -> None:
        """Stops using all other endpoints. At least one usable endpoint must be kept."""
        self._usable = [endpoint for endpoint in self._usable if endpoint in endpoints]
        self.down = {endpoint: since for endpoint, since in self.down.items() if endpoint in endpoints}
        self.distances = {endpoint: distance for endpoint, distance in self.distances.items() if endpoint in endpoints}

    def farthest(self) -> float:
        return max(self.distances.values(), default=0.0)

    def pick(self, now: float, tried: Set[int], homes: Sequence[int] = ()) -> int:
        """Returns the endpoint to ask next.

        `tried` holds the endpoints that this request has tried in its current round over all endpoints.
        `homes` holds the endpoints of the key's home replicas, the preferred one first.
        """
        if tried.issuperset(self._usable):
            tried = set()
        if any(self.distances.values()):
            tried = tried | self._far(now, tried)
        for endpoint in homes:
            if endpoint not in tried and endpoint in self._usable and self._is_healthy(endpoint, now):
                return endpoint
        in_turn = [*self._usable[self._next :], *self._usable[: self._next]]
        for chosen in in_turn:
            if chosen not in tried and self._is_healthy(chosen, now):
                break
        else:
            untried = [endpoint for endpoint in in_turn if endpoint not in tried]
            chosen = min(untried, key=lambda endpoint: (endpoint in self.down, self._avoided_until.get(endpoint, now)))
        self._next = (self._usable.index(chosen) + 1) % len(self._usable)
        return chosen

    def _far(self, now: float, tried: Set[int]) -> Set[int]:
        """The endpoints that are clearly farther than another one that is healthy and was not tried."""
        fit = {one: away for one, away in self.distances.items() if one not in tried and self._is_healthy(one, now)}
        nearest = min(fit.values(), default=0.0)
        return {one for one, away in fit.items() if is_far(away, nearest)}

    def _is_healthy(self, endpoint: int, now: float) -> bool:
        return self._avoided_until.get(endpoint, now) <= now and endpoint not in self.down

    def up_besides(self, endpoints: Sequence[int]) -> List[int]:
        return [other for other in self._usable if other not in self.down and other not in endpoints]

    def must_leave(self, endpoints: Sequence[int], since: float) -> bool:
        """Whether all these have been down since then, and another endpoint is not down."""
        return all(self.down.get(one, math.inf) <= since for one in endpoints) and bool(self.up_besides(endpoints))

    def lose(self, endpoint: int, now: float) -> None:
        """Notes that the endpoint is down."""
        if endpoint in self._usable:
            self.down.setdefault(endpoint, now)

    def has_healthy(self, now: float, tried: Set[int]) -> bool:
        """Whether there is an endpoint that this request has not tried, and that did not fail lately."""
        return any(endpoint not in tried and self._is_healthy(endpoint, now) for endpoint in self._usable)

    def is_silent_alone(self, endpoint: int, since: float) -> bool:
        """Whether this endpoint has answered no request since then, while another one has."""
        answering = {other for other, at in self._answered_at.items() if at > since}
        return bool(answering) and endpoint not in answering

    def answered_at(self, endpoint: int) -> float:
        """When the endpoint last answered a request."""
        return self._answered_at.get(endpoint, -math.inf)

    def answered(self, endpoint: int, now: float) -> None:
        """Notes an answer of the endpoint, and forgets its failures."""
        self._answered_at[endpoint] = now
        self.down.pop(endpoint, None)
        self._failures.pop(endpoint, None)
        self._avoided_until.pop(endpoint, None)

    def failed(self, endpoint: int, now: float) -> None:
        """Makes the endpoint a last resort for a while. Further failures in that time don't make it longer, because
        all requests on a broken connection fail together."""
        failures = self._failures.get(endpoint, 0)
        if failures == 0 or self._avoided_until[endpoint] <= now:
            self._failures[endpoint] = failures + 1
            self._avoided_until[endpoint] = now + min(AVOID_MAX, AVOID_FIRST * 2.0 ** min(failures, 16))
        # The connection may have broken, and there may be another node behind the next one.
        self._clocks.pop(endpoint, None)

    def was_silent(self, endpoint: int, now: float) -> None:
        """Notes that another endpoint has answered in this one's place. It is avoided for a short time even if it
        answers probes, because it may be cut off from the others. The time does not grow, because it may only be slow.
        """
        self.lose(endpoint, now)
        self._avoided_until[endpoint] = max(self._avoided_until.get(endpoint, now), now + AVOID_FIRST)

    def note_clock(self, endpoint: int, process: int, at_us: int, now: float) -> None:
        """Notes the clock of the node, which an answer has brought.

        gRPC may replace a connection without telling, and there may be another node behind the new one. That does no
        harm: a node ignores a clock with the number of another process.
        """
        heard = self._clocks.get(endpoint)
        if heard is None or heard[0] != process or now >= heard[2] + CLOCK_FRESH:
            self._clocks[endpoint] = (process, at_us, now)

    def clock_at(self, endpoint: int, time: float) -> Optional[Tuple[int, int]]:
        """What the clock of the node showed at `time`, or a little less, because the answer that brought the clock was
        on its way for a moment. None if the clock was not heard lately."""
        heard = self._clocks.get(endpoint)
        if heard is None or time > heard[2] + CLOCK_LIFETIME:
            return None
        process, at_us, heard_at = heard
        return process, max(0, at_us + int((time - heard_at) * 1e6))


def another_node_may_help(failure: FailedAttempt) -> bool:
    """Whether the failure says something about the node, and not about the request."""
    return failure.code in RETRIED


class Attempts:
    """All attempts of one request. `repeatable` says that the request is a write with a request id. `hedged` says that
    a second endpoint may be asked while the first one is silent, even if that does not count as down.
    `name_of` gives the name whose address an endpoint is. `farthest` is the longest distance of a node, in seconds."""

    def __init__(
        self,
        began: float,
        deadline: float,
        *,
        reads: bool,
        repeatable: bool,
        endpoints: int,
        hedged: bool = False,
        name_of: Callable[[int], str] = str,
        farthest: float = 0.0,
    ) -> None:
        self.deadline = deadline
        self._retries_until = deadline - min(RETRY_TIME_MIN, (deadline - began) * RETRY_SHARE_MIN)
        #: Endpoints that have been asked and have not answered yet, in the order in which they were asked.
        self.in_progress: List[int] = []
        #: Until then no other attempt may begin, unless the node has answered.
        self.alone_until = 0.0
        #: Endpoints that have failed since the last time that all of them had been tried.
        self.tried: Set[int] = set()
        self.failures: List[FailedAttempt] = []
        self._last_failures: Dict[int, FailedAttempt] = {}
        self._name_of = name_of
        self._farthest = farthest
        self._reads = reads
        self._repeatable = reads or repeatable
        self._endpoints = endpoints
        #: From then on a small request is hedged even if its node does not count as down. The caller may set it.
        self.hedged_from = -math.inf if hedged else math.inf
        #: Whether the message has more than `LARGE_BYTES`. The caller sets it before it asks about a hedge.
        self.is_large = False

    def is_too_late(self, time: float) -> bool:
        """Whether no attempt may begin at this time (rule 1)."""
        was_refused = any(failure.details for failure in self.failures)
        return time >= (self._retries_until if was_refused else self.deadline)

    def patience(self, now: float) -> Optional[float]:
        """Seconds after which another endpoint may be asked while this one is silent; None means never."""
        if not self._repeatable or self._endpoints < 2:
            return None
        for_distance = min(2 * self._farthest, max(self.deadline - now, 0.0) / 3)
        return max(HEDGE_AFTER + for_distance, self.alone_until - now)

    def may_hedge(self, now: float, endpoints: Endpoints, budget: Budget) -> bool:
        """Whether another endpoint is asked now, because the one in progress is silent.

        That takes a retry, unless only this one node is silent. Then the cluster is not overloaded, and the load just
        moves. A busy client has more requests on their way to that node than its budget could pay for.
        """
        if self.deadline - now <= HEDGE_TIME_MIN:
            return False
        # A request that two nodes keep waiting may have a large answer.
        may_be_moving = self.is_large or len(self.in_progress) > 1
        if endpoints.must_leave(self.in_progress, now - LONG_SILENCE if may_be_moving else now):
            return True
        return (
            now >= self.hedged_from
            and not self.is_large
            and len(self.in_progress) == 1
            and endpoints.has_healthy(now, self.endpoints_to_avoid())
            and (endpoints.is_silent_alone(self.in_progress[0], now - HEDGE_AFTER) or budget.take_for_hedge(now))
        )

    def next_hedge_decision(self, now: float, endpoints: Endpoints) -> float:
        """Seconds after which to decide again, if there is no hedge now.

        The node may have frozen just after its last answer. Then the request must not wait until the connection breaks.
        """
        rest = endpoints.answered_at(self.in_progress[-1]) + HEDGE_AFTER - now
        # The extra millisecond makes sure that the node has been silent for long enough by then.
        return rest + 0.001 if rest > 0 else HEDGE_AFTER

    def endpoints_to_avoid(self) -> Set[int]:
        """Endpoints that the next attempt should not use, because they have failed or are being asked."""
        if not self.in_progress:
            return self.tried
        avoided = self.tried.union(self.in_progress)
        return avoided if len(avoided) < self._endpoints else set(self.in_progress)

    def answered(self, endpoint: int) -> List[int]:
        """Returns the endpoints that were asked earlier than this one, and are still silent."""
        return self.in_progress[: self.in_progress.index(endpoint)]

    def failed(
        self,
        now: float,
        endpoint: int,
        failure: FailedAttempt,
        random_share: float,
        budget: Budget,
        endpoints: Endpoints,
    ) -> Optional[float]:
        """Records a failed attempt. Returns the seconds to wait before the next one; None means stop.

        `random_share` is a random number from 0 to 1. It spreads the retries of many clients ("full jitter").
        """
        self.failures.append(failure)
        if endpoint in self.in_progress:
            self.in_progress.remove(endpoint)
        self.tried.add(endpoint)
        if len(self.tried) >= self._endpoints:
            self.tried.clear()
        self._last_failures[endpoint] = failure
        if failure.code not in RETRIED or self._has_tls_failed_everywhere():
            return None
        if failure.applied is Applied.MAYBE and not self._repeatable:
            return None
        longest = min(BACKOFF_MAX, BACKOFF_FIRST * 2.0 ** min(len(self.failures) - 1, 16))
        wait = max(random_share * longest, failure.retry_after or 0.0)
        if failure.sent and failure.details is None:
            # This error does not come from the node, which may still get the request.
            wait = max(wait, self.alone_until - now)
        if self.is_too_late(now + wait):
            return None
        if failure.sent and not self._is_failover(now, endpoints) and not budget.take(now):
            return None
        return wait

    def _has_tls_failed_everywhere(self) -> bool:
        last = self._last_failures.items()
        names = {self._name_of(endpoint) for endpoint, failure in last if failure.is_tls_mistake}
        closed = [endpoint for endpoint, failure in last if failure.is_tls_mistake or not failure.sent]
        return sum(self._name_of(endpoint) in names for endpoint in closed) >= self._endpoints

    def _is_failover(self, now: float, endpoints: Endpoints) -> bool:
        """Whether the node has gone away, for the first time in this request, and another endpoint may work.

        When a node dies, a busy client has more requests on their way to it than the budget could pay for.
        """
        *earlier, last = self.failures
        return (
            last.is_node_gone
            and not any(failure.is_node_gone for failure in earlier)
            and endpoints.has_healthy(now, self.tried)
        )

    def applied(self) -> Applied:
        """Whether the request, with all its attempts, may have changed anything."""
        if self._reads or all(failure.applied is Applied.NO for failure in self.failures):
            return Applied.NO
        return Applied.MAYBE

    def failure_to_report(self) -> FailedAttempt:
        """The failure that the caller gets to see.

        That is the last one if it ended the request by its code. Otherwise it is the last one that agrees
        with `applied()`, and one with details from a node is preferred. The next best is one at a node of
        another cluster, or one of TLS.
        """
        last = self.failures[-1]
        if last.code not in RETRIED:
            return last
        agreeing = [
            failure for failure in self.failures if failure.applied is self.applied()
        ] or self.failures
        detailed = [failure for failure in agreeing if failure.details]
        explained = [failure for failure in agreeing if failure.is_other_cluster or failure.is_tls_mistake]
        return (detailed or explained or agreeing)[-1]
