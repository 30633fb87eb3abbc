"""The blocking client. All threads of a process can share one.

The steps of each request are in `_core.py`, which the asyncio client uses too. `_blocking.py` makes the calls.
`aio.py` repeats the signatures and docstrings of this file on purpose, so that editors and `help()` show the right
types for each client. A test checks that they are equal.
"""

from __future__ import annotations

import math
import os
import threading
import weakref
from contextlib import AbstractContextManager
from typing import Callable, Iterable, Iterator, List, Literal, Optional, Sequence, TypeVar, Union, cast

from . import _check as check
from . import _core as core
from . import _indexes, _transactions
from . import _wire as wire
from ._blocking import Runner
from ._credentials import Credentials, Path
from ._identity import KnownCluster
from ._lease import Lease
from ._monitor import Monitor
from ._rows import AllRows
from ._streams import Pages
from ._update import Update
from ._watch import Watcher
from .changes import WatchPage
from .conditional import UNSET, Add, Added, ConditionalItem, DeleteIf, IfStamp, IfValue, PutIf, Touch
from .errors import QuoralError
from .indexes import IndexInfo, Query, QueryPage, Term
from .lock import HeldLock
from .transactions import Action, ActionResult
from .types import Delete, Entry, Get, Got, Item, Keyspace, Level, Put, RequestId, ScanPage, Sibling, Text, Written

T = TypeVar("T")


