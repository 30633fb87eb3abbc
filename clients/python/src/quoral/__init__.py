"""A client of Quoral, a key-value database that stays writable and readable while machines die.

    import quoral

    with quoral.Client("127.0.0.1:7400,127.0.0.1:7410") as client:
        client.put("cart:42", '["milk"]')
        print(client.get("cart:42").value)

`quoral.aio.Client` has the same methods for programs that use asyncio.
"""

from . import aio as aio
from .changes import Change, WatchPage
from .client import Client, Session
from .conditional import Add, Added, ConditionalItem, DeleteIf, PutIf, Touch
from .errors import (
    AlreadyExists,
    Applied,
    ConditionFailed,
    Conflict,
    FeedGap,
    InvalidArgument,
    LockLost,
    NotFound,
    OtherCluster,
    Overloaded,
    PermissionDenied,
    QuoralError,
    TransactionRefused,
    Unauthenticated,
    Unavailable,
    Unknown,
)
from .indexes import AsyncQuery, IndexBuild, IndexInfo, Query, QueryPage, QueryRow
from .lock import AsyncHeldLock, HeldLock
from .transactions import Action, ActionResult, Check
from .types import Delete, Entry, Get, Got, Item, Keyspace, Put, ScanPage, Sibling, Written

__all__ = [
    "Action",
    "ActionResult",
    "Add",
    "Added",
    "AlreadyExists",
    "Applied",
    "AsyncHeldLock",
    "AsyncQuery",
    "Change",
    "Check",
    "Client",
    "ConditionFailed",
    "ConditionalItem",
    "Conflict",
    "Delete",
    "DeleteIf",
    "Entry",
    "FeedGap",
    "Get",
    "Got",
    "HeldLock",
    "IndexBuild",
    "IndexInfo",
    "InvalidArgument",
    "Item",
    "Keyspace",
    "LockLost",
    "NotFound",
    "OtherCluster",
    "Overloaded",
    "PermissionDenied",
    "Put",
    "PutIf",
    "Query",
    "QueryPage",
    "QueryRow",
    "QuoralError",
    "ScanPage",
    "Session",
    "Sibling",
    "Touch",
    "TransactionRefused",
    "Unauthenticated",
    "Unavailable",
    "Unknown",
    "WatchPage",
    "Written",
    "aio",
]
