"""Converts values into messages of the protocol, and the answers and errors of nodes back into values.

Types, levels and times to live are checked here. The node checks everything else, such as sizes.
"""

from __future__ import annotations

import math
import os
import re
import time
from typing import Any, Dict, Iterator, Optional, Sequence, Tuple, Type, Union

import grpc
from google.protobuf.message import DecodeError, Message

from . import _check as check
from ._decide import FailedAttempt
from .changes import Change, WatchPage
from .conditional import UNSET, Add, Added, ConditionalItem, DeleteIf, IfStamp, IfValue, PutIf, Touch
from .errors import (
    AlreadyExists,
    Applied,
    ConditionFailed,
    Details,
    InvalidArgument,
    NotFound,
    OtherCluster,
    Overloaded,
    PermissionDenied,
    QuoralError,
    Unauthenticated,
    Unavailable,
    Unknown,
)
from .indexes import QueryRow
from .transactions import Check
from .types import Delete, Entry, Get, Got, Item, Keyspace, Level, Put, RequestId, Sibling, Text, Written
from .v1 import cluster_pb2, failure_pb2, feed_pb2, index_pb2, kv_pb2

AnyItem = Union[Item, ConditionalItem]

#: A timed request id begins with these bytes. It lets a cas key forget old ids without applying a write twice.
TIMED_ID = b"\x51\xc5"
LEVELS = {"one": kv_pb2.ONE, "quorum": kv_pb2.QUORUM, "all": kv_pb2.ALL}
CODES: Dict[int, str] = {code.value[0]: code.name for code in grpc.StatusCode}
DETAILS_KEY = "grpc-status-details-bin"
#: The key of the metadata in which a call names its cluster. A node that refuses the call names its own one there.
CLUSTER_KEY = "quoral-cluster"
#: Part of gRPC's error message when there was no connection, so that nothing was sent. If a release of gRPC
#: words it differently, the attempt counts as sent. That is the safe assumption.
NOT_CONNECTED = "failed to connect to all addresses"
#: Part of gRPC's error message for a request over gRPC's own size limit. Such a request is not sent.
NOT_SENT = "sent message larger than max"
#: Part of gRPC's error message if the other side does not answer in HTTP/2, as a node's HTTP port or a paused node.
NO_HTTP2 = "before receiving SETTINGS frame"
WHICH_PORT = "Is this the node's port for clients? That is listen.client, by default 7400"
#: What to do if TLS has failed, by a pattern for gRPC's error message. The first one that matches counts. If a release
#: of gRPC words it differently, the request is retried until its deadline, and then fails with gRPC's own words.
TLS_MISTAKES = {
    "is not in peer certificate|Hostname Verification": (
        "the node's certificate lacks the name or address of this endpoint: add it to security.names of the nodes, or "
        "use the address that the node advertises"
    ),
    "CERTIFICATE_VERIFY_FAILED": (
        "the client does not trust the node's certificate: give the present ca.pem of this cluster as ca_file, and "
        "check the clock of this machine. If the node has a security.cert_file, give its authority instead, and run "
        "`quoral config check` there"
    ),
    "WRONG_VERSION_NUMBER": (
        "the node does not speak TLS: set security.key_file on the nodes, or leave out ca_file, tls and key_file"
    ),
    # In TLS 1.3 the node's refusal comes after the handshake, and gRPC takes it for damaged data.
    "TSI_DATA_CORRUPTED": (
        "the node seems to refuse the client's certificate: give the present cluster.key as key_file, or a cert_file "
        "of an authority in security.client_ca_file"
    ),
}


class Method:
    """A method of a gRPC service: its path, and the types of its messages."""

    def __init__(self, service: str, name: str, request: Type[Message], response: Type[Message]) -> None:
        self.path = f"/quoral.v1.{service}/{name}"
        self.request = request
        self.response = response