class _KeyRequests:
    """The requests for one key. A client and a session both have them."""

    _core: core.Core
    #: None in a client, because only sessions have a token.
    _token: Optional[core.Token]

    def _run(self, op: core.Operation[T], deadline: float) -> T:
        """Carries out an operation of `_core.py` and returns its answer."""
        raise NotImplementedError

    def put(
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
        return self._run(self._core.put(item, deadline, self._token), deadline)

    def get(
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
        return self._run(self._core.get(item, deadline, self._token), deadline)

    def delete(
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
        return self._run(self._core.delete(item, deadline, self._token), deadline)

    def update(
        self,
        key: Text,
        merge: Callable[[List[bytes]], Text],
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

        `merge` gets a list of the values, which may be empty, and returns the new value. In a siblings
        keyspace a value that somebody else writes at the same time is kept beside the new one, for the next
        merge. In an lww keyspace the last write wins.

        In a cas keyspace the result is written only if the key is unchanged. Otherwise `merge` is called again, until
        `timeout` is over. Without `ttl` the value keeps its time of expiry. To write nothing, raise an exception in
        `merge`. After `Unknown` the change was made once or not at all.
        """
        deadline = self._core.deadline(timeout)
        update = Update(self._core, Put(key, b"", keyspace, sort, None, w, ttl, sloppy), r, deadline, self._token)
        self._run(update.read(), deadline)
        written = None
        while written is None:
            written = self._run(update.write(merge(update.values)), deadline)
        return written

    def add(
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
        return cast(Added, self._run(self._core.conditional(item, deadline), deadline))

    def touch(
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
        return self._run(self._core.conditional(item, deadline), deadline)

    def get_and_touch(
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
        return self._run(self._core.get_and_touch(Touch(key, keyspace, sort, ttl), deadline), deadline)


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
        self._turn = threading.Lock()
        _sessions.add(self)

    def _run(self, op: core.Operation[T], deadline: float) -> T:
        if not self._turn.acquire(timeout=max(0.0, self._core.time_left(deadline))):
            raise core.session_is_busy()
        try:
            return self._client._run(op, deadline)
        finally:
            self._turn.release()

    @property
    def token(self) -> bytes:
        """Says what the session has seen. Another client can continue the session: pass the token to its
        `session` method. The token is empty before the first answer."""
        return self._token.token

    def __enter__(self) -> "Session":
        return self

    def __exit__(self, *_: object) -> None:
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
        self._runner = Runner(self._core.directory, self._credentials)
        self._monitor = Monitor(self._core, self._credentials)
        _open_clients.add(self)

    def close(self) -> None:
        """Closes the connections. The client can't be used afterwards."""
        _open_clients.discard(self)
        self._monitor.close()
        self._runner.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def session(self, token: bytes = b"") -> Session:
        """Starts a session, or continues the session that `token` comes from."""
        return Session(self, token)

    def lock(
        self, key: Text, *, keyspace: str = "default", sort: Text = b"", ttl: float = 30.0, wait: Optional[float] = None
    ) -> AbstractContextManager[HeldLock]:
        """Holds a lock in a cas keyspace during a `with` block, and renews it in the background.

        If the holder dies, the lock is free within `ttl` seconds. If somebody else still has it after `wait` seconds,
        `ConditionFailed` is raised; None means no limit. A lost lock does not interrupt the block, which should call
        `check` between its steps. The end of the block raises `LockLost` too. The lock is not reentrant.
        """
        held = HeldLock(Lease(self._core, key, keyspace, sort, ttl, wait))
        return held._hold(lambda op: self._run(op, math.inf))

    def batch(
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
        return self._run(self._core.batch(listed, keyspace, deadline), deadline)

    def transact(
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
        return self._run(_transactions.write(self._core, actions, keyspace, request_id, deadline), deadline)

    def transact_get(
        self, keys: Iterable[Union[Text, Get]], *, keyspace: str = "default", timeout: Optional[float] = None
    ) -> List[Optional[Sibling]]:
        """Reads 1 to 100 different keys of cas keyspaces at one instant. Returns their values in order, with None for
        an absent key. To name a sort key or another keyspace, give a `Get` in place of the key."""
        deadline = self._core.deadline(timeout)
        return self._run(_transactions.read(self._core, keys, keyspace, deadline), deadline)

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
    ) -> Iterator[Entry]:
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
    ) -> Iterator[ScanPage]:
        """Like `scan`, but yields pages. Each says whether fallbacks have answered, also if it has no entries."""
        request = wire.scan_request(keyspace, key, prefix, start, end, reverse, r, sloppy)
        return self._scan_pages(core.Scan(self._core, request, limit), timeout)

    def _scan_pages(self, scan: core.Scan, timeout: float | None) -> Iterator[ScanPage]:
        while not scan.is_finished:
            deadline = self._core.deadline(timeout)
            entries = self._run(scan.next_page(deadline), deadline)
            yield ScanPage(tuple(entries), scan.is_sloppy)

    def _entries(self, scan: core.Scan, timeout: Optional[float]) -> Iterator[Entry]:
        while not scan.is_finished:
            deadline = self._core.deadline(timeout)
            yield from self._run(scan.next_page(deadline), deadline)

    def count(
        self,
        key: Optional[Text] = None,
        *,
        keyspace: str = "default",
        prefix: Text = b"",
        timeout: Optional[float] = None,
    ) -> int:
        """Counts the rows of a partition key, or of the whole keyspace. It reads them all, and asks no fallbacks."""
        return sum(1 for _ in self.scan(key, keyspace=keyspace, prefix=prefix, sloppy=False, timeout=timeout))

    def delete_all(
        self, key: Text, *, keyspace: str = "default", prefix: Text = b"", timeout: Optional[float] = None
    ) -> int:
        """Deletes the rows of a partition key whose sort keys begin with `prefix`, and returns their number.

        It is not atomic, and can be run again after an error. `timeout` is for each of its requests. A row that somebody
        writes meanwhile stays, except in an lww keyspace.
        """
        return self._run(AllRows(self._core, key, keyspace, prefix, None, timeout).run(), math.inf)

    def expire_all(
        self, key: Text, *, ttl: float, keyspace: str = "default", prefix: Text = b"", timeout: Optional[float] = None
    ) -> int:
        """Like `delete_all`, but gives the rows `ttl` seconds from now.

        Except in a cas keyspace it writes the values again, which can undo a write or delete that happens meanwhile.
        """
        rows = AllRows(self._core, key, keyspace, prefix, check.seconds("ttl", ttl), timeout)
        return self._run(rows.run(), math.inf)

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
    ) -> Query:
        """Finds keys by the field of an index, in the order of their terms. The rows are read like those of `scan`.

        A term must meet all conditions. The range includes `start` and excludes `end`. Only an index per key takes a
        `key`, and needs it. The result also has `count()` and `pages()`. With the `cursor` of a page, a query with the
        same key, conditions and direction goes on after that page.
        """
        request = _indexes.query_request(keyspace, index, key, eq, prefix, start, end, reverse, cursor, r)
        return Query(self._query_pages(core.Scan(self._core, request, limit), timeout))

    def _query_pages(self, query: core.Scan, timeout: Optional[float]) -> Iterator[QueryPage]:
        while not query.is_finished:
            deadline = self._core.deadline(timeout)
            yield self._run(_indexes.next_page(query, deadline), deadline)

    def create_index(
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
        self._run(_indexes.create(self._core, keyspace, name, field, number, per_key, deadline), deadline)

    def indexes(
        self, *, keyspace: str = "default", builds: bool = False, timeout: Optional[float] = None
    ) -> List[IndexInfo]:
        """Lists the indexes. With `builds`, which needs the right `monitor`, each node tells how far it is."""
        deadline = self._core.deadline(timeout)
        return self._run(_indexes.listed(self._core, keyspace, builds, deadline), deadline)

    def drop_index(self, name: str, *, keyspace: str = "default", timeout: Optional[float] = None) -> None:
        """Removes an index, or raises `NotFound`. The keys stay."""
        deadline = self._core.deadline(timeout)
        self._run(_indexes.drop(self._core, keyspace, name, deadline), deadline)

    def watch(
        self,
        key: Optional[Text] = None,
        *,
        keyspace: str = "default",
        begin: Literal["now", "start"] = "now",
        cursor: Optional[bytes] = None,
        retry_for: Optional[float] = 60.0,
    ) -> AbstractContextManager[Iterator[WatchPage]]:
        """Follows the changes of a keyspace with a feed, or of one partition key, during a `with` block.

        The block gets an endless iterator of pages. With `begin="now"` they have the writes that begin after the block
        was entered, and with "start" also all that is stored. With the `cursor` of a page they go on after that page,
        and `begin` does not count. `FeedGap` is raised if those changes are no longer known.

        Entering the block takes at most the client's timeout. If a node fails later, another one continues. If none
        can for `retry_for` seconds, the last error is raised; None means no limit.
        """
        return Pages(self, Watcher(self._core, wire.watch_request(keyspace, key, begin, cursor), retry_for))

    def create_keyspace(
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
        return self._run(self._core.create_keyspace(request, deadline), deadline)

    def set_feed(self, keyspace: str, on: bool, *, timeout: Optional[float] = None) -> None:
        """Switches the feed of a keyspace on or off. Switching it off ends all its watches and cursors."""
        deadline = self._core.deadline(timeout)
        self._run(self._core.set_feed(keyspace, on, deadline), deadline)

    def has_feed(self, keyspace: str, *, timeout: Optional[float] = None) -> bool:
        """Whether the changes of a keyspace can be watched. Raises `NotFound` if there is no such keyspace."""
        deadline = self._core.deadline(timeout)
        return self._run(self._core.has_feed(keyspace, deadline), deadline)

    def keyspaces(self, *, timeout: Optional[float] = None) -> List[Keyspace]:
        """Lists all keyspaces."""
        deadline = self._core.deadline(timeout)
        return self._run(self._core.keyspaces(deadline), deadline)

    def _run(self, op: core.Operation[T], deadline: float) -> T:
        # The deadline is not used here, because the operation itself ends by then.
        self._refresh_if_due()
        return self._runner.run(op)

    def _refresh_if_due(self) -> None:
        if self._core.refresh_is_due():
            # A daemon thread does not keep the program running when the main thread ends.
            threading.Thread(target=self._refresh, name="quoral-refresh", daemon=True).start()

    def _refresh(self) -> None:
        try:
            self._runner.run(self._core.refresh())
        except ValueError:
            # The client was closed during the refresh, so its channels raise this error.
            pass


_open_clients: weakref.WeakSet[Client] = weakref.WeakSet()
_sessions: weakref.WeakSet[Session] = weakref.WeakSet()
#: In a forked child, the runners of the parent. They are kept, because their sockets still belong to the parent.
_inherited: List[Runner] = []


def _after_fork() -> None:
    """Gives each client in a forked child connections and threads of its own. Only the forking thread lives there."""
    for client in _open_clients:
        _inherited.append(client._runner)
        client._core.after_fork()
        client._runner = Runner(client._core.directory, client._credentials)
        client._monitor = Monitor(client._core, client._credentials)
    for session in _sessions:
        session._turn = threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
