from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class IdentifyRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class IdentifyResponse(_message.Message):
    __slots__ = ("cluster_id", "founding_id")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    FOUNDING_ID_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    founding_id: str
    def __init__(self, cluster_id: _Optional[str] = ..., founding_id: _Optional[str] = ...) -> None: ...

class ChangeNodesRequest(_message.Message):
    __slots__ = ("if_version", "leave", "remove", "replace", "weight", "zone", "replicas", "commit", "clear", "abort", "request_leave", "hold_ms")
    IF_VERSION_FIELD_NUMBER: _ClassVar[int]
    LEAVE_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    CLEAR_FIELD_NUMBER: _ClassVar[int]
    ABORT_FIELD_NUMBER: _ClassVar[int]
    REQUEST_LEAVE_FIELD_NUMBER: _ClassVar[int]
    HOLD_MS_FIELD_NUMBER: _ClassVar[int]
    if_version: int
    leave: str
    remove: str
    replace: ReplaceNode
    weight: NodeWeight
    zone: NodeZone
    replicas: KeyspaceReplicas
    commit: int
    clear: Clear
    abort: Abort
    request_leave: str
    hold_ms: int
    def __init__(self, if_version: _Optional[int] = ..., leave: _Optional[str] = ..., remove: _Optional[str] = ..., replace: _Optional[_Union[ReplaceNode, _Mapping]] = ..., weight: _Optional[_Union[NodeWeight, _Mapping]] = ..., zone: _Optional[_Union[NodeZone, _Mapping]] = ..., replicas: _Optional[_Union[KeyspaceReplicas, _Mapping]] = ..., commit: _Optional[int] = ..., clear: _Optional[_Union[Clear, _Mapping]] = ..., abort: _Optional[_Union[Abort, _Mapping]] = ..., request_leave: _Optional[str] = ..., hold_ms: _Optional[int] = ...) -> None: ...

class ReplaceNode(_message.Message):
    __slots__ = ("old", "new")
    OLD_FIELD_NUMBER: _ClassVar[int]
    NEW_FIELD_NUMBER: _ClassVar[int]
    old: str
    new: str
    def __init__(self, old: _Optional[str] = ..., new: _Optional[str] = ...) -> None: ...

class NodeWeight(_message.Message):
    __slots__ = ("node", "weight")
    NODE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    node: str
    weight: int
    def __init__(self, node: _Optional[str] = ..., weight: _Optional[int] = ...) -> None: ...

class NodeZone(_message.Message):
    __slots__ = ("node", "zone")
    NODE_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    node: str
    zone: str
    def __init__(self, node: _Optional[str] = ..., zone: _Optional[str] = ...) -> None: ...

class KeyspaceReplicas(_message.Message):
    __slots__ = ("keyspace", "n", "r", "w")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    N_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    n: int
    r: int
    w: int
    def __init__(self, keyspace: _Optional[str] = ..., n: _Optional[int] = ..., r: _Optional[int] = ..., w: _Optional[int] = ...) -> None: ...

class Clear(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Abort(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PlanRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StagedChange(_message.Message):
    __slots__ = ("node_id", "name", "change", "detail")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    change: str
    detail: str
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., change: _Optional[str] = ..., detail: _Optional[str] = ...) -> None: ...

class NodeMoves(_message.Message):
    __slots__ = ("node_id", "name", "gets", "gives", "disk_bytes", "disk_bytes_after")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    GETS_FIELD_NUMBER: _ClassVar[int]
    GIVES_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_AFTER_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    gets: int
    gives: int
    disk_bytes: int
    disk_bytes_after: int
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., gets: _Optional[int] = ..., gives: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., disk_bytes_after: _Optional[int] = ...) -> None: ...

class Obstacle(_message.Message):
    __slots__ = ("node_id", "name", "to_own", "to_give", "disk_percent", "refilled", "keyspaces")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TO_OWN_FIELD_NUMBER: _ClassVar[int]
    TO_GIVE_FIELD_NUMBER: _ClassVar[int]
    DISK_PERCENT_FIELD_NUMBER: _ClassVar[int]
    REFILLED_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    to_own: int
    to_give: int
    disk_percent: int
    refilled: bool
    keyspaces: _containers.RepeatedCompositeFieldContainer[KeyspaceInfo]
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., to_own: _Optional[int] = ..., to_give: _Optional[int] = ..., disk_percent: _Optional[int] = ..., refilled: bool = ..., keyspaces: _Optional[_Iterable[_Union[KeyspaceInfo, _Mapping]]] = ...) -> None: ...

class NodesChange(_message.Message):
    __slots__ = ("partitions", "moves", "aborted", "moved", "waits_for", "can_abort", "problem")
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    ABORTED_FIELD_NUMBER: _ClassVar[int]
    MOVED_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    CAN_ABORT_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    partitions: int
    moves: _containers.RepeatedCompositeFieldContainer[NodeMoves]
    aborted: bool
    moved: int
    waits_for: _containers.RepeatedCompositeFieldContainer[Obstacle]
    can_abort: bool
    problem: str
    def __init__(self, partitions: _Optional[int] = ..., moves: _Optional[_Iterable[_Union[NodeMoves, _Mapping]]] = ..., aborted: bool = ..., moved: _Optional[int] = ..., waits_for: _Optional[_Iterable[_Union[Obstacle, _Mapping]]] = ..., can_abort: bool = ..., problem: _Optional[str] = ...) -> None: ...

class Estimate(_message.Message):
    __slots__ = ("seconds", "bytes", "bytes_per_second")
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    seconds: int
    bytes: int
    bytes_per_second: int
    def __init__(self, seconds: _Optional[int] = ..., bytes: _Optional[int] = ..., bytes_per_second: _Optional[int] = ...) -> None: ...

