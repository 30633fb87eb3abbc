from quoral.v1 import kv_pb2 as _kv_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class WatchFrom(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WATCH_FROM_NOW: _ClassVar[WatchFrom]
    WATCH_FROM_START: _ClassVar[WatchFrom]
WATCH_FROM_NOW: WatchFrom
WATCH_FROM_START: WatchFrom

class WatchRequest(_message.Message):
    __slots__ = ("keyspace", "key", "begin", "cursor", "whole", "scan_only")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    WHOLE_FIELD_NUMBER: _ClassVar[int]
    SCAN_ONLY_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    begin: WatchFrom
    cursor: bytes
    whole: bool
    scan_only: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., begin: _Optional[_Union[WatchFrom, str]] = ..., cursor: _Optional[bytes] = ..., whole: bool = ..., scan_only: bool = ...) -> None: ...

class Change(_message.Message):
    __slots__ = ("key", "sort", "siblings", "context", "record")
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    SIBLINGS_FIELD_NUMBER: _ClassVar[int]
    CONTEXT_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    sort: bytes
    siblings: _containers.RepeatedCompositeFieldContainer[_kv_pb2.Sibling]
    context: bytes
    record: bytes
    def __init__(self, key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., siblings: _Optional[_Iterable[_Union[_kv_pb2.Sibling, _Mapping]]] = ..., context: _Optional[bytes] = ..., record: _Optional[bytes] = ...) -> None: ...

class WatchResponse(_message.Message):
    __slots__ = ("changes", "cursor", "mark_ms", "scanned", "partitions_left")
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    MARK_MS_FIELD_NUMBER: _ClassVar[int]
    SCANNED_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_LEFT_FIELD_NUMBER: _ClassVar[int]
    changes: _containers.RepeatedCompositeFieldContainer[Change]
    cursor: bytes
    mark_ms: int
    scanned: bool
    partitions_left: int
    def __init__(self, changes: _Optional[_Iterable[_Union[Change, _Mapping]]] = ..., cursor: _Optional[bytes] = ..., mark_ms: _Optional[int] = ..., scanned: bool = ..., partitions_left: _Optional[int] = ...) -> None: ...

class WholeRecord(_message.Message):
    __slots__ = ("key", "sort", "record")
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    sort: bytes
    record: bytes
    def __init__(self, key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., record: _Optional[bytes] = ...) -> None: ...

class ImportRequest(_message.Message):
    __slots__ = ("keyspace", "records", "restoring")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    RESTORING_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    records: _containers.RepeatedCompositeFieldContainer[WholeRecord]
    restoring: str
    def __init__(self, keyspace: _Optional[str] = ..., records: _Optional[_Iterable[_Union[WholeRecord, _Mapping]]] = ..., restoring: _Optional[str] = ...) -> None: ...

class ImportResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ConfirmBackupRequest(_message.Message):
    __slots__ = ("keyspace", "keyspace_id", "mark_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_ID_FIELD_NUMBER: _ClassVar[int]
    MARK_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    keyspace_id: int
    mark_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., keyspace_id: _Optional[int] = ..., mark_ms: _Optional[int] = ...) -> None: ...

class ConfirmBackupResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
