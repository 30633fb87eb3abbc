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

class CatchUpState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CATCH_UP_STATE_BEHIND: _ClassVar[CatchUpState]
    CATCH_UP_STATE_QUIET: _ClassVar[CatchUpState]
    CATCH_UP_STATE_LOST: _ClassVar[CatchUpState]
    CATCH_UP_STATE_UNUSED: _ClassVar[CatchUpState]
WATCH_FROM_NOW: WatchFrom
WATCH_FROM_START: WatchFrom
CATCH_UP_STATE_BEHIND: CatchUpState
CATCH_UP_STATE_QUIET: CatchUpState
CATCH_UP_STATE_LOST: CatchUpState
CATCH_UP_STATE_UNUSED: CatchUpState

class WatchRequest(_message.Message):
    __slots__ = ("keyspace", "key", "begin", "cursor", "whole", "scan_only", "hashed")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    WHOLE_FIELD_NUMBER: _ClassVar[int]
    SCAN_ONLY_FIELD_NUMBER: _ClassVar[int]
    HASHED_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    begin: WatchFrom
    cursor: bytes
    whole: bool
    scan_only: bool
    hashed: bool
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., begin: _Optional[_Union[WatchFrom, str]] = ..., cursor: _Optional[bytes] = ..., whole: bool = ..., scan_only: bool = ..., hashed: bool = ...) -> None: ...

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
    __slots__ = ("changes", "cursor", "mark_ms", "scanned", "partitions_left", "read_at_ms")
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    MARK_MS_FIELD_NUMBER: _ClassVar[int]
    SCANNED_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_LEFT_FIELD_NUMBER: _ClassVar[int]
    READ_AT_MS_FIELD_NUMBER: _ClassVar[int]
    changes: _containers.RepeatedCompositeFieldContainer[Change]
    cursor: bytes
    mark_ms: int
    scanned: bool
    partitions_left: int
    read_at_ms: int
    def __init__(self, changes: _Optional[_Iterable[_Union[Change, _Mapping]]] = ..., cursor: _Optional[bytes] = ..., mark_ms: _Optional[int] = ..., scanned: bool = ..., partitions_left: _Optional[int] = ..., read_at_ms: _Optional[int] = ...) -> None: ...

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

class CatchUpKey(_message.Message):
    __slots__ = ("keyspace_id", "key", "sort")
    KEYSPACE_ID_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    keyspace_id: int
    key: bytes
    sort: bytes
    def __init__(self, keyspace_id: _Optional[int] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ...) -> None: ...

class CatchUpRecord(_message.Message):
    __slots__ = ("key", "record")
    KEY_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    key: CatchUpKey
    record: bytes
    def __init__(self, key: _Optional[_Union[CatchUpKey, _Mapping]] = ..., record: _Optional[bytes] = ...) -> None: ...

class CatchUpRequest(_message.Message):
    __slots__ = ("keyspace_ids", "cursor", "read", "pause", "end")
    KEYSPACE_IDS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    keyspace_ids: _containers.RepeatedScalarFieldContainer[int]
    cursor: bytes
    read: _containers.RepeatedCompositeFieldContainer[CatchUpKey]
    pause: int
    end: bool
    def __init__(self, keyspace_ids: _Optional[_Iterable[int]] = ..., cursor: _Optional[bytes] = ..., read: _Optional[_Iterable[_Union[CatchUpKey, _Mapping]]] = ..., pause: _Optional[int] = ..., end: bool = ...) -> None: ...

class CatchUpResponse(_message.Message):
    __slots__ = ("cursor", "records", "noted", "state")
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    NOTED_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    cursor: bytes
    records: _containers.RepeatedCompositeFieldContainer[CatchUpRecord]
    noted: _containers.RepeatedCompositeFieldContainer[CatchUpKey]
    state: CatchUpState
    def __init__(self, cursor: _Optional[bytes] = ..., records: _Optional[_Iterable[_Union[CatchUpRecord, _Mapping]]] = ..., noted: _Optional[_Iterable[_Union[CatchUpKey, _Mapping]]] = ..., state: _Optional[_Union[CatchUpState, str]] = ...) -> None: ...

class ChangeSitesRequest(_message.Message):
    __slots__ = ("keyspace", "link", "add", "remove")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    LINK_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    link: int
    add: NewSite
    remove: bool
    def __init__(self, keyspace: _Optional[str] = ..., link: _Optional[int] = ..., add: _Optional[_Union[NewSite, _Mapping]] = ..., remove: bool = ...) -> None: ...

class NewSite(_message.Message):
    __slots__ = ("name", "own_name", "endpoints")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWN_NAME_FIELD_NUMBER: _ClassVar[int]
    ENDPOINTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    own_name: str
    endpoints: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., own_name: _Optional[str] = ..., endpoints: _Optional[_Iterable[str]] = ...) -> None: ...

class ChangeSitesResponse(_message.Message):
    __slots__ = ("map_version",)
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    map_version: int
    def __init__(self, map_version: _Optional[int] = ...) -> None: ...

class ImportFromSiteRequest(_message.Message):
    __slots__ = ("keyspace", "link", "records", "read_at_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    LINK_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    READ_AT_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    link: int
    records: _containers.RepeatedCompositeFieldContainer[WholeRecord]
    read_at_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., link: _Optional[int] = ..., records: _Optional[_Iterable[_Union[WholeRecord, _Mapping]]] = ..., read_at_ms: _Optional[int] = ...) -> None: ...

class ConfirmSiteRequest(_message.Message):
    __slots__ = ("keyspace", "link", "sent_ms", "received_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    LINK_FIELD_NUMBER: _ClassVar[int]
    SENT_MS_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    link: int
    sent_ms: int
    received_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., link: _Optional[int] = ..., sent_ms: _Optional[int] = ..., received_ms: _Optional[int] = ...) -> None: ...

class ConfirmSiteResponse(_message.Message):
    __slots__ = ("now_ms",)
    NOW_MS_FIELD_NUMBER: _ClassVar[int]
    now_ms: int
    def __init__(self, now_ms: _Optional[int] = ...) -> None: ...
