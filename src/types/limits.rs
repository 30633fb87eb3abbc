//! Every limit of the product, in one place. The comment above each one gives its unit and the reason for its
//! value.
//!
//! The assertions in `limits/relations.rs` check, when the program is compiled, that the limits fit together.

mod cas;
mod dead_rows;
mod filing;
mod purge;
mod quotas;
mod relations;
mod restore;
mod rests;
mod transfers;
mod trends;

use std::time::Duration;

pub use self::cas::*;
pub use self::dead_rows::*;
pub use self::filing::*;
pub use self::purge::*;
pub use self::quotas::*;
pub use self::restore::*;
pub use self::rests::*;
pub use self::transfers::*;
pub use self::trends::*;

/// Longest partition key, in bytes. A storage key is escaped and therefore up to twice as long; this limit
/// keeps the storage key under 4 KiB.
pub const PARTITION_KEY_BYTES: usize = 1_024;
/// Longest sort key, in bytes.
pub const SORT_KEY_BYTES: usize = 1_024;
/// Largest value, in bytes, unless the node's configuration sets another limit.
pub const VALUE_BYTES_DEFAULT: usize = 1 << 20;
/// The greatest value limit that can be configured, in bytes.
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// The most members that a negative count of `SRANDMEMBER`, `HRANDFIELD` or `ZRANDMEMBER` may ask for. They repeat, so the size of
/// the value does not bound the reply.
pub const RANDOM_MEMBERS_MAX: usize = 100_000;
/// The most steps that matching a Redis pattern may take. A pattern of 2 KiB needs fewer against any key.
pub const GLOB_STEPS_MAX: usize = 4 << 20;
/// The further steps that `HSCAN`, `SSCAN` and `ZSCAN` may take for each byte of the value. `*word*` needs one or two.
pub const GLOB_STEPS_PER_BYTE: usize = 16;
/// Longest context that a client may send, in bytes. Even the context of a record with 100 siblings, each
/// written by another node, is under 4 KiB, and its request ids add 1 KiB.
pub const CONTEXT_BYTES: usize = 64 << 10;
/// Largest session token, in bytes.
pub const SESSION_BYTES: usize = 4 << 10;
/// The most keys that a session token remembers.
pub const SESSION_KEYS: usize = 64;
/// How long a session token remembers a key. After that time, a replica that missed the write has usually
/// been repaired, unless the replica is still unreachable.
pub const SESSION_KEEPS: Duration = Duration::from_secs(3_600);
/// When a key has more siblings than this, a warning is counted.
pub const SIBLINGS_WARN: usize = 25;
/// The most live siblings that a key may have. A client's write that would add one more is refused. Replication
/// and repair ignore this limit, because replicas would otherwise never become equal (riak_kv#1156).
pub const SIBLINGS_MAX: usize = 100;
/// When this many dots were replaced behind a live sibling, new dots go into another lane. Each takes about 25 bytes in its record.
pub const LANE_SINGLE_DOTS: usize = 32;
/// Largest encoded record that a client's write may produce, in bytes. It has room for a few siblings of the
/// largest value.
pub const RECORD_BYTES_MAX: usize = 48 << 20;
/// Largest message between nodes and to a client, in bytes. During a network partition, each home replica may
/// separately accept [`RECORD_BYTES_MAX`] of siblings for one key. Clients must still be able to read what
/// these merge to, or they could never replace it.
pub const MESSAGE_BYTES_MAX: usize = 1 << 30;
/// The name of a cluster whose configuration has none. A node with this name in its configuration joins any cluster.
pub const CLUSTER_NAME_DEFAULT: &str = "quoral";
/// The longest name of a cluster, node, zone, site or user.
pub const NAME_BYTES: usize = 64;
/// The longest name of a keyspace or an index, as in DynamoDB.
pub const LONG_NAME_BYTES: usize = 255;
/// The most keyspaces in a cluster map. There is a limit because the map is always sent as a whole.
pub const KEYSPACES_MAX: usize = 1_000;
/// The most keyspaces whose requests the metrics count by name. Each costs Prometheus nine series for each node.
pub const KEYSPACES_IN_METRICS: usize = 100;
/// The most nodes in a cluster map.
pub const NODES_MAX: usize = 1_000;
/// The most members that vote on cluster maps. With nine voters in three zones, a zone and one more node may fail. More voters
/// would only make each decision slower.
pub const VOTERS_MAX: usize = 9;
/// With fewer replicas of partitions for each node, the fullest node can have over an eighth more data than the average.
pub const REPLICAS_PER_NODE_MIN: usize = 8;

