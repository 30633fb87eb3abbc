from quoral.v1 import failure_pb2 as _failure_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Level(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LEVEL_UNSPECIFIED: _ClassVar[Level]
    ONE: _ClassVar[Level]
    QUORUM: _ClassVar[Level]
    ALL: _ClassVar[Level]
LEVEL_UNSPECIFIED: Level
ONE: Level
QUORUM: Level
ALL: Level

class PutRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort", "value", "context", "w", "w_level", "ttl_ms", "timeout_ms", "sloppy", "request_id", "session", "first_sent", "age_ms", "first_attempt")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    W_LEVEL_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    FIRST_SENT_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    FIRST_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    value: bytes
    context: bytes
    w: int
    w_level: Level
    ttl_ms: int
    timeout_ms: int
    sloppy: bool
    request_id: bytes
    session: bytes
    first_sent: ClockReading
    age_ms: int
    first_attempt: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., value: _Optional[bytes] = ..., context: _Optional[bytes] = ..., w: _Optional[int] = ..., w_level: _Optional[_Union[Level, str]] = ..., ttl_ms: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., sloppy: bool = ..., request_id: _Optional[bytes] = ..., session: _Optional[bytes] = ..., first_sent: _Optional[_Union[ClockReading, _Mapping]] = ..., age_ms: _Optional[int] = ..., first_attempt: bool = ...) -> None: ...

class ClockReading(_message.Message):
    __slots__ = ("process", "at_us")
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    AT_US_FIELD_NUMBER: _ClassVar[int]
    process: int
    at_us: int
    def __init__(self, process: _Optional[int] = ..., at_us: _Optional[int] = ...) -> None: ...

class PutResponse(_message.Message):
    __slots__ = ("context", "w", "acks", "sloppy", "stamp", "session", "clock")
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    ACKS_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    context: bytes
    w: int
    acks: int
    sloppy: bool
    stamp: int
    session: bytes
    clock: ClockReading
    def __init__(self, context: _Optional[bytes] = ..., w: _Optional[int] = ..., acks: _Optional[int] = ..., sloppy: bool = ..., stamp: _Optional[int] = ..., session: _Optional[bytes] = ..., clock: _Optional[_Union[ClockReading, _Mapping]] = ...) -> None: ...

class DeleteRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort", "context", "w", "w_level", "timeout_ms", "sloppy", "request_id", "session", "first_sent", "age_ms", "first_attempt")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    W_LEVEL_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    FIRST_SENT_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    FIRST_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    context: bytes
    w: int
    w_level: Level
    timeout_ms: int
    sloppy: bool
    request_id: bytes
    session: bytes
    first_sent: ClockReading
    age_ms: int
    first_attempt: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., context: _Optional[bytes] = ..., w: _Optional[int] = ..., w_level: _Optional[_Union[Level, str]] = ..., timeout_ms: _Optional[int] = ..., sloppy: bool = ..., request_id: _Optional[bytes] = ..., session: _Optional[bytes] = ..., first_sent: _Optional[_Union[ClockReading, _Mapping]] = ..., age_ms: _Optional[int] = ..., first_attempt: bool = ...) -> None: ...

class DeleteResponse(_message.Message):
    __slots__ = ("context", "w", "acks", "sloppy", "stamp", "session", "clock")
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    ACKS_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    context: bytes
    w: int
    acks: int
    sloppy: bool
    stamp: int
    session: bytes
    clock: ClockReading
    def __init__(self, context: _Optional[bytes] = ..., w: _Optional[int] = ..., acks: _Optional[int] = ..., sloppy: bool = ..., stamp: _Optional[int] = ..., session: _Optional[bytes] = ..., clock: _Optional[_Union[ClockReading, _Mapping]] = ...) -> None: ...

class Precondition(_message.Message):
    __slots__ = ("absent", "stamp", "value")
    ABSENT_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    absent: bool
    stamp: int
    value: bytes
    def __init__(self, absent: bool = ..., stamp: _Optional[int] = ..., value: _Optional[bytes] = ...) -> None: ...

class PutIfRequest(_message.Message):
    __slots__ = ("put", "condition", "keep_ttl")
    PUT_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    KEEP_TTL_FIELD_NUMBER: _ClassVar[int]
    put: PutRequest
    condition: Precondition
    keep_ttl: bool
    def __init__(self, put: _Optional[_Union[PutRequest, _Mapping]] = ..., condition: _Optional[_Union[Precondition, _Mapping]] = ..., keep_ttl: bool = ...) -> None: ...

class PutTypedRequest(_message.Message):
    __slots__ = ("put", "type")
    PUT_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    put: PutRequest
    type: str
    def __init__(self, put: _Optional[_Union[PutRequest, _Mapping]] = ..., type: _Optional[str] = ...) -> None: ...

