"""The steps of transactions, for both clients.

The cluster remembers the answer to a request id, also a refusal, so the answer of any attempt counts. A repeat takes
over an attempt that is still running, so a transaction is not hedged early.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, TypeVar

from . import _check as check
from . import _wire as wire
from ._core import Core, Operation, with_time_and_token
from .conditional import Add, DeleteIf, PutIf
from .errors import InvalidArgument, NotFound, TransactionRefused
from .transactions import Action, ActionResult, Check
from .types import Delete, Get, Put, RequestId, Sibling, Text
from .v1 import kv_pb2

KEYS_MAX = 100
#: The options of single requests that a transaction does not have, with their defaults.
FOREIGN_OPTIONS = {"context": None, "r": None, "w": None, "sloppy": None, "request_id": "auto"}

Given = TypeVar("Given")
Sent = TypeVar("Sent")


def write(
    core: Core, actions: Iterable[Action], keyspace: str, request_id: RequestId, deadline: float
) -> Operation[list[ActionResult]]:
    request = kv_pb2.TransactRequest(
        keyspace=check.string("keyspace", keyspace),
        actions=_messages("actions", actions, _action),
        request_id=wire.id_bytes(request_id),
    )
    answer = yield from _send(core, request, request.actions, deadline)
    if not answer.applied:
        raise TransactionRefused(
            [position for position, result in enumerate(answer.results) if result.failed],
            [position for position, result in enumerate(answer.results) if result.unjudged],
        )
    return [ActionResult(result.stamp, result.number) for result in answer.results]


def read(core: Core, keys: Iterable[Text | Get], keyspace: str, deadline: float) -> Operation[list[Sibling | None]]:
    if isinstance(keys, str):
        raise TypeError("keys is of type str, must be a list of keys")
    request = kv_pb2.TransactGetRequest(keyspace=check.string("keyspace", keyspace), keys=_messages("keys", keys, _key))
    answer = yield from _send(core, request, request.keys, deadline)
    return [wire.current(value) for value in answer.values]


def _send(
    core: Core,
    request: kv_pb2.TransactRequest | kv_pb2.TransactGetRequest,
    entries: Sequence[kv_pb2.TransactAction | kv_pb2.TransactKey],
    deadline: float,
) -> Operation[Any]:
    reads = isinstance(request, kv_pb2.TransactGetRequest)
    keyspaces = [entry.keyspace or request.keyspace for entry in entries]
    steps = core.request(
        wire.TRANSACT_GET if reads else wire.TRANSACT,
        with_time_and_token(request, None),
        deadline,
        reads=reads,
        repeatable=isinstance(request, kv_pb2.TransactRequest) and bool(request.request_id),
        keyspace=keyspaces[0],
        key=entries[0].key,
    )
    try:
        return (yield from steps)
    except NotFound as error:
        if len(set(keyspaces)) > 1:
            # Only the node's message says which one is missing.
            error.keyspace = ""
        raise


def _messages(name: str, entries: Iterable[Given], convert: Callable[[Given], Sent]) -> list[Sent]:
    messages = []
    for position, entry in enumerate(entries):
        if position == KEYS_MAX:
            raise InvalidArgument(f"{name} has too many entries, must have 1 to {KEYS_MAX}")
        try:
            messages.append(convert(entry))
        except (TypeError, InvalidArgument) as error:
            raise type(error)(f"{name}[{position}]: {error}") from None
    if not messages:
        raise InvalidArgument(f"{name} is empty, must have 1 to {KEYS_MAX} entries")
    return messages


def _key_fields(item: Action | Get) -> dict[str, Any]:
    for option, default in FOREIGN_OPTIONS.items():
        if getattr(item, option, default) != default:
            raise InvalidArgument(f"{option} can't be set for one key of a transaction")
    return wire.key_fields(item)


def _key(key: Text | Get) -> kv_pb2.TransactKey:
    return kv_pb2.TransactKey(**_key_fields(key if isinstance(key, Get) else Get(key)))


def _action(action: Action) -> kv_pb2.TransactAction:
    fields: dict[str, Any] = {}
    if isinstance(action, Put):
        put = wire.put_request(action)
        keep_ttl = isinstance(action, PutIf) and action.keep_ttl
        fields["put"] = kv_pb2.TransactPut(value=put.value, ttl_ms=put.ttl_ms, keep_ttl=keep_ttl)
    elif isinstance(action, Delete):
        fields["delete"] = kv_pb2.TransactDelete()
    elif isinstance(action, Add):
        _, add = wire.conditional_request(action)
        fields["add"] = kv_pb2.TransactAdd(amount=add.amount, min=action.min, max=action.max, ttl_ms=add.ttl_ms)
    elif isinstance(action, Check):
        if not wire.has_condition(action.if_absent, action.if_stamp, action.if_value):
            raise InvalidArgument("a check needs a condition: if_absent, if_stamp or if_value")
        fields["check"] = kv_pb2.TransactCheck()
    else:
        kind = type(action).__name__
        raise TypeError(f"the action is of type {kind}, must be quoral.Put, PutIf, Delete, DeleteIf, Add or Check")
    if isinstance(action, (PutIf, DeleteIf, Check)):
        fields["condition"] = wire.precondition(action.if_absent, action.if_stamp, action.if_value)
    return kv_pb2.TransactAction(**_key_fields(action), **fields)
