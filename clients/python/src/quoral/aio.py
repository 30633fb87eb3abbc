"""The asyncio client. It has the same methods as `quoral.Client`, and belongs to one event loop.

This file contains only what awaits. The steps of each request are in `_core.py`, which the blocking client
uses too. The signatures and docstrings repeat those of `client.py` on purpose; that file says why.
"""

from __future__ import annotations

import asyncio
import inspect
import math
from contextlib import AbstractAsyncContextManager
from typing import (
    Any,
    AsyncIterator,
    Awaitable,
    Callable,
    Dict,
    Iterable,
    List,
    Literal,
    Optional,
    Sequence,
    Set,
    TypeVar,
    Union,
    cast,
)

import grpc.aio

from . import _channel as channels
from . import _check as check
from . import _core as core
from . import _indexes, _transactions
from . import _wire as wire
from ._credentials import Credentials, Path
from ._identity import KnownCluster
from ._lease import Lease
from ._monitor import Monitor
from ._rows import AllRows
from ._streams import AsyncPages
from ._update import Update
from ._watch import Watcher
from .changes import WatchPage
from .conditional import UNSET, Add, Added, ConditionalItem, DeleteIf, IfStamp, IfValue, PutIf, Touch
from .errors import QuoralError
from .indexes import AsyncQuery, IndexInfo, QueryPage, Term
from .lock import AsyncHeldLock
from .transactions import Action, ActionResult
from .types import Delete, Entry, Get, Got, Item, Keyspace, Level, Put, RequestId, ScanPage, Sibling, Text, Written

T = TypeVar("T")

#: Seconds for which the calls to a former endpoint may go on.
_CLOSING_GRACE = 600.0


