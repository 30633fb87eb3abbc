from quoral.v1 import kv_pb2 as _kv_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class QueryRequest(_message.Message):
    __slots__ = ("keyspace", "key", "index", "eq", "prefix", "start", "end", "limit", "reverse", "cursor", "r", "r_level", "timeout_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    EQ_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    REVERSE_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    R_LEVEL_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    index: str
    eq: str
    prefix: str
    start: str
    end: str
    limit: int
    reverse: bool
    cursor: bytes
    r: int
    r_level: _kv_pb2.Level
    timeout_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., index: _Optional[str] = ..., eq: _Optional[str] = ..., prefix: _Optional[str] = ..., start: _Optional[str] = ..., end: _Optional[str] = ..., limit: _Optional[int] = ..., reverse: bool = ..., cursor: _Optional[bytes] = ..., r: _Optional[int] = ..., r_level: _Optional[_Union[_kv_pb2.Level, str]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class QueryResponse(_message.Message):
    __slots__ = ("rows", "cursor")
    ROWS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    rows: _containers.RepeatedCompositeFieldContainer[QueryRow]
    cursor: bytes
    def __init__(self, rows: _Optional[_Iterable[_Union[QueryRow, _Mapping]]] = ..., cursor: _Optional[bytes] = ...) -> None: ...

class QueryRow(_message.Message):
    __slots__ = ("term", "entry")
    TERM_FIELD_NUMBER: _ClassVar[int]
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    term: str
    entry: _kv_pb2.ScanEntry
    def __init__(self, term: _Optional[str] = ..., entry: _Optional[_Union[_kv_pb2.ScanEntry, _Mapping]] = ...) -> None: ...

class IndexDefinition(_message.Message):
    __slots__ = ("name", "field", "number", "per_key")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    PER_KEY_FIELD_NUMBER: _ClassVar[int]
    name: str
    field: str
    number: bool
    per_key: bool
    def __init__(self, name: _Optional[str] = ..., field: _Optional[str] = ..., number: bool = ..., per_key: bool = ...) -> None: ...

class CreateIndexRequest(_message.Message):
    __slots__ = ("keyspace", "index")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    index: IndexDefinition
    def __init__(self, keyspace: _Optional[str] = ..., index: _Optional[_Union[IndexDefinition, _Mapping]] = ...) -> None: ...

class CreateIndexResponse(_message.Message):
    __slots__ = ("map_version",)
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    map_version: int
    def __init__(self, map_version: _Optional[int] = ...) -> None: ...

class ListIndexesRequest(_message.Message):
    __slots__ = ("keyspace", "builds")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    BUILDS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    builds: bool
    def __init__(self, keyspace: _Optional[str] = ..., builds: bool = ...) -> None: ...

class ListIndexesResponse(_message.Message):
    __slots__ = ("indexes",)
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    indexes: _containers.RepeatedCompositeFieldContainer[IndexInfo]
    def __init__(self, indexes: _Optional[_Iterable[_Union[IndexInfo, _Mapping]]] = ...) -> None: ...

class IndexInfo(_message.Message):
    __slots__ = ("index", "builds")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    BUILDS_FIELD_NUMBER: _ClassVar[int]
    index: IndexDefinition
    builds: _containers.RepeatedCompositeFieldContainer[IndexBuild]
    def __init__(self, index: _Optional[_Union[IndexDefinition, _Mapping]] = ..., builds: _Optional[_Iterable[_Union[IndexBuild, _Mapping]]] = ...) -> None: ...

class IndexBuild(_message.Message):
    __slots__ = ("node", "partitions_built", "partitions", "problem")
    NODE_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_BUILT_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    node: str
    partitions_built: int
    partitions: int
    problem: str
    def __init__(self, node: _Optional[str] = ..., partitions_built: _Optional[int] = ..., partitions: _Optional[int] = ..., problem: _Optional[str] = ...) -> None: ...

class DropIndexRequest(_message.Message):
    __slots__ = ("keyspace", "name")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    name: str
    def __init__(self, keyspace: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class DropIndexResponse(_message.Message):
    __slots__ = ("map_version",)
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    map_version: int
    def __init__(self, map_version: _Optional[int] = ...) -> None: ...
