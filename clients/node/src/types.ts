// The arguments and results of the calls. An option that is undefined counts as left out.
import type { Entry, QueryRow } from './entry';

/** A key or value. Text is sent as UTF-8. An array is not copied, so don't change it during the call. */
export type Bytes = string | Uint8Array;

/** A number of replicas. */
export type Level = number | 'one' | 'quorum' | 'all';

/** What a keyspace does with concurrent writes. */
export type Policy = 'lww' | 'siblings' | 'cas';

/** What all calls take. */
export interface CallOptions {
  /** Ends the call with `ABORTED`. A write that was sent may still be applied. */
  signal?: AbortSignal;
  /** The longest time for a request with all its attempts, in place of the client's. It may be longer. Each page of a scan or query is a request. */
  timeoutMs?: number;
}

/** The options of `ensureKeyspace`. */
export interface KeyspaceOptions extends CallOptions {
  /** The keyspace needs a change feed, for `watch`. */
  feed?: boolean;
}

/** What all calls on one row take. */
export interface RowOptions extends CallOptions {
  /** The sort key. */
  sort?: Bytes;
}

/** The options of `get`. */
export interface GetOptions extends RowOptions {
  /** How many replicas must answer, in place of the keyspace's number. */
  r?: Level;
}

/** A write in a `cas` keyspace takes one condition. If that does not hold, it fails with a `ConditionFailedError`. */
export interface Condition {
  /** The key has no value. */
  ifAbsent?: boolean;
  /** The key has this stamp. Null means absent, so the stamp of any `Entry` works. */
  ifStamp?: bigint | null;
  /** The key has this value. Null means absent. */
  ifValue?: Bytes | null;
}

/** The options of `delete`. */
export interface DeleteOptions extends RowOptions, Condition {
  /** The context of an earlier answer for this row. The write replaces the values that it covers. */
  context?: Uint8Array;
  /** How many replicas must acknowledge, in place of the keyspace's number. */
  w?: Level;
}

/** The options of `put`. */
export interface PutOptions extends DeleteOptions {
  /** The time to live, in place of the keyspace's. */
  ttlMs?: number;
  /** The new value expires when the old one would have. This needs a condition. */
  keepTtl?: boolean;
}

/** The options of `update`. Without `ttlMs`, the value of a `cas` key keeps its time of expiry. */
export interface UpdateOptions extends GetOptions, Pick<PutOptions, 'ttlMs' | 'w'> {}

/** The options of `add`. */
export interface AddOptions extends RowOptions {
  /** A smaller sum fails with a `ConditionFailedError`. */
  min?: bigint | number;
  /** A greater sum fails with a `ConditionFailedError`. */
  max?: bigint | number;
  /** The time to live. It counts only if the key is absent. */
  ttlMs?: number;
}

/** The options of `touch` and `getAndTouch`. */
export interface TouchOptions extends RowOptions, Omit<Condition, 'ifAbsent'> {
  /** The time to live from now on, in place of the keyspace's. */
  ttlMs?: number;
}

/** The options of `count` and `deleteAll`. */
export interface PrefixOptions extends CallOptions {
  /** Only rows whose sort key begins with this. */
  prefix?: Bytes;
}

/** The options of `expireAll`. */
export interface ExpireOptions extends PrefixOptions {
  /** The time to live from now on. */
  ttlMs: number;
}

/** The options of `scan`. */
export interface ScanOptions extends PrefixOptions, Pick<GetOptions, 'r'> {
  /** The partition key. Without it, the scan reads the whole keyspace. */
  key?: Bytes;
  /** The first sort key. */
  start?: Bytes;
  /** The scan ends before this sort key. */
  end?: Bytes;
  /** The largest number of rows. */
  limit?: number;
  /** From the last sort key to the first. This needs `key`. */
  reverse?: boolean;
  /** Asks no fallbacks, even in a sloppy keyspace. The scan then fails if too few home replicas answer. */
  strict?: boolean;
}

/** One answer to a scan. */
export interface ScanPage {
  /** There may be none, even if more pages follow. */
  readonly rows: readonly Entry[];
  /** Whether fallbacks have answered in place of home replicas. Rows may then be old or missing. */
  readonly sloppy: boolean;
}

/** What the field of an index holds. Any number can also be given as its decimal text. */
export type Term = string | number | bigint;

