"""The steps of each request, for both clients.

An operation is a generator. It yields an effect (call a node, or wait), is sent the result, and returns the
answer in the end. A client only carries out the effects: the blocking client blocks, and the asyncio client
awaits. So both retry in the same way, and tests can run an operation without a network.

Most operations have one call in progress at a time. If a node is silent, the operation goes on while the call is
still in progress, and may begin another one. So the result of each effect is an `Ended`: the first call of this
operation that has ended. It is None if no call has ended in time. When the operation returns, the client cancels the
calls that are still in progress.
"""

from __future__ import annotations

import logging
import random
import threading
import time
from dataclasses import dataclass, replace
from typing import Any, Callable, Dict, Generator, List, Optional, Sequence, Tuple, TypeVar, Union, cast

from google.protobuf.message import Message

from . import _check as check
from . import _wire as wire
from ._decide import (
    ALONE,
    LARGE_BYTES,
    LONG_SILENCE,
    NODE_SHARE,
    Attempts,
    Budget,
    Endpoints,
    FailedAttempt,
    another_node_may_help,
)
from ._directory import Directory
from ._identity import FORBIDDEN, QUESTION_AWAITED, KnownCluster, Metadata
from ._log import log
from ._route import REFRESH_EVERY, REFRESH_EVERY_INCOMPLETE, REFRESH_RETRY, RoutingTable
from ._upkeep import Upkeep
from .conditional import ConditionalItem, DeleteIf, PutIf, Touch
from .errors import Applied, InvalidArgument, NotFound, QuoralError, Unavailable, Unknown
from .types import Delete, Entry, Get, Got, Keyspace, Put, Sibling, Written
from .v1 import cluster_pb2, index_pb2, kv_pb2

#: Entries that one page of a scan or a query has at most.
PAGE_MAX = 1_000
#: Seconds for which requests wait for the first lookup of the given names. Then they leave it to gRPC.
LOOKUP_AWAITED = 1.0
#: Seconds after which a request looks again whether another one has learnt the cluster of an endpoint.
CHECK_POLL = 0.005
#: Seconds for which the client relies on the policies of keyspaces. A keyspace may be dropped and made again.
POLICIES_KNOWN_FOR = 1.0
#: Stands for an answer to a batch that was set aside. Its other items stay applied, even if the repeat fails.
PARTLY_APPLIED = FailedAttempt("UNKNOWN", "the batch has run, but its outcomes are in doubt", Applied.MAYBE)

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])
PagedRequest = Union[kv_pb2.ScanRequest, index_pb2.QueryRequest]


@dataclass(frozen=True, eq=False)
class Call:
    """An effect: call a node, and wait until a call ends. Of a scan, only one page is read."""

    #: Index of the endpoint in `Core.names`.
    endpoint: int
    method: wire.Method
    request: Message
    #: Seconds.
    timeout: float
    #: Seconds to wait; None means until a call ends.
    patience: Optional[float] = None
    metadata: Metadata = ()


@dataclass(frozen=True)
class Wait:
    """An effect: wait until a call ends."""

    #: Seconds to wait. None means until a call ends, and is only used while one is in progress.
    patience: Optional[float]
    #: Above 0 if the operation waits for the answer to another one's question about a cluster. A client that can tell
    #: when such an answer comes may wait for that instead, for up to this many seconds.
    for_check: float = 0.0


Effect = Union[Call, Wait]
#: A call that has ended, and its answer or a `FailedAttempt`.
Ended = Tuple[Call, Any]
Operation = Generator[Effect, Any, T]


class Token:
    """Holds a session's token between the session's requests."""

    def __init__(self, token: bytes) -> None:
        self.token = check.only_bytes("token", token)


def parse(endpoints: Union[str, Sequence[str]]) -> List[str]:
    """Makes a list of endpoints, each `host:port`, from a text with commas or from a sequence."""
    listed = endpoints.split(",") if isinstance(endpoints, str) else list(endpoints)
    found = [endpoint.strip() for endpoint in listed if endpoint.strip()]
    if not found:
        raise InvalidArgument("endpoints is empty, must have at least one host:port")
    # A URL never connects. Beside a usable endpoint it only counts as a node that is down.
    if all(endpoint.startswith(("http://", "https://")) for endpoint in found):
        raise InvalidArgument(f"endpoint {found[0]!r} must be host:port, not a URL")
    for endpoint in found:
        # gRPC would take the port modulo 65536.
        port = endpoint.rpartition(":")[2]
        if port.isdecimal() and int(port) > 65535:
            raise InvalidArgument(f"endpoint {endpoint!r} must be host:port, with a port up to 65535")
    return found