class PlanResponse(_message.Message):
    __slots__ = ("map_version", "staged", "moves", "problem", "change", "waits_for", "warnings", "estimate", "may_lose_writes", "automatic")
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    STAGED_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    ESTIMATE_FIELD_NUMBER: _ClassVar[int]
    MAY_LOSE_WRITES_FIELD_NUMBER: _ClassVar[int]
    AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    map_version: int
    staged: _containers.RepeatedCompositeFieldContainer[StagedChange]
    moves: _containers.RepeatedCompositeFieldContainer[NodeMoves]
    problem: str
    change: NodesChange
    waits_for: _containers.RepeatedCompositeFieldContainer[Obstacle]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    estimate: Estimate
    may_lose_writes: _containers.RepeatedScalarFieldContainer[str]
    automatic: str
    def __init__(self, map_version: _Optional[int] = ..., staged: _Optional[_Iterable[_Union[StagedChange, _Mapping]]] = ..., moves: _Optional[_Iterable[_Union[NodeMoves, _Mapping]]] = ..., problem: _Optional[str] = ..., change: _Optional[_Union[NodesChange, _Mapping]] = ..., waits_for: _Optional[_Iterable[_Union[Obstacle, _Mapping]]] = ..., warnings: _Optional[_Iterable[str]] = ..., estimate: _Optional[_Union[Estimate, _Mapping]] = ..., may_lose_writes: _Optional[_Iterable[str]] = ..., automatic: _Optional[str] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Refill(_message.Message):
    __slots__ = ("trees", "done", "records", "waits_for")
    TREES_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    trees: int
    done: int
    records: int
    waits_for: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, trees: _Optional[int] = ..., done: _Optional[int] = ..., records: _Optional[int] = ..., waits_for: _Optional[_Iterable[str]] = ...) -> None: ...

class Damage(_message.Message):
    __slots__ = ("waiting", "quarantined", "unreadable", "files", "lost_ranges", "ranges_without_copy", "set_aside")
    WAITING_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    UNREADABLE_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    LOST_RANGES_FIELD_NUMBER: _ClassVar[int]
    RANGES_WITHOUT_COPY_FIELD_NUMBER: _ClassVar[int]
    SET_ASIDE_FIELD_NUMBER: _ClassVar[int]
    waiting: int
    quarantined: int
    unreadable: bool
    files: int
    lost_ranges: int
    ranges_without_copy: int
    set_aside: bool
    def __init__(self, waiting: _Optional[int] = ..., quarantined: _Optional[int] = ..., unreadable: bool = ..., files: _Optional[int] = ..., lost_ranges: _Optional[int] = ..., ranges_without_copy: _Optional[int] = ..., set_aside: bool = ...) -> None: ...

class DueTombstones(_message.Message):
    __slots__ = ("waiting", "waits_for")
    WAITING_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    waiting: int
    waits_for: _containers.RepeatedCompositeFieldContainer[TombstonesFor]
    def __init__(self, waiting: _Optional[int] = ..., waits_for: _Optional[_Iterable[_Union[TombstonesFor, _Mapping]]] = ...) -> None: ...

class TombstonesFor(_message.Message):
    __slots__ = ("node_id", "tombstones")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    tombstones: int
    def __init__(self, node_id: _Optional[str] = ..., tombstones: _Optional[int] = ...) -> None: ...

class FinishedRequests(_message.Message):
    __slots__ = ("writes", "reads", "failed")
    WRITES_FIELD_NUMBER: _ClassVar[int]
    READS_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    writes: _containers.RepeatedScalarFieldContainer[int]
    reads: _containers.RepeatedScalarFieldContainer[int]
    failed: int
    def __init__(self, writes: _Optional[_Iterable[int]] = ..., reads: _Optional[_Iterable[int]] = ..., failed: _Optional[int] = ...) -> None: ...

