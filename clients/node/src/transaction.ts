// Transactions. The cluster remembers the answer to a request id, also a refusal, so the answer of any attempt counts.
import * as check from './check';
import { siblingOf, type Sibling } from './entry';
import { TransactionRefusedError } from './errors';
import type { TransactAction } from './generated/quoral/v1/TransactAction';
import { withJson } from './json';
import { additionOf, conditionOf, timedId } from './operation';
import { checkAction, checkOptions } from './options';
import { Kv, type Method } from './protocol';
import type { Plan } from './request';
import type { Limit } from './time';
import type { Transport } from './transport';
import type { Action, ActionResult, Bytes, TransactionKey } from './types';

const KEYS_MAX = 100;

interface Target {
  keyspace: string;
  key: Buffer;
  sort: Buffer;
}

function checkCount(name: string, entries: unknown): void {
  if (!Array.isArray(entries)) throw check.wrongType(name, entries, 'an array');
  check.within(`the number of ${name}`, entries.length, 1, KEYS_MAX);
}

function targetOf({ keyspace = '', key, sort }: TransactionKey): Target {
  return { keyspace: check.text('keyspace', keyspace), key: check.bytes('key', key), sort: check.optionalBytes('sort', sort) };
}

function keyOf(key: Bytes | TransactionKey): Target {
  if (typeof key !== 'object' || key instanceof Uint8Array) return targetOf({ key });
  checkOptions.transactionKey(key);
  return targetOf(key);
}

function actionOf(action: Action): TransactAction & Target {
  if (!Object.hasOwn(checkAction, action?.op)) {
    throw check.wrongType('an action', action, 'an object whose op is "put", "delete", "add" or "check"');
  }
  checkAction[action.op](action);
  const target = targetOf(action);
  if (action.op === 'add') return { ...target, add: additionOf(action.amount, action) };
  const condition = conditionOf(action);
  switch (action.op) {
    case 'put': {
      const keepTtl = check.flag('keepTtl', action.keepTtl);
      if (keepTtl && !condition) throw new TypeError('keepTtl needs one of ifAbsent, ifStamp and ifValue');
      return { ...target, condition, put: { value: check.bytes('value', action.value), ttlMs: check.ttl(action.ttlMs), keepTtl } };
    }
    case 'delete':
      return { ...target, condition, delete: {} };
    case 'check':
      if (!condition) throw new TypeError('a check needs a condition: ifAbsent, ifStamp or ifValue');
      return { ...target, condition, check: {} };
  }
}

function send<Request, Answer>(transport: Transport, plan: Plan, method: Method<Request, Answer>, request: Request): Promise<Answer> {
  return transport.run(plan, (attempt) => attempt.call(method, { ...request, timeoutMs: attempt.timeoutMs }));
}

export async function transact(transport: Transport, keyspace: string, given: readonly Action[], limit: Limit): Promise<ActionResult[]> {
  checkCount('actions', given);
  const actions = Array.from(given, actionOf);
  const plan: Plan = { limit, kind: 'write', key: actions[0]!.key };
  const { applied, results } = await send(transport, plan, Kv.Transact, { keyspace, actions, requestId: timedId() });
  const indexesOf = (flag: 'failed' | 'unjudged') => results.flatMap((result, index) => (result[flag] ? [index] : []));
  if (!applied) throw new TransactionRefusedError(indexesOf('failed'), indexesOf('unjudged'));
  return results.map(({ stamp, number }) => withJson({ stamp: BigInt(stamp), number: BigInt(number) }));
}

export async function transactGet(
  transport: Transport, keyspace: string, given: readonly (Bytes | TransactionKey)[], limit: Limit,
): Promise<(Sibling | null)[]> {
  checkCount('keys', given);
  const keys = Array.from(given, keyOf);
  const { values } = await send(transport, { limit, kind: 'read', key: keys[0]!.key }, Kv.TransactGet, { keyspace, keys });
  return values.map(({ current }) => current && siblingOf(current));
}
