// Turns the arguments of a call on one row into its message, and the answer into its result. No I/O happens here.
import { randomFillSync } from 'node:crypto';
import { status } from '@grpc/grpc-js';
import type { Attempt } from './attempt';
import * as check from './check';
import { Entry, siblingOf } from './entry';
import { ConditionFailedError } from './errors';
import type { ConditionalResponse__Output } from './generated/quoral/v1/ConditionalResponse';
import type { GetResponse__Output } from './generated/quoral/v1/GetResponse';
import type { Precondition } from './generated/quoral/v1/Precondition';
import type { TransactAdd } from './generated/quoral/v1/TransactAdd';
import { withJson } from './json';
import { Kv, serviceError, type Method } from './protocol';
import type { Added, AddOptions, Bytes, Condition, DeleteOptions, GetOptions, PutOptions, TouchOptions, Written } from './types';

/** The fields of a message that are used after it was made. */
export interface Row {
  keyspace: string;
  key: Buffer;
  sort: Buffer;
  context?: Buffer;
  timeoutMs?: number;
  firstAttempt?: boolean;
  firstSent?: Attempt['firstSent'];
  ageMs?: number;
}

export interface Operation<Result> {
  /** Its field in an item of a batch. */
  field: 'get' | 'put' | 'delete' | 'putIf' | 'deleteIf' | 'add' | 'touch';
  method: Method<object, unknown>;
  request: object;
  /** The request, or the write inside a conditional one. */
  row: Row;
  /** Throws if a condition has failed. */
  result(answer: unknown): Result;
}

/** Random bytes are fetched for many ids at once, because each fetch takes microseconds. */
const random = Buffer.alloc(4_096);
let randomUsed = random.length;

/** With such an id a `cas` key can forget old requests, and still applies none twice. */
export function timedId(): Buffer {
  if (randomUsed === random.length) {
    randomFillSync(random);
    randomUsed = 0;
  }
  const id = Buffer.allocUnsafe(16);
  id.writeUInt16BE(0x51c5);
  id.writeUIntBE(Date.now(), 2, 6);
  randomUsed += random.copy(id, 8, randomUsed, randomUsed + 8);
  return id;
}

/** Tells the node what this attempt knows about earlier ones. Messages that lack a field ignore it. */
export function mark({ row }: Operation<unknown>, attempt: Attempt): void {
  row.firstAttempt = attempt.isFirst;
  row.ageMs = attempt.ageMs;
  row.timeoutMs = attempt.timeoutMs;
}

/**
 * Throws if an answer says that a condition has failed, although its message had `first_attempt` and another attempt has been
 * sent since. That one may still be applied, so only its answer counts.
 */
export function checkOvertaken(attempt: Attempt, wasFirst: boolean, answer: unknown): void {
  if (!wasFirst || attempt.isFirst || (answer as Partial<ConditionalResponse__Output> | undefined)?.applied !== false) return;
  throw serviceError(status.DEADLINE_EXCEEDED, `${attempt.endpoint.address} has answered too late`);
}

/** In a `siblings` keyspace the client reads the key first, because a node does not for a delete with a timed request id. */
export function lacksContext({ field, row }: Operation<unknown>): boolean {
  return field === 'delete' && row.context === undefined;
}

function rowOf<Fields>(keyspace: string, key: Bytes, sort: Bytes | undefined, fields: Fields): Row & Fields {
  return { keyspace, key: check.bytes('key', key), sort: check.optionalBytes('sort', sort), ...fields };
}

function writeOf(keyspace: string, key: Bytes, { sort, context, w }: DeleteOptions, fields?: object): Row {
  const checked = context === undefined ? undefined : check.bytes('context', context);
  return rowOf(keyspace, key, sort, { context: checked, requestId: timedId(), ...check.level('w', w), ...fields });
}

export function conditionOf({ ifAbsent, ifStamp, ifValue }: Condition): Precondition | undefined {
  const count = Number(check.flag('ifAbsent', ifAbsent)) + Number(ifStamp !== undefined) + Number(ifValue !== undefined);
  if (count > 1) throw new TypeError('a write takes only one of ifAbsent, ifStamp and ifValue');
  if (ifAbsent || ifStamp === null || ifValue === null) return { absent: true };
  if (ifStamp !== undefined) return { stamp: check.int64('ifStamp', ifStamp, 0n) };
  return ifValue === undefined ? undefined : { value: check.bytes('ifValue', ifValue) };
}

function written({ stamp, context }: { stamp: string; context: Buffer }): Written {
  return withJson({ stamp: BigInt(stamp), context });
}

export function applied(answer: ConditionalResponse__Output): Written {
  if (!answer.applied) throw new ConditionFailedError(answer.current && siblingOf(answer.current));
  return written({ stamp: answer.stamp, context: check.EMPTY });
}

export function get(keyspace: string, key: Bytes, { sort, r }: GetOptions): Operation<Entry> {
  const row = rowOf(keyspace, key, sort, check.level('r', r) ?? {});
  return { field: 'get', method: Kv.Get, request: row, row, result: (answer: GetResponse__Output) => new Entry(row, answer) };
}

export function put(keyspace: string, key: Bytes, value: Bytes, options: PutOptions): Operation<Written> {
  const row = writeOf(keyspace, key, options, { value: check.bytes('value', value), ttlMs: check.ttl(options.ttlMs) });
  const condition = conditionOf(options);
  const keepTtl = check.flag('keepTtl', options.keepTtl);
  if (condition) return { field: 'putIf', method: Kv.PutIf, request: { put: row, condition, keepTtl }, row, result: applied };
  if (keepTtl) throw new TypeError('keepTtl needs one of ifAbsent, ifStamp and ifValue');
  return { field: 'put', method: Kv.Put, request: row, row, result: written };
}

export function remove(keyspace: string, key: Bytes, options: DeleteOptions): Operation<Written> {
  const row = writeOf(keyspace, key, options);
  const condition = conditionOf(options);
  if (condition) return { field: 'deleteIf', method: Kv.DeleteIf, request: { delete: row, condition }, row, result: applied };
  return { field: 'delete', method: Kv.Delete, request: row, row, result: written };
}

export function additionOf(amount: bigint | number, { min, max, ttlMs }: AddOptions): TransactAdd {
  return {
    amount: check.int64('amount', amount),
    min: min === undefined ? undefined : check.int64('min', min),
    max: max === undefined ? undefined : check.int64('max', max),
    ttlMs: check.ttl(ttlMs),
  };
}

export function add(keyspace: string, key: Bytes, amount: bigint | number, options: AddOptions): Operation<Added> {
  const row = rowOf(keyspace, key, options.sort, { ...additionOf(amount, options), requestId: timedId() });
  const result = (answer: ConditionalResponse__Output): Added => withJson({ ...applied(answer), number: BigInt(answer.number) });
  return { field: 'add', method: Kv.Add, request: row, row, result };
}

export function touch(keyspace: string, key: Bytes, options: TouchOptions): Operation<Written> {
  const fields = { ttlMs: check.ttl(options.ttlMs), condition: conditionOf(options), requestId: timedId() };
  const row = rowOf(keyspace, key, options.sort, fields);
  return { field: 'touch', method: Kv.Touch, request: row, row, result: applied };
}