class RecentFailures(_message.Message):
    __slots__ = ("count", "first_ago_ms", "last_ago_ms", "keyspace", "problem")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    FIRST_AGO_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_AGO_MS_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    count: int
    first_ago_ms: int
    last_ago_ms: int
    keyspace: str
    problem: str
    def __init__(self, count: _Optional[int] = ..., first_ago_ms: _Optional[int] = ..., last_ago_ms: _Optional[int] = ..., keyspace: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class NodeStatus(_message.Message):
    __slots__ = ("node_id", "name", "address", "client_address", "zone", "state", "ownership", "hints", "disk_bytes", "durability", "map_version", "hints_delivered", "hints_per_second", "hints_refused", "hints_refusal", "proved_ms", "refill", "damage", "tombstones", "problem", "disk_full", "release", "release_level", "state_for_ms", "finished", "incomplete_partitions", "security", "failed_reads", "failed_writes", "trends", "only_copies", "engine", "hints_refused_repaired", "build")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    OWNERSHIP_FIELD_NUMBER: _ClassVar[int]
    HINTS_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    DURABILITY_FIELD_NUMBER: _ClassVar[int]
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    HINTS_DELIVERED_FIELD_NUMBER: _ClassVar[int]
    HINTS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    HINTS_REFUSED_FIELD_NUMBER: _ClassVar[int]
    HINTS_REFUSAL_FIELD_NUMBER: _ClassVar[int]
    PROVED_MS_FIELD_NUMBER: _ClassVar[int]
    REFILL_FIELD_NUMBER: _ClassVar[int]
    DAMAGE_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    DISK_FULL_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    RELEASE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    STATE_FOR_MS_FIELD_NUMBER: _ClassVar[int]
    FINISHED_FIELD_NUMBER: _ClassVar[int]
    INCOMPLETE_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    SECURITY_FIELD_NUMBER: _ClassVar[int]
    FAILED_READS_FIELD_NUMBER: _ClassVar[int]
    FAILED_WRITES_FIELD_NUMBER: _ClassVar[int]
    TRENDS_FIELD_NUMBER: _ClassVar[int]
    ONLY_COPIES_FIELD_NUMBER: _ClassVar[int]
    ENGINE_FIELD_NUMBER: _ClassVar[int]
    HINTS_REFUSED_REPAIRED_FIELD_NUMBER: _ClassVar[int]
    BUILD_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    address: str
    client_address: str
    zone: str
    state: str
    ownership: float
    hints: int
    disk_bytes: int
    durability: str
    map_version: int
    hints_delivered: int
    hints_per_second: int
    hints_refused: int
    hints_refusal: str
    proved_ms: int
    refill: Refill
    damage: Damage
    tombstones: DueTombstones
    problem: str
    disk_full: bool
    release: str
    release_level: int
    state_for_ms: int
    finished: FinishedRequests
    incomplete_partitions: int
    security: NodeSecurity
    failed_reads: RecentFailures
    failed_writes: RecentFailures
    trends: Trends
    only_copies: int
    engine: str
    hints_refused_repaired: bool
    build: str
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., address: _Optional[str] = ..., client_address: _Optional[str] = ..., zone: _Optional[str] = ..., state: _Optional[str] = ..., ownership: _Optional[float] = ..., hints: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., durability: _Optional[str] = ..., map_version: _Optional[int] = ..., hints_delivered: _Optional[int] = ..., hints_per_second: _Optional[int] = ..., hints_refused: _Optional[int] = ..., hints_refusal: _Optional[str] = ..., proved_ms: _Optional[int] = ..., refill: _Optional[_Union[Refill, _Mapping]] = ..., damage: _Optional[_Union[Damage, _Mapping]] = ..., tombstones: _Optional[_Union[DueTombstones, _Mapping]] = ..., problem: _Optional[str] = ..., disk_full: bool = ..., release: _Optional[str] = ..., release_level: _Optional[int] = ..., state_for_ms: _Optional[int] = ..., finished: _Optional[_Union[FinishedRequests, _Mapping]] = ..., incomplete_partitions: _Optional[int] = ..., security: _Optional[_Union[NodeSecurity, _Mapping]] = ..., failed_reads: _Optional[_Union[RecentFailures, _Mapping]] = ..., failed_writes: _Optional[_Union[RecentFailures, _Mapping]] = ..., trends: _Optional[_Union[Trends, _Mapping]] = ..., only_copies: _Optional[int] = ..., engine: _Optional[str] = ..., hints_refused_repaired: bool = ..., build: _Optional[str] = ...) -> None: ...

class Trends(_message.Message):
    __slots__ = ("backlogs", "write_pause", "disk_forecast")
    BACKLOGS_FIELD_NUMBER: _ClassVar[int]
    WRITE_PAUSE_FIELD_NUMBER: _ClassVar[int]
    DISK_FORECAST_FIELD_NUMBER: _ClassVar[int]
    backlogs: _containers.RepeatedCompositeFieldContainer[JobBacklog]
    write_pause: WritePause
    disk_forecast: DiskForecast
    def __init__(self, backlogs: _Optional[_Iterable[_Union[JobBacklog, _Mapping]]] = ..., write_pause: _Optional[_Union[WritePause, _Mapping]] = ..., disk_forecast: _Optional[_Union[DiskForecast, _Mapping]] = ...) -> None: ...

class JobBacklog(_message.Message):
    __slots__ = ("work", "oldest_ms", "workable_ms")
    WORK_FIELD_NUMBER: _ClassVar[int]
    OLDEST_MS_FIELD_NUMBER: _ClassVar[int]
    WORKABLE_MS_FIELD_NUMBER: _ClassVar[int]
    work: str
    oldest_ms: int
    workable_ms: int
    def __init__(self, work: _Optional[str] = ..., oldest_ms: _Optional[int] = ..., workable_ms: _Optional[int] = ...) -> None: ...

class WritePause(_message.Message):
    __slots__ = ("percent", "work")
    PERCENT_FIELD_NUMBER: _ClassVar[int]
    WORK_FIELD_NUMBER: _ClassVar[int]
    percent: int
    work: str
    def __init__(self, percent: _Optional[int] = ..., work: _Optional[str] = ...) -> None: ...

class DiskForecast(_message.Message):
    __slots__ = ("bytes_per_day", "full_in_ms")
    BYTES_PER_DAY_FIELD_NUMBER: _ClassVar[int]
    FULL_IN_MS_FIELD_NUMBER: _ClassVar[int]
    bytes_per_day: int
    full_in_ms: int
    def __init__(self, bytes_per_day: _Optional[int] = ..., full_in_ms: _Optional[int] = ...) -> None: ...

class KeyspaceSize(_message.Message):
    __slots__ = ("live_rows", "dead_rows", "live_bytes", "dead_bytes")
    LIVE_ROWS_FIELD_NUMBER: _ClassVar[int]
    DEAD_ROWS_FIELD_NUMBER: _ClassVar[int]
    LIVE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DEAD_BYTES_FIELD_NUMBER: _ClassVar[int]
    live_rows: int
    dead_rows: int
    live_bytes: int
    dead_bytes: int
    def __init__(self, live_rows: _Optional[int] = ..., dead_rows: _Optional[int] = ..., live_bytes: _Optional[int] = ..., dead_bytes: _Optional[int] = ...) -> None: ...

class NodeSecurity(_message.Message):
    __slots__ = ("mode", "keys", "old_key_connections", "certificate_expires_ms", "beyond_loopback", "problem", "uses_new_key", "certificate_lifetime_ms", "certificate_problem")
    MODE_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    OLD_KEY_CONNECTIONS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    BEYOND_LOOPBACK_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    USES_NEW_KEY_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_LIFETIME_MS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_PROBLEM_FIELD_NUMBER: _ClassVar[int]
    mode: str
    keys: _containers.RepeatedScalarFieldContainer[str]
    old_key_connections: int
    certificate_expires_ms: int
    beyond_loopback: bool
    problem: str
    uses_new_key: bool
    certificate_lifetime_ms: int
    certificate_problem: str
    def __init__(self, mode: _Optional[str] = ..., keys: _Optional[_Iterable[str]] = ..., old_key_connections: _Optional[int] = ..., certificate_expires_ms: _Optional[int] = ..., beyond_loopback: bool = ..., problem: _Optional[str] = ..., uses_new_key: bool = ..., certificate_lifetime_ms: _Optional[int] = ..., certificate_problem: _Optional[str] = ...) -> None: ...