class _KeyRequests:
    """The requests for one key. A client and a session both have them."""

    _core: core.Core
    #: None in a client, because only sessions have a token.
    _token: Optional[core.Token]

    async def _run(self, op: core.Operation[T], deadline: float) -> T:
        """Carries out an operation of `_core.py` and returns its answer."""
        raise NotImplementedError

    async def put(
        self,
        key: Text,
        value: Text,
        *,
        keyspace: str = "default",
        sort: Text = b"",
        context: Optional[bytes] = None,
        w: Optional[Level] = None,
        ttl: Optional[float] = None,
        sloppy: Optional[bool] = None,
        request_id: RequestId = "auto",
        if_absent: bool = False,
        if_stamp: IfStamp = UNSET,
        if_value: IfValue = UNSET,
        keep_ttl: bool = False,
        timeout: Optional[float] = None,
    ) -> Written:
        """Writes a value. Returns when `w` replicas have it on stable storage.

        In a siblings keyspace the write replaces the versions that `context` covers. Without a context it
        replaces nothing, and the value is kept beside the others. `ttl` and `timeout` are in seconds. For
        `w`, `ttl` and `sloppy`, None means the keyspace's setting.

        In a cas keyspace the write can have one condition, and raises `ConditionFailed` if that does not hold. None as
        `if_stamp` or `if_value` means that the key must be absent. With a condition and `keep_ttl`, the new value
        expires when the old one would have.
        """
        item = Put(key, value, keyspace, sort, context, w, ttl, sloppy, request_id)
        if wire.has_condition(if_absent, if_stamp, if_value) or keep_ttl:
            item = PutIf(**vars(item), if_absent=if_absent, if_stamp=if_stamp, if_value=if_value, keep_ttl=keep_ttl)
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.put(item, deadline, self._token), deadline)

    async def get(
        self,
        key: Text,
        *,
        keyspace: str = "default",
        sort: Text = b"",
        r: Optional[Level] = None,
        sloppy: Optional[bool] = None,
        timeout: Optional[float] = None,
    ) -> Got:
        """Reads all concurrent values of a key, and the context that covers them."""
        item = Get(key, keyspace, sort, r, sloppy)
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.get(item, deadline, self._token), deadline)

    async def delete(
        self,
        key: Text,
        *,
        keyspace: str = "default",
        sort: Text = b"",
        context: Optional[bytes] = None,
        w: Optional[Level] = None,
        sloppy: Optional[bool] = None,
        request_id: RequestId = "auto",
        if_absent: bool = False,
        if_stamp: IfStamp = UNSET,
        if_value: IfValue = UNSET,
        timeout: Optional[float] = None,
    ) -> Written:
        """Deletes a key.

        In a siblings keyspace it deletes the versions that `context` covers. Without a context it reads the key
        first, and deletes the versions that it finds. A value that somebody else writes meanwhile stays.

        In a cas keyspace it can have one condition, like `put`.
        """
        item = Delete(key, keyspace, sort, context, w, sloppy, request_id)
        if wire.has_condition(if_absent, if_stamp, if_value):
            item = DeleteIf(**vars(item), if_absent=if_absent, if_stamp=if_stamp, if_value=if_value)
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.delete(item, deadline, self._token), deadline)

    async def update(
        self,
        key: Text,
        merge: Callable[[List[bytes]], Union[Text, Awaitable[Text]]],
        *,
        keyspace: str = "default",
        sort: Text = b"",
        r: Optional[Level] = None,
        w: Optional[Level] = None,
        ttl: Optional[float] = None,
        sloppy: Optional[bool] = None,
        timeout: Optional[float] = None,
    ) -> Written:
        """Reads all values of a key, merges them, and writes the result in their place.

        `merge` gets a list of the values, which may be empty, and returns the new value. It may be an `async`
        function. In a siblings keyspace a value that somebody else writes at the same time is kept beside the
        new one, for the next merge. In an lww keyspace the last write wins.

        In a cas keyspace the result is written only if the key is unchanged. Otherwise `merge` is called again, until
        `timeout` is over. Without `ttl` the value keeps its time of expiry. To write nothing, raise an exception in
        `merge`. After `Unknown` the change was made once or not at all.
        """
        deadline = self._core.deadline(timeout)
        update = Update(self._core, Put(key, b"", keyspace, sort, None, w, ttl, sloppy), r, deadline, self._token)
        await self._run(update.read(), deadline)
        written = None
        while written is None:
            merged = merge(update.values)
            merged = await merged if inspect.isawaitable(merged) else merged
            written = await self._run(update.write(merged), deadline)
        return written

    async def add(
        self,
        key: Text,
        amount: int = 1,
        *,
        keyspace: str = "default",
        sort: Text = b"",
        min: Optional[int] = None,
        max: Optional[int] = None,
        ttl: Optional[float] = None,
        request_id: RequestId = "auto",
        timeout: Optional[float] = None,
    ) -> Added:
        """Adds to the decimal number that a key of a cas keyspace holds. An absent key counts as 0.

        Raises `ConditionFailed` if the sum would be below `min` or above `max`. `ttl` only counts if the key is
        absent: a number that is there keeps its time of expiry.
        """
        item = Add(key, amount, keyspace, sort, min, max, ttl, request_id)
        deadline = self._core.deadline(timeout)
        return cast(Added, await self._run(self._core.conditional(item, deadline), deadline))

    async def touch(
        self,
        key: Text,
        *,
        keyspace: str = "default",
        sort: Text = b"",
        ttl: Optional[float] = None,
        if_stamp: IfStamp = UNSET,
        if_value: IfValue = UNSET,
        request_id: RequestId = "auto",
        timeout: Optional[float] = None,
    ) -> Written:
        """Gives a value of a cas keyspace a new stamp, and `ttl` seconds from now. None means the keyspace's setting.

        Raises `ConditionFailed` if the key is absent, or if the condition does not hold.
        """
        item = Touch(key, keyspace, sort, ttl, if_stamp, if_value, request_id)
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.conditional(item, deadline), deadline)

    async def get_and_touch(
        self,
        key: Text,
        *,
        keyspace: str = "default",
        sort: Text = b"",
        ttl: Optional[float] = None,
        timeout: Optional[float] = None,
    ) -> Optional[Sibling]:
        """Reads a value of a cas keyspace, and in the same step does what `touch` does. None if the key is absent."""
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.get_and_touch(Touch(key, keyspace, sort, ttl), deadline), deadline)