PUT = Method("Kv", "Put", kv_pb2.PutRequest, kv_pb2.PutResponse)
GET = Method("Kv", "Get", kv_pb2.GetRequest, kv_pb2.GetResponse)
DELETE = Method("Kv", "Delete", kv_pb2.DeleteRequest, kv_pb2.DeleteResponse)
PUT_IF = Method("Kv", "PutIf", kv_pb2.PutIfRequest, kv_pb2.ConditionalResponse)
DELETE_IF = Method("Kv", "DeleteIf", kv_pb2.DeleteIfRequest, kv_pb2.ConditionalResponse)
ADD = Method("Kv", "Add", kv_pb2.AddRequest, kv_pb2.ConditionalResponse)
TOUCH = Method("Kv", "Touch", kv_pb2.TouchRequest, kv_pb2.ConditionalResponse)
GET_AND_TOUCH = Method("Kv", "GetAndTouch", kv_pb2.TouchRequest, kv_pb2.ConditionalResponse)
BATCH = Method("Kv", "Batch", kv_pb2.BatchRequest, kv_pb2.BatchResponse)
TRANSACT = Method("Kv", "Transact", kv_pb2.TransactRequest, kv_pb2.TransactResponse)
TRANSACT_GET = Method("Kv", "TransactGet", kv_pb2.TransactGetRequest, kv_pb2.TransactGetResponse)
TRANSACTIONS = (TRANSACT, TRANSACT_GET)
SCAN = Method("Kv", "Scan", kv_pb2.ScanRequest, kv_pb2.ScanResponse)
WATCH = Method("Feed", "Watch", feed_pb2.WatchRequest, feed_pb2.WatchResponse)
CREATE = Method(
    "Cluster", "CreateKeyspace", cluster_pb2.CreateKeyspaceRequest, cluster_pb2.CreateKeyspaceResponse
)
UPDATE = Method("Cluster", "UpdateKeyspace", cluster_pb2.UpdateKeyspaceRequest, cluster_pb2.UpdateKeyspaceResponse)
LIST = Method("Cluster", "ListKeyspaces", cluster_pb2.ListKeyspacesRequest, cluster_pb2.ListKeyspacesResponse)
STATUS = Method("Cluster", "Status", cluster_pb2.StatusRequest, cluster_pb2.StatusResponse)
LAYOUT = Method("Cluster", "Layout", cluster_pb2.LayoutRequest, cluster_pb2.LayoutResponse)
IDENTIFY = Method("Cluster", "Identify", cluster_pb2.IdentifyRequest, cluster_pb2.IdentifyResponse)
QUERY = Method("Indexes", "Query", index_pb2.QueryRequest, index_pb2.QueryResponse)
CREATE_INDEX = Method("Indexes", "CreateIndex", index_pb2.CreateIndexRequest, index_pb2.CreateIndexResponse)
LIST_INDEXES = Method("Indexes", "ListIndexes", index_pb2.ListIndexesRequest, index_pb2.ListIndexesResponse)
DROP_INDEX = Method("Indexes", "DropIndex", index_pb2.DropIndexRequest, index_pb2.DropIndexResponse)
INDEXES = (QUERY, CREATE_INDEX, LIST_INDEXES, DROP_INDEX)
#: The conditional writes, each with its field in an item of a batch.
CONDITIONAL = {PUT_IF: "put_if", DELETE_IF: "delete_if", ADD: "add", TOUCH: "touch"}
CONDITIONAL_ITEMS = (PutIf, DeleteIf, Add, Touch)
METHODS: Tuple[Method, ...] = (PUT, GET, DELETE, BATCH, SCAN, WATCH, GET_AND_TOUCH, *CONDITIONAL)
METHODS += (CREATE, UPDATE, LIST, STATUS, LAYOUT, IDENTIFY, *INDEXES, *TRANSACTIONS)


def milliseconds(seconds: float) -> int:
    return max(1, int(seconds * 1000))


def add_level(fields: Dict[str, Any], name: str, level: Optional[Level]) -> None:
    """Sets the field for `r` or `w`, which has one form for numbers and one for names."""
    if isinstance(level, str):
        if level not in LEVELS:
            raise InvalidArgument(f"{name} is {level!r}, must be a number, one, quorum or all")
        fields[f"{name}_level"] = LEVELS[level]
    elif level is not None:
        if not 0 < check.integer(name, level) < 2**32:
            raise InvalidArgument(f"{name} is {level}, must be at least 1 and at most the n of the keyspace")
        fields[name] = level


