// Refuses unknown options. If one were ignored, a write could lose its condition or time to live, or work on other rows.
import { wrongType } from './check';

function only(...known: string[]): (options: object) => void {
  return (options) => {
    if (typeof options !== 'object' || !options || options instanceof Uint8Array) throw wrongType('options', options, 'a plain object');
    for (const name in options) {
      if (!known.includes(name) && options[name as keyof object] !== undefined) {
        throw new TypeError(`the option "${name}" is unknown, must be one of ${known.join(', ')}`);
      }
    }
  };
}

const CALL = ['signal', 'timeoutMs'];
const GET = ['sort', 'r'];
const CONDITION = ['ifAbsent', 'ifStamp', 'ifValue'];
const DELETE = ['sort', 'context', 'w', ...CONDITION];
const PUT = [...DELETE, 'ttlMs', 'keepTtl'];
const ADD = ['sort', 'min', 'max', 'ttlMs'];
const TOUCH = ['sort', 'ttlMs', 'ifStamp', 'ifValue'];
const TRANSACTION_KEY = ['keyspace', 'key', 'sort'];

export const checkOptions = {
  client: only('timeoutMs', 'caFile', 'tls', 'token', 'tokenFile', 'credentialsFromEnv', 'discovery', 'onEvent'),
  keyspace: only('feed', ...CALL),
  call: only(...CALL),
  get: only(...GET, ...CALL),
  put: only(...PUT, ...CALL),
  delete: only(...DELETE, ...CALL),
  update: only(...GET, 'w', 'ttlMs', ...CALL),
  add: only(...ADD, ...CALL),
  touch: only(...TOUCH, ...CALL),
  transactionKey: only(...TRANSACTION_KEY),
  scan: only('key', 'prefix', 'start', 'end', 'limit', 'reverse', 'r', 'strict', ...CALL),
  query: only('key', 'eq', 'prefix', 'start', 'end', 'limit', 'reverse', 'cursor', 'r', ...CALL),
  createIndex: only('number', 'perKey', ...CALL),
  indexes: only('builds', ...CALL),
  prefix: only('prefix', ...CALL),
  expire: only('prefix', 'ttlMs', ...CALL),
  lock: only('sort', 'ttlMs', 'waitMs', ...CALL),
  watch: only('key', 'fromStart', 'cursor', 'retryForMs', ...CALL),
};

export const checkItem = {
  get: only('op', 'key', ...GET),
  put: only('op', 'key', 'value', ...PUT),
  delete: only('op', 'key', ...DELETE),
  add: only('op', 'key', 'amount', ...ADD),
  touch: only('op', 'key', ...TOUCH),
};

export const checkAction = {
  put: only('op', ...TRANSACTION_KEY, 'value', 'ttlMs', 'keepTtl', ...CONDITION),
  delete: only('op', ...TRANSACTION_KEY, ...CONDITION),
  add: only('op', ...TRANSACTION_KEY, 'amount', 'min', 'max', 'ttlMs'),
  check: only('op', ...TRANSACTION_KEY, ...CONDITION),
};