class DeleteIfRequest(_message.Message):
    __slots__ = ("delete", "condition")
    DELETE_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    delete: DeleteRequest
    condition: Precondition
    def __init__(self, delete: _Optional[_Union[DeleteRequest, _Mapping]] = ..., condition: _Optional[_Union[Precondition, _Mapping]] = ...) -> None: ...

class AddRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort", "amount", "min", "max", "ttl_ms", "timeout_ms", "request_id", "first_attempt")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    AMOUNT_FIELD_NUMBER: _ClassVar[int]
    MIN_FIELD_NUMBER: _ClassVar[int]
    MAX_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    FIRST_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    amount: int
    min: int
    max: int
    ttl_ms: int
    timeout_ms: int
    request_id: bytes
    first_attempt: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., amount: _Optional[int] = ..., min: _Optional[int] = ..., max: _Optional[int] = ..., ttl_ms: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., request_id: _Optional[bytes] = ..., first_attempt: bool = ...) -> None: ...

class TouchRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort", "ttl_ms", "condition", "timeout_ms", "request_id", "first_attempt")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    FIRST_ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    ttl_ms: int
    condition: Precondition
    timeout_ms: int
    request_id: bytes
    first_attempt: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., ttl_ms: _Optional[int] = ..., condition: _Optional[_Union[Precondition, _Mapping]] = ..., timeout_ms: _Optional[int] = ..., request_id: _Optional[bytes] = ..., first_attempt: bool = ...) -> None: ...

class ConditionalResponse(_message.Message):
    __slots__ = ("applied", "stamp", "current", "number")
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    CURRENT_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    applied: bool
    stamp: int
    current: Sibling
    number: int
    def __init__(self, applied: bool = ..., stamp: _Optional[int] = ..., current: _Optional[_Union[Sibling, _Mapping]] = ..., number: _Optional[int] = ...) -> None: ...

class GetRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort", "r", "r_level", "timeout_ms", "sloppy", "session")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    R_LEVEL_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    r: int
    r_level: Level
    timeout_ms: int
    sloppy: bool
    session: bytes
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., r: _Optional[int] = ..., r_level: _Optional[_Union[Level, str]] = ..., timeout_ms: _Optional[int] = ..., sloppy: bool = ..., session: _Optional[bytes] = ...) -> None: ...

class Sibling(_message.Message):
    __slots__ = ("value", "stamp", "expires_at_ms", "type")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    stamp: int
    expires_at_ms: int
    type: str
    def __init__(self, value: _Optional[bytes] = ..., stamp: _Optional[int] = ..., expires_at_ms: _Optional[int] = ..., type: _Optional[str] = ...) -> None: ...

class GetResponse(_message.Message):
    __slots__ = ("found", "siblings", "context", "r", "replies", "sloppy", "session", "tombstone_stamp")
    FOUND_FIELD_NUMBER: _ClassVar[int]
    SIBLINGS_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    REPLIES_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONE_STAMP_FIELD_NUMBER: _ClassVar[int]
    found: bool
    siblings: _containers.RepeatedCompositeFieldContainer[Sibling]
    context: bytes
    r: int
    replies: int
    sloppy: bool
    session: bytes
    tombstone_stamp: int
    def __init__(self, found: bool = ..., siblings: _Optional[_Iterable[_Union[Sibling, _Mapping]]] = ..., context: _Optional[bytes] = ..., r: _Optional[int] = ..., replies: _Optional[int] = ..., sloppy: bool = ..., session: _Optional[bytes] = ..., tombstone_stamp: _Optional[int] = ...) -> None: ...

class ScanRequest(_message.Message):
    __slots__ = ("keyspace", "key", "prefix", "start", "end", "limit", "reverse", "cursor", "r", "r_level", "timeout_ms", "skip_damaged", "sloppy")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    REVERSE_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    R_LEVEL_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    SKIP_DAMAGED_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    prefix: bytes
    start: bytes
    end: bytes
    limit: int
    reverse: bool
    cursor: bytes
    r: int
    r_level: Level
    timeout_ms: int
    skip_damaged: bool
    sloppy: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., prefix: _Optional[bytes] = ..., start: _Optional[bytes] = ..., end: _Optional[bytes] = ..., limit: _Optional[int] = ..., reverse: bool = ..., cursor: _Optional[bytes] = ..., r: _Optional[int] = ..., r_level: _Optional[_Union[Level, str]] = ..., timeout_ms: _Optional[int] = ..., skip_damaged: bool = ..., sloppy: bool = ...) -> None: ...

class LeftOut(_message.Message):
    __slots__ = ("partition", "key", "sort")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    partition: int
    key: bytes
    sort: bytes
    def __init__(self, partition: _Optional[int] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ...) -> None: ...