def _isolated(request: F) -> F:
    """For a method of `Core` whose request may follow a hedged one in the same operation. The slower call of that one
    is still in progress, and its answer must not be taken for an answer to this request."""

    def isolated(core: Core, *arguments: Any, **options: Any) -> Operation[Any]:
        steps = request(core, *arguments, **options)
        own: List[Effect] = []
        ended: Optional[Ended] = None
        while True:
            try:
                effect = steps.send(ended)
            except StopIteration as done:
                return done.value
            if isinstance(effect, Call):
                own.append(effect)
            until = None if effect.patience is None else core.now() + effect.patience
            ended = yield effect
            while ended is not None and ended[0] not in own:
                ended = yield Wait(None if until is None else max(0.0, core.time_left(until)))

    return cast(F, isolated)


class Core:
    """What all requests of one client share. Threads can use it at the same time.

    Without `known_cluster` no node is asked for its cluster, and calls don't name one.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        timeout: float,
        clock: Callable[[], float] = time.monotonic,
        random_share: Callable[[], float] = random.random,
        routing: bool = True,
        known_cluster: Optional[KnownCluster] = None,
    ) -> None:
        if check.seconds("timeout", timeout) <= 0:
            raise InvalidArgument(f"timeout is {timeout}, must be above 0")
        self.directory = Directory(endpoints)
        #: The address of each endpoint. An endpoint's index never changes.
        self.names = self.directory.addresses
        #: Tells the monitor that `upkeep` has work. Nobody may hold the lock. Without a monitor, no name is looked up.
        self.wake: Callable[[], None] = _no_monitor
        #: Until when requests wait for the first lookup. None before the first request.
        self._lookup_awaited_until: Optional[float] = None
        self._known = known_cluster
        self._routing = routing
        self._table: Optional[RoutingTable] = None
        #: When to fetch the routing table again; None while that is being done.
        self._refresh_at: Optional[float] = clock()
        #: Requests that were routed. Reads use it to take turns among the home replicas.
        self._routed = 0
        #: Until when the policies may be used, and `conflicts` by the name of the keyspace.
        self._policies: Tuple[float, Dict[str, str]] = (clock(), {})
        self._timeout = timeout
        self._clock = clock
        self._random_share = random_share
        self.lock = threading.Lock()
        self._budget = Budget(clock())
        self._endpoints = Endpoints(len(self.names))
        self.upkeep = Upkeep(self.directory, self._endpoints)
        if len(self.names) > 1:
            # Start at a random endpoint, so that not all clients with this list begin with the same node.
            self._endpoints.pick(clock(), set(range(int(random_share() * len(self.names)))))

    def after_fork(self) -> None:
        """Forgets the parent's other threads, which may have held the lock or run a refresh."""
        self.lock = threading.Lock()
        self.upkeep.after_fork()
        if self._refresh_at is None:
            self._refresh_at = self._clock()

    def deadline(self, timeout: Optional[float]) -> float:
        """When a request that begins now must end. None means the client's own timeout."""
        return self._clock() + (self._timeout if timeout is None else check.seconds("timeout", timeout))

    def now(self) -> float:
        return self._clock()

    def time_left(self, deadline: float) -> float:
        return deadline - self._clock()

    @_isolated
    def request(
        self,
        method: wire.Method,
        make: Callable[[float], Message],
        deadline: float,
        *,
        reads: bool = False,
        repeatable: bool = False,
        alone: bool = False,
        hedged: bool = False,
        mark_first: Optional[Callable[[Any, bool], None]] = None,
        keyspace: str = "",
        key: Optional[bytes] = None,
    ) -> Operation[Any]:
        """Sends a request until a node answers, the failure is final, or the deadline is reached.

        `make` returns the message for an attempt; its argument is the time that the node has, in seconds. If
        `key`, the partition key, is given and its home replicas are known, the request goes to one of them.
        `alone` says that the request is a write, and that nobody else knows its request id. With `hedged` a second
        node is asked if the first one is silent, and without it only if the first one is down or very late.
        `mark_first` gets each message, and whether no other attempt may take
        effect. Raises the `QuoralError` that fits the failure.
        """
        began = self._clock()
        if began >= self.upkeep.due_at:
            self.wake()
        while self.upkeep.unresolved and self._awaits_lookup(deadline):
            yield Wait(CHECK_POLL)
        homes = self._home_endpoints(keyspace, key, reads)
        with self.lock:
            self._budget.request(began)
            farthest = self._endpoints.farthest()
        attempts = Attempts(
            began,
            deadline,
            reads=reads,
            repeatable=repeatable,
            endpoints=self._endpoints.count,
            hedged=hedged,
            name_of=self.directory.names.__getitem__,
            farthest=farthest,
        )
        if not hedged:
            attempts.hedged_from = (began + deadline) / 2
        ended: Optional[Ended] = None
        known = self._known
        # The endpoint that has just answered a question about its cluster. It gets the next call.
        asked: Optional[int] = None
        # Since when the request waits for the questions of other requests.
        waits_since: Optional[float] = None
        # The attempts that may have taken effect, or still can.
        may_apply: set[Call] = set()
        while True:
            if ended is None:
                now = self._clock()
                limit = deadline - now
                is_too_late = attempts.is_too_late(now)
                if is_too_late and attempts.in_progress:
                    # The call in progress may still be applied, so its outcome decides. It ends at the deadline too.
                    ended = yield Wait(None)
                    continue
                if is_too_late:
                    if attempts.failures:
                        raise wire.error_of(attempts.failure_to_report(), attempts.applied(), keyspace)
                    raise Unavailable("the request's time was over before a node could be asked")
                may_wait = waits_since is None or now < waits_since + QUESTION_AWAITED
                with self.lock:
                    endpoint = self._pick(now, attempts, homes, may_wait) if asked is None else asked
                    question = known.question(endpoint, now) if known and endpoint is not None else None
                asked = None
                if endpoint is None:
                    waits_since = now if waits_since is None else waits_since
                    longest = 0.0 if attempts.in_progress else min(limit, QUESTION_AWAITED)
                    ended = yield Wait(min(limit, CHECK_POLL), for_check=longest)
                    continue
                waits_since = None
                if question is None:
                    message: Any = make(limit * NODE_SHARE)
                    if mark_first:
                        mark_first(message, not may_apply)
                    if alone:
                        message.age_ms = int((now - began) * 1000)
                        with self.lock:
                            self._set_first_sent(message, endpoint, attempts, began)
                    call = Call(endpoint, method, message, limit, attempts.patience(now), self.metadata())
                    may_apply.add(call)
                else:
                    call = Call(endpoint, question, question.request(), limit, attempts.patience(now))
                attempts.in_progress.append(endpoint)
                ended = (yield call) or (yield from self._wait_until_hedge(attempts, call))
                if ended is None:
                    continue
            call, answer = ended
            now = self._clock()
            if known and call.method is not method:
                with self.lock:
                    answer = known.check(call.endpoint, self.names[call.endpoint], answer, now)
                if answer is None:
                    was_last = attempts.in_progress[-1] == call.endpoint
                    attempts.in_progress.remove(call.endpoint)
                    if was_last:
                        asked, ended = call.endpoint, None
                    else:
                        # Another endpoint has taken over. Its attempt may have promised to be the only one.
                        waited = yield Wait(attempts.patience(now))
                        ended = waited or (yield from self._wait_until_hedge(attempts, call))
                    continue
            if len(may_apply) > 1 and _is_unchanged_by_first(call, answer):
                # Another attempt may still apply the write, so only a repeat can tell (rule 10 of `_decide.py`).
                if method is wire.BATCH:
                    attempts.failures.append(PARTLY_APPLIED)
                else:
                    may_apply.remove(call)
                attempts.in_progress.remove(call.endpoint)
                ended = (yield Wait(None)) if attempts.in_progress else None
                continue
            if not isinstance(answer, FailedAttempt):
                with self.lock:
                    self._endpoints.answered(call.endpoint, now)
                    if known:
                        known.answered(call.endpoint, now)
                    silent = attempts.answered(call.endpoint)
                    for endpoint in silent:
                        self._endpoints.was_silent(endpoint, now)
                    if alone:
                        self._endpoints.note_clock(
                            call.endpoint, answer.clock.process, answer.clock.at_us, now
                        )
                if silent:
                    self.wake()
                return answer
            if answer.applied is Applied.NO:
                may_apply.discard(call)
            with self.lock:
                self._notice_outdated_table(answer, now)
                if known and answer.details is None:
                    known.doubt(call.endpoint)
                if another_node_may_help(answer):
                    self._endpoints.failed(call.endpoint, now)
                is_down = another_node_may_help(answer) and (answer.is_node_gone or not answer.sent)
                if is_down:
                    self._endpoints.lose(call.endpoint, now)
                wait = attempts.failed(
                    now, call.endpoint, answer, self._random_share(), self._budget, self._endpoints
                )
            if is_down:
                self.wake()
            if wait is not None:
                self.log_retry(method, call.endpoint, answer.code)
                ended = (yield Wait(wait)) if wait > 0 else None
            elif attempts.in_progress and (another_node_may_help(answer) or not reads):
                # There is no other attempt, but the node that was silent may still answer, or apply the write.
                ended = yield Wait(None)
            else:
                raise wire.error_of(attempts.failure_to_report(), attempts.applied(), keyspace)

    def stream_call(self, method: wire.Method, message: Message, deadline: float) -> Operation[Call]:
        """Finds a node of the client's cluster, as for a read. Returns the call instead of making it, because a stream
        outlives the operation."""
        steps = self.request(method, lambda _: message, deadline, reads=True)
        effect = next(steps)
        while not (isinstance(effect, Call) and effect.method is method):
            effect = steps.send((yield effect))
        return effect

    def stream_advanced(self, endpoint: int) -> None:
        """Forgets the failures of the node, which would otherwise add up over months."""
        with self.lock:
            self._endpoints.answered(endpoint, self._clock())

    def stream_failed(self, endpoint: int, failure: FailedAttempt) -> None:
        """Makes the next `stream_call` prefer another node."""
        with self.lock:
            self._endpoints.failed(endpoint, self._clock())
            if failure.is_node_gone:
                self._endpoints.lose(endpoint, self._clock())
            if self._known:
                self._known.doubt(endpoint)
        self.wake()

    def stream_must_leave(self, endpoint: int) -> bool:
        """Whether the node of a quiet stream is down, while another is not. If not, the node is probed."""
        with self.lock:
            now = self._clock()
            must_leave = self._endpoints.must_leave([endpoint], now - LONG_SILENCE)
            has_work = self.upkeep.suspect(endpoint, now) or now >= self.upkeep.due_at
        if has_work:
            self.wake()
        return must_leave

    def probed(self, endpoint: int, answer: Any, took: float | None = None) -> None:
        """Takes the answer to a probe. An endpoint that is in use only has to answer, even with a refusal. One that
        only the cluster has named must tell its cluster, because any other server may have that address here.
        `took` is the probe's time in seconds."""
        with self.lock:
            is_in_use = endpoint in self._endpoints.usable
            if isinstance(answer, FailedAttempt):
                works = is_in_use and answer.code in FORBIDDEN
            else:
                is_other = self._known and self._known.is_other(answer.cluster_id, answer.founding_id)
                works = (is_in_use or bool(answer.cluster_id)) and not is_other
            self.upkeep.probed(endpoint, works, self._clock(), took or 0.0)
            # A refused probe is not repeated for its time, because the node logs each refused login.
            if works and took is not None and not isinstance(answer, FailedAttempt):
                self.upkeep.measured(endpoint, took, self._clock())

    def down(self) -> set[int]:
        """The endpoints that have been used, and are down. The caller holds the lock."""
        return self._endpoints.down.keys() - self.upkeep.unproved

    def log_retry(self, method: wire.Method, endpoint: int, reason: str) -> None:
        log(logging.DEBUG, "%s is sent again after node %s: %s", method.path, self.names[endpoint], reason)

    def _awaits_lookup(self, deadline: float) -> bool:
        now = self._clock()
        if self._lookup_awaited_until is None:
            self._lookup_awaited_until = now + LOOKUP_AWAITED
        return self.wake is not _no_monitor and now + CHECK_POLL < min(deadline, self._lookup_awaited_until)

    def _pick(self, now: float, attempts: Attempts, homes: Sequence[int], may_wait: bool) -> Optional[int]:
        """The endpoint for the next attempt, or None to wait until another request has learnt the endpoint's cluster.
        Otherwise each request of a burst would ask for it. The wait must end, because on a busy event loop a new
        question may be open each time that a request has its turn."""
        avoided = attempts.endpoints_to_avoid()
        being_asked = self._known.being_asked(now) if self._known else set()
        if being_asked and self._endpoints.has_healthy(now, avoided | being_asked):
            avoided = avoided | being_asked
        endpoint = self._endpoints.pick(now, avoided, homes)
        return None if may_wait and endpoint in being_asked else endpoint

    def _wait_until_hedge(self, attempts: Attempts, call: Call) -> Operation[Optional[Ended]]:
        """Waits for a node that is silent. Returns the call that has ended, or None when another node may be asked."""
        attempts.is_large = attempts.is_large or call.request.ByteSize() > LARGE_BYTES
        ended: Optional[Ended] = None
        while ended is None:
            with self.lock:
                now = self._clock()
                if attempts.may_hedge(now, self._endpoints, self._budget):
                    break
                later = attempts.next_hedge_decision(now, self._endpoints)
                has_work = [self.upkeep.suspect(endpoint, now) for endpoint in attempts.in_progress]
            if any(has_work):
                self.wake()
            ended = yield Wait(later)
        if ended is None:
            self.log_retry(call.method, attempts.in_progress[-1], "no answer yet")
        return ended

    def metadata(self) -> Metadata:
        return self._known.metadata if self._known else ()

    def _set_first_sent(self, message: Any, endpoint: int, attempts: Attempts, began: float) -> None:
        """Tells the node when the write began, if this is the first attempt and the clock of the node is known. Then
        the node need not ask others whether they know the write."""
        is_first = not attempts.in_progress and not attempts.failures
        clock = self._endpoints.clock_at(endpoint, began) if is_first else None
        if clock is None:
            message.ClearField("first_sent")
            return
        message.first_sent.process, message.first_sent.at_us = clock
        attempts.alone_until = began + ALONE

    def _home_endpoints(self, keyspace: str, key: Optional[bytes], reads: bool) -> List[int]:
        """The endpoints of the key's home replicas. Writes get them in the order of the preference list. For
        reads the first one changes with each request, which spreads the load."""
        table = self._table
        if key is None or table is None:
            return []
        names = table.home_replicas(keyspace, key)
        if reads and names:
            # Threads that race here may count the same turn twice, which does no harm.
            self._routed += 1
            first = self._routed % len(names)
            names = [*names[first:], *names[:first]]
        by_name = self.directory.by_name
        return [endpoint for name in names for endpoint in by_name.get(name, ())]

    def _notice_outdated_table(self, failure: FailedAttempt, now: float) -> None:
        """Has the routing table fetched again soon if the node used a newer layout than the table's, or if it
        may come back at another address."""
        if self._table is None or self._refresh_at is None:
            return
        is_newer = failure.details is not None and failure.details.layout_version > self._table.layout_version
        if is_newer or failure.is_node_gone or not failure.sent:
            self._refresh_at = min(self._refresh_at, now + REFRESH_RETRY)

    def refresh_is_due(self) -> bool:
        """Whether the caller must run `refresh` now, in the background. One caller at a time gets True."""
        with self.lock:
            if not self._routing or self._refresh_at is None or self._clock() < self._refresh_at:
                return False
            self._refresh_at = None
            return True

    def refresh(self) -> Operation[None]:
        """Fetches the routing table. If that fails, the old one stays in use, and it is tried again soon."""
        next_in = REFRESH_RETRY
        try:
            deadline = self.deadline(REFRESH_RETRY)
            status = yield from self.request(
                wire.STATUS, lambda _: cluster_pb2.StatusRequest(), deadline, reads=True
            )
            layout = yield from self.request(
                wire.LAYOUT, lambda _: cluster_pb2.LayoutRequest(), deadline, reads=True
            )
            keyspaces = yield from self.request(
                wire.LIST, lambda _: cluster_pb2.ListKeyspacesRequest(), deadline, reads=True
            )
            if self._known and (self._known.is_other(status.cluster_id) or self._known.is_other(layout.cluster_id)):
                return
            table = RoutingTable(status, layout, keyspaces)
            with self.lock:
                self.upkeep.set_members(table.member_addresses, self._clock())
                # One address of a member is enough. Another may never work, as that of `localhost` for IPv6.
                members, down = map(self.directory.by_name.get, table.member_addresses), self.down()
                is_complete = table.is_complete and not any(member and down.issuperset(member) for member in members)
            self.wake()
            self._table = table
            next_in = REFRESH_EVERY if is_complete else REFRESH_EVERY_INCOMPLETE
        except QuoralError:
            pass
        finally:
            with self.lock:
                self._refresh_at = self._clock() + next_in

    def put(self, item: Put, deadline: float, token: Optional[Token] = None) -> Operation[Written]:
        if isinstance(item, PutIf):
            return self.conditional(item, deadline)
        return self._write(wire.PUT, wire.put_request(item), item, deadline, token)

    def delete(self, item: Delete, deadline: float, token: Optional[Token] = None) -> Operation[Written]:
        if isinstance(item, DeleteIf):
            return (yield from self.conditional(item, deadline))
        request = wire.delete_request(item)
        if (yield from self._lacks_context(item, "", deadline)):
            got = yield from self.get(_get_before(item), deadline, token)
            request.context = got.context
            written = yield from self._write(wire.DELETE, request, item, deadline, token)
            return replace(written, sloppy=written.sloppy or got.sloppy)
        return (yield from self._write(wire.DELETE, request, item, deadline, token))

    def _lacks_context(self, item: Delete, keyspace: str, deadline: float) -> Operation[bool]:
        """Whether the key must be read first: a node does not do that for a delete with a timed request id.
        The read does no harm in other keyspaces, so the answer is True if the policy is unknown."""
        if item.context is not None or isinstance(item, DeleteIf):
            return False
        return (yield from self.conflicts(item.keyspace or keyspace, deadline)) not in ("lww", "cas")

    def conflicts(self, keyspace: Optional[str], deadline: float) -> Operation[Optional[str]]:
        """The policy of a keyspace. None if the keyspace is very new, or if the client may not list keyspaces."""
        if not keyspace or keyspace == "default":
            return "lww"
        until, policies = self._policies
        if self._clock() >= until:
            try:
                policies = {info.name: info.conflicts for info in (yield from self.keyspaces(deadline))}
            except QuoralError as error:
                if error.code not in FORBIDDEN:
                    raise
                policies = {}
            self._policies = self._clock() + POLICIES_KNOWN_FOR, policies
        return policies.get(keyspace)

    def conditional(self, item: ConditionalItem, deadline: float) -> Operation[Written]:
        """Sends a conditional write. It needs no session's token, because a cas key never goes backwards."""
        answer = yield from self._send_conditional(item, *wire.conditional_request(item), deadline)
        outcome = wire.conditional_outcome(item, answer)
        if isinstance(outcome, QuoralError):
            raise outcome
        return outcome

    def get_and_touch(self, item: Touch, deadline: float) -> Operation[Optional[Sibling]]:
        answer = yield from self._send_conditional(item, wire.GET_AND_TOUCH, wire.conditional_request(item)[1], deadline)
        return wire.current(answer)

    def _send_conditional(
        self, item: ConditionalItem, method: wire.Method, request: Message, deadline: float
    ) -> Operation[kv_pb2.ConditionalResponse]:
        return self.request(
            method,
            with_time_and_token(request, None),
            deadline,
            repeatable=wire.repeatable(item),
            hedged=True,
            mark_first=_mark_first if wire.has_own_request_id(item) else None,
            keyspace=item.keyspace or "",
            key=check.to_bytes("key", item.key),
        )

    def _write(
        self,
        method: wire.Method,
        request: Union[kv_pb2.PutRequest, kv_pb2.DeleteRequest],
        item: Union[Put, Delete],
        deadline: float,
        token: Optional[Token],
    ) -> Operation[Written]:
        answer = yield from self.request(
            method,
            with_time_and_token(request, token),
            deadline,
            repeatable=wire.repeatable(item),
            alone=wire.has_own_request_id(item),
            hedged=token is None,
            mark_first=_mark_first if wire.has_own_request_id(item) else None,
            keyspace=item.keyspace or "",
            key=check.to_bytes("key", item.key),
        )
        if token is not None:
            token.token = answer.session
        return wire.written(answer)

    def get(self, item: Get, deadline: float, token: Optional[Token] = None) -> Operation[Got]:
        request = wire.get_request(item)
        answer = yield from self.request(
            wire.GET,
            with_time_and_token(request, token),
            deadline,
            reads=True,
            hedged=token is None,
            keyspace=item.keyspace or "",
            key=check.to_bytes("key", item.key),
        )
        if token is not None:
            token.token = answer.session
        return wire.got(answer)

    def batch(
        self, items: Sequence[wire.AnyItem], keyspace: str, deadline: float
    ) -> Operation[List[Union[Written, Got, QuoralError]]]:
        """Sends a batch. The keys of deletes that lack a context are read first, in a batch of their own. If such a
        read fails, its error is the outcome of the delete."""
        request = wire.batch_request(items, keyspace)
        reads = {}
        for index, item in enumerate(items):
            if isinstance(item, Delete) and (yield from self._lacks_context(item, keyspace, deadline)):
                reads[index] = _get_before(item)
        if not reads:
            return (yield from self._send_batch(request, items, keyspace, deadline))
        outcomes = dict(zip(reads, (yield from self.batch(list(reads.values()), keyspace, deadline))))
        ready = {}
        for index, item in enumerate(items):
            got = outcomes.get(index)
            if isinstance(item, Delete) and isinstance(got, Got):
                # An absent key has a context only in a siblings keyspace. Elsewhere its delete stays without one.
                item = replace(item, context=got.context or None)
            if not isinstance(got, QuoralError):
                ready[index] = item
        if ready:
            sent = list(ready.values())
            request = wire.batch_request(sent, keyspace)
            outcomes.update(zip(ready, (yield from self._send_batch(request, sent, keyspace, deadline))))
        return [outcomes[index] for index in range(len(items))]

    def _send_batch(
        self, request: kv_pb2.BatchRequest, items: Sequence[wire.AnyItem], keyspace: str, deadline: float
    ) -> Operation[List[Union[Written, Got, QuoralError]]]:
        began = self._clock()
        is_repeat = False

        def mark_first(message: kv_pb2.BatchRequest, is_first: bool) -> None:
            nonlocal is_repeat
            is_repeat = not is_first
            for item, sent in zip(items, message.items):
                if not isinstance(item, Get) and wire.has_own_request_id(item):
                    write = wire.inner(sent)
                    write.first_attempt = is_first
                    if isinstance(item, (Put, Delete)):
                        write.age_ms = int((self._clock() - began) * 1000)

        answer = yield from self.request(
            wire.BATCH,
            with_time_and_token(request, None),
            deadline,
            reads=all(isinstance(item, Get) for item in items),
            repeatable=all(wire.repeatable(item) for item in items) and wire.keeps_order_if_repeated(request),
            mark_first=mark_first,
            keyspace=keyspace,
        )
        if len(answer.statuses) != len(items):
            message = f"the node sent {len(answer.statuses)} outcomes for {len(items)} items"
            raise Unknown(message, applied=Applied.MAYBE)
        return [_outcome(item, status, keyspace, is_repeat) for item, status in zip(items, answer.statuses)]

    def page(
        self, request: PagedRequest, cursor: bytes, limit: Optional[int], deadline: float
    ) -> Operation[tuple[list[Entry], bytes, bool]]:
        """Reads the page of a scan or a query that begins at `cursor`. Returns its entries, the next page's cursor,
        which is empty after the last page, and whether fallbacks have answered. Any node can serve any page."""
        is_scan = isinstance(request, kv_pb2.ScanRequest)
        page_request: Any = type(request)()
        page_request.CopyFrom(request)
        page_request.cursor = cursor
        page_request.limit = PAGE_MAX if limit is None else min(PAGE_MAX, limit)
        answer = yield from self.request(
            wire.SCAN if is_scan else wire.QUERY,
            with_time_and_token(page_request, None),
            deadline,
            reads=True,
            keyspace=request.keyspace,
            key=request.key or None,
        )
        entries = map(wire.entry, answer.entries) if is_scan else map(wire.query_row, answer.rows)
        return list(entries), answer.cursor, is_scan and answer.sloppy

    def create_keyspace(
        self, request: cluster_pb2.CreateKeyspaceRequest, deadline: float
    ) -> Operation[Keyspace]:
        answer = yield from self.request(wire.CREATE, lambda _: request, deadline, keyspace=request.name)
        self._policies = self._clock(), {}
        return wire.keyspace(answer.keyspace)

    def set_feed(self, keyspace: str, on: bool, deadline: float) -> Operation[None]:
        request = cluster_pb2.UpdateKeyspaceRequest(name=check.string("keyspace", keyspace), feed=check.flag("on", on))
        yield from self.request(wire.UPDATE, lambda _: request, deadline, repeatable=True, keyspace=keyspace)

    def has_feed(self, keyspace: str, deadline: float) -> Operation[bool]:
        name = check.string("keyspace", keyspace) or "default"
        answer = yield from self.request(wire.LIST, lambda _: cluster_pb2.ListKeyspacesRequest(), deadline, reads=True)
        for info in answer.keyspaces:
            if info.name == name:
                return bool(info.feed)
        # A node that is cut off may not list a new keyspace. It refuses a get only after it has asked a majority.
        try:
            yield from self.get(Get("?", keyspace=name), deadline)
        except QuoralError as error:
            if error.code not in FORBIDDEN:
                raise
        else:
            raise Unavailable(f"the node does not list the keyspace {name!r} yet")
        raise NotFound(f"there is no keyspace {name!r}", code="NOT_FOUND", keyspace=name)

    def keyspaces(self, deadline: float) -> Operation[List[Keyspace]]:
        request = cluster_pb2.ListKeyspacesRequest()
        answer = yield from self.request(wire.LIST, lambda _: request, deadline, reads=True)
        return [wire.keyspace(info) for info in answer.keyspaces]


