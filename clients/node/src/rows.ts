// Scans, and the writes to all rows that a scan finds.
import type { Attempt } from './attempt';
import * as check from './check';
import { Entry } from './entry';
import { ConditionFailedError, QuoralError } from './errors';
import { Kv } from './protocol';
import type { Transport } from './transport';
import type { BatchItem, CallOptions, ScanOptions, ScanPage } from './types';

const PAGE_ROWS = 1_000;
/** A busy node refuses a large batch as a whole. */
const BATCH_ITEMS = 100;
const BATCH_BYTES = 4 << 20;

/**
 * Each page of a scan or a query is a request of its own. So any node can go on from the cursor, and nothing waits or times out
 * while the consumer is slow. `ask` is one attempt, and gets the fields of the request that change.
 */
export async function* paged<Page extends { rows: readonly unknown[]; cursor: Buffer }>(
  transport: Transport,
  options: CallOptions & { limit?: number },
  { key, cursor }: { key: Buffer; cursor: Buffer },
  ask: (attempt: Attempt, fields: { cursor: Buffer; limit: number; timeoutMs: number }) => Promise<Page>,
): AsyncGenerator<Page, void> {
  let wanted = check.within('limit', options.limit ?? Infinity, 0, Infinity);
  while (wanted > 0) {
    const plan = { limit: transport.limit(options), kind: 'read', key } as const;
    const limit = Math.min(wanted, PAGE_ROWS);
    const page = await transport.run(plan, (attempt) => ask(attempt, { cursor, limit, timeoutMs: attempt.timeoutMs }));
    ({ cursor } = page);
    wanted = cursor.length > 0 ? wanted - page.rows.length : 0;
    yield page;
  }
}

/** A page of a scan is the first message of a stream. Without `strict`, the keyspace decides whether fallbacks are asked. */
export async function* scanPages(transport: Transport, keyspace: string, options: ScanOptions): AsyncGenerator<ScanPage> {
  const request = {
    keyspace,
    key: options.key === undefined ? check.EMPTY : check.notEmpty('key', options.key),
    prefix: check.optionalBytes('prefix', options.prefix),
    start: check.optionalBytes('start', options.start),
    end: check.optionalBytes('end', options.end),
    reverse: check.flag('reverse', options.reverse),
    cursor: check.EMPTY as Buffer,
    sloppy: check.flag('strict', options.strict) ? false : undefined,
    ...check.level('r', options.r),
  };
  const found = paged(transport, options, request, async (attempt, fields) => {
    const { stream, message } = await attempt.open(Kv.Scan, { ...request, ...fields });
    stream.cancel();
    return { rows: message.entries.map((entry) => new Entry(entry, entry)), cursor: message.cursor, sloppy: message.sloppy };
  });
  for await (const page of found) yield { rows: page.rows, sloppy: page.sloppy };
}

/** The rows for a call that returns only their number. It asks no fallbacks, because a number can't say that rows may be missing. */
export async function* strictPages(transport: Transport, keyspace: string, options: ScanOptions): AsyncGenerator<Entry[]> {
  for await (const { rows } of scanPages(transport, keyspace, { ...options, strict: true })) yield [...rows];
}

/** Splits items into batches that a node takes. A value that is larger than a batch goes alone. */
export function* batchesOf(items: BatchItem[]): Generator<BatchItem[]> {
  let batch: BatchItem[] = [];
  let bytes = 0;
  for (const item of items) {
    const size = item.key.length + (item.sort?.length ?? 0) + (item.op === 'put' ? item.value.length : 0);
    if (batch.length === BATCH_ITEMS || (batch.length > 0 && bytes + size > BATCH_BYTES)) {
      yield batch;
      batch = [];
      bytes = 0;
    }
    batch.push(item);
    bytes += size;
  }
  if (batch.length > 0) yield batch;
}

/** The writes for a page of rows. Each step begins when the one before has succeeded, and the last has one item for each row. */
export type Steps = BatchItem[][];

/** Returns how many rows were changed. A failed condition means that a newer write survives, and is no error. */
export async function changeRows(
  found: AsyncIterable<Entry[]>,
  stepsOf: (rows: Entry[]) => Steps,
  send: (items: BatchItem[]) => Promise<PromiseSettledResult<unknown>[]>,
): Promise<number> {
  let count = 0;
  let maybeApplied = false;
  try {
    for await (const rows of found) {
      const steps = stepsOf(rows);
      for (const step of steps) {
        for (const batch of batchesOf(step)) {
          const errors: QuoralError[] = (await send(batch)).flatMap((outcome) => (outcome.status === 'rejected' ? outcome.reason : []));
          maybeApplied ||= errors.length < batch.length || errors.some((error) => error.maybeApplied);
          const failure = errors.find((error) => !(error instanceof ConditionFailedError));
          if (failure) throw failure;
          if (step === steps.at(-1)) count += batch.length - errors.length;
        }
      }
    }
    return count;
  } catch (error) {
    if (!maybeApplied || !(error instanceof QuoralError) || error.maybeApplied) throw error;
    throw new QuoralError(error.code, `some writes may have been applied: ${error.message}`, { cause: error.cause, maybeApplied });
  }
}
