//! The limits of `cas` keys and of transactions.

use std::time::Duration;

/// The most commands in one version of a `cas` key. Each adds a receipt of about 45 bytes to the record.
pub const CAS_BATCH: usize = 64;
/// A `cas` key keeps this many receipts of first attempts, so that a small record still fits into the row cache.
pub const CAS_RECEIPTS: usize = 32;
/// It also keeps all receipts of this many versions, because a busy key can have more than `CAS_RECEIPTS` writes in flight.
pub const CAS_RECEIPT_VERSIONS: u64 = 4;
/// It keeps this many instead of `CAS_RECEIPTS` for `CAS_TAKEOVER` after it has got another coordinator. That is enough for the writes of a very busy
/// key during the time in which a node finds a coordinator silent.
pub const CAS_RECEIPTS_IN_DOUBT: usize = 1_024;
/// It keeps this many while it is not known whether they are decided. Those that it drops then get into no annex, so there is room
/// for a few versions more.
pub const CAS_RECEIPTS_UNDECIDED: usize = CAS_RECEIPTS_IN_DOUBT + 4 * CAS_BATCH;
/// After this time no node sends writes to a coordinator that has stopped, because their connections have been found dead.
pub const CAS_TAKEOVER: Duration = Duration::from_secs(2);
/// The same while no replica has failed: several may have begun to coordinate a quiet key at the same moment, and they end soon.
pub const CAS_AWAKENING: Duration = Duration::from_millis(250);
/// Any home replica coordinates a key that has not been written for this long.
pub const CAS_QUIET: Duration = Duration::from_secs(1);
/// The most receipts that a `cas` key keeps for all of `REQUEST_MEMORY`. Each write of the key stores them again.
pub const CAS_PINNED_RECEIPTS: usize = 1_024;
/// Beside those, it keeps the receipts of this many retries of AWS SDKs, which take 6 KB. A further one pushes the oldest out.
pub const CAS_RETRIES: usize = 128;
/// It also keeps the receipts of the latest so many first attempts of AWS SDKs for `REQUEST_MEMORY`, because a retry may come after a
/// minute. Versions would be the wrong measure: each hold, release and trim of the outbox is one too.
pub const CAS_SDK_RECEIPTS: usize = 4;
/// A promise without a vote is kept at least this long, unless `CAS_PROMISES` newer ones come first.
pub const CAS_PROMISE_LIFE: Duration = Duration::from_secs(10);
/// The most promises in each of a node's two generations. Each has 48 bytes, and about as much for its place in a tree.
pub const CAS_PROMISES: usize = 32_768;
/// The most memory for each of the two generations of versions with which a coordinator saves a round trip.
pub const CAS_HEAD_START_BYTES: usize = 16 << 20;
/// Writes wait once the outbox of their key has this many bytes, because each version stores all of it again.
pub const OUTBOX_BYTES: usize = 1 << 20;
/// What an entry of an outbox counts beside its value. Its encoding is never longer.
pub const OUTBOX_ENTRY_BYTES: usize = 64;
/// The most written keys that a node remembers until it tells their filers.
pub const UNFILED_KEYS: usize = 16_384;
/// A version takes no more writes once its annex has this many bytes. They go into the next one.
pub const ANNEX_BYTES: usize = 4 << 20;
/// The most memory for the annexes that a replica keeps. It has room for the largest one.
pub const ANNEX_MEMORY_BYTES: usize = 64 << 20;
/// An annex is of use for this long. It is twice the timeout of Redis and DynamoDB requests.
pub const ANNEX_LIFE: Duration = Duration::from_secs(10);

/// The most keys in a transaction, as in DynamoDB.
pub const TRANSACTION_KEYS: usize = 100;
/// The most keys in a *large* transaction, which only Redis clients can send. Their libraries put whole batches into one.
pub const LARGE_TRANSACTION_KEYS: usize = 1_000;
/// The bytes of its keys together. They are all in its record, which each request that meets one of its holds may have to read.
pub const LARGE_TRANSACTION_KEY_BYTES: usize = 256 << 10;
/// Its deadline. It takes longer, and may have to wait for others of its size.
pub const LARGE_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How many keys of a transaction are in progress at a time. So a large one fills no queue more than others do.
pub const TRANSACTION_WIDTH: usize = 100;
/// A write waits this long at the coordinator of a held key, and longer between regions. Then its sender looks whether the holder still runs, and sends it again.
pub const HOLD_WAIT: Duration = Duration::from_millis(100);
/// The most writes that wait there. The rest of a version stays free for the release.
pub const HOLD_WAITERS: usize = CAS_BATCH / 2;
/// How often a replica looks whether the runners of its holds are still there. No hold is ended sooner than this.
pub const HOLD_LOOK: Duration = Duration::from_millis(25);
/// A write that meets the hold of an older attempt aborts it. With the default timeout it then still succeeds.
pub const HOLD_PATIENCE: Duration = Duration::from_secs(3);
/// A transaction that only reads waits at most this long for holds to end, in all its passes together. A hold usually lasts for two writes,
/// but several may follow each other.
pub const SNAPSHOT_PATIENCE: Duration = Duration::from_millis(50);
/// Meanwhile it reads a held key again, after pauses that grow from the first of these to the second. The first ones are short, because
/// a client often meets the hold of its own last transaction, whose release is on its way. The timer rounds them up to a millisecond.
pub const SNAPSHOT_PAUSE_MIN: Duration = Duration::from_micros(250);
pub const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_millis(3);
/// A node remembers so many of its attempts that run or have a decision in doubt, with 16 bytes each. The bans of older ones stay.
pub const UNRETIRED_ATTEMPTS: usize = 1 << 16;

/// How long a backup delays one transaction at most. The rest of 0.3 s is left for a timer that rings late.
pub const BACKUP_DELAY_MAX: Duration = Duration::from_millis(250);
/// How long a pause lasts at most, in which new transactions are delayed. It is longer, because the running ones must end first.
pub const BACKUP_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The backups for which a node notes the keys of transactions at a time.
pub const NOTED_BACKUPS: usize = 256;
/// The memory of all these notes. A backup fetches its own each second.
pub const NOTES_BYTES: usize = 32 << 20;
/// A node forgets the notes of a backup that has not asked for this long.
pub const NOTES_KEPT: Duration = Duration::from_secs(30);
/// An answer to such a backup takes no more keys at this size, and no more records.
pub const CATCH_UP_BYTES: usize = 4 << 20;