class Scan:
    """The progress of a scan or a query. Each page is a request of its own, so another node can go on."""

    def __init__(self, core: Core, request: PagedRequest, limit: Optional[int]) -> None:
        if limit is not None and check.integer("limit", limit) < 0:
            raise InvalidArgument(f"limit is {limit}, must not be below 0")
        self.is_finished = limit == 0
        self._core = core
        self._request = request
        self.cursor = request.cursor
        #: Whether fallbacks have answered for the last page.
        self.is_sloppy = False
        #: How many more entries the caller wants; None means all.
        self._wanted = limit

    def next_page(self, deadline: float) -> Operation[List[Entry]]:
        entries, self.cursor, self.is_sloppy = yield from self._core.page(
            self._request, self.cursor, self._wanted, deadline
        )
        if self._wanted is not None:
            self._wanted -= len(entries)
        has_enough = self._wanted is not None and self._wanted <= 0
        self.is_finished = has_enough or not self.cursor
        return entries


def _no_monitor() -> None:
    pass


def _mark_first(message: Message, is_first: bool) -> None:
    wire.inner(message).first_attempt = is_first


def _is_unchanged_by_first(call: Call, answer: object) -> bool:
    if isinstance(answer, kv_pb2.BatchResponse) and isinstance(call.request, kv_pb2.BatchRequest):
        return any(
            status.HasField("conditional") and not status.conditional.applied and wire.inner(item).first_attempt
            for item, status in zip(call.request.items, answer.statuses)
        )
    is_unchanged = isinstance(answer, kv_pb2.ConditionalResponse) and not answer.applied
    return is_unchanged and bool(wire.inner(call.request).first_attempt)