/// The fewest partitions of a cluster. The number must be a power of two.
pub const PARTITIONS_MIN: u32 = 16;
/// The most partitions of a cluster.
pub const PARTITIONS_MAX: u32 = 65_536;
/// The number of partitions, if the configuration does not set it.
pub const PARTITIONS_DEFAULT: u32 = 256;
/// The most replicas of a key.
pub const N_MAX: u8 = 15;
/// The greatest weight of a node. The largest machine can have a thousand times the weight of the smallest.
pub const WEIGHT_MAX: u32 = 1_000;
/// Longest `host:port` of a node, in bytes: the longest DNS name, a colon and a port.
pub const ADDRESS_BYTES: usize = 260;
/// The most banned node ids in a cluster map. That is 100 times the number of nodes, and takes only 1 MiB.
pub const BANNED_MAX: usize = 100_000;
/// How many ballots one proposer of a cluster map tries before it gives up.
pub const DECREE_BALLOTS: u32 = 12;
/// After this many ballots in a row without enough answers, a proposer reports that no majority is reachable.
pub const DECREE_FAILURES: u32 = 3;
/// How long a proposer waits for the voters' answers to one ballot.
pub const DECREE_WAIT: Duration = Duration::from_millis(1_000);
/// How long a proposer waits at first after it met another proposer's ballot. The time doubles with each
/// further ballot, and is multiplied by a random factor from 0.5 to 1.5.
pub const DECREE_BACKOFF: Duration = Duration::from_millis(10);

/// The deadline of a request that does not set one.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// The longest deadline of a request. A longer deadline is reduced to this.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// `status` reports a failed request only if it had at least this much time. A healthy cluster can miss a shorter deadline.
pub const FAIR_TIMEOUT: Duration = Duration::from_secs(1);
/// `status` reports failed requests until none has failed for this long. That outlasts the pauses of clients that try again.
pub const FAILURES_FADE: Duration = Duration::from_secs(10);
/// `status` exits with 5 once requests have kept failing for this long. Those that a stopping node takes with it end sooner.
pub const FAILURES_LAST: Duration = TIMEOUT_DEFAULT;
/// When a replica has not answered a read for this long, the coordinator asks one more replica (this is
/// called a *hedge*).
pub const HEDGE_AFTER: Duration = Duration::from_millis(100);
/// How long a get waits for a large value from the own disk before it asks other replicas. A transaction may wait several times in a
/// row, and must stay under 200 ms while that disk stands still.
pub const LARGE_VALUE_PATIENCE: Duration = Duration::from_millis(20);
/// When no answer at all has come from another node for this long, although peer requests wait, it is asked whether it is
/// there. A put also waits this long for a replica whose answer could save it a firm offer.
pub const DOUBT_AFTER: Duration = Duration::from_millis(20);
/// When a node has not said for this long that it is there, it counts as silent. Then writes with a request id go to
/// another node.
pub const SILENT_AFTER: Duration = Duration::from_millis(80);
/// A write with a request id must be stored within this time after the other replicas were asked whether they know it.
/// Otherwise they are asked again. This node may have stood still in the meantime, and another node may have carried out
/// the write in its place.
pub const RECALL_VALID: Duration = Duration::from_millis(60);
/// The shortest time that a read waits for a slow replica before it also asks another one (a *hedge*). After
/// a shorter wait, hedges would cost more than they gain.
pub const HEDGE_AFTER_MIN: Duration = Duration::from_millis(2);
/// For this many reads, one hedge (an additional request because a replica is slow) is allowed. So hedges add
/// at most a tenth to the load.
pub const READS_PER_HEDGE: u32 = 10;
/// How many unused hedges (additional requests because a replica is slow) can be saved up. When a replica
/// suddenly stops, reads need this many hedges until they avoid the replica.
pub const HEDGES_AT_ONCE: u32 = 200;

