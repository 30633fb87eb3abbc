"""What `Client.watch` brings."""

from __future__ import annotations

from dataclasses import dataclass

from .errors import Conflict
from .types import Sibling


@dataclass(frozen=True)
class Change:
    """What a get of the key has returned. It replaces all that earlier changes have said about the key."""

    key: bytes
    sort: bytes
    #: Empty if the key is deleted or has expired. Expiry alone makes no change, so look at `expires_at_ms`.
    siblings: tuple[Sibling, ...]
    #: A write with this context replaces these siblings.
    context: bytes

    @property
    def values(self) -> list[bytes]:
        return [sibling.value for sibling in self.siblings]

    @property
    def value(self) -> bytes | None:
        """The value, or None if the key is deleted. Raises `Conflict` if there are several."""
        if len(self.siblings) > 1:
            raise Conflict(self.values, self.context)
        return self.siblings[0].value if self.siblings else None


@dataclass(frozen=True)
class WatchPage:
    """One message of a watch. It may have only a cursor."""

    #: Each key is here at most once.
    changes: tuple[Change, ...]
    #: Goes on after this page. Store it together with the changes, or after them.
    cursor: bytes
    #: With this page you have each write that was acknowledged before this time, or what has replaced it. Milliseconds
    #: since 1970 by the clock of a node, so it can go back a little when another node takes over. Some pages lack it.
    mark_ms: int | None
    #: How many partitions the first scan has not finished. No mark comes before this is 0.
    partitions_left: int