def id_bytes(request_id: RequestId) -> bytes:
    if isinstance(request_id, str) and request_id == "auto":
        return TIMED_ID + (time.time_ns() // 1_000_000).to_bytes(6, "big") + os.urandom(8)
    return b"" if request_id is None else check.only_bytes("request_id", request_id)


def key_fields(item: Union[AnyItem, Check]) -> Dict[str, Any]:
    return {
        "keyspace": "" if item.keyspace is None else check.string("keyspace", item.keyspace),
        "key": check.to_bytes("key", item.key),
        "sort": check.to_bytes("sort", item.sort),
    }


def _write_fields(item: Union[Put, Delete]) -> Dict[str, Any]:
    fields = key_fields(item)
    fields["sloppy"] = item.sloppy
    fields["context"] = b"" if item.context is None else check.only_bytes("context", item.context)
    fields["request_id"] = id_bytes(item.request_id)
    add_level(fields, "w", item.w)
    return fields


def _ttl_ms(ttl: Optional[float]) -> int:
    if ttl is None:
        return 0
    if not 0 < check.seconds("ttl", ttl) < math.inf:
        raise InvalidArgument(f"ttl is {ttl}, must be above 0; leave it out for the default")
    return milliseconds(ttl)


def put_request(item: Put) -> kv_pb2.PutRequest:
    value = check.to_bytes("value", item.value)
    return kv_pb2.PutRequest(value=value, ttl_ms=_ttl_ms(item.ttl), **_write_fields(item))


def delete_request(item: Delete) -> kv_pb2.DeleteRequest:
    request = kv_pb2.DeleteRequest(**_write_fields(item))
    # An empty context must cover nothing. A node takes it so only beside a timed request id.
    if item.context is not None and not request.context and not isinstance(item, DeleteIf):
        if not request.request_id:
            request.request_id = id_bytes("auto")
        elif not request.request_id.startswith(TIMED_ID):
            request.context = b"none"
    return request


def get_request(item: Get) -> kv_pb2.GetRequest:
    fields = key_fields(item)
    fields["sloppy"] = item.sloppy
    add_level(fields, "r", item.r)
    return kv_pb2.GetRequest(**fields)


def has_condition(if_absent: bool, if_stamp: IfStamp, if_value: IfValue) -> bool:
    count = check.flag("if_absent", if_absent) + (if_stamp is not UNSET) + (if_value is not UNSET)
    if count > 1:
        raise InvalidArgument("a write takes only one of if_absent, if_stamp and if_value")
    return count == 1


def precondition(if_absent: bool, if_stamp: IfStamp, if_value: IfValue) -> kv_pb2.Precondition:
    if not has_condition(if_absent, if_stamp, if_value):
        raise InvalidArgument("PutIf, DeleteIf and keep_ttl need one of if_absent, if_stamp and if_value")
    if if_absent or if_stamp is None or if_value is None:
        return kv_pb2.Precondition(absent=True)
    if if_stamp is not UNSET:
        return kv_pb2.Precondition(stamp=_within("if_stamp", if_stamp, 0, 2**64 - 1))
    return kv_pb2.Precondition(value=check.to_bytes("if_value", if_value))


def _within(name: str, number: int, least: int = -(2**63), most: int = 2**63 - 1) -> int:
    if not least <= check.integer(name, number) <= most:
        raise InvalidArgument(f"{name} is {number}, must be from {least} to {most}")
    return int(number)


def conditional_request(item: ConditionalItem) -> Tuple[Method, Any]:
    if isinstance(item, (PutIf, DeleteIf)):
        condition = precondition(item.if_absent, item.if_stamp, item.if_value)
        if isinstance(item, DeleteIf):
            return DELETE_IF, kv_pb2.DeleteIfRequest(delete=delete_request(item), condition=condition)
        return PUT_IF, kv_pb2.PutIfRequest(put=put_request(item), condition=condition, keep_ttl=item.keep_ttl)
    fields = key_fields(item)
    fields.update(ttl_ms=_ttl_ms(item.ttl), request_id=id_bytes(item.request_id))
    if isinstance(item, Add):
        fields["min"] = None if item.min is None else _within("min", item.min)
        fields["max"] = None if item.max is None else _within("max", item.max)
        return ADD, kv_pb2.AddRequest(amount=_within("amount", item.amount), **fields)
    if has_condition(False, item.if_stamp, item.if_value):
        fields["condition"] = precondition(False, item.if_stamp, item.if_value)
    return TOUCH, kv_pb2.TouchRequest(**fields)


def inner(message: Any) -> Any:
    """The part of a request that has its timeout and its request id."""
    if isinstance(message, kv_pb2.BatchItem):
        message = getattr(message, str(message.WhichOneof("request")))
    if isinstance(message, kv_pb2.PutIfRequest):
        return message.put
    return message.delete if isinstance(message, kv_pb2.DeleteIfRequest) else message


def _batch_item(item: AnyItem) -> kv_pb2.BatchItem:
    # These come first, because a `PutIf` is also a `Put`.
    if isinstance(item, CONDITIONAL_ITEMS):
        method, request = conditional_request(item)
        return kv_pb2.BatchItem(**{CONDITIONAL[method]: request})
    if isinstance(item, Put):
        return kv_pb2.BatchItem(put=put_request(item))
    if isinstance(item, Delete):
        return kv_pb2.BatchItem(delete=delete_request(item))
    if isinstance(item, Get):
        return kv_pb2.BatchItem(get=get_request(item))
    kind = type(item).__name__
    raise TypeError(f"the item is of type {kind}, must be quoral.Put, Get or Delete, or a conditional write")


def batch_request(items: Sequence[AnyItem], keyspace: str) -> kv_pb2.BatchRequest:
    request = kv_pb2.BatchRequest(keyspace=check.string("keyspace", keyspace))
    for index, item in enumerate(items):
        try:
            request.items.append(_batch_item(item))
        except TypeError as error:
            raise TypeError(f"items[{index}]: {error}") from None
    return request


def repeatable(item: AnyItem) -> bool:
    """Whether the item can be sent twice and still has the effect of sending it once."""
    return isinstance(item, Get) or bool(item.request_id)


def keeps_order_if_repeated(batch: kv_pb2.BatchRequest) -> bool:
    """False if a conditional write is followed by another write of its key. If its condition has failed at first, a
    repeat would judge it again, after the later write."""
    conditional_keys: set[Tuple[str, bytes, bytes]] = set()
    for item in batch.items:
        kind = item.WhichOneof("request")
        is_conditional = kind in CONDITIONAL.values()
        if is_conditional or (conditional_keys and kind != "get"):
            write = inner(item)
            key = write.keyspace or batch.keyspace, write.key, write.sort
            if key in conditional_keys:
                return False
            if is_conditional:
                conditional_keys.add(key)
    return True


def has_own_request_id(item: Union[Put, Delete, Add, Touch]) -> bool:
    """Whether the write gets a new request id. Somebody else may use an id that the caller has chosen, for example
    the caller itself when it sends the write again."""
    return isinstance(item.request_id, str) and item.request_id == "auto"


def scan_request(
    keyspace: str,
    key: Optional[Text],
    prefix: Text,
    start: Text,
    end: Text,
    reverse: bool,
    r: Optional[Level],
    sloppy: bool | None,
) -> kv_pb2.ScanRequest:
    fields: Dict[str, Any] = {}
    if sloppy is not None:
        fields["sloppy"] = check.flag("sloppy", sloppy)
    add_level(fields, "r", r)
    partition_key = b"" if key is None else check.to_bytes("key", key)
    if key is not None and not partition_key:
        raise InvalidArgument(
            "key is empty, must have at least 1 byte; leave it out to scan the whole keyspace"
        )
    return kv_pb2.ScanRequest(
        keyspace=check.string("keyspace", keyspace),
        key=partition_key,
        prefix=check.to_bytes("prefix", prefix),
        start=check.to_bytes("start", start),
        end=check.to_bytes("end", end),
        reverse=reverse,
        **fields,
    )


def watch_request(keyspace: str, key: Optional[Text], begin: str, cursor: Optional[bytes]) -> feed_pb2.WatchRequest:
    if check.string("begin", begin) not in ("now", "start"):
        raise InvalidArgument(f"begin is {begin!r}, must be now or start")
    request = feed_pb2.WatchRequest(
        keyspace=check.string("keyspace", keyspace),
        key=b"" if key is None else check.to_bytes("key", key),
        begin=feed_pb2.WATCH_FROM_START if begin == "start" else feed_pb2.WATCH_FROM_NOW,
        cursor=b"" if cursor is None else check.only_bytes("cursor", cursor),
    )
    if key is not None and not request.key:
        raise InvalidArgument("key is empty, must have at least 1 byte; leave it out to watch the whole keyspace")
    # A file that was cut short would otherwise make the watcher skip changes in silence.
    if cursor is not None and not request.cursor:
        raise InvalidArgument("cursor is empty, must be the cursor of a page, or None")
    return request


def create_request(
    name: str, conflicts: str, n: int, r: int, w: int, sloppy: bool, ttl: Optional[float], feed: bool = False
) -> cluster_pb2.CreateKeyspaceRequest:
    return cluster_pb2.CreateKeyspaceRequest(
        name=check.string("name", name),
        conflicts=check.string("conflicts", conflicts),
        n=check.integer("n", n),
        r=check.integer("r", r),
        w=check.integer("w", w),
        sloppy=sloppy,
        ttl_ms=_ttl_ms(ttl),
        feed=check.flag("feed", feed),
    )


def _siblings(siblings: Any) -> Tuple[Sibling, ...]:
    return tuple(Sibling(sibling.value, sibling.stamp, sibling.expires_at_ms) for sibling in siblings)


def got(answer: kv_pb2.GetResponse) -> Got:
    return Got(
        found=answer.found,
        siblings=_siblings(answer.siblings),
        context=answer.context,
        r=answer.r,
        replies=answer.replies,
        sloppy=answer.sloppy,
    )


def written(answer: Union[kv_pb2.PutResponse, kv_pb2.DeleteResponse]) -> Written:
    return Written(
        context=answer.context, w=answer.w, acks=answer.acks, sloppy=answer.sloppy, stamp=answer.stamp
    )


def current(answer: Union[kv_pb2.ConditionalResponse, kv_pb2.TransactValue]) -> Optional[Sibling]:
    return _siblings([answer.current])[0] if answer.HasField("current") else None


def conditional_outcome(item: AnyItem, answer: kv_pb2.ConditionalResponse) -> Union[Written, ConditionFailed]:
    if not answer.applied:
        return ConditionFailed(current(answer), answer.number if isinstance(item, Add) else None)
    if isinstance(item, Add):
        return Added(context=b"", w=0, acks=0, sloppy=False, stamp=answer.stamp, number=answer.number)
    return Written(context=b"", w=0, acks=0, sloppy=False, stamp=answer.stamp)


def entry(message: kv_pb2.ScanEntry) -> Entry:
    return Entry(message.key, message.sort, _siblings(message.siblings), message.context)


def query_row(message: index_pb2.QueryRow) -> QueryRow:
    return QueryRow(**vars(entry(message.entry)), term=message.term)


def watch_page(message: feed_pb2.WatchResponse) -> WatchPage:
    changes = tuple(Change(one.key, one.sort, _siblings(one.siblings), one.context) for one in message.changes)
    return WatchPage(changes, message.cursor, message.mark_ms or None, message.partitions_left)


def keyspace(info: cluster_pb2.KeyspaceInfo) -> Keyspace:
    return Keyspace(
        name=info.name,
        conflicts=info.conflicts,
        n=info.n,
        r=info.r,
        w=info.w,
        sloppy=info.sloppy,
        ttl=info.ttl_ms / 1000 if info.ttl_ms else None,
    )


# ---- Errors ----


def _fields(data: bytes) -> Iterator[Tuple[int, Union[int, bytes]]]:
    """Decodes a protobuf message into pairs of field number and value.

    The messages of `google.rpc` are decoded by hand so that the package does not depend on
    `googleapis-common-protos`. The messages that are needed have only two kinds of fields: integers, and
    fields with a length (bytes, text and messages). Raises IndexError or ValueError for everything else.
    """
    at = 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value
            if shift > 63:
                raise ValueError("an integer has more than 64 bits")

    while at < len(data):
        tag = varint()
        if tag & 7 == 0:
            yield tag >> 3, varint()
        elif tag & 7 == 2:
            length = varint()
            if at + length > len(data):
                raise ValueError("a field is longer than the message")
            yield tag >> 3, data[at : at + length]
            at += length
        else:
            raise ValueError(f"unexpected wire type {tag & 7}")


def status_details(data: bytes) -> Tuple[Optional[failure_pb2.Failure], Optional[float]]:
    """Finds Quoral's failure and the retry delay, in seconds, in an encoded `google.rpc.Status`.

    Each is None if it is missing or damaged.
    """
    failure: Optional[failure_pb2.Failure] = None
    delay: Optional[float] = None
    try:
        for number, detail in _fields(data):
            if number != 3 or not isinstance(detail, bytes):
                continue
            # A `google.protobuf.Any`: field 1 is the URL of the type, and field 2 is the encoded message.
            wrapper = dict(_fields(detail))
            url = wrapper.get(1, b"")
            value = wrapper.get(2, b"")
            if not isinstance(url, bytes) or not isinstance(value, bytes):
                continue
            name = url.rpartition(b"/")[2]
            if name == b"quoral.v1.Failure":
                failure = failure_pb2.Failure.FromString(value)
            elif name == b"google.rpc.RetryInfo":
                duration = dict(_fields(value)).get(1, b"")
                parts = dict(_fields(duration)) if isinstance(duration, bytes) else {}
                seconds = parts.get(1, 0)
                nanos = parts.get(2, 0)
                if isinstance(seconds, int) and isinstance(nanos, int) and 0 <= nanos < 10**9:
                    delay = min(seconds + nanos / 1e9, 3600.0)
    except (IndexError, ValueError, DecodeError):
        pass
    return failure, delay


def _from_failure(failure: failure_pb2.Failure) -> Tuple[Applied, Details]:
    applied = Applied.NO if failure.applied == failure_pb2.NO else Applied.MAYBE
    details = Details(
        required=failure.required,
        received=failure.received,
        alive=failure.alive,
        layout_version=failure.layout_version,
        silent=tuple(failure.silent),
    )
    return applied, details


def failed_call(code: str, message: str, details: Optional[bytes]) -> FailedAttempt:
    """Why a call failed. `details` is the value of the metadata `DETAILS_KEY`."""
    failure, delay = status_details(details) if details else (None, None)
    if failure is not None:
        applied, known = _from_failure(failure)
        return FailedAttempt(code, message, applied, known, delay)
    # grpcio gives only a code and a text for its own errors.
    if code == "UNAVAILABLE" and NOT_CONNECTED in message:
        for pattern, advice in TLS_MISTAKES.items():
            if re.search(pattern, message):
                return FailedAttempt(code, f"{advice} ({message})", Applied.NO, sent=False, is_tls_mistake=True)
        if NO_HTTP2 in message:
            message = f"{message}. {WHICH_PORT}"
        return FailedAttempt(code, message, Applied.NO, sent=False)
    if code == "RESOURCE_EXHAUSTED" and NOT_SENT in message.lower():
        return FailedAttempt("INVALID_ARGUMENT", message, Applied.NO, sent=False)
    if code == "UNIMPLEMENTED":
        # The port for other nodes gives no text.
        return FailedAttempt(code, message or f"the node does not know this request. {WHICH_PORT}", Applied.NO)
    return FailedAttempt(code, message, Applied.MAYBE)


def other_cluster(message: str) -> FailedAttempt:
    """The failure at a node of another cluster. Like a refused connection, it has cost the cluster nothing."""
    return FailedAttempt("UNAVAILABLE", message, Applied.NO, sent=False, is_other_cluster=True)


def failed_item(error: kv_pb2.RequestError) -> FailedAttempt:
    """Why an item of a batch failed."""
    code = CODES.get(error.code, "UNKNOWN")
    applied, details = _from_failure(error.failure)
    delay = error.retry_delay_ms / 1000 if error.retry_delay_ms else None
    return FailedAttempt(code, error.message, applied, details, delay)


def error_of(failure: FailedAttempt, applied: Applied, keyspace: str) -> QuoralError:
    """The error to raise for a request that ended with this failure. `applied` covers all its attempts."""
    code = failure.code
    message = f"{failure.code}: {failure.message}"
    details = failure.details or Details()
    if applied is Applied.MAYBE:
        return Unknown(message, applied=applied, code=code, details=details)
    if failure.is_other_cluster:
        return OtherCluster(message, code=code)
    if code == "RESOURCE_EXHAUSTED":
        return Overloaded(message, code=code, details=details, retry_after=failure.retry_after)
    if code == "NOT_FOUND":
        return NotFound(message, code=code, details=details, keyspace=keyspace)
    kind = {
        "INVALID_ARGUMENT": InvalidArgument,
        "ALREADY_EXISTS": AlreadyExists,
        "UNAUTHENTICATED": Unauthenticated,
        "PERMISSION_DENIED": PermissionDenied,
        "UNAVAILABLE": Unavailable,
        "DEADLINE_EXCEEDED": Unavailable,
        "CANCELLED": Unavailable,
    }.get(code, QuoralError)
    return kind(message, code=code, details=details)