/// The least age at which a tombstone is purged (the *grace* of tombstones). After the purge, only an old
/// hint, message or session could bring the deleted key back. That can't happen, because nodes refuse hints
/// and messages of this age, and sessions have forgotten the key by then.
pub const TOMBSTONE_GRACE_DEFAULT: Duration = Duration::from_secs(4 * 3_600);
const _: () = assert!(
    TOMBSTONE_GRACE_DEFAULT.as_millis()
        > HINT_WINDOW_DEFAULT.as_millis() + MESSAGE_AGE_MAX.as_millis() + CLOCK_SKEW_DEFAULT.as_millis()
);
const _: () = assert!(TOMBSTONE_GRACE_DEFAULT.as_secs() > SESSION_KEEPS.as_secs());
/// The longest grace of tombstones (the time before they may be purged) that can be configured.
pub const TOMBSTONE_GRACE_MAX: Duration = Duration::from_secs(365 * 86_400);
/// How often a node compares its data with each peer (anti-entropy). If the trees are equal, that costs one
/// message.
pub const REPAIR_INTERVAL_DEFAULT: Duration = Duration::from_secs(60);
/// The longest interval between anti-entropy comparisons that can be configured.
pub const REPAIR_INTERVAL_MAX: Duration = Duration::from_secs(30 * 86_400);
/// How many bytes of anti-entropy messages a node sends in a second while it finds no missed writes. Any other
/// configured rate holds always.
pub const REPAIR_RATE_DEFAULT: u64 = 8 << 20;
/// How many records the rebuild of the Merkle trees reads between two rests.
pub const REBUILD_RECORDS: usize = 1_024;
/// The most records in a page that anti-entropy fetches or sends. They share a sync, and clients' writes wait behind them.
pub const EXCHANGE_RECORDS: usize = 512;
/// How many damaged records a node stores for people to examine.
pub const QUARANTINE_ENTRIES: usize = 1_000;
/// How many bytes of each damaged record a node stores for people to examine. That is enough to see what
/// happened to it.
pub const QUARANTINE_RECORD_BYTES: usize = 64 << 10;
/// How many bytes of damaged records a node stores in total for people to examine. Unusable data must not
/// fill the disk.
pub const QUARANTINE_BYTES: u64 = 16 << 20;
/// How many damaged records a node remembers in memory until they are healed (restored from other replicas).
/// Their keys take at most 200 MiB. The node finds further damaged records again later.
pub const QUARANTINE_WAITING: usize = 65_536;
/// How many damaged records a node restores from other replicas at the same time.
pub const HEALINGS_AT_ONCE: usize = 16;
/// If an attempt to heal a damaged record waits for a replica, the attempt is repeated after this time.
pub const HEAL_AGAIN: Duration = Duration::from_secs(2);
/// If an attempt to heal a damaged record found no version on any replica, the attempt is repeated after this
/// time, or earlier if a version of the record arrives.
pub const HEAL_NO_VERSION_AGAIN: Duration = Duration::from_secs(60);
/// How long after the end of one scrub (a read of everything stored, to find damage) the next one begins.
/// This interval is short enough that two replicas of a key are unlikely to be damaged in between.
pub const SCRUB_INTERVAL_DEFAULT: Duration = Duration::from_secs(7 * 86_400);
/// The longest pause between two scrubs (reads of everything stored, to find damage) that can be configured.
pub const SCRUB_INTERVAL_MAX: Duration = Duration::from_secs(365 * 86_400);
/// How long a founder with an empty data directory listens for members of an existing cluster. A member tries to connect
/// for a second, and pauses for half a second.
pub const FOUNDING_WAIT_DEFAULT: Duration = Duration::from_millis(1_500);
/// The longest such time that can be configured.
pub const FOUNDING_WAIT_MAX: Duration = Duration::from_secs(365 * 86_400);
/// How long the cluster waits for further requests of nodes before it commits them. Pods that are scaled together start within this time.
pub const GATHER_DEFAULT: Duration = Duration::from_secs(30);
/// The longest such time that can be configured.
pub const GATHER_MAX: Duration = Duration::from_secs(86_400);
/// How long a node must be away before the others replace it. A reboot or a kernel update takes less.
pub const DEAD_AFTER_DEFAULT: Duration = Duration::from_secs(30 * 60);
/// The shortest such time that can be configured, for tests and drills.
pub const DEAD_AFTER_MIN: Duration = Duration::from_secs(5);
/// The longest one.
pub const DEAD_AFTER_MAX: Duration = Duration::from_secs(30 * 86_400);
/// How long all nodes must have run a newer release before the cluster uses its formats. Until then, each node can still
/// go back to the release before.
pub const UPGRADE_SETTLE_DEFAULT: Duration = Duration::from_secs(600);
/// The longest such time that can be configured.
pub const UPGRADE_SETTLE_MAX: Duration = Duration::from_secs(365 * 86_400);
/// How many bytes of keys and values the scrub reads in a second, unless a pass needs more to end within its
/// interval.
pub const SCRUB_RATE_DEFAULT: u64 = 4 << 20;
/// How many bytes, approximately, one step of the scrub (the search for damaged data) reads. That takes a few
/// milliseconds.
pub const SCRUB_BYTES: u64 = 256 << 10;
/// How many entries one step of the scrub (the search for damaged data) reads at most.
pub const SCRUB_ENTRIES: u64 = 1_000;
/// How many roots of Merkle trees are compared in one message.
pub const EXCHANGE_ROOTS: usize = 512;
/// How many regions of Merkle trees the commit thread stores at a time. With more, client writes would have
/// to wait too long.
pub const STORE_REGIONS: usize = 128;