class KeyspaceService(_message.Message):
    __slots__ = ("keyspace", "unreadable", "unwritable", "damaged", "size")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    UNREADABLE_FIELD_NUMBER: _ClassVar[int]
    UNWRITABLE_FIELD_NUMBER: _ClassVar[int]
    DAMAGED_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    unreadable: int
    unwritable: int
    damaged: int
    size: KeyspaceSize
    def __init__(self, keyspace: _Optional[str] = ..., unreadable: _Optional[int] = ..., unwritable: _Optional[int] = ..., damaged: _Optional[int] = ..., size: _Optional[_Union[KeyspaceSize, _Mapping]] = ...) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("cluster_id", "layout_version", "map_version", "partitions", "nodes", "answered_by", "proved_ms", "now_ms", "release_level", "upgrade", "keyspaces", "change", "staged", "map_problem", "security_notes", "routing_only", "backups", "restoring", "unbuilt_indexes", "sites", "histories", "shape_notes", "automatic", "fatal_loss", "survived_loss", "stop_obstacle", "stop_warning", "quota_notes", "full_quotas")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_VERSION_FIELD_NUMBER: _ClassVar[int]
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_BY_FIELD_NUMBER: _ClassVar[int]
    PROVED_MS_FIELD_NUMBER: _ClassVar[int]
    NOW_MS_FIELD_NUMBER: _ClassVar[int]
    RELEASE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    UPGRADE_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    STAGED_FIELD_NUMBER: _ClassVar[int]
    MAP_PROBLEM_FIELD_NUMBER: _ClassVar[int]
    SECURITY_NOTES_FIELD_NUMBER: _ClassVar[int]
    ROUTING_ONLY_FIELD_NUMBER: _ClassVar[int]
    BACKUPS_FIELD_NUMBER: _ClassVar[int]
    RESTORING_FIELD_NUMBER: _ClassVar[int]
    UNBUILT_INDEXES_FIELD_NUMBER: _ClassVar[int]
    SITES_FIELD_NUMBER: _ClassVar[int]
    HISTORIES_FIELD_NUMBER: _ClassVar[int]
    SHAPE_NOTES_FIELD_NUMBER: _ClassVar[int]
    AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    FATAL_LOSS_FIELD_NUMBER: _ClassVar[int]
    SURVIVED_LOSS_FIELD_NUMBER: _ClassVar[int]
    STOP_OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    STOP_WARNING_FIELD_NUMBER: _ClassVar[int]
    QUOTA_NOTES_FIELD_NUMBER: _ClassVar[int]
    FULL_QUOTAS_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    layout_version: int
    map_version: int
    partitions: int
    nodes: _containers.RepeatedCompositeFieldContainer[NodeStatus]
    answered_by: str
    proved_ms: _containers.RepeatedScalarFieldContainer[int]
    now_ms: int
    release_level: int
    upgrade: str
    keyspaces: _containers.RepeatedCompositeFieldContainer[KeyspaceService]
    change: NodesChange
    staged: int
    map_problem: str
    security_notes: _containers.RepeatedScalarFieldContainer[str]
    routing_only: bool
    backups: _containers.RepeatedCompositeFieldContainer[LastBackup]
    restoring: _containers.RepeatedScalarFieldContainer[str]
    unbuilt_indexes: _containers.RepeatedCompositeFieldContainer[UnbuiltIndex]
    sites: _containers.RepeatedCompositeFieldContainer[SiteStatus]
    histories: HistoriesStatus
    shape_notes: _containers.RepeatedScalarFieldContainer[str]
    automatic: str
    fatal_loss: str
    survived_loss: str
    stop_obstacle: str
    stop_warning: str
    quota_notes: _containers.RepeatedScalarFieldContainer[str]
    full_quotas: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, cluster_id: _Optional[str] = ..., layout_version: _Optional[int] = ..., map_version: _Optional[int] = ..., partitions: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[NodeStatus, _Mapping]]] = ..., answered_by: _Optional[str] = ..., proved_ms: _Optional[_Iterable[int]] = ..., now_ms: _Optional[int] = ..., release_level: _Optional[int] = ..., upgrade: _Optional[str] = ..., keyspaces: _Optional[_Iterable[_Union[KeyspaceService, _Mapping]]] = ..., change: _Optional[_Union[NodesChange, _Mapping]] = ..., staged: _Optional[int] = ..., map_problem: _Optional[str] = ..., security_notes: _Optional[_Iterable[str]] = ..., routing_only: bool = ..., backups: _Optional[_Iterable[_Union[LastBackup, _Mapping]]] = ..., restoring: _Optional[_Iterable[str]] = ..., unbuilt_indexes: _Optional[_Iterable[_Union[UnbuiltIndex, _Mapping]]] = ..., sites: _Optional[_Iterable[_Union[SiteStatus, _Mapping]]] = ..., histories: _Optional[_Union[HistoriesStatus, _Mapping]] = ..., shape_notes: _Optional[_Iterable[str]] = ..., automatic: _Optional[str] = ..., fatal_loss: _Optional[str] = ..., survived_loss: _Optional[str] = ..., stop_obstacle: _Optional[str] = ..., stop_warning: _Optional[str] = ..., quota_notes: _Optional[_Iterable[str]] = ..., full_quotas: _Optional[_Iterable[str]] = ...) -> None: ...