class ScanEntry(_message.Message):
    __slots__ = ("key", "sort", "siblings", "context")
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    SIBLINGS_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    sort: bytes
    siblings: _containers.RepeatedCompositeFieldContainer[Sibling]
    context: bytes
    def __init__(self, key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., siblings: _Optional[_Iterable[_Union[Sibling, _Mapping]]] = ..., context: _Optional[bytes] = ...) -> None: ...

class ScanResponse(_message.Message):
    __slots__ = ("entries", "cursor", "left_out", "sloppy")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[ScanEntry]
    cursor: bytes
    left_out: _containers.RepeatedCompositeFieldContainer[LeftOut]
    sloppy: bool
    def __init__(self, entries: _Optional[_Iterable[_Union[ScanEntry, _Mapping]]] = ..., cursor: _Optional[bytes] = ..., left_out: _Optional[_Iterable[_Union[LeftOut, _Mapping]]] = ..., sloppy: bool = ...) -> None: ...

class BatchItem(_message.Message):
    __slots__ = ("put", "get", "delete", "put_if", "delete_if", "add", "touch")
    PUT_FIELD_NUMBER: _ClassVar[int]
    GET_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    PUT_IF_FIELD_NUMBER: _ClassVar[int]
    DELETE_IF_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    TOUCH_FIELD_NUMBER: _ClassVar[int]
    put: PutRequest
    get: GetRequest
    delete: DeleteRequest
    put_if: PutIfRequest
    delete_if: DeleteIfRequest
    add: AddRequest
    touch: TouchRequest
    def __init__(self, put: _Optional[_Union[PutRequest, _Mapping]] = ..., get: _Optional[_Union[GetRequest, _Mapping]] = ..., delete: _Optional[_Union[DeleteRequest, _Mapping]] = ..., put_if: _Optional[_Union[PutIfRequest, _Mapping]] = ..., delete_if: _Optional[_Union[DeleteIfRequest, _Mapping]] = ..., add: _Optional[_Union[AddRequest, _Mapping]] = ..., touch: _Optional[_Union[TouchRequest, _Mapping]] = ...) -> None: ...

class BatchRequest(_message.Message):
    __slots__ = ("keyspace", "items", "timeout_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    items: _containers.RepeatedCompositeFieldContainer[BatchItem]
    timeout_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., items: _Optional[_Iterable[_Union[BatchItem, _Mapping]]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class RequestError(_message.Message):
    __slots__ = ("code", "message", "failure", "retry_delay_ms")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    RETRY_DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    failure: _failure_pb2.Failure
    retry_delay_ms: int
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ..., failure: _Optional[_Union[_failure_pb2.Failure, _Mapping]] = ..., retry_delay_ms: _Optional[int] = ...) -> None: ...

class BatchStatus(_message.Message):
    __slots__ = ("put", "get", "delete", "error", "conditional")
    PUT_FIELD_NUMBER: _ClassVar[int]
    GET_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    CONDITIONAL_FIELD_NUMBER: _ClassVar[int]
    put: PutResponse
    get: GetResponse
    delete: DeleteResponse
    error: RequestError
    conditional: ConditionalResponse
    def __init__(self, put: _Optional[_Union[PutResponse, _Mapping]] = ..., get: _Optional[_Union[GetResponse, _Mapping]] = ..., delete: _Optional[_Union[DeleteResponse, _Mapping]] = ..., error: _Optional[_Union[RequestError, _Mapping]] = ..., conditional: _Optional[_Union[ConditionalResponse, _Mapping]] = ...) -> None: ...

class BatchResponse(_message.Message):
    __slots__ = ("statuses",)
    STATUSES_FIELD_NUMBER: _ClassVar[int]
    statuses: _containers.RepeatedCompositeFieldContainer[BatchStatus]
    def __init__(self, statuses: _Optional[_Iterable[_Union[BatchStatus, _Mapping]]] = ...) -> None: ...

class SessionRequest(_message.Message):
    __slots__ = ("id", "put", "get", "delete", "put_if", "delete_if", "add", "touch")
    ID_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    GET_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    PUT_IF_FIELD_NUMBER: _ClassVar[int]
    DELETE_IF_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    TOUCH_FIELD_NUMBER: _ClassVar[int]
    id: int
    put: PutRequest
    get: GetRequest
    delete: DeleteRequest
    put_if: PutIfRequest
    delete_if: DeleteIfRequest
    add: AddRequest
    touch: TouchRequest
    def __init__(self, id: _Optional[int] = ..., put: _Optional[_Union[PutRequest, _Mapping]] = ..., get: _Optional[_Union[GetRequest, _Mapping]] = ..., delete: _Optional[_Union[DeleteRequest, _Mapping]] = ..., put_if: _Optional[_Union[PutIfRequest, _Mapping]] = ..., delete_if: _Optional[_Union[DeleteIfRequest, _Mapping]] = ..., add: _Optional[_Union[AddRequest, _Mapping]] = ..., touch: _Optional[_Union[TouchRequest, _Mapping]] = ...) -> None: ...

class SessionResponse(_message.Message):
    __slots__ = ("id", "put", "get", "delete", "error", "conditional")
    ID_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    GET_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    CONDITIONAL_FIELD_NUMBER: _ClassVar[int]
    id: int
    put: PutResponse
    get: GetResponse
    delete: DeleteResponse
    error: RequestError
    conditional: ConditionalResponse
    def __init__(self, id: _Optional[int] = ..., put: _Optional[_Union[PutResponse, _Mapping]] = ..., get: _Optional[_Union[GetResponse, _Mapping]] = ..., delete: _Optional[_Union[DeleteResponse, _Mapping]] = ..., error: _Optional[_Union[RequestError, _Mapping]] = ..., conditional: _Optional[_Union[ConditionalResponse, _Mapping]] = ...) -> None: ...

class TransactRequest(_message.Message):
    __slots__ = ("keyspace", "actions", "timeout_ms", "request_id")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    ACTIONS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    actions: _containers.RepeatedCompositeFieldContainer[TransactAction]
    timeout_ms: int
    request_id: bytes
    def __init__(self, keyspace: _Optional[str] = ..., actions: _Optional[_Iterable[_Union[TransactAction, _Mapping]]] = ..., timeout_ms: _Optional[int] = ..., request_id: _Optional[bytes] = ...) -> None: ...

class TransactAction(_message.Message):
    __slots__ = ("keyspace", "key", "sort", "condition", "put", "delete", "add", "check")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    CHECK_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    condition: Precondition
    put: TransactPut
    delete: TransactDelete
    add: TransactAdd
    check: TransactCheck
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., condition: _Optional[_Union[Precondition, _Mapping]] = ..., put: _Optional[_Union[TransactPut, _Mapping]] = ..., delete: _Optional[_Union[TransactDelete, _Mapping]] = ..., add: _Optional[_Union[TransactAdd, _Mapping]] = ..., check: _Optional[_Union[TransactCheck, _Mapping]] = ...) -> None: ...

