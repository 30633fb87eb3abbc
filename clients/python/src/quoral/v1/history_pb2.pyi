from quoral.v1 import cluster_pb2 as _cluster_pb2
from quoral.v1 import kv_pb2 as _kv_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class HistoryOrigin(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HISTORY_ORIGIN_CLIENT: _ClassVar[HistoryOrigin]
    HISTORY_ORIGIN_EXPIRY: _ClassVar[HistoryOrigin]
    HISTORY_ORIGIN_TRANSACTION: _ClassVar[HistoryOrigin]
HISTORY_ORIGIN_CLIENT: HistoryOrigin
HISTORY_ORIGIN_EXPIRY: HistoryOrigin
HISTORY_ORIGIN_TRANSACTION: HistoryOrigin

class HistoryPosition(_message.Message):
    __slots__ = ("log", "shard", "volume", "page", "place", "created_ms")
    LOG_FIELD_NUMBER: _ClassVar[int]
    SHARD_FIELD_NUMBER: _ClassVar[int]
    VOLUME_FIELD_NUMBER: _ClassVar[int]
    PAGE_FIELD_NUMBER: _ClassVar[int]
    PLACE_FIELD_NUMBER: _ClassVar[int]
    CREATED_MS_FIELD_NUMBER: _ClassVar[int]
    log: int
    shard: int
    volume: int
    page: int
    place: int
    created_ms: int
    def __init__(self, log: _Optional[int] = ..., shard: _Optional[int] = ..., volume: _Optional[int] = ..., page: _Optional[int] = ..., place: _Optional[int] = ..., created_ms: _Optional[int] = ...) -> None: ...

class HistoryShards(_message.Message):
    __slots__ = ("keyspace", "log", "key")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    LOG_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    log: int
    key: bytes
    def __init__(self, keyspace: _Optional[str] = ..., log: _Optional[int] = ..., key: _Optional[bytes] = ...) -> None: ...

class SeekHistoryRequest(_message.Message):
    __slots__ = ("shards", "end", "time_ms", "above_stamp", "timeout_ms")
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    ABOVE_STAMP_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    shards: HistoryShards
    end: bool
    time_ms: int
    above_stamp: int
    timeout_ms: int
    def __init__(self, shards: _Optional[_Union[HistoryShards, _Mapping]] = ..., end: bool = ..., time_ms: _Optional[int] = ..., above_stamp: _Optional[int] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class DrainHistoryRequest(_message.Message):
    __slots__ = ("shards", "timeout_ms")
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    shards: HistoryShards
    timeout_ms: int
    def __init__(self, shards: _Optional[_Union[HistoryShards, _Mapping]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class HistoryPositions(_message.Message):
    __slots__ = ("history", "positions", "clock_steps", "max_skew_ms")
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_STEPS_FIELD_NUMBER: _ClassVar[int]
    MAX_SKEW_MS_FIELD_NUMBER: _ClassVar[int]
    history: _cluster_pb2.HistoryInfo
    positions: _containers.RepeatedCompositeFieldContainer[HistoryPosition]
    clock_steps: _containers.RepeatedCompositeFieldContainer[ClockStep]
    max_skew_ms: int
    def __init__(self, history: _Optional[_Union[_cluster_pb2.HistoryInfo, _Mapping]] = ..., positions: _Optional[_Iterable[_Union[HistoryPosition, _Mapping]]] = ..., clock_steps: _Optional[_Iterable[_Union[ClockStep, _Mapping]]] = ..., max_skew_ms: _Optional[int] = ...) -> None: ...

class ClockStep(_message.Message):
    __slots__ = ("stamp", "from_ms", "to_ms")
    STAMP_FIELD_NUMBER: _ClassVar[int]
    FROM_MS_FIELD_NUMBER: _ClassVar[int]
    TO_MS_FIELD_NUMBER: _ClassVar[int]
    stamp: int
    from_ms: int
    to_ms: int
    def __init__(self, stamp: _Optional[int] = ..., from_ms: _Optional[int] = ..., to_ms: _Optional[int] = ...) -> None: ...

class ReadHistoryRequest(_message.Message):
    __slots__ = ("until", "key", "limit", "timeout_ms")
    FROM_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    until: HistoryPosition
    key: bytes
    limit: int
    timeout_ms: int
    def __init__(self, until: _Optional[_Union[HistoryPosition, _Mapping]] = ..., key: _Optional[bytes] = ..., limit: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., **kwargs) -> None: ...

class ReadHistoryResponse(_message.Message):
    __slots__ = ("changes", "next", "at_end", "closed")
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    AT_END_FIELD_NUMBER: _ClassVar[int]
    CLOSED_FIELD_NUMBER: _ClassVar[int]
    changes: _containers.RepeatedCompositeFieldContainer[HistoryChange]
    next: HistoryPosition
    at_end: bool
    closed: bool
    def __init__(self, changes: _Optional[_Iterable[_Union[HistoryChange, _Mapping]]] = ..., next: _Optional[_Union[HistoryPosition, _Mapping]] = ..., at_end: bool = ..., closed: bool = ...) -> None: ...

class HistoryImage(_message.Message):
    __slots__ = ("stamp", "value")
    STAMP_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    stamp: int
    value: _kv_pb2.Sibling
    def __init__(self, stamp: _Optional[int] = ..., value: _Optional[_Union[_kv_pb2.Sibling, _Mapping]] = ...) -> None: ...

class HistoryChange(_message.Message):
    __slots__ = ("position", "key", "sort", "time_ms", "origin", "old", "new", "time_in_doubt")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    TIME_IN_DOUBT_FIELD_NUMBER: _ClassVar[int]
    position: HistoryPosition
    key: bytes
    sort: bytes
    time_ms: int
    origin: HistoryOrigin
    old: HistoryImage
    new: HistoryImage
    time_in_doubt: bool
    def __init__(self, position: _Optional[_Union[HistoryPosition, _Mapping]] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., time_ms: _Optional[int] = ..., origin: _Optional[_Union[HistoryOrigin, str]] = ..., old: _Optional[_Union[HistoryImage, _Mapping]] = ..., new: _Optional[_Union[HistoryImage, _Mapping]] = ..., time_in_doubt: bool = ...) -> None: ...

class ListHistoriesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class KeepHistoryRequest(_message.Message):
    __slots__ = ("window_ms",)
    WINDOW_MS_FIELD_NUMBER: _ClassVar[int]
    window_ms: int
    def __init__(self, window_ms: _Optional[int] = ...) -> None: ...

class KeepHistoryResponse(_message.Message):
    __slots__ = ("map_version",)
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    map_version: int
    def __init__(self, map_version: _Optional[int] = ...) -> None: ...

class DiscardHistoryRequest(_message.Message):
    __slots__ = ("keyspace", "only_ended", "end_restores")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    ONLY_ENDED_FIELD_NUMBER: _ClassVar[int]
    END_RESTORES_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    only_ended: bool
    end_restores: bool
    def __init__(self, keyspace: _Optional[str] = ..., only_ended: bool = ..., end_restores: bool = ...) -> None: ...

class DiscardHistoryResponse(_message.Message):
    __slots__ = ("map_version",)
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    map_version: int
    def __init__(self, map_version: _Optional[int] = ...) -> None: ...

class RestoredKeyspace(_message.Message):
    __slots__ = ("source", "target")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    source: str
    target: str
    def __init__(self, source: _Optional[str] = ..., target: _Optional[str] = ...) -> None: ...

class BeginRestoreRequest(_message.Message):
    __slots__ = ("at_ms", "keyspaces")
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    at_ms: int
    keyspaces: _containers.RepeatedCompositeFieldContainer[RestoredKeyspace]
    def __init__(self, at_ms: _Optional[int] = ..., keyspaces: _Optional[_Iterable[_Union[RestoredKeyspace, _Mapping]]] = ...) -> None: ...

class BeginRestoreResponse(_message.Message):
    __slots__ = ("restore", "exact_within_ms")
    RESTORE_FIELD_NUMBER: _ClassVar[int]
    EXACT_WITHIN_MS_FIELD_NUMBER: _ClassVar[int]
    restore: Restore
    exact_within_ms: int
    def __init__(self, restore: _Optional[_Union[Restore, _Mapping]] = ..., exact_within_ms: _Optional[int] = ...) -> None: ...

class Restore(_message.Message):
    __slots__ = ("id", "at_ms", "began_ms", "keyspaces", "partitions", "copied_partitions", "copied_items", "read_changes", "problem")
    ID_FIELD_NUMBER: _ClassVar[int]
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    BEGAN_MS_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    COPIED_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    COPIED_ITEMS_FIELD_NUMBER: _ClassVar[int]
    READ_CHANGES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    id: int
    at_ms: int
    began_ms: int
    keyspaces: _containers.RepeatedCompositeFieldContainer[RestoredKeyspace]
    partitions: int
    copied_partitions: int
    copied_items: int
    read_changes: int
    problem: str
    def __init__(self, id: _Optional[int] = ..., at_ms: _Optional[int] = ..., began_ms: _Optional[int] = ..., keyspaces: _Optional[_Iterable[_Union[RestoredKeyspace, _Mapping]]] = ..., partitions: _Optional[int] = ..., copied_partitions: _Optional[int] = ..., copied_items: _Optional[int] = ..., read_changes: _Optional[int] = ..., problem: _Optional[str] = ...) -> None: ...

class ListRestoresRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListRestoresResponse(_message.Message):
    __slots__ = ("restores",)
    RESTORES_FIELD_NUMBER: _ClassVar[int]
    restores: _containers.RepeatedCompositeFieldContainer[Restore]
    def __init__(self, restores: _Optional[_Iterable[_Union[Restore, _Mapping]]] = ...) -> None: ...
