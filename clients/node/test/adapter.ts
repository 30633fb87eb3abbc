// The adapter for clients/conformance, whose README describes the requests.
import { createInterface } from 'node:readline';
import * as grpc from '@grpc/grpc-js';
import {
  Client, ConditionFailedError, definitions, Entry, QuoralError, TransactionRefusedError, type Action,
  type Added, type BatchItem, type ClientEvent, type Lock, type Policy, type QueryRow, type Term, type Watch, type WatchPage, type Written,
} from 'quoral';

interface Request {
  op: string; keyspace: string; key: string; sort?: string; value: string; context?: string; append: string;
  endpoints: string[]; timeout_ms?: number; ca_file?: string; token?: string; discovery?: boolean; conflicts: Policy; feed?: boolean;
  ttl_ms: number; wait_ms?: number; if_absent?: boolean; if_stamp?: string; if_value?: string; keep_ttl?: boolean;
  amount: bigint; min?: bigint; max?: bigint; items: Request[];
  prefix?: string; start?: string; end?: string; limit?: number; reverse?: boolean; from_start?: boolean; cursor?: string;
  index: string; field: string; number?: boolean; per_key?: boolean; builds?: boolean; eq?: string; r?: number;
  request: Request; times: number; callers: number;
}

const { Kv } = (grpc.loadPackageDefinition(definitions).quoral as grpc.GrpcObject).v1 as Record<'Kv', grpc.ServiceClientConstructor>;
let client: Client;
let bare: InstanceType<typeof Kv> | undefined;
let firstEndpoint: string;
let events: string[];
let lock: Lock;
let watch: Watch | undefined;
let pages: AsyncIterator<WatchPage>;

const fromHex = (text?: string): Buffer | undefined => (text === undefined ? undefined : Buffer.from(text, 'hex'));
const rowOf = (entry: Entry): object => ({ key: String(entry.key), sort: String(entry.sort), values: entry.values.map(String) });

function optionsOf(request: Request) {
  const { sort, min, max, prefix, start, end, limit, reverse } = request;
  return {
    sort, min, max, prefix, start, end, limit, reverse,
    timeoutMs: request.timeout_ms,
    ttlMs: request.ttl_ms,
    context: fromHex(request.context),
    ifAbsent: request.if_absent,
    ifStamp: request.if_stamp === undefined ? undefined : BigInt(request.if_stamp),
    ifValue: request.if_value,
    keepTtl: request.keep_ttl,
  };
}

function itemOf(item: Request): object {
  const { op, keyspace, key, value, amount } = item;
  return { op, keyspace, key, value, amount, ...optionsOf(item) };
}

function answerOf(op: string, result: Entry | Written): object {
  if (result instanceof Entry) {
    const only = result.siblings.length === 1 && { stamp: String(result.stamp), expires_at_ms: result.siblings[0].expiresAtMs ?? 0 };
    return { values: result.values.map(String), context: result.context.toString('hex'), ...only };
  }
  if (op === 'add') return { number: (result as Added).number };
  return op === 'put' ? { stamp: String(result.stamp) } : {};
}

function failureOf(error: unknown): object {
  const message = String(error);
  if (error instanceof ConditionFailedError) {
    return { error: 'condition', message, maybe: false, values: error.current ? [String(error.current.value)] : [] };
  }
  if (error instanceof TransactionRefusedError) return { error: 'condition', message, maybe: error.maybeApplied, failed: error.failed };
  if (error instanceof QuoralError) {
    const others: Record<string, string> = { OVERLOADED: 'unavailable', CONFLICT: 'other', ABORTED: 'other', CLOSED: 'other' };
    return { error: others[error.code] ?? error.code.toLowerCase(), message, maybe: error.maybeApplied };
  }
  return { error: error instanceof TypeError || error instanceof RangeError ? 'invalid' : 'other', message, maybe: false };
}

function callBare(method: 'Get' | 'Put', { keyspace, key, value }: Request): Promise<object> {
  const stub = (bare ??= new Kv(firstEndpoint, grpc.credentials.createInsecure(), { 'grpc.enable_http_proxy': 0 }));
  const message = { keyspace, key: Buffer.from(key), ...(method === 'Put' && { value: Buffer.from(value) }) };
  return new Promise((resolve, reject) => stub[method](message, (error: unknown) => (error ? reject(error) : resolve({}))));
}

async function repeat({ request, times, callers }: Request): Promise<object> {
  let left = times;
  let failure: object | undefined;
  const caller = async (_: unknown, number: number): Promise<void> => {
    const own = { ...request, key: request.key?.replaceAll('#', String(number)) };
    while (!failure && left-- > 0) await perform(own).catch((error: unknown) => (failure ??= failureOf(error)));
  };
  await Promise.all(Array.from({ length: callers }, caller));
  return failure ?? {};
}

function close(): void {
  client?.close();
  bare?.close();
  bare = undefined;
}

function connect({ endpoints, timeout_ms: timeoutMs, ca_file: caFile, token, discovery }: Request): object {
  const reported: string[] = (events = []);
  const onEvent = ({ message }: ClientEvent): number => reported.push(message);
  client = new Client(endpoints, { timeoutMs, caFile, token, discovery: discovery ? undefined : false, onEvent });
  firstEndpoint = endpoints[0];
  return {};
}

