// The calls on one keyspace.
import { BATCH_ITEMS, operationOf, sendBatch, sendBatchWithContexts } from './batch';
import * as check from './check';
import { siblingOf, type Entry, type QueryRow, type Sibling } from './entry';
import { ConditionFailedError } from './errors';
import type { ConditionalResponse__Output } from './generated/quoral/v1/ConditionalResponse';
import { queryPages } from './indexes';
import { Lock } from './lock';
import * as operation from './operation';
import { checkOptions } from './options';
import type { Policies } from './policies';
import { Indexes, Kv } from './protocol';
import { changeRows, scanPages, strictPages, type Steps } from './rows';
import { sleep, type Limit } from './time';
import { transact, transactGet } from './transaction';
import type { Transport } from './transport';
import type {
  Action, ActionResult, Added, AddOptions, BatchItem, BatchOutcomes, Bytes, CallOptions, DeleteOptions, ExpireOptions, GetOptions, IndexInfo,
  IndexOptions, ListIndexesOptions, LockOptions, Policy, PrefixOptions, PutOptions, QueryOptions, QueryPage, ScanOptions,
  ScanPage, TouchOptions, TransactionKey, UpdateOptions, WatchOptions, Written,
} from './types';
import { beginWatch, type Watch } from './watch';

/** The calls on one keyspace. They fail with a `QuoralError`, or for bad arguments with a `TypeError` or `RangeError`. */
export class Keyspace {
  /** The keyspace's name. */
  readonly name: string;
  readonly #transport: Transport;
  readonly #policies: Policies;

  /** @internal */
  constructor(name: string, transport: Transport, policies: Policies) {
    this.name = name;
    this.#transport = transport;
    this.#policies = policies;
  }

  /** Reads a row. An absent one is no error, and has no values. */
  async get(key: Bytes, options: GetOptions = {}): Promise<Entry> {
    checkOptions.get(options);
    return this.#send(operation.get(this.name, key, options), this.#transport.limit(options));
  }

  /** Writes a value. */
  async put(key: Bytes, value: Bytes, options: PutOptions = {}): Promise<Written> {
    checkOptions.put(options);
    return this.#send(operation.put(this.name, key, value, options), this.#transport.limit(options));
  }