/// The greatest difference between the nodes' wall clocks that is allowed, unless the configuration sets
/// another limit.
pub const CLOCK_SKEW_DEFAULT: Duration = Duration::from_millis(500);
/// How far the stored bound of the clock (above which a restarted node begins) is ahead of the stamps that
/// the node issues. This distance must be less than half the allowed skew: a restarted node issues stamps
/// above its bound, and a client may bring such a stamp to a node that has not heard of it yet.
pub const CLOCK_LEASE: Duration = Duration::from_millis(200);
/// How long a home replica may be silent in a sloppy write, until a fallback takes the write in its place.
pub const STAND_IN_AFTER: Duration = Duration::from_millis(150);
/// When a put has lasted this long and its client has the answer, a silent replica gets its hint. The connection to such a
/// replica breaks only after a second. If all puts waited for that, thousands of hints would be written at the same moment,
/// and clients would have to wait behind them.
pub const HINT_SILENT_AFTER: Duration = Duration::from_millis(200);
/// How long nodes remember a write by its request id, so that a retry is applied only once.
pub const REQUEST_MEMORY: Duration = Duration::from_secs(600);
/// How many request ids a node with 2 GiB of memory remembers (`src/node/config/memory.rs`). Each takes 12 to 30 bytes of memory, and about
/// 45 bytes in the storage engine. This is room for 48 000 writes a second, or half as many in the ten minutes after a restart.
pub const REQUESTS_REMEMBERED: u64 = 30_000_000;
/// The most request ids that any node remembers. With more, their index could not tell all packs apart.
pub const REQUESTS_REMEMBERED_MAX: u64 = 500_000_000;
/// How many request ids may have an open quick consent on a node, and how many a firm one. Each takes about 150 bytes.
pub const OPEN_OFFERS: usize = 50_000;
/// The most open firm consents for one request id. Only a coordinator that dies leaves one behind.
pub const FIRM_CONSENTS_OF_ID: usize = 16;
/// How many request ids a version keeps of the writes that it replaced (the latest ones). With them, a late
/// duplicate of such a write is recognised as replaced.
pub const PAST_REQUESTS: usize = 32;
/// How many actor epochs (see [`super::ids::ActorEpoch`]) a node reserves with one durable write. New keys need one
/// each.
pub const ACTOR_EPOCH_LEASE: u64 = 4_096;

/// The most operations in flight on one link (the connection to another node). Further ones are refused at
/// once.
pub const LINK_OPS: usize = 8_192;
/// How many records all restores have on their way to the replicas. That leaves most of [`LINK_OPS`] to clients.
pub const RESTORE_RECORDS_AT_ONCE: usize = LINK_OPS / 8;
/// The most bytes in flight on one link (the connection to another node). Further operations are refused at
/// once.
pub const LINK_BYTES: usize = 256 << 20;
/// The most operations in one message to a peer.
pub const ENVELOPE_OPS: usize = 256;
/// When a message to a peer has this many bytes, no more operations are added to it.
pub const ENVELOPE_BYTES: usize = 256 << 10;
/// The greatest age of a message between nodes. An older one is refused, because it could bring back a key
/// that was purged in the meantime.
pub const MESSAGE_AGE_MAX: Duration = Duration::from_secs(600);
/// The most jobs that wait for the shards of a node, all together. Further writes are refused.
pub const COMMIT_QUEUE: usize = 8_192;
/// The most jobs that a shard writes together, with one sync of the disk.
pub const COMMIT_GROUP: usize = 1_024;
/// The most client requests in progress at one node. Further ones are refused, with a delay after which to
/// retry.
pub const REQUESTS_IN_FLIGHT: usize = 8_192;
/// The most bytes of values in the client writes in progress at one node. Further ones are refused, with a
/// delay after which to retry. Memory holds each value about three times: in the message, in the record, and
/// in what waits for the disk.
pub const BYTES_IN_FLIGHT: usize = 128 << 20;
/// When the requests at a node constantly wait longer than this, the node accepts fewer of them. It is far
/// below what a user notices.
pub const ADMISSION_DELAY: Duration = Duration::from_millis(20);
/// How often a node adjusts the number of client requests that it accepts at a time.
pub const ADMISSION_WINDOW: Duration = Duration::from_millis(100);
/// How often a node measures how long requests wait, while it may be overloaded.
pub const ADMISSION_TICK: Duration = Duration::from_millis(10);
/// How many requests a node accepts at a time, however busy it is. A queue of 128 requests is always short.
/// One key may use half of the limit, so a client with 64 requests in progress for one key is never refused.
pub const REQUESTS_AT_LEAST: usize = 128;
/// If no more requests than this were slow while the load was measured, the node does not count as
/// overloaded. So few slow requests may just be waiting for a dead node.
pub const LATE_AT_LEAST: usize = 16;
/// How many requests for one key a node accepts at a time, however busy it is. Two or three requests at once
/// do not make a key popular.
pub const KEY_REQUESTS_AT_LEAST: usize = 4;
/// The delay after which a refused client is told to retry.
pub const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The most items in a batch.
pub const BATCH_ITEMS: usize = 1_000;
/// The largest encoded batch, in bytes. This is enough for one value of the greatest size, or a thousand of
/// 24 KiB.
pub const BATCH_BYTES: usize = 24 << 20;
/// How many items of one client batch are in progress at a time. That is more than the writes that usually
/// share one sync of the disk, and only a small part of what a node accepts.
pub const BATCH_WIDTH: usize = 128;
/// How many bytes the gets of a batch may return together, since one answer must hold them all. When the
/// limit is reached, further gets of the batch fail.
pub const BATCH_ANSWER_BYTES: usize = 32 << 20;
/// The most requests on one session stream that are in progress or whose answers wait for the client. While
/// there are that many, no more are read from the stream. The limit is half of what a node accepts, so that
/// no single session can overload it.
pub const SESSION_REQUESTS: usize = 4_096;
/// The most bytes of the requests on one session stream that are in progress or whose answers wait for the
/// client. While there are more, the node reads nothing from the stream.
pub const SESSION_REQUEST_BYTES: usize = 32 << 20;
/// How many requests of one session stream are in progress at a time. That many requests keep a disk busy.
/// More requests would only wait in queues, and miss their deadlines there.
pub const SESSION_WIDTH: usize = 512;
/// The most bytes that the gets of a session may have found and that its client has not read yet. While there
/// are more, further gets wait.
pub const SESSION_ANSWER_BYTES: usize = 32 << 20;
/// The most client connections at a time. The limit is lower if the operating system does not let the process
/// open as many files.
pub const CLIENT_CONNECTIONS: usize = 10_000;
/// How many tables the storage engine may keep open, however few files the process may have. It opens others for each read.
pub const TABLE_FILES_MIN: usize = 128;
/// The most tables that the storage engine keeps open. That is enough for about 100 GB.
pub const TABLE_FILES_MAX: usize = 20_000;
/// When a client does not read the next piece of an answer for this long, its call is ended.
pub const TAKEN_WITHIN: Duration = TIMEOUT_MAX;
/// How many bytes a get of a session reserves for its answer before it begins. So 128 such gets can run at a
/// time.
pub const SESSION_GET_BYTES: usize = 256 << 10;