class HistoriesStatus(_message.Message):
    __slots__ = ("window_ms", "bytes", "histories", "restoring", "failed_restores")
    WINDOW_MS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    HISTORIES_FIELD_NUMBER: _ClassVar[int]
    RESTORING_FIELD_NUMBER: _ClassVar[int]
    FAILED_RESTORES_FIELD_NUMBER: _ClassVar[int]
    window_ms: int
    bytes: int
    histories: _containers.RepeatedCompositeFieldContainer[HistoryInfo]
    restoring: _containers.RepeatedScalarFieldContainer[str]
    failed_restores: _containers.RepeatedCompositeFieldContainer[FailedRestore]
    def __init__(self, window_ms: _Optional[int] = ..., bytes: _Optional[int] = ..., histories: _Optional[_Iterable[_Union[HistoryInfo, _Mapping]]] = ..., restoring: _Optional[_Iterable[str]] = ..., failed_restores: _Optional[_Iterable[_Union[FailedRestore, _Mapping]]] = ...) -> None: ...

class FailedRestore(_message.Message):
    __slots__ = ("keyspace", "problem")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    problem: str
    def __init__(self, keyspace: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class HistoryInfo(_message.Message):
    __slots__ = ("log", "keyspace", "keyspace_id", "shards", "state", "uses", "created_ms", "earliest_stamp", "earliest_ms", "lag_ms", "waits_for", "dropped_ms", "discard")
    LOG_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_ID_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    USES_FIELD_NUMBER: _ClassVar[int]
    CREATED_MS_FIELD_NUMBER: _ClassVar[int]
    EARLIEST_STAMP_FIELD_NUMBER: _ClassVar[int]
    EARLIEST_MS_FIELD_NUMBER: _ClassVar[int]
    LAG_MS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    DROPPED_MS_FIELD_NUMBER: _ClassVar[int]
    DISCARD_FIELD_NUMBER: _ClassVar[int]
    log: int
    keyspace: str
    keyspace_id: int
    shards: int
    state: str
    uses: _containers.RepeatedScalarFieldContainer[str]
    created_ms: int
    earliest_stamp: int
    earliest_ms: int
    lag_ms: int
    waits_for: _containers.RepeatedScalarFieldContainer[str]
    dropped_ms: int
    discard: str
    def __init__(self, log: _Optional[int] = ..., keyspace: _Optional[str] = ..., keyspace_id: _Optional[int] = ..., shards: _Optional[int] = ..., state: _Optional[str] = ..., uses: _Optional[_Iterable[str]] = ..., created_ms: _Optional[int] = ..., earliest_stamp: _Optional[int] = ..., earliest_ms: _Optional[int] = ..., lag_ms: _Optional[int] = ..., waits_for: _Optional[_Iterable[str]] = ..., dropped_ms: _Optional[int] = ..., discard: _Optional[str] = ...) -> None: ...

class SiteStatus(_message.Message):
    __slots__ = ("keyspace", "name", "own_name", "link", "endpoints", "added_ms", "sent_ms", "received_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    OWN_NAME_FIELD_NUMBER: _ClassVar[int]
    LINK_FIELD_NUMBER: _ClassVar[int]
    ENDPOINTS_FIELD_NUMBER: _ClassVar[int]
    ADDED_MS_FIELD_NUMBER: _ClassVar[int]
    SENT_MS_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    name: str
    own_name: str
    link: int
    endpoints: _containers.RepeatedScalarFieldContainer[str]
    added_ms: int
    sent_ms: int
    received_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., name: _Optional[str] = ..., own_name: _Optional[str] = ..., link: _Optional[int] = ..., endpoints: _Optional[_Iterable[str]] = ..., added_ms: _Optional[int] = ..., sent_ms: _Optional[int] = ..., received_ms: _Optional[int] = ...) -> None: ...

class UnbuiltIndex(_message.Message):
    __slots__ = ("keyspace", "name", "node", "partitions_built", "problem")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_BUILT_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    name: str
    node: str
    partitions_built: int
    problem: str
    def __init__(self, keyspace: _Optional[str] = ..., name: _Optional[str] = ..., node: _Optional[str] = ..., partitions_built: _Optional[int] = ..., problem: _Optional[str] = ...) -> None: ...

class LastBackup(_message.Message):
    __slots__ = ("keyspace", "mark_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    MARK_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    mark_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., mark_ms: _Optional[int] = ...) -> None: ...

class LayoutRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LayoutMember(_message.Message):
    __slots__ = ("node_id", "name", "address", "zone", "weight")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    address: str
    zone: str
    weight: int
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., address: _Optional[str] = ..., zone: _Optional[str] = ..., weight: _Optional[int] = ...) -> None: ...

class PartitionOwners(_message.Message):
    __slots__ = ("owners",)
    OWNERS_FIELD_NUMBER: _ClassVar[int]
    owners: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, owners: _Optional[_Iterable[str]] = ...) -> None: ...

class LayoutResponse(_message.Message):
    __slots__ = ("cluster_id", "map_version", "layout_version", "members", "partitions")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_VERSION_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    map_version: int
    layout_version: int
    members: _containers.RepeatedCompositeFieldContainer[LayoutMember]
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionOwners]
    def __init__(self, cluster_id: _Optional[str] = ..., map_version: _Optional[int] = ..., layout_version: _Optional[int] = ..., members: _Optional[_Iterable[_Union[LayoutMember, _Mapping]]] = ..., partitions: _Optional[_Iterable[_Union[PartitionOwners, _Mapping]]] = ...) -> None: ...