  /** Deletes a row. In a `siblings` keyspace, a delete without a context reads first, and deletes the values that it finds. */
  async delete(key: Bytes, options: DeleteOptions = {}): Promise<Written> {
    checkOptions.delete(options);
    const limit = this.#transport.limit(options);
    const remove = operation.remove(this.name, key, options);
    if (await this.#needContexts([remove], limit)) {
      remove.row.context = (await this.#send(operation.get(this.name, key, { sort: options.sort }), limit)).context;
    }
    return this.#send(remove, limit);
  }

  /**
   * Replaces the values of a row with what `merge` makes of them. It gets none for an absent row. In a `cas` keyspace `merge`
   * is called again while other writes come first, until the timeout ends that with a `ConditionFailedError`.
   */
  async update(key: Bytes, merge: (values: Buffer[]) => Bytes | Promise<Bytes>, options: UpdateOptions = {}): Promise<Written> {
    checkOptions.update(options);
    const { sort, w, ttlMs } = options;
    const limit = this.#transport.limit(options);
    const read = (): Promise<Entry> => this.#send(operation.get(this.name, key, options), limit);
    const write = async (siblings: readonly Sibling[], basis: PutOptions): Promise<Written> => {
      const merged = check.bytes('the result of merge', await merge(siblings.map(({ value }) => value)));
      return this.#send(operation.put(this.name, key, merged, { sort, w, ttlMs, ...basis }), limit);
    };
    const found = await read();
    if ((await this.#policies.of(this.name, limit)) !== 'cas') return write(found.siblings, { context: found.context });
    let { siblings } = found;
    for (let lostRaces = 1; ; lostRaces++) {
      try {
        return await write(siblings, { ifStamp: siblings[0]?.stamp ?? null, keepTtl: ttlMs === undefined });
      } catch (error) {
        const longestPause = Math.min(200, 5 * 2 ** Math.floor(lostRaces / 2));
        // A write that began just before the deadline would end with an unknown outcome.
        if (!(error instanceof ConditionFailedError) || limit.deadline - performance.now() <= 2 * longestPause) throw error;
        // Every second retry uses the returned value at once. The others pause, and by then a busy key has changed again.
        if (lostRaces % 2 === 1) {
          siblings = error.current ? [error.current] : [];
        } else {
          await sleep(Math.random() * longestPause, limit.signals);
          ({ siblings } = await read());
        }
      }
    }
  }

  /** Adds to the decimal number in a `cas` keyspace. An absent row counts as 0. */
  async add(key: Bytes, amount: bigint | number, options: AddOptions = {}): Promise<Added> {
    checkOptions.add(options);
    return this.#send(operation.add(this.name, key, amount, options), this.#transport.limit(options));
  }

  /** Gives a value in a `cas` keyspace a new time to live. Fails with a `ConditionFailedError` if it is absent. */
  async touch(key: Bytes, options: TouchOptions = {}): Promise<Written> {
    checkOptions.touch(options);
    return this.#send(operation.touch(this.name, key, options), this.#transport.limit(options));
  }

  /** Like `touch`, but returns the value, or null if it is absent. */
  async getAndTouch(key: Bytes, options: TouchOptions = {}): Promise<Sibling | null> {
    checkOptions.touch(options);
    const result = (answer: ConditionalResponse__Output): Sibling | null => {
      if (answer.current) operation.applied(answer);
      return answer.current && siblingOf(answer.current);
    };
    return this.#send({ ...operation.touch(this.name, key, options), method: Kv.GetAndTouch, result }, this.#transport.limit(options));
  }

  /** Sends up to 1 000 items in one message. This is no transaction, so check each outcome. Items of one row run in order. */
  async batch<const T extends readonly BatchItem[]>(items: T, options: CallOptions = {}): Promise<BatchOutcomes<T>> {
    checkOptions.call(options);
    if (!Array.isArray(items)) throw check.wrongType('items', items, 'an array');
    check.within('the number of items', items.length, 0, BATCH_ITEMS);
    const limit = this.#transport.limit(options);
    const operations = items.map((item) => operationOf(this.name, item));
    const send = (await this.#needContexts(operations, limit)) ? sendBatchWithContexts : sendBatch;
    return (await send(this.#transport, operations, limit)) as BatchOutcomes<T>;
  }

  /**
   * Changes 1 to 100 different rows of `cas` keyspaces together or not at all, and returns the results in the same order. If a
   * condition does not hold, it fails with a `TransactionRefusedError`.
   */
  async transact(actions: readonly Action[], options: CallOptions = {}): Promise<ActionResult[]> {
    checkOptions.call(options);
    return transact(this.#transport, this.name, actions, this.#transport.limit(options));
  }

  /** Reads 1 to 100 different rows of `cas` keyspaces at one instant. The values have the same order, and an absent one is null. */
  async transactGet(keys: readonly (Bytes | TransactionKey)[], options: CallOptions = {}): Promise<(Sibling | null)[]> {
    checkOptions.call(options);
    return transactGet(this.#transport, this.name, keys, this.#transport.limit(options));
  }

  /** Reads the rows of a partition key in the order of their sort keys, or the whole keyspace. It is no snapshot. */
  async *scan(options: ScanOptions = {}): AsyncGenerator<Entry, void> {
    for await (const page of this.scanPages(options)) yield* page.rows;
  }

  /** Like `scan`, but yields pages, which say whether a sloppy quorum has answered. */
  async *scanPages(options: ScanOptions = {}): AsyncGenerator<ScanPage, void> {
    checkOptions.scan(options);
    yield* scanPages(this.#transport, this.name, options);
  }

  /** Counts the rows of a partition key, or of the whole keyspace if `key` is empty or undefined. It reads them all. */
  async count(key: Bytes = '', options: PrefixOptions = {}): Promise<number> {
    checkOptions.prefix(options);
    let count = 0;
    const scan = { ...options, key: check.bytes('key', key).length > 0 ? key : undefined };
    for await (const page of strictPages(this.#transport, this.name, scan)) count += page.length;
    return count;
  }

  /**
   * Deletes the rows of a partition key, and returns their number. Newer writes survive, except in `lww`. It is not atomic:
   * an error has `maybeApplied` if some rows may be deleted, and it can be run again.
   */
  async deleteAll(key: Bytes, options: PrefixOptions = {}): Promise<number> {
    checkOptions.prefix(options);
    return this.#changeRows(key, options, (rows, policy) => {
      const basis = (row: Entry): DeleteOptions => (policy === 'cas' ? { ifStamp: row.stamp } : { context: row.context });
      return [rows.map((row) => ({ op: 'delete', key, sort: row.sort, ...basis(row) }))];
    });
  }

  /**
   * Gives the rows of a partition key a time to live, and returns their number. Like `deleteAll` it is not atomic. Except in
   * `cas` it puts the values again, so in `lww` it overwrites a write or delete that comes between its scan and its put.
   */
  async expireAll(key: Bytes, options: ExpireOptions): Promise<number> {
    checkOptions.expire(options);
    const ttlMs = check.within('ttlMs', options.ttlMs, 1);
    return this.#changeRows(key, options, (rows, policy) => {
      if (policy === 'cas') return [rows.map(({ sort }) => ({ op: 'touch', key, sort, ttlMs }))];
      const put = (sort: Buffer, value: Buffer, context?: Buffer): BatchItem => ({ op: 'put', key, sort, value, ttlMs, context });
      // The context replaces all old siblings. So it goes with the last one, when the others are safely written again.
      const others = rows.flatMap((row) => row.values.slice(0, -1).map((value) => put(row.sort, value)));
      return [others, rows.map((row) => put(row.sort, row.values.at(-1)!, row.context))];
    });
  }

  /**
   * Declares an index on a field of JSON values, such as `contact.email`, unless the keyspace has it. It fails if another index
   * has the name. The nodes build it in the background, and until enough of them have finished, queries fail with `UNAVAILABLE`.
   */
  async createIndex(name: string, field: string, options: IndexOptions = {}): Promise<void> {
    checkOptions.createIndex(options);
    const kind = { number: check.flag('number', options.number), perKey: check.flag('perKey', options.perKey) };
    const request = { keyspace: this.name, index: { name: check.text('name', name), field: check.text('field', field), ...kind } };
    const plan = { limit: this.#transport.limit(options), kind: 'write' } as const;
    await this.#transport.run(plan, (attempt) => attempt.call(Indexes.CreateIndex, request));
  }

  /** Lists the indexes of the keyspace. */
  async indexes(options: ListIndexesOptions = {}): Promise<IndexInfo[]> {
    checkOptions.indexes(options);
    const request = { keyspace: this.name, builds: check.flag('builds', options.builds) };
    const plan = { limit: this.#transport.limit(options), kind: 'read' } as const;
    const { indexes } = await this.#transport.run(plan, (attempt) => attempt.call(Indexes.ListIndexes, request));
    return indexes.map(({ index, builds }) => ({ ...index!, builds }));
  }

  /** Removes an index, or fails with `NOT_FOUND`. The rows stay. */
  async dropIndex(name: string, options: CallOptions = {}): Promise<void> {
    checkOptions.call(options);
    const request = { keyspace: this.name, name: check.text('name', name) };
    const plan = { limit: this.#transport.limit(options), kind: 'once' } as const;
    await this.#transport.run(plan, (attempt) => attempt.call(Indexes.DropIndex, request));
  }

  /** Finds rows by the field of an index, in the order of their terms. It is no snapshot. */
  async *query(index: string, options: QueryOptions = {}): AsyncGenerator<QueryRow, void> {
    for await (const page of this.queryPages(index, options)) yield* page.rows;
  }

  /** Like `query`, but yields pages, whose cursors let a later query go on. */
  async *queryPages(index: string, options: QueryOptions = {}): AsyncGenerator<QueryPage, void> {
    checkOptions.query(options);
    yield* queryPages(this.#transport, this.name, index, options);
  }

  /** Counts the rows of a query. It reads them all. */
  async countQuery(index: string, options: QueryOptions = {}): Promise<number> {
    let count = 0;
    for await (const page of this.queryPages(index, options)) count += page.rows.length;
    return count;
  }

  /** Waits for a lock in a `cas` keyspace, and renews it until it is released. It is not reentrant. */
  async lock(key: Bytes, options: LockOptions): Promise<Lock> {
    checkOptions.lock(options);
    return Lock.acquire(this, this.#transport, key, options);
  }

  /** Begins to watch a keyspace that has a feed. The watch brings each write that begins after this call has returned. */
  async watch(options: WatchOptions = {}): Promise<Watch> {
    checkOptions.watch(options);
    return beginWatch(this.#transport, this.name, options);
  }

  async #send<Result>(one: operation.Operation<Result>, limit: Limit): Promise<Result> {
    const answer = await this.#transport.run({ limit, kind: one.field === 'get' ? 'read' : 'write', key: one.row.key }, async (attempt) => {
      const wasFirst = attempt.isFirst;
      operation.mark(one, attempt);
      one.row.firstSent = attempt.firstSent;
      const message = await attempt.call(one.method, one.request);
      operation.checkOvertaken(attempt, wasFirst, message);
      return message;
    });
    return one.result(answer);
  }

  async #needContexts(operations: operation.Operation<unknown>[], limit: Limit): Promise<boolean> {
    return operations.some(operation.lacksContext) && (await this.#policies.of(this.name, limit)) === 'siblings';
  }

  async #changeRows(key: Bytes, options: PrefixOptions, change: (rows: Entry[], policy: Policy) => Steps): Promise<number> {
    const found = strictPages(this.#transport, this.name, { ...options, key: check.notEmpty('key', key) });
    const policy = await this.#policies.of(this.name, this.#transport.limit(options));
    const { signal, timeoutMs } = options;
    return changeRows(found, (rows) => change(rows, policy), (items) => this.batch(items, { signal, timeoutMs }));
  }
}
