"""The values that requests take and return. None of them needs gRPC."""

from __future__ import annotations

from dataclasses import dataclass
from typing import List, Literal, Optional, Tuple, Union

from ._sibling import Sibling as Sibling
from .errors import Conflict

#: A key or a value. A `str` is sent as UTF-8; answers always hold `bytes`. Other types raise a `TypeError`.
Text = Union[str, bytes, bytearray, memoryview]
#: How many replicas must answer: a number, or `one`, `quorum` (more than half) or `all` of them.
Level = Union[int, Literal["one", "quorum", "all"]]
#: 16 bytes that identify a write, so that it is applied once even if it is sent twice. `auto` means a new
#: id, and None means that the write has no id.
RequestId = Union[bytes, None, Literal["auto"]]


@dataclass(frozen=True)
class Got:
    """The answer to a get."""

    #: False if the key has no value.
    found: bool
    #: All concurrent values of the key. An lww or cas keyspace has at most one.
    siblings: Tuple[Sibling, ...]
    #: Covers all versions that were read, deletions too. A write with this context replaces them.
    context: bytes
    #: Replicas that had to answer.
    r: int
    #: Replicas that answered.
    replies: int
    #: Whether fallbacks answered in place of home replicas.
    sloppy: bool

    @property
    def values(self) -> List[bytes]:
        return [sibling.value for sibling in self.siblings]

    @property
    def value(self) -> Optional[bytes]:
        """The value, or None if there is none. Raises `Conflict` if there are several."""
        if len(self.siblings) > 1:
            raise Conflict(self.values, self.context)
        return self.siblings[0].value if self.siblings else None

    @property
    def stamp(self) -> Optional[int]:
        """The stamp of `value`, for `if_stamp`. None if there is no value."""
        return None if self.value is None else self.siblings[0].stamp


@dataclass(frozen=True)
class Written:
    """The answer to a write. With a condition, and for an add or a touch, the node tells only `stamp`: then
    `context` is empty, and `w` and `acks` are 0."""

    #: Covers this write and the versions that it replaced.
    context: bytes
    #: Replicas that had to acknowledge the write.
    w: int
    #: Replicas that had acknowledged it when the node answered.
    acks: int
    #: Whether acknowledgements of fallbacks were counted.
    sloppy: bool
    #: The new version's time, as in `Sibling.stamp`.
    stamp: int


@dataclass(frozen=True)
class Entry:
    """One key that a scan found, with its values."""

    key: bytes
    sort: bytes
    siblings: Tuple[Sibling, ...]
    context: bytes

    @property
    def value(self) -> bytes:
        """The value. Raises `Conflict` if there are several."""
        if len(self.siblings) != 1:
            raise Conflict([sibling.value for sibling in self.siblings], self.context)
        return self.siblings[0].value

    @property
    def stamp(self) -> int:
        """The stamp of `value`, for `if_stamp`."""
        if len(self.siblings) != 1:
            raise Conflict([sibling.value for sibling in self.siblings], self.context)
        return self.siblings[0].stamp


@dataclass(frozen=True)
class ScanPage:
    """One answer to a scan."""

    #: There may be none, even if more pages follow.
    entries: tuple[Entry, ...]
    #: Whether fallbacks answered in place of home replicas. Entries may then be old or missing.
    sloppy: bool


@dataclass(frozen=True)
class Keyspace:
    """A keyspace: a set of keys with one policy."""

    name: str
    #: `lww` (the last write wins), `siblings` (concurrent values are all kept) or `cas` (writes can have conditions).
    conflicts: str
    #: Replicas of each key.
    n: int
    #: Replicas that must answer a read, unless the request says otherwise.
    r: int
    #: Replicas that must acknowledge a write, unless the request says otherwise.
    w: int
    #: Whether fallbacks may stand in for home replicas, unless the request says otherwise.
    sloppy: bool
    #: Seconds after which a value expires; None means never.
    ttl: Optional[float]


@dataclass(frozen=True)
class Put:
    """A put in a batch. The fields are the arguments of `Client.put`."""

    key: Text
    value: Text
    #: None means the batch's keyspace.
    keyspace: Optional[str] = None
    sort: Text = b""
    context: Optional[bytes] = None
    w: Optional[Level] = None
    #: Seconds after which the value expires; None means the keyspace's setting.
    ttl: Optional[float] = None
    #: Whether fallbacks may stand in for home replicas; None means the keyspace's setting.
    sloppy: Optional[bool] = None
    request_id: RequestId = "auto"


@dataclass(frozen=True)
class Delete:
    """A delete in a batch. The fields are the arguments of `Client.delete`."""

    key: Text
    keyspace: Optional[str] = None
    sort: Text = b""
    context: Optional[bytes] = None
    w: Optional[Level] = None
    sloppy: Optional[bool] = None
    request_id: RequestId = "auto"


@dataclass(frozen=True)
class Get:
    """A get in a batch. The fields are the arguments of `Client.get`."""

    key: Text
    keyspace: Optional[str] = None
    sort: Text = b""
    r: Optional[Level] = None
    sloppy: Optional[bool] = None


Item = Union[Put, Delete, Get]