class KeyspaceInfo(_message.Message):
    __slots__ = ("id", "name", "conflicts", "n", "r", "w", "sloppy", "ttl_ms", "audit", "feed", "restoring", "table", "history", "quota_bytes", "quota_used_bytes", "quota_counting", "n_grows")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONFLICTS_FIELD_NUMBER: _ClassVar[int]
    N_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    AUDIT_FIELD_NUMBER: _ClassVar[int]
    FEED_FIELD_NUMBER: _ClassVar[int]
    RESTORING_FIELD_NUMBER: _ClassVar[int]
    TABLE_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    QUOTA_BYTES_FIELD_NUMBER: _ClassVar[int]
    QUOTA_USED_BYTES_FIELD_NUMBER: _ClassVar[int]
    QUOTA_COUNTING_FIELD_NUMBER: _ClassVar[int]
    N_GROWS_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    conflicts: str
    n: int
    r: int
    w: int
    sloppy: bool
    ttl_ms: int
    audit: str
    feed: bool
    restoring: str
    table: str
    history: HistoryInfo
    quota_bytes: int
    quota_used_bytes: int
    quota_counting: bool
    n_grows: bool
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., conflicts: _Optional[str] = ..., n: _Optional[int] = ..., r: _Optional[int] = ..., w: _Optional[int] = ..., sloppy: bool = ..., ttl_ms: _Optional[int] = ..., audit: _Optional[str] = ..., feed: bool = ..., restoring: _Optional[str] = ..., table: _Optional[str] = ..., history: _Optional[_Union[HistoryInfo, _Mapping]] = ..., quota_bytes: _Optional[int] = ..., quota_used_bytes: _Optional[int] = ..., quota_counting: bool = ..., n_grows: bool = ...) -> None: ...

class CreateKeyspaceRequest(_message.Message):
    __slots__ = ("name", "conflicts", "n", "r", "w", "sloppy", "ttl_ms", "feed", "restoring", "table", "history", "history_shards", "quota_bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONFLICTS_FIELD_NUMBER: _ClassVar[int]
    N_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    FEED_FIELD_NUMBER: _ClassVar[int]
    RESTORING_FIELD_NUMBER: _ClassVar[int]
    TABLE_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    HISTORY_SHARDS_FIELD_NUMBER: _ClassVar[int]
    QUOTA_BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    conflicts: str
    n: int
    r: int
    w: int
    sloppy: bool
    ttl_ms: int
    feed: bool
    restoring: str
    table: str
    history: bool
    history_shards: int
    quota_bytes: int
    def __init__(self, name: _Optional[str] = ..., conflicts: _Optional[str] = ..., n: _Optional[int] = ..., r: _Optional[int] = ..., w: _Optional[int] = ..., sloppy: bool = ..., ttl_ms: _Optional[int] = ..., feed: bool = ..., restoring: _Optional[str] = ..., table: _Optional[str] = ..., history: bool = ..., history_shards: _Optional[int] = ..., quota_bytes: _Optional[int] = ...) -> None: ...

class CreateKeyspaceResponse(_message.Message):
    __slots__ = ("keyspace", "map_version")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    keyspace: KeyspaceInfo
    map_version: int
    def __init__(self, keyspace: _Optional[_Union[KeyspaceInfo, _Mapping]] = ..., map_version: _Optional[int] = ...) -> None: ...

class UpdateKeyspaceRequest(_message.Message):
    __slots__ = ("name", "r", "w", "sloppy", "ttl_ms", "if_version", "audit", "feed", "restoring", "history", "history_shards", "quota_bytes", "completed_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    R_FIELD_NUMBER: _ClassVar[int]
    W_FIELD_NUMBER: _ClassVar[int]
    SLOPPY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    IF_VERSION_FIELD_NUMBER: _ClassVar[int]
    AUDIT_FIELD_NUMBER: _ClassVar[int]
    FEED_FIELD_NUMBER: _ClassVar[int]
    RESTORING_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    HISTORY_SHARDS_FIELD_NUMBER: _ClassVar[int]
    QUOTA_BYTES_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    r: int
    w: int
    sloppy: bool
    ttl_ms: int
    if_version: int
    audit: str
    feed: bool
    restoring: str
    history: bool
    history_shards: int
    quota_bytes: int
    completed_id: int
    def __init__(self, name: _Optional[str] = ..., r: _Optional[int] = ..., w: _Optional[int] = ..., sloppy: bool = ..., ttl_ms: _Optional[int] = ..., if_version: _Optional[int] = ..., audit: _Optional[str] = ..., feed: bool = ..., restoring: _Optional[str] = ..., history: bool = ..., history_shards: _Optional[int] = ..., quota_bytes: _Optional[int] = ..., completed_id: _Optional[int] = ...) -> None: ...

class UpdateKeyspaceResponse(_message.Message):
    __slots__ = ("keyspace", "map_version")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    keyspace: KeyspaceInfo
    map_version: int
    def __init__(self, keyspace: _Optional[_Union[KeyspaceInfo, _Mapping]] = ..., map_version: _Optional[int] = ...) -> None: ...

class DropKeyspaceRequest(_message.Message):
    __slots__ = ("name", "if_version", "if_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IF_VERSION_FIELD_NUMBER: _ClassVar[int]
    IF_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    if_version: int
    if_id: int
    def __init__(self, name: _Optional[str] = ..., if_version: _Optional[int] = ..., if_id: _Optional[int] = ...) -> None: ...

class DropKeyspaceResponse(_message.Message):
    __slots__ = ("keyspace", "map_version")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    keyspace: KeyspaceInfo
    map_version: int
    def __init__(self, keyspace: _Optional[_Union[KeyspaceInfo, _Mapping]] = ..., map_version: _Optional[int] = ...) -> None: ...

class ListKeyspacesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListKeyspacesResponse(_message.Message):
    __slots__ = ("keyspaces", "map_version")
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    MAP_VERSION_FIELD_NUMBER: _ClassVar[int]
    keyspaces: _containers.RepeatedCompositeFieldContainer[KeyspaceInfo]
    map_version: int
    def __init__(self, keyspaces: _Optional[_Iterable[_Union[KeyspaceInfo, _Mapping]]] = ..., map_version: _Optional[int] = ...) -> None: ...

class ExplainRequest(_message.Message):
    __slots__ = ("keyspace", "key", "sort")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ...) -> None: ...

class ReplicaView(_message.Message):
    __slots__ = ("node_id", "name", "zone", "role", "state", "version", "stale")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    zone: str
    role: str
    state: str
    version: str
    stale: bool
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., zone: _Optional[str] = ..., role: _Optional[str] = ..., state: _Optional[str] = ..., version: _Optional[str] = ..., stale: bool = ...) -> None: ...

class ExplainResponse(_message.Message):
    __slots__ = ("keyspace", "partition", "position", "layout_version", "replicas", "purge_due_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_VERSION_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    PURGE_DUE_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    partition: int
    position: str
    layout_version: int
    replicas: _containers.RepeatedCompositeFieldContainer[ReplicaView]
    purge_due_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., partition: _Optional[int] = ..., position: _Optional[str] = ..., layout_version: _Optional[int] = ..., replicas: _Optional[_Iterable[_Union[ReplicaView, _Mapping]]] = ..., purge_due_ms: _Optional[int] = ...) -> None: ...

class HintsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class HintLog(_message.Message):
    __slots__ = ("holder", "holder_name", "target", "target_name", "target_state", "hints", "bytes", "since_ms", "oldest", "last", "delivered", "per_second", "refused", "refusal", "only_copies")
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    HOLDER_NAME_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    TARGET_NAME_FIELD_NUMBER: _ClassVar[int]
    TARGET_STATE_FIELD_NUMBER: _ClassVar[int]
    HINTS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_FIELD_NUMBER: _ClassVar[int]
    PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    ONLY_COPIES_FIELD_NUMBER: _ClassVar[int]
    holder: str
    holder_name: str
    target: str
    target_name: str
    target_state: str
    hints: int
    bytes: int
    since_ms: int
    oldest: int
    last: int
    delivered: int
    per_second: int
    refused: int
    refusal: str
    only_copies: int
    def __init__(self, holder: _Optional[str] = ..., holder_name: _Optional[str] = ..., target: _Optional[str] = ..., target_name: _Optional[str] = ..., target_state: _Optional[str] = ..., hints: _Optional[int] = ..., bytes: _Optional[int] = ..., since_ms: _Optional[int] = ..., oldest: _Optional[int] = ..., last: _Optional[int] = ..., delivered: _Optional[int] = ..., per_second: _Optional[int] = ..., refused: _Optional[int] = ..., refusal: _Optional[str] = ..., only_copies: _Optional[int] = ...) -> None: ...

class HintsResponse(_message.Message):
    __slots__ = ("logs", "silent", "silent_names")
    LOGS_FIELD_NUMBER: _ClassVar[int]
    SILENT_FIELD_NUMBER: _ClassVar[int]
    SILENT_NAMES_FIELD_NUMBER: _ClassVar[int]
    logs: _containers.RepeatedCompositeFieldContainer[HintLog]
    silent: _containers.RepeatedScalarFieldContainer[str]
    silent_names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, logs: _Optional[_Iterable[_Union[HintLog, _Mapping]]] = ..., silent: _Optional[_Iterable[str]] = ..., silent_names: _Optional[_Iterable[str]] = ...) -> None: ...