/// For how long the other nodes collect hints for a node that is unreachable. This is also the greatest age
/// of a hint that is not a fallback's. A node that stays unreachable for longer is repaired by anti-entropy, or replaced.
pub const HINT_WINDOW_DEFAULT: Duration = Duration::from_secs(3 * 3_600);
/// The longest time for which nodes can be configured to collect hints. Tombstones must be kept for longer
/// than hints, or an old hint could bring back a purged key. So a week here means that tombstones are kept
/// for more than a week.
pub const HINT_WINDOW_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The most bytes of hints on a node, unless the configuration sets another limit. A start reads them all before the node serves, and
/// the cluster has one node less than usual just then. Anti-entropy makes up for the hints that are not kept.
pub const HINT_TOTAL_BYTES_DEFAULT: u64 = 4 << 30;
/// The greatest share of the disk that hints may take, in percent. What a node stores for other nodes must
/// leave room for its own data.
pub const HINT_DISK_PERCENT_DEFAULT: u64 = 10;
/// A node copies no partitions to itself while more than this of its disk is used, in percent. The engine needs room to
/// compact its files, and the next change needs time. `src/types/disk.rs` has the exact rule.
pub const DISK_PERCENT_MAX: u64 = 85;
/// The values of clients leave this much of a disk free, so that a full node can still delete, compact and serve reads.
pub const DISK_RESERVE_BYTES: u64 = 32 << 20;
/// On a small disk, the reserve is only one of this many parts of the disk.
pub const DISK_RESERVE_PART: u64 = 16;
/// What reads write back to a full disk may take one of this many parts of its reserve. Deletes and compaction need the rest.
pub const RESERVE_PART_FOR_READS: u64 = 2;
/// The same for the records of transactions. They have their own part, so that they can't use up that of reads.
pub const RESERVE_PART_FOR_LEDGER: u64 = 8;
/// The same for the old values that deletes leave for a history. The engine writes them again, and can't free them yet.
pub const RESERVE_PART_FOR_OLD_VALUES: u64 = 8;
/// The same for the pages without changes that a history needs before it can drop a volume.
pub const RESERVE_PART_FOR_SEALS: u64 = 16;
/// The greatest value that can be configured for the limits on stored bytes of hints (for one node and for
/// all nodes). It is also the default for one node.
pub const HINT_BYTES_MAX: u64 = 1 << 40;
/// The greatest rate that can be configured for sending hints, in bytes per second. It is as fast as the
/// network, and is the default.
pub const HINT_RATE_MAX: u64 = 10 << 30;
/// The least and the greatest number of bytes of hints in flight to one node: 14 small hints, or about 450.
pub const HINT_WINDOW_BYTES: (u64, u64) = (16 << 10, 512 << 10);
/// A far node may get up to this many such windows, because most of the hints are on their way.
pub const HINT_WINDOWS_MAX: u64 = 8;
/// The delivery of hints adds this to the size of each hint, in bytes, when it counts how much it sends.
/// Storing even a small hint takes the target as much time as a kilobyte.
pub const HINT_COST_BYTES: u64 = 1 << 10;
/// When a node answers hints this much later than it did at its fastest, it gets fewer hints at a time. The
/// delay is about that of one more sync.
pub const HINT_DELAY: Duration = Duration::from_millis(5);
/// How long the delivery of hints to a node pauses after the node has refused one, and before the delivery
/// looks for new hints.
pub const HINT_PAUSE: Duration = Duration::from_secs(1);
/// If a broken connection has lost a hint, and none has arrived for so long, the link counts as cut. A sound link is back sooner.
pub const HINTS_STALLED_AFTER: Duration = Duration::from_secs(5);
/// The most hints that a node reads from its storage at a time to deliver them.
pub const HINT_PAGE_ITEMS: usize = 1_000;
/// When a node has read this many bytes of hints from its storage, it sends them before it reads more.
pub const HINT_PAGE_BYTES: u64 = 1 << 20;