class TransactPut(_message.Message):
    __slots__ = ("value", "ttl_ms", "keep_ttl")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    KEEP_TTL_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    ttl_ms: int
    keep_ttl: bool
    def __init__(self, value: _Optional[bytes] = ..., ttl_ms: _Optional[int] = ..., keep_ttl: bool = ...) -> None: ...

class TransactDelete(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TransactAdd(_message.Message):
    __slots__ = ("amount", "min", "max", "ttl_ms")
    AMOUNT_FIELD_NUMBER: _ClassVar[int]
    MIN_FIELD_NUMBER: _ClassVar[int]
    MAX_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    amount: int
    min: int
    max: int
    ttl_ms: int
    def __init__(self, amount: _Optional[int] = ..., min: _Optional[int] = ..., max: _Optional[int] = ..., ttl_ms: _Optional[int] = ...) -> None: ...

class TransactCheck(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TransactResponse(_message.Message):
    __slots__ = ("applied", "results")
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    applied: bool
    results: _containers.RepeatedCompositeFieldContainer[TransactResult]
    def __init__(self, applied: bool = ..., results: _Optional[_Iterable[_Union[TransactResult, _Mapping]]] = ...) -> None: ...

class TransactResult(_message.Message):
    __slots__ = ("failed", "stamp", "number", "unjudged")
    FAILED_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    UNJUDGED_FIELD_NUMBER: _ClassVar[int]
    failed: bool
    stamp: int
    number: int
    unjudged: bool
    def __init__(self, failed: bool = ..., stamp: _Optional[int] = ..., number: _Optional[int] = ..., unjudged: bool = ...) -> None: ...

class TransactGetRequest(_message.Message):
    __slots__ = ("keyspace", "keys", "timeout_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    keys: _containers.RepeatedCompositeFieldContainer[TransactKey]
    timeout_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., keys: _Optional[_Iterable[_Union[TransactKey, _Mapping]]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class TransactKey(_message.Message):
    __slots__ = ("keyspace", "key", "sort")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ...) -> None: ...

class TransactGetResponse(_message.Message):
    __slots__ = ("values",)
    VALUES_FIELD_NUMBER: _ClassVar[int]
    values: _containers.RepeatedCompositeFieldContainer[TransactValue]
    def __init__(self, values: _Optional[_Iterable[_Union[TransactValue, _Mapping]]] = ...) -> None: ...

class TransactValue(_message.Message):
    __slots__ = ("current",)
    CURRENT_FIELD_NUMBER: _ClassVar[int]
    current: Sibling
    def __init__(self, current: _Optional[_Union[Sibling, _Mapping]] = ...) -> None: ...