class WorkersRequest(_message.Message):
    __slots__ = ("node", "begin")
    NODE_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    node: str
    begin: str
    def __init__(self, node: _Optional[str] = ..., begin: _Optional[str] = ...) -> None: ...

class Worker(_message.Message):
    __slots__ = ("work", "state", "done", "left", "unit", "finished_ago_ms", "reason", "waits_for", "backlog_ms", "workable_backlog_ms")
    WORK_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    LEFT_FIELD_NUMBER: _ClassVar[int]
    UNIT_FIELD_NUMBER: _ClassVar[int]
    FINISHED_AGO_MS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_MS_FIELD_NUMBER: _ClassVar[int]
    WORKABLE_BACKLOG_MS_FIELD_NUMBER: _ClassVar[int]
    work: str
    state: str
    done: int
    left: int
    unit: str
    finished_ago_ms: int
    reason: str
    waits_for: _containers.RepeatedScalarFieldContainer[str]
    backlog_ms: int
    workable_backlog_ms: int
    def __init__(self, work: _Optional[str] = ..., state: _Optional[str] = ..., done: _Optional[int] = ..., left: _Optional[int] = ..., unit: _Optional[str] = ..., finished_ago_ms: _Optional[int] = ..., reason: _Optional[str] = ..., waits_for: _Optional[_Iterable[str]] = ..., backlog_ms: _Optional[int] = ..., workable_backlog_ms: _Optional[int] = ...) -> None: ...

class NodeWorkers(_message.Message):
    __slots__ = ("node_id", "name", "workers", "problem")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    workers: _containers.RepeatedCompositeFieldContainer[Worker]
    problem: str
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., workers: _Optional[_Iterable[_Union[Worker, _Mapping]]] = ..., problem: _Optional[str] = ...) -> None: ...

class WorkersResponse(_message.Message):
    __slots__ = ("nodes",)
    NODES_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedCompositeFieldContainer[NodeWorkers]
    def __init__(self, nodes: _Optional[_Iterable[_Union[NodeWorkers, _Mapping]]] = ...) -> None: ...

class RepairRequest(_message.Message):
    __slots__ = ("keyspace", "partition")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    partition: int
    def __init__(self, keyspace: _Optional[str] = ..., partition: _Optional[int] = ...) -> None: ...