/// How many records of dropped keyspaces are deleted in one batch. Such a batch occupies the commit thread
/// for a few milliseconds.
pub const SWEEP_RECORDS: usize = 128;
/// When a batch that deletes records of dropped keyspaces covers this many bytes, no more records are added
/// to it. Each record is read before it is deleted.
pub const SWEEP_BYTES: usize = 1 << 20;
/// How many ranges of keys a sweep (the deletion of dropped keyspaces) examines before it lets other work
/// run. That takes about a millisecond.
pub const SWEEP_RANGES: usize = 64;
/// A background job whose oldest work has been due for this long does not rest any more.
pub const BACKLOG_URGENT: Duration = Duration::from_secs(5);

/// For how long histories keep their changes, unless an operator says otherwise. A nightly backup may
/// then fail once without leaving a gap.
pub const HISTORY_WINDOW: Duration = Duration::from_secs(48 * 3_600);
/// The window of histories whose cluster map names none. A longer one could fill disks that were sized for this.
pub const HISTORY_WINDOW_UNNAMED: Duration = Duration::from_secs(24 * 3_600);
/// The shortest window. Each quarter of it changes the cluster map three times.
pub const HISTORY_WINDOW_MIN: Duration = Duration::from_secs(3_600);
/// The longest window, as for DynamoDB's point-in-time recovery.
pub const HISTORY_WINDOW_MAX: Duration = Duration::from_secs(35 * 24 * 3_600);
/// The usual number of shards of a history.
pub const HISTORY_SHARDS: u16 = 4;
/// A larger cluster gives a new stream one shard for this many nodes, rounded down to a power of two.
pub const NODES_PER_SHARD: usize = 3;
/// The most shards of a history. A sequence number has three digits for the shard.
pub const HISTORY_SHARDS_MAX: u16 = 256;
/// The most shards for which the cluster map says where their dropped changes end. Each takes about 8 bytes, and at most 30.
pub const DROPPED_ENDS_MAX: usize = 16_384;
/// How much of a shard is read in search of its last record. Only writes that leave their values as they were lie behind that record.
pub const LOOK_BACK_BYTES: usize = 64 << 20;
/// Each page counts so much more against [`LOOK_BACK_BYTES`], because it takes a round trip.
pub const LOOK_BACK_PAGE_BYTES: usize = 16 << 10;
/// The most bytes that logs and streams take in the cluster map, which is always sent whole. That is room for about 4 000 streams.
pub const HISTORY_MAP_BYTES: usize = 1 << 20;
/// The most volumes. About six are usual. After the window was lengthened, the earlier ones stay for the new window too.
pub const VOLUMES_MAX: usize = 48;

