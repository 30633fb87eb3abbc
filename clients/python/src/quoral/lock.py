"""What the holder of a lock sees, and the thread or task that renews the lock. The steps are in `_lease.py`."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

from ._core import Operation
from ._lease import Lease
from .errors import LockLost


class _Held:
    def __init__(self, lease: Lease) -> None:
        self._lease = lease

    @property
    def token(self) -> int:
        """The fencing token. It is greater than that of each earlier holder, and renewals don't change it."""
        return self._lease.token

    @property
    def owner(self) -> str:
        """The value of the lock's key: host, process id and a random number."""
        return self._lease.owner

    @property
    def is_lost(self) -> bool:
        """Whether somebody else may hold the lock now, or soon. No node is asked."""
        return self._lease.loss() is not None

    def check(self) -> None:
        """Raises `LockLost` if the lock is lost."""
        _raise_if(self._lease.loss())


class HeldLock(_Held):
    """A lock that `Client.lock` has acquired."""

    def __init__(self, lease: Lease) -> None:
        super().__init__(lease)
        self._ended = threading.Event()

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost or released, for at most `timeout` seconds. Returns `is_lost`."""
        return self._ended.wait(timeout) or self.is_lost

    def _renew(self, run: Callable[[Operation[Any]], Any]) -> None:
        try:
            pause = self._lease.until_renewal()
            while pause is not None and not self._ended.wait(pause):
                pause = run(self._lease.renew())
        except Exception as error:
            # For example, the client was closed. Nobody would see the exception in this thread.
            self._lease.lose(f"its renewal has failed: {error}")
        finally:
            self._ended.set()

    @contextlib.contextmanager
    def _hold(self, run: Callable[[Operation[Any]], Any]) -> Iterator[HeldLock]:
        try:
            while (pause := run(self._lease.acquire())) is not None:
                time.sleep(pause)
            self.check()
            threading.Thread(target=self._renew, args=(run,), name="quoral-lock", daemon=True).start()
            yield self
        finally:
            self._ended.set()
            loss = run(self._lease.release())
        _raise_if(loss)


class AsyncHeldLock(_Held):
    """A lock that `aio.Client.lock` has acquired."""

    def __init__(self, lease: Lease) -> None:
        super().__init__(lease)
        self._ended = asyncio.Event()

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost or released, for at most `timeout` seconds. Returns `is_lost`."""
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self._ended.wait(), timeout)
        return self.is_lost

    async def _renew(self, run: Callable[[Operation[Any]], Awaitable[Any]]) -> None:
        try:
            pause = self._lease.until_renewal()
            while pause is not None:
                await asyncio.sleep(pause)
                pause = await run(self._lease.renew())
        except Exception as error:
            self._lease.lose(f"its renewal has failed: {error}")
        finally:
            self._lease.lose("its renewal was cancelled")
            self._ended.set()

    @contextlib.asynccontextmanager
    async def _hold(self, run: Callable[[Operation[Any]], Awaitable[Any]]) -> AsyncIterator[AsyncHeldLock]:
        renewal = None
        try:
            while (pause := await run(self._lease.acquire())) is not None:
                await asyncio.sleep(pause)
            self.check()
            renewal = asyncio.ensure_future(self._renew(run))
            yield self
        finally:
            if renewal:
                renewal.cancel()
            self._ended.set()
            # Nothing is awaited before the release has begun, or the cancelled renewal would count as a loss.
            loss = await run(self._lease.release())
        _raise_if(loss)


def _raise_if(loss: str | None) -> None:
    if loss:
        raise LockLost(f"the lock is lost: {loss}")