def _get_before(item: Delete) -> Get:
    return Get(item.key, item.keyspace, item.sort, sloppy=item.sloppy)


def session_is_busy() -> Unavailable:
    """The error of a request whose time ended while it waited for earlier ones of its session."""
    return Unavailable("the session's earlier requests took all the time; nothing was sent")


def with_time_and_token(request: Any, token: Optional[Token]) -> Callable[[float], Message]:
    """Returns the function that `Core.request` needs to make the message of an attempt. All attempts send the
    same message; only the node's time differs."""
    if token is not None:
        request.session = token.token
    unused = [request]

    def make(seconds: float) -> Message:
        if unused:
            message = unused.pop()
        else:
            # The thread of an earlier attempt may still use the first message, so this one is a copy.
            message = type(request)()
            message.CopyFrom(request)
        wire.inner(message).timeout_ms = wire.milliseconds(seconds)
        return message  # type: ignore[no-any-return]

    return make


def _outcome(
    item: wire.AnyItem, status: kv_pb2.BatchStatus, keyspace: str, is_repeat: bool
) -> Union[Written, Got, QuoralError]:
    """What became of one item of a batch. `is_repeat` says that an earlier attempt may have applied it."""
    kind = status.WhichOneof("outcome")
    if kind == "conditional":
        return wire.conditional_outcome(item, status.conditional)
    if kind == "put":
        return wire.written(status.put)
    if kind == "delete":
        return wire.written(status.delete)
    if kind == "get":
        return wire.got(status.get)
    failure = wire.failed_item(status.error)
    applied = Applied.NO if isinstance(item, Get) else Applied.MAYBE if is_repeat else failure.applied
    return wire.error_of(failure, applied, item.keyspace or keyspace)
