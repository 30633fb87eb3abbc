// Checks arguments, and returns them as they are sent. Protobuf would silently convert a wrong type, or cut a number.
// The nodes check all other rules, such as sizes.
import type { Bytes } from './types';

export const EMPTY = Buffer.alloc(0);

/** Node.js fires a longer timer at once. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

export function wrongType(name: string, value: unknown, wanted: string): TypeError {
  // The value itself may be long or secret.
  return new TypeError(`${name} is ${value === null ? 'null' : `of type ${typeof value}`}, must be ${wanted}`);
}

export function bytes(name: string, value: Bytes): Buffer {
  if (typeof value === 'string') return Buffer.from(value);
  if (Buffer.isBuffer(value)) return value;
  if (value instanceof Uint8Array) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  throw wrongType(name, value, 'a string or a Uint8Array');
}

export function optionalBytes(name: string, value: Bytes = EMPTY): Buffer {
  return bytes(name, value);
}

/** For arguments where the protocol gives emptiness another meaning, such as the whole keyspace. */
export function notEmpty(name: string, value: Bytes): Buffer {
  const checked = bytes(name, value);
  if (checked.length === 0) throw new RangeError(`${name} is empty, must have at least 1 byte`);
  return checked;
}

/** Replaces half of a surrogate pair, as `bytes` does. Protobuf would send it as bytes that a node can't decode. */
export function text(name: string, value: string): string {
  if (typeof value !== 'string') throw wrongType(name, value, 'a string');
  return Buffer.from(value).toString();
}

/** gRPC would take any text, and fail only at the first request. */
export function isHostAndPort(address: string): boolean {
  const port = Number(/^(?:[\w.-]+|\[[\w:.%-]+\]):(\d+)$/.exec(address)?.[1]);
  return port >= 1 && port <= 65_535;
}

export function flag(name: string, value = false): boolean {
  if (typeof value !== 'boolean') throw wrongType(name, value, 'a boolean');
  return value;
}

/** Drops the fraction. */
export function within(name: string, value: number, least: number, most = Number.MAX_SAFE_INTEGER): number {
  if (typeof value !== 'number') throw wrongType(name, value, 'a number');
  if (!(value >= least && value <= most)) throw new RangeError(`${name} is ${value}, must be from ${least} to ${most}`);
  return Math.floor(value);
}

export function ttl(ttlMs: number | undefined): number {
  return ttlMs === undefined ? 0 : within('ttlMs', ttlMs, 1);
}

export function int64(name: string, value: bigint | number, least = -(2n ** 63n)): string {
  if (typeof value !== 'bigint' && typeof value !== 'number') throw wrongType(name, value, 'a bigint or a number');
  if (typeof value === 'number' && !Number.isSafeInteger(value)) {
    throw new RangeError(`${name} is ${value}, must be a safe integer or a bigint`);
  }
  const most = least + 2n ** 64n - 1n;
  if (value < least || value > most) throw new RangeError(`${name} is ${value}, must be from ${least} to ${most}`);
  return String(value);
}

/** Returns the fields for `r` or `w`, which have one form for numbers and one for names. */
export function level(name: 'r' | 'w', value: unknown): object | undefined {
  if (value === undefined) return undefined;
  if (value === 'one' || value === 'quorum' || value === 'all') return { [`${name}Level`]: value.toUpperCase() };
  if (Number.isInteger(value)) return { [name]: within(name, value as number, 1, 2 ** 32 - 1) };
  throw new RangeError(`${name} is ${String(value)}, must be an integer, "one", "quorum" or "all"`);
}
