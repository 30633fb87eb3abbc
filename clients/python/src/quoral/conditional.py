"""The writes of cas keyspaces as items of a batch, and the answer to an add."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Union

from .types import Delete, Put, RequestId, Text, Written


class Unset(enum.Enum):
    """The default of `if_stamp` and `if_value`. It can't be None, because that is the stamp and the value of an absent
    key: `if_stamp=got.stamp` would then write without any condition."""

    UNSET = 0


UNSET = Unset.UNSET
#: The stamp that a key must have. None means that the key must be absent.
IfStamp = Union[int, None, Unset]
#: The value that a key must have. None means that the key must be absent.
IfValue = Union[Text, None, Unset]


@dataclass(frozen=True)
class PutIf(Put):
    """A put with exactly one condition. The fields are the arguments of `Client.put`."""

    if_absent: bool = False
    if_stamp: IfStamp = UNSET
    if_value: IfValue = UNSET
    keep_ttl: bool = False


@dataclass(frozen=True)
class DeleteIf(Delete):
    """A delete with exactly one condition. The fields are the arguments of `Client.delete`."""

    if_absent: bool = False
    if_stamp: IfStamp = UNSET
    if_value: IfValue = UNSET


@dataclass(frozen=True)
class Add:
    """An add in a batch. The fields are the arguments of `Client.add`."""

    key: Text
    amount: int = 1
    keyspace: str | None = None
    sort: Text = b""
    min: int | None = None
    max: int | None = None
    ttl: float | None = None
    request_id: RequestId = "auto"


@dataclass(frozen=True)
class Touch:
    """A touch in a batch. The fields are the arguments of `Client.touch`."""

    key: Text
    keyspace: str | None = None
    sort: Text = b""
    ttl: float | None = None
    if_stamp: IfStamp = UNSET
    if_value: IfValue = UNSET
    request_id: RequestId = "auto"


@dataclass(frozen=True)
class Added(Written):
    """The answer to an add that took effect."""

    #: The sum.
    number: int


ConditionalItem = Union[PutIf, DeleteIf, Add, Touch]