class Session(_KeyRequests):
    """A series of requests that see their own writes, and never an older version than before.

    This holds for every node, and for every `r` and `w`. The requests of a session are sent one after
    another, because each one needs the token that the answer before it brought.
    """

    _token: core.Token

    def __init__(self, client: Client, token: bytes) -> None:
        self._client = client
        self._core = client._core
        self._token = core.Token(token)
        self._turn = asyncio.Lock()

    async def _run(self, op: core.Operation[T], deadline: float) -> T:
        try:
            await asyncio.wait_for(self._turn.acquire(), max(0.0, self._core.time_left(deadline)))
        except asyncio.TimeoutError:
            raise core.session_is_busy() from None
        try:
            return await self._client._run(op, deadline)
        finally:
            self._turn.release()

    @property
    def token(self) -> bytes:
        """Says what the session has seen. Another client can continue the session: pass the token to its
        `session` method. The token is empty before the first answer."""
        return self._token.token

    async def __aenter__(self) -> "Session":
        return self

    async def __aexit__(self, *_: object) -> None:
        pass


class Client(_KeyRequests):
    """A client of a cluster.

    `endpoints` is a list of `host:port`, or one text with commas between them. Any node can serve any key,
    and when a node fails another one is asked. `timeout` is the time in seconds that a request may take, with
    all its attempts. Each address of a name counts as a node, and names are looked up again in the background.
    The logger `quoral` shows retries, and nodes that go down or come back.

    With `routing` the client learns the other nodes in the background, and sends each request to a home
    replica of its key. Without it the client uses only the given endpoints, in turn.

    The client stays in the cluster that it reaches first, even if a node of another one gets one of the addresses.

    A secure cluster needs TLS and a login. For TLS give `ca_file`, the cluster's ca.pem, or `tls=True` to trust the
    authorities of the system. The login is `token`, `token_file`, or `cert_file` with `cert_key_file`. `key_file`, the
    cluster.key of an administrator, does both. With `credentials_from_env`, what you leave out comes from the variables
    of the command line, such as QUORAL_CA_FILE and QUORAL_TOKEN. The files are read again when they change.
    """

    def __init__(
        self,
        endpoints: Union[str, Sequence[str]] = "127.0.0.1:7400",
        timeout: float = 5.0,
        *,
        routing: bool = True,
        ca_file: Optional[Path] = None,
        tls: bool = False,
        token: Optional[str] = None,
        token_file: Optional[Path] = None,
        cert_file: Optional[Path] = None,
        cert_key_file: Optional[Path] = None,
        key_file: Optional[Path] = None,
        credentials_from_env: bool = False,
    ) -> None:
        self._credentials = Credentials(
            ca_file, tls, token, token_file, cert_file, cert_key_file, key_file, credentials_from_env
        )
        self._core = core.Core(core.parse(endpoints), timeout, routing=routing, known_cluster=KnownCluster())
        self._token = None
        self._options = channels.options()
        self._monitor = Monitor(self._core, self._credentials)
        #: Each open channel, and its endpoint.
        self._channels: Dict[grpc.aio.Channel, int] = {}
        #: The tasks that close the channels of former endpoints.
        self._closing: Dict[grpc.aio.Channel, asyncio.Task[None]] = {}
        #: The functions that call each endpoint that has been used.
        self._stubs: Dict[int, channels.Stubs] = {}
        #: What the channels of `_stubs` use for TLS.
        self._tls = self._credentials.for_channel()
        self._refreshing: Optional[asyncio.Task[None]] = None
        #: It is done when the next question about a node's cluster has ended. None while nobody waits for that.
        self._next_check: Optional[asyncio.Future[None]] = None

    async def close(self) -> None:
        """Closes the connections. The client can't be used afterwards."""
        self._monitor.close()
        if self._refreshing is not None:
            self._refreshing.cancel()
            await asyncio.wait([self._refreshing])
        for closing in self._closing.values():
            closing.cancel()
        for channel in [*self._channels, *self._closing]:
            await channel.close()

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def session(self, token: bytes = b"") -> Session:
        """Starts a session, or continues the session that `token` comes from."""
        return Session(self, token)

    def lock(
        self, key: Text, *, keyspace: str = "default", sort: Text = b"", ttl: float = 30.0, wait: Optional[float] = None
    ) -> AbstractAsyncContextManager[AsyncHeldLock]:
        """Holds a lock in a cas keyspace during a `with` block, and renews it in the background.

        If the holder dies, the lock is free within `ttl` seconds. If somebody else still has it after `wait` seconds,
        `ConditionFailed` is raised; None means no limit. A lost lock does not interrupt the block, which should call
        `check` between its steps. The end of the block raises `LockLost` too. The lock is not reentrant.
        """
        held = AsyncHeldLock(Lease(self._core, key, keyspace, sort, ttl, wait))
        return held._hold(lambda op: self._run(op, math.inf))

    async def batch(
        self,
        items: Iterable[Union[Item, ConditionalItem]],
        *,
        keyspace: str = "default",
        timeout: Optional[float] = None,
    ) -> List[Union[Written, Got, QuoralError]]:
        """Sends up to 1 000 gets and writes in one message. Returns the outcomes in order.

        This is not a transaction: if an item fails, its outcome is the error, and the other items are still
        carried out. Items with the same key are carried out in their order. In a siblings keyspace, a delete
        without a context deletes the versions that the key had before the batch. A failed condition is an outcome
        too: its `ConditionFailed` is returned, not raised.
        """
        listed = list(items)
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.batch(listed, keyspace, deadline), deadline)

    async def transact(
        self,
        actions: Iterable[Action],
        *,
        keyspace: str = "default",
        request_id: RequestId = "auto",
        timeout: Optional[float] = None,
    ) -> List[ActionResult]:
        """Changes 1 to 100 different keys of cas keyspaces together or not at all. Returns the results in order.

        An action is a `Put`, `PutIf`, `Delete`, `DeleteIf`, `Add` or `Check`, and may name a keyspace of its own. If a
        condition does not hold, `TransactionRefused` is raised. For ten minutes, a call with the same `request_id` gets
        the first answer and changes nothing.
        """
        deadline = self._core.deadline(timeout)
        return await self._run(_transactions.write(self._core, actions, keyspace, request_id, deadline), deadline)

    async def transact_get(
        self, keys: Iterable[Union[Text, Get]], *, keyspace: str = "default", timeout: Optional[float] = None
    ) -> List[Optional[Sibling]]:
        """Reads 1 to 100 different keys of cas keyspaces at one instant. Returns their values in order, with None for
        an absent key. To name a sort key or another keyspace, give a `Get` in place of the key."""
        deadline = self._core.deadline(timeout)
        return await self._run(_transactions.read(self._core, keys, keyspace, deadline), deadline)

    def scan(
        self,
        key: Optional[Text] = None,
        *,
        keyspace: str = "default",
        prefix: Text = b"",
        start: Text = b"",
        end: Text = b"",
        limit: Optional[int] = None,
        reverse: bool = False,
        r: Optional[Level] = None,
        sloppy: bool | None = None,
        timeout: Optional[float] = None,
    ) -> AsyncIterator[Entry]:
        """Reads the sort keys of a partition key in byte order, or the whole keyspace if no key is given.

        The range includes `start` and excludes `end`. The entries are read page by page while the caller
        iterates, and `timeout` is for each page. If a node fails, another one continues.
        """
        request = wire.scan_request(keyspace, key, prefix, start, end, reverse, r, sloppy)
        return self._entries(core.Scan(self._core, request, limit), timeout)

    def scan_pages(
        self,
        key: Text | None = None,
        *,
        keyspace: str = "default",
        prefix: Text = b"",
        start: Text = b"",
        end: Text = b"",
        limit: int | None = None,
        reverse: bool = False,
        r: Level | None = None,
        sloppy: bool | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[ScanPage]:
        """Like `scan`, but yields pages. Each says whether fallbacks have answered, also if it has no entries."""
        request = wire.scan_request(keyspace, key, prefix, start, end, reverse, r, sloppy)
        return self._scan_pages(core.Scan(self._core, request, limit), timeout)

    async def _scan_pages(self, scan: core.Scan, timeout: float | None) -> AsyncIterator[ScanPage]:
        while not scan.is_finished:
            deadline = self._core.deadline(timeout)
            entries = await self._run(scan.next_page(deadline), deadline)
            yield ScanPage(tuple(entries), scan.is_sloppy)

    async def _entries(self, scan: core.Scan, timeout: Optional[float]) -> AsyncIterator[Entry]:
        while not scan.is_finished:
            deadline = self._core.deadline(timeout)
            for entry in await self._run(scan.next_page(deadline), deadline):
                yield entry

    async def count(
        self,
        key: Optional[Text] = None,
        *,
        keyspace: str = "default",
        prefix: Text = b"",
        timeout: Optional[float] = None,
    ) -> int:
        """Counts the rows of a partition key, or of the whole keyspace. It reads them all, and asks no fallbacks."""
        count = 0
        async for _ in self.scan(key, keyspace=keyspace, prefix=prefix, sloppy=False, timeout=timeout):
            count += 1
        return count

    async def delete_all(
        self, key: Text, *, keyspace: str = "default", prefix: Text = b"", timeout: Optional[float] = None
    ) -> int:
        """Deletes the rows of a partition key whose sort keys begin with `prefix`, and returns their number.

        It is not atomic, and can be run again after an error. `timeout` is for each of its requests. A row that somebody
        writes meanwhile stays, except in an lww keyspace.
        """
        return await self._run(AllRows(self._core, key, keyspace, prefix, None, timeout).run(), math.inf)

    async def expire_all(
        self, key: Text, *, ttl: float, keyspace: str = "default", prefix: Text = b"", timeout: Optional[float] = None
    ) -> int:
        """Like `delete_all`, but gives the rows `ttl` seconds from now.

        Except in a cas keyspace it writes the values again, which can undo a write or delete that happens meanwhile.
        """
        rows = AllRows(self._core, key, keyspace, prefix, check.seconds("ttl", ttl), timeout)
        return await self._run(rows.run(), math.inf)

    def query(
        self,
        index: str,
        key: Optional[Text] = None,
        *,
        keyspace: str = "default",
        eq: Optional[Term] = None,
        prefix: Optional[str] = None,
        start: Optional[Term] = None,
        end: Optional[Term] = None,
        limit: Optional[int] = None,
        reverse: bool = False,
        cursor: Optional[bytes] = None,
        r: Optional[Level] = None,
        timeout: Optional[float] = None,
    ) -> AsyncQuery:
        """Finds keys by the field of an index, in the order of their terms. The rows are read like those of `scan`.

        A term must meet all conditions. The range includes `start` and excludes `end`. Only an index per key takes a
        `key`, and needs it. The result also has `count()` and `pages()`. With the `cursor` of a page, a query with the
        same key, conditions and direction goes on after that page.
        """
        request = _indexes.query_request(keyspace, index, key, eq, prefix, start, end, reverse, cursor, r)
        return AsyncQuery(self._query_pages(core.Scan(self._core, request, limit), timeout))

    async def _query_pages(self, query: core.Scan, timeout: Optional[float]) -> AsyncIterator[QueryPage]:
        while not query.is_finished:
            deadline = self._core.deadline(timeout)
            yield await self._run(_indexes.next_page(query, deadline), deadline)

    async def create_index(
        self,
        name: str,
        field: str,
        *,
        keyspace: str = "default",
        number: bool = False,
        per_key: bool = False,
        timeout: Optional[float] = None,
    ) -> None:
        """Declares an index on a field of JSON values, such as "contact.email", unless the keyspace has it.

        With `number` only numbers are terms, ordered by their values. With `per_key` each query looks into one
        partition key. It fails if another index has the name. The nodes build it in the background, and until enough
        of them have finished, queries raise `Unavailable`.
        """
        deadline = self._core.deadline(timeout)
        await self._run(_indexes.create(self._core, keyspace, name, field, number, per_key, deadline), deadline)

    async def indexes(
        self, *, keyspace: str = "default", builds: bool = False, timeout: Optional[float] = None
    ) -> List[IndexInfo]:
        """Lists the indexes. With `builds`, which needs the right `monitor`, each node tells how far it is."""
        deadline = self._core.deadline(timeout)
        return await self._run(_indexes.listed(self._core, keyspace, builds, deadline), deadline)

    async def drop_index(self, name: str, *, keyspace: str = "default", timeout: Optional[float] = None) -> None:
        """Removes an index, or raises `NotFound`. The keys stay."""
        deadline = self._core.deadline(timeout)
        await self._run(_indexes.drop(self._core, keyspace, name, deadline), deadline)

    def watch(
        self,
        key: Optional[Text] = None,
        *,
        keyspace: str = "default",
        begin: Literal["now", "start"] = "now",
        cursor: Optional[bytes] = None,
        retry_for: Optional[float] = 60.0,
    ) -> AbstractAsyncContextManager[AsyncIterator[WatchPage]]:
        """Follows the changes of a keyspace with a feed, or of one partition key, during a `with` block.

        The block gets an endless iterator of pages. With `begin="now"` they have the writes that begin after the block
        was entered, and with "start" also all that is stored. With the `cursor` of a page they go on after that page,
        and `begin` does not count. `FeedGap` is raised if those changes are no longer known.

        Entering the block takes at most the client's timeout. If a node fails later, another one continues. If none
        can for `retry_for` seconds, the last error is raised; None means no limit.
        """
        return AsyncPages(self, Watcher(self._core, wire.watch_request(keyspace, key, begin, cursor), retry_for))

    async def create_keyspace(
        self,
        name: str,
        *,
        conflicts: str = "lww",
        n: int = 0,
        r: int = 0,
        w: int = 0,
        sloppy: bool = False,
        ttl: Optional[float] = None,
        feed: bool = False,
        timeout: Optional[float] = None,
    ) -> Keyspace:
        """Creates a keyspace. Raises `AlreadyExists` if there is one of this name.

        `conflicts` is `lww`, `siblings` or `cas`. For `n`, `r` and `w`, 0 means the default. `ttl` is in seconds,
        and None means that values don't expire. With `feed` its changes can be watched.
        """
        request = wire.create_request(name, conflicts, n, r, w, sloppy, ttl, feed)
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.create_keyspace(request, deadline), deadline)

    async def set_feed(self, keyspace: str, on: bool, *, timeout: Optional[float] = None) -> None:
        """Switches the feed of a keyspace on or off. Switching it off ends all its watches and cursors."""
        deadline = self._core.deadline(timeout)
        await self._run(self._core.set_feed(keyspace, on, deadline), deadline)

    async def has_feed(self, keyspace: str, *, timeout: Optional[float] = None) -> bool:
        """Whether the changes of a keyspace can be watched. Raises `NotFound` if there is no such keyspace."""
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.has_feed(keyspace, deadline), deadline)

    async def keyspaces(self, *, timeout: Optional[float] = None) -> List[Keyspace]:
        """Lists all keyspaces."""
        deadline = self._core.deadline(timeout)
        return await self._run(self._core.keyspaces(deadline), deadline)

    async def _run(self, op: core.Operation[T], deadline: float) -> T:
        # The deadline is not used here, because the operation itself ends by then.
        self._refresh_if_due()
        return await self._carry_out(op)

    def _refresh_if_due(self) -> None:
        if self._core.refresh_is_due():
            self._refreshing = asyncio.get_running_loop().create_task(self._carry_out(self._core.refresh()))

    async def _carry_out(self, op: core.Operation[T]) -> T:
        ended: Optional[core.Ended] = None
        in_progress: Set[asyncio.Task[core.Ended]] = set()
        try:
            while True:
                if self._next_check and ended and ended[0].method is wire.IDENTIFY:
                    self._next_check.set_result(None)
                    self._next_check = None
                try:
                    effect = op.send(ended)
                except StopIteration as done:
                    answer: T = done.value
                    return answer
                if isinstance(effect, core.Wait) and effect.for_check:
                    # Hundreds of requests that look again and again would keep the loop from reading the answer.
                    self._next_check = self._next_check or asyncio.get_running_loop().create_future()
                    await asyncio.wait([self._next_check], timeout=effect.for_check)
                    ended = None
                    continue
                if isinstance(effect, core.Wait):
                    ended = await _first_of(in_progress, effect.patience)
                    continue
                sent = self._send(effect)
                # The call of a scan is not done before its page has been read.
                if in_progress or effect.method is wire.SCAN:
                    in_progress.add(asyncio.ensure_future(_end_of(effect, sent, self._credentials)))
                    ended = await _first_of(in_progress, effect.patience)
                elif await _ends_within(sent, effect.patience):
                    # Most requests end here. A task would cost more time.
                    ended = await _end_of(effect, sent, self._credentials)
                else:
                    in_progress.add(asyncio.ensure_future(_end_of(effect, sent, self._credentials)))
                    ended = None
        finally:
            for call in in_progress:
                call.cancel()

    def _send(self, call: core.Call) -> Any:
        """Begins to call a node. Returns gRPC's object for the call."""
        send = self._stubs_of(call.endpoint)[call.method.path]
        timeout = None if call.method is wire.WATCH else call.timeout
        return send(call.request, timeout=timeout, metadata=call.metadata + self._credentials.metadata)

    def _stubs_of(self, endpoint: int) -> channels.Stubs:
        """The functions that call an endpoint. The channel is made when they are first needed, because it
        belongs to the event loop that runs at that moment."""
        tls = self._credentials.for_channel()
        if tls is not self._tls:
            # The old channels may have calls in progress, so they stay open until the client is closed.
            self._tls, self._stubs = tls, {}
        if endpoint not in self._stubs:
            self._close_former_endpoints()
            address, options = channels.target(self._core.directory, endpoint, self._options)
            if tls is None:
                channel = grpc.aio.insecure_channel(address, options)
            else:
                channel = grpc.aio.secure_channel(address, tls, options)
            self._channels[channel] = endpoint
            self._stubs[endpoint] = channels.stubs(channel)
        return self._stubs[endpoint]

    def _close_former_endpoints(self) -> None:
        """gRPC would go on connecting to addresses that the names no longer have."""
        self._closing = {channel: task for channel, task in self._closing.items() if not task.done()}
        current = self._core.directory.endpoints()
        for channel in [channel for channel, endpoint in self._channels.items() if endpoint not in current]:
            self._stubs.pop(self._channels.pop(channel), None)
            self._closing[channel] = asyncio.ensure_future(channel.close(_CLOSING_GRACE))