class RepairProblem(_message.Message):
    __slots__ = ("peer", "problem")
    PEER_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    peer: str
    problem: str
    def __init__(self, peer: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...

class NodeRepair(_message.Message):
    __slots__ = ("node_id", "name", "trees", "done", "equal", "records", "sent", "healed", "too_new", "bytes", "over", "problems")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TREES_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    EQUAL_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    SENT_FIELD_NUMBER: _ClassVar[int]
    HEALED_FIELD_NUMBER: _ClassVar[int]
    TOO_NEW_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    OVER_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    trees: int
    done: int
    equal: int
    records: int
    sent: int
    healed: int
    too_new: int
    bytes: int
    over: bool
    problems: _containers.RepeatedCompositeFieldContainer[RepairProblem]
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., trees: _Optional[int] = ..., done: _Optional[int] = ..., equal: _Optional[int] = ..., records: _Optional[int] = ..., sent: _Optional[int] = ..., healed: _Optional[int] = ..., too_new: _Optional[int] = ..., bytes: _Optional[int] = ..., over: bool = ..., problems: _Optional[_Iterable[_Union[RepairProblem, _Mapping]]] = ...) -> None: ...

class RepairResponse(_message.Message):
    __slots__ = ("nodes", "over")
    NODES_FIELD_NUMBER: _ClassVar[int]
    OVER_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedCompositeFieldContainer[NodeRepair]
    over: bool
    def __init__(self, nodes: _Optional[_Iterable[_Union[NodeRepair, _Mapping]]] = ..., over: bool = ...) -> None: ...

class TopRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TopResponse(_message.Message):
    __slots__ = ("keyspaces", "keys", "slowest", "missing", "largest_keys", "largest_values")
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    SLOWEST_FIELD_NUMBER: _ClassVar[int]
    MISSING_FIELD_NUMBER: _ClassVar[int]
    LARGEST_KEYS_FIELD_NUMBER: _ClassVar[int]
    LARGEST_VALUES_FIELD_NUMBER: _ClassVar[int]
    keyspaces: _containers.RepeatedCompositeFieldContainer[RequestRate]
    keys: _containers.RepeatedCompositeFieldContainer[RequestRate]
    slowest: _containers.RepeatedCompositeFieldContainer[SlowRequest]
    missing: _containers.RepeatedCompositeFieldContainer[MissingNode]
    largest_keys: _containers.RepeatedCompositeFieldContainer[LargeKey]
    largest_values: _containers.RepeatedCompositeFieldContainer[LargeKey]
    def __init__(self, keyspaces: _Optional[_Iterable[_Union[RequestRate, _Mapping]]] = ..., keys: _Optional[_Iterable[_Union[RequestRate, _Mapping]]] = ..., slowest: _Optional[_Iterable[_Union[SlowRequest, _Mapping]]] = ..., missing: _Optional[_Iterable[_Union[MissingNode, _Mapping]]] = ..., largest_keys: _Optional[_Iterable[_Union[LargeKey, _Mapping]]] = ..., largest_values: _Optional[_Iterable[_Union[LargeKey, _Mapping]]] = ...) -> None: ...

class LargeKey(_message.Message):
    __slots__ = ("keyspace", "key", "sort", "key_hidden", "rows", "bytes")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    KEY_HIDDEN_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    sort: bytes
    key_hidden: bool
    rows: int
    bytes: int
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., key_hidden: bool = ..., rows: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class RequestRate(_message.Message):
    __slots__ = ("keyspace", "key", "key_hidden", "reads_per_second", "writes_per_second")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    KEY_HIDDEN_FIELD_NUMBER: _ClassVar[int]
    READS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    WRITES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    key_hidden: bool
    reads_per_second: float
    writes_per_second: float
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., key_hidden: bool = ..., reads_per_second: _Optional[float] = ..., writes_per_second: _Optional[float] = ...) -> None: ...

class SlowRequest(_message.Message):
    __slots__ = ("verb", "keyspace", "key", "sort", "key_hidden", "node", "forwarded_by", "outcome", "ago_ms", "took_us", "queue_us", "disk_us", "replicas", "forwarded_to", "culprit")
    VERB_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    KEY_HIDDEN_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    FORWARDED_BY_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    AGO_MS_FIELD_NUMBER: _ClassVar[int]
    TOOK_US_FIELD_NUMBER: _ClassVar[int]
    QUEUE_US_FIELD_NUMBER: _ClassVar[int]
    DISK_US_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    FORWARDED_TO_FIELD_NUMBER: _ClassVar[int]
    CULPRIT_FIELD_NUMBER: _ClassVar[int]
    verb: str
    keyspace: str
    key: bytes
    sort: bytes
    key_hidden: bool
    node: str
    forwarded_by: str
    outcome: str
    ago_ms: int
    took_us: int
    queue_us: int
    disk_us: int
    replicas: _containers.RepeatedCompositeFieldContainer[NodeWait]
    forwarded_to: _containers.RepeatedCompositeFieldContainer[NodeWait]
    culprit: str
    def __init__(self, verb: _Optional[str] = ..., keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., sort: _Optional[bytes] = ..., key_hidden: bool = ..., node: _Optional[str] = ..., forwarded_by: _Optional[str] = ..., outcome: _Optional[str] = ..., ago_ms: _Optional[int] = ..., took_us: _Optional[int] = ..., queue_us: _Optional[int] = ..., disk_us: _Optional[int] = ..., replicas: _Optional[_Iterable[_Union[NodeWait, _Mapping]]] = ..., forwarded_to: _Optional[_Iterable[_Union[NodeWait, _Mapping]]] = ..., culprit: _Optional[str] = ...) -> None: ...

class NodeWait(_message.Message):
    __slots__ = ("node", "took_us", "answered")
    NODE_FIELD_NUMBER: _ClassVar[int]
    TOOK_US_FIELD_NUMBER: _ClassVar[int]
    ANSWERED_FIELD_NUMBER: _ClassVar[int]
    node: str
    took_us: int
    answered: bool
    def __init__(self, node: _Optional[str] = ..., took_us: _Optional[int] = ..., answered: bool = ...) -> None: ...

class MissingNode(_message.Message):
    __slots__ = ("node", "problem")
    NODE_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    node: str
    problem: str
    def __init__(self, node: _Optional[str] = ..., problem: _Optional[str] = ...) -> None: ...