async function perform(request: Request): Promise<object> {
  switch (request.op) {
    case 'connect':
      close();
      return connect(request);
    case 'events':
      return { events };
    case 'ensure_keyspace':
      await client.ensureKeyspace(request.keyspace, request.conflicts, { feed: request.feed });
      return {};
    case 'wait_lost':
      if (!lock.signal.aborted) await new Promise((resolve) => lock.signal.addEventListener('abort', resolve));
      return {};
    case 'unlock':
      await lock.release();
      return {};
    case 'page': {
      const page: WatchPage = (await pages.next()).value;
      return { changes: page.changes.map(rowOf), cursor: page.cursor.toString('hex') };
    }
    case 'repeat':
      return repeat(request);
    case 'bare_get':
      return callBare('Get', request);
    case 'bare_put':
      return callBare('Put', request);
    default:
      return performInKeyspace(request);
  }
}

async function performInKeyspace(request: Request): Promise<object> {
  const { op, key } = request;
  const keyspace = client.keyspace(request.keyspace);
  const options = optionsOf(request);
  switch (op) {
    case 'get':
    case 'delete':
    case 'touch':
      return answerOf(op, await keyspace[op](key, options));
    case 'put':
      return answerOf(op, await keyspace.put(key, request.value, options));
    case 'add':
      return answerOf(op, await keyspace.add(key, request.amount, options));
    case 'update':
      return answerOf(op, await keyspace.update(key, (values) => [...values.map(String).sort(), request.append].join(), options));
    case 'get_and_touch': {
      const found = await keyspace.getAndTouch(key, options);
      return { values: found ? [String(found.value)] : [] };
    }
    case 'batch': {
      const items = request.items.map(itemOf) as BatchItem[];
      const outcomes = (await keyspace.batch(items)).map((outcome, index) =>
        outcome.status === 'fulfilled' ? answerOf(items[index].op, outcome.value) : failureOf(outcome.reason),
      );
      return { outcomes };
    }
    case 'transact':
      return { results: await keyspace.transact(request.items.map(itemOf) as Action[]) };
    case 'transact_get': {
      const found = await keyspace.transactGet(request.items);
      return { rows: found.map((one) => ({ values: one ? [String(one.value)] : [], stamp: one?.stamp })) };
    }
    case 'scan': {
      const rows = [];
      for await (const entry of keyspace.scan({ key, ...options })) rows.push(rowOf(entry));
      return { rows };
    }
    case 'count':
      return { count: await keyspace.count(key, options) };
    case 'delete_all':
      return { count: await keyspace.deleteAll(key, options) };
    case 'expire_all':
      return { count: await keyspace.expireAll(key, options) };
    case 'lock':
      lock = await keyspace.lock(key, { ...options, waitMs: request.wait_ms });
      return { token: String(lock.token) };
    case 'watch':
      watch?.close();
      watch = await keyspace.watch({ key, fromStart: request.from_start, cursor: fromHex(request.cursor) });
      pages = watch[Symbol.asyncIterator]();
      return {};
    default:
      return performOnIndex(request);
  }
}

async function performOnIndex(request: Request): Promise<object> {
  const { op, index, key, prefix, limit, reverse, r, number } = request;
  const keyspace = client.keyspace(request.keyspace);
  const term = (text?: string): Term | undefined => (!text || !number ? text : /^-?\d+$/.test(text) ? BigInt(text) : Number(text));
  const bounds = { eq: term(request.eq), start: term(request.start), end: term(request.end) };
  const options = { key, prefix, limit, reverse, r, cursor: fromHex(request.cursor), ...bounds };
  const queried = (row: QueryRow): object => ({ ...rowOf(row), term: row.term });
  const rows = [];
  switch (op) {
    case 'create_index':
      await keyspace.createIndex(index, request.field, { number, perKey: request.per_key });
      return {};
    case 'drop_index':
      await keyspace.dropIndex(index);
      return {};
    case 'indexes': {
      const indexes = (await keyspace.indexes({ builds: request.builds })).map((info) => (
        { ...info, per_key: info.perKey, built: info.builds.map((build) => build.partitionsBuilt === build.partitions) }
      ));
      return { indexes };
    }
    case 'query':
      for await (const row of keyspace.query(index, options)) rows.push(queried(row));
      return { rows };
    case 'query_pages': {
      const cursors = [];
      for await (const page of keyspace.queryPages(index, options)) {
        rows.push(...page.rows.map(queried));
        cursors.push(page.cursor.toString('hex'));
      }
      return { rows, pages: cursors.length, cursor: cursors.at(-1) };
    }
    case 'count_query':
      return { count: await keyspace.countQuery(index, options) };
    default:
      throw new Error(`there is no op ${op}`);
  }
}

// JSON.parse and JSON.stringify know no bigint, so these numbers pass them as text. Quotes inside a string are escaped, and don't match.
const parse = (line: string): Request =>
  JSON.parse(line.replace(/"(amount|min|max)":\s*(-?\d+)/g, '"$1":"$2"'), (name, value) => (/^(amount|min|max)$/.test(name) ? BigInt(value) : value));
const format = (answer: object): string =>
  JSON.stringify(answer, (_, value) => (typeof value === 'bigint' ? String(value) : value)).replace(/"number":"(-?\d+)"/g, '"number":$1');

for await (const line of createInterface({ input: process.stdin })) {
  console.log(format(await perform(parse(line)).catch(failureOf)));
}
// The process ends by itself only if the client has left no handle.
close();