async def _end_of(call: core.Call, sent: Any, credentials: Credentials) -> core.Ended:
    """Waits for the end of a call. `sent` is gRPC's object for it."""
    try:
        if call.method is not wire.SCAN:
            return call, await sent
        try:
            page = await sent.read()
            return call, wire.SCAN.response() if page is grpc.aio.EOF else page
        finally:
            sent.cancel()
    except grpc.aio.AioRpcError as error:
        return call, channels.failed_attempt(error, credentials)


async def _ends_within(sent: Any, patience: Optional[float]) -> bool:
    """Waits until a call has ended, but not longer than `patience`. Does not wait if that is None."""
    if patience is None:
        return True
    loop = asyncio.get_running_loop()
    waiter = loop.create_future()

    def wake(_: object = None) -> None:
        if not waiter.done():
            waiter.set_result(None)

    sent.add_done_callback(wake)
    timer = loop.call_later(patience, wake)
    try:
        await waiter
    except asyncio.CancelledError:
        sent.cancel()
        raise
    finally:
        timer.cancel()
    return bool(sent.done())


async def _first_of(calls: Set[asyncio.Task[core.Ended]], patience: Optional[float]) -> Optional[core.Ended]:
    """Waits until one of the calls has ended, and removes it. Returns None if none has ended within `patience`."""
    if not calls:
        await asyncio.sleep(patience or 0.0)
        return None
    done, _ = await asyncio.wait(calls, timeout=patience, return_when=asyncio.FIRST_COMPLETED)
    if not done:
        return None
    call = done.pop()
    calls.remove(call)
    return call.result()