/// The most indexes of a keyspace. Each one parses the old and the new value of a put.
pub const INDEXES_OF_KEYSPACE: usize = 8;
/// The most indexes in a cluster map, which is always sent as a whole.
pub const INDEXES_MAX: usize = 1_000;
/// The memory for the entries of hidden indexes, in bytes. It is enough for a few seconds of writes, and more are read from the disk.
pub const UNFILED_ENTRIES_BYTES: usize = 8 << 20;
/// The memory for the pages of histories that readers have got lately, in bytes. It holds the last page of many shards.
pub const PAGE_CACHE_BYTES: usize = 16 << 20;
/// The most pages that a reader of a history gets at a time. It does so only after small ones, but large ones may follow.
pub const PAGES_AT_ONCE: usize = 12;
/// Longest field of an index, in bytes.
pub const INDEX_FIELD_BYTES: usize = 256;
/// The most names in the field of an index. A part of the value is parsed once for each.
pub const INDEX_FIELD_DEPTH: usize = 8;
/// How many elements of an array are terms. This is part of a stored format.
pub const INDEX_ELEMENTS: usize = 256;
/// Each entry repeats its key. So a value has only as many terms as its key fits into these bytes. This is part of a stored format.
pub const INDEX_KEY_BYTES: usize = 64 << 10;
/// How many bytes of a term its entry has, so that the longest entry fits into `sled`. This is part of a stored format.
pub const INDEX_TERM_BYTES: usize = 256;
/// A step of a build or of a drop ends at this many records or entries. The writes of clients wait for it, but each step costs a sync
/// and a rest.
pub const INDEX_STEP: usize = 512;
/// Longest term in a query, in bytes.
pub const QUERY_TERM_BYTES: usize = 64 << 10;
/// When a node has listed this many bytes of entries for a query, it adds no more.
pub const QUERY_LISTED_BYTES: usize = 256 << 10;
/// The most gets that a query runs at a time.
pub const QUERY_GETS: usize = 16;

/// The most entries in one page of a scan.
pub const SCAN_PAGE_ITEMS: usize = 1_000;
/// When a page of a scan has this many bytes of records, no more are added.
pub const SCAN_PAGE_BYTES: usize = 1 << 20;

/// The streams of changes that one node serves. Each takes up to 1 MiB of memory, and asks the other nodes ten times a second.
pub const WATCHERS: i64 = 256;
/// The entries that a node lists for a reader at a time.
pub const FEED_LISTED: usize = 1_000;
/// With long keys a listing ends at this size.
pub const FEED_LISTED_BYTES: usize = 256 << 10;
/// A cursor needs about 30 bytes for each node.
pub const FEED_CURSOR_BYTES: usize = 64 * NODES_MAX;
/// How long a reader waits for a node, and for the lookups of a round.
pub const FEED_ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The journals of a node together. An entry takes about 50 bytes and its key.
pub const JOURNAL_BYTES_DEFAULT: u64 = 1 << 30;
/// Unless their size is configured, the journals may take this much of a large disk, in percent.
pub const JOURNAL_PERCENT_DEFAULT: u64 = 2;
/// The journals never take more of the disk than this, in percent.
pub const JOURNAL_PERCENT_MAX: u64 = 10;
/// The message of an import has room for the largest record.
pub const IMPORT_BYTES: usize = RECORD_BYTES_MAX + (16 << 20);

/// A node counts as busy for this long after it has done something for a client. While it is busy, repairs, transfers and
/// the scrub rest longer.
pub const BUSY_AFTER_REQUEST: Duration = Duration::from_secs(1);

/// The greatest value to which [`REQUESTS_IN_FLIGHT`] can be configured. That many requests of 1 KiB take 64
/// MiB.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 65_536;
/// The greatest clock skew that can be configured. If clocks could differ by more than a minute, the stamp of
/// a version would say little about when it was written.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// The storage cache in bytes, where the size of the memory does not decide. With this cache and the engine `sled`, a node
/// with a million keys and 100-byte values uses about 220 MiB of memory for its storage.
pub const CACHE_BYTES_DEFAULT: u64 = 24 << 20;
/// Unless the storage cache is configured, it takes this part of the memory that the process may use.
pub const CACHE_PART: u64 = 8;
/// Above this size the default cache grows more slowly with the memory (`src/node/config/memory.rs`).
pub const CACHE_BYTES_SHARE_MAX: u64 = 128 << 20;
/// Unless the stamp cache is configured, it takes at most this part of that memory. The index of request ids needs room too.
pub const STAMP_CACHE_PART: u64 = 16;
/// The smallest storage cache. This size has room for a few pages of the indexes of the largest records.
pub const CACHE_BYTES_MIN: u64 = 1 << 20;
/// The space of deleted data is freed only when the files of the storage engine have more bytes than this, unless the
/// configuration sets another size.
pub const COMPACT_BYTES_DEFAULT: u64 = 64 << 20;
/// The largest storage cache that can be configured, in bytes. No machine has that much memory. The limit
/// catches typing errors.
pub const CACHE_BYTES_MAX: u64 = 1 << 44;
/// The largest stamp cache that can be configured, in bytes. That is room for more than ten billion keys.
pub const STAMP_CACHE_BYTES_MAX: u64 = 256 << 30;
/// The most threads of the async runtime. The commit log limits a node long before so many are busy.
pub const RUNTIME_THREADS_MAX: usize = 64;