/** The options of `query`, `queryPages` and `countQuery`. A term must meet all conditions. */
export interface QueryOptions extends CallOptions, Pick<ScanOptions, 'limit' | 'r'> {
  /** The partition key. Only an index per key takes one, and needs it. */
  key?: Bytes;
  /** Only this term. */
  eq?: Term;
  /** Only text that begins with this. */
  prefix?: string;
  /** The first term. */
  start?: Term;
  /** The query ends before this term. */
  end?: Term;
  /** From the last term to the first. */
  reverse?: boolean;
  /** Goes on after the page that had this cursor. The key, the conditions and the direction must be the same. */
  cursor?: Uint8Array;
}

/** One answer to a query. */
export interface QueryPage {
  /** There may be none, even if more pages follow. */
  readonly rows: readonly QueryRow[];
  /** It is empty if no rows are left. */
  readonly cursor: Buffer;
}

/** The options of `createIndex`. */
export interface IndexOptions extends CallOptions {
  /** Only numbers are terms, ordered by their values. Otherwise strings, numbers and booleans are terms, ordered as text. */
  number?: boolean;
  /** Each query needs a `key`, and asks only the replicas of that key. */
  perKey?: boolean;
}

/** The options of `indexes`. */
export interface ListIndexesOptions extends CallOptions {
  /** Also asks each node how far it has built the indexes. This needs the right `monitor`. */
  builds?: boolean;
}

/** An index, as `createIndex` has declared it. */
export interface IndexInfo {
  readonly name: string;
  readonly field: string;
  readonly number: boolean;
  readonly perKey: boolean;
  /** One for each node, if they were asked for. `problem` says why a build waits, or why the node has not answered. */
  readonly builds: readonly { node: string; partitionsBuilt: number; partitions: number; problem: string }[];
}

/** The options of `lock`. The signal ends only the wait for the lock. */
export interface LockOptions extends RowOptions {
  /** If the holder dies, the lock is free after this time. */
  ttlMs: number;
  /** Gives up after this time, with a `ConditionFailedError` that names the holder. The default is no limit. */
  waitMs?: number;
}

/** The options of `watch`. The timeout is for its beginning, and the signal for its whole life. */
export interface WatchOptions extends CallOptions {
  /** Only the rows of this partition key. */
  key?: Bytes;
  /** Also brings all that is stored. */
  fromStart?: boolean;
  /** Goes on after the page that had this cursor. Then `fromStart` does not count. */
  cursor?: Uint8Array;
  /** Gives up when no node has made progress for this time. The default is a minute, and `Infinity` is allowed. */
  retryForMs?: number;
}

/** The result of a write. */
export interface Written {
  /** When it was written, by the hybrid logical clock. */
  readonly stamp: bigint;
  /** Covers this write and what it has replaced. It is empty after a conditional write. */
  readonly context: Buffer;
}

/** The result of `add`. */
export interface Added extends Written {
  /** The sum. */
  readonly number: bigint;
}

type Item<Op, Options> = { op: Op; key: Bytes } & Omit<Options, keyof CallOptions>;

/** One request of a batch, with the arguments and options of the call that `op` names. */
export type BatchItem =
  | Item<'get', GetOptions>
  | Item<'put', PutOptions & { value: Bytes }>
  | Item<'delete', DeleteOptions>
  | Item<'add', AddOptions & { amount: bigint | number }>
  | Item<'touch', TouchOptions>;

type ResultOf<T> = T extends { op: 'get' } ? Entry : T extends { op: 'add' } ? Added : Written;

/** The outcome of each item, as from `Promise.allSettled`. The reason of a rejected one is a `QuoralError`. */
export type BatchOutcomes<T extends readonly BatchItem[]> = { -readonly [I in keyof T]: PromiseSettledResult<ResultOf<T[I]>> };

/** A row that a transaction reads or changes. */
export interface TransactionKey {
  /** The default is the keyspace of the call. */
  keyspace?: string;
  /** The partition key. */
  key: Bytes;
  /** The sort key. */
  sort?: Bytes;
}

/** What a transaction does to one row. A check changes nothing, and needs a condition. */
export type Action =
  | (TransactionKey & Condition & { op: 'put'; value: Bytes } & Pick<PutOptions, 'ttlMs' | 'keepTtl'>)
  | (TransactionKey & Condition & { op: 'delete' })
  | (TransactionKey & { op: 'add'; amount: bigint | number } & Pick<AddOptions, 'min' | 'max' | 'ttlMs'>)
  | (TransactionKey & Condition & { op: 'check' });

/** The result of one action of a transaction that was applied. */
export interface ActionResult {
  /** The stamp of the write. It is 0 for a check. */
  readonly stamp: bigint;
  /** The sum of an add. It is 0 for other actions. */
  readonly number: bigint;
}
