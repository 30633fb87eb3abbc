"""What a transaction takes and returns. Its puts, deletes and adds are the same classes as in a batch."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Union

from .conditional import UNSET, Add, IfStamp, IfValue
from .types import Delete, Put, Text


@dataclass(frozen=True)
class Check:
    """Makes a transaction depend on a key that it does not change. It has exactly one condition, like `PutIf`."""

    key: Text
    #: None means the transaction's keyspace.
    keyspace: str | None = None
    sort: Text = b""
    if_absent: bool = False
    if_stamp: IfStamp = UNSET
    if_value: IfValue = UNSET


@dataclass(frozen=True)
class ActionResult:
    """The result of one action of a transaction that was applied."""

    #: The stamp of the write. It is 0 for a check.
    stamp: int
    #: The sum of an add. It is 0 for other actions.
    number: int


#: This includes `PutIf` and `DeleteIf`.
Action = Union[Put, Delete, Add, Check]