/// The connections to the HTTP port that are reserved for programs that monitor the node. A further one replaces the oldest.
pub const HTTP_CONNECTIONS: usize = 64;
/// The most bytes of an HTTP request before its body. A scan with the longest keys and cursor needs half of them.
pub const HTTP_HEAD_BYTES: usize = 32 << 10;
/// The time in which an HTTP client must read its answer and send the next headers. Many proxies keep a connection for a minute,
/// and must be the first to close it.
pub const HTTP_IDLE: Duration = Duration::from_secs(75);
/// The most connections to the client port that have not logged in, if the node requires logins. They also get at most a quarter
/// of the port's connection permits.
pub const STRANGER_CONNECTIONS: usize = 256;
/// The time in which a connection must finish its TLS handshake, and log in if the node requires that.
pub const LOGIN_WITHIN: Duration = Duration::from_secs(10);
/// The most bytes that users, rights and tokens take in the cluster map, which is always sent whole. That is room for about
/// 10 000 users with one token and a few rights each.
pub const ACCESS_BYTES: usize = 1 << 20;
/// The most rights of one user. Each request of the user is compared with all of them.
pub const USER_RIGHTS_MAX: usize = 256;
/// The most log lines that wait to be written. Further ones are lost. These lines take a few megabytes of
/// memory.
pub const LOG_LINES: usize = 16_384;
/// The number of threads for work that blocks, for example long reads from the disk. Each thread may have a
/// file open.
pub const BLOCKING_THREADS: usize = 48;
/// How many host names are looked up at once. Each lookup has a thread, and a socket for each name server.
pub const LOOKUP_THREADS: usize = 32;
/// How many reads of clients can be at the disk at once. Each has a thread, holds the record or page that it reads, and may have
/// a file open.
pub const READ_THREADS: usize = 64;
/// The most reads of clients that wait for the disk. Further ones are refused, so that other replicas are asked. A get that
/// waits holds only its key. There is room for all requests of this node's clients, and as many of other nodes.
pub const READS_WAITING: usize = 2 * REQUESTS_IN_FLIGHT;
/// Longest line that `load` accepts, in bytes: twice the largest value in base64, with its keys. Text that
/// needs more escapes than that should be given as base64.
pub const ROW_LINE_BYTES: usize = 48 << 20;
/// The most fields of a row of `load`, and the most words of a command of `shell`. A field of one byte takes dozens in
/// memory. A spreadsheet has at most this many columns.
pub const ROW_FIELDS_MAX: usize = 16_384;
/// `load` notices a repeated key if at most this many other keys lie between its rows. That takes about 20 MB.
pub const LOAD_KEYS_REMEMBERED: usize = 500_000;
/// The largest configuration file or checkpoint, in bytes. Such a file is read whole, and a wrong path may name a huge one.
pub const SMALL_FILE_BYTES: usize = 4 << 20;
/// The most bytes of values that `load` keeps in flight, whatever its concurrency is.
pub const LOAD_BYTES_IN_FLIGHT: usize = 64 << 20;
/// How many rows of one `load` into a `siblings` keyspace get a request id. That is a small part of what a node
/// remembers.
pub const LOAD_ROWS_NAMED: u64 = REQUESTS_REMEMBERED / 12;
/// The most requests that `load` and `bench` keep in flight. One node accepts this many from all its clients.
pub const CLI_CONCURRENCY_MAX: usize = REQUESTS_IN_FLIGHT;

/// Largest gossip datagram, in bytes. It fits into one Ethernet frame.
pub const GOSSIP_PACKET_BYTES: usize = 1_400;
/// Largest state of a node that gossip carries, in bytes. Two such states fit into a datagram, together with
/// the news about members.
pub const GOSSIP_STATE_BYTES: usize = 512;
/// The longest client address in the state of a node that gossip carries, in bytes: a host name of 253 bytes,
/// a colon and a port, rounded up.
pub const GOSSIP_ADDRESS_BYTES: usize = 260;
/// How many nodes gossip remembers, including dead ones. Further nodes are ignored. It is twice the number of
/// nodes in a map.
pub const GOSSIP_MEMBERS_MAX: usize = 2 * NODES_MAX;

/// The most rows in each list of `top`.
pub const TOP_ROWS: usize = 20;
/// How many busy keys and keyspaces a node reports. They are more than are shown, because the sum over all nodes decides.
pub const TOP_REPORTED: usize = 64;
/// How many keys a node counts at a time. That finds each key with 0.4 % of its requests.
pub const TOP_COUNTED_KEYS: usize = 256;
/// The most waits that are kept of one request. Only a scan over many partitions asks more nodes.
pub const TOP_WAITS: usize = 32;
/// The longest encoded report of a node for `top`. It has room for full lists of the longest keys.
pub const TOP_REPORT_BYTES: usize = 128 << 10;
