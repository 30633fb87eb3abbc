// The requests about indexes, and the pages of a query.
import * as check from './check';
import { QueryRow } from './entry';
import { Indexes } from './protocol';
import { paged } from './rows';
import type { Transport } from './transport';
import type { QueryOptions, QueryPage, Term } from './types';

function term(name: string, value: Term | undefined): string | undefined {
  if (value === undefined) return undefined;
  if (typeof value === 'string') return check.text(name, value);
  if (typeof value === 'bigint') return String(value);
  if (typeof value !== 'number') throw check.wrongType(name, value, 'a string, a number or a bigint');
  // A greater number has lost its last digits, and would find other rows.
  if (Math.abs(value) <= Number.MAX_SAFE_INTEGER) return String(value);
  throw new RangeError(`${name} is ${value}, must be a finite number within the safe integers, a bigint or a string`);
}

export function queryPages(transport: Transport, keyspace: string, index: string, options: QueryOptions): AsyncGenerator<QueryPage, void> {
  const request = {
    keyspace,
    index: check.text('index', index),
    key: options.key === undefined ? check.EMPTY : check.notEmpty('key', options.key),
    eq: term('eq', options.eq),
    prefix: options.prefix === undefined ? undefined : check.text('prefix', options.prefix),
    start: term('start', options.start),
    end: term('end', options.end),
    reverse: check.flag('reverse', options.reverse),
    // The empty cursor of a last page would begin the query again.
    cursor: options.cursor === undefined ? check.EMPTY : check.notEmpty('cursor', options.cursor),
    ...check.level('r', options.r),
  };
  return paged(transport, options, request, async (attempt, fields) => {
    const { rows, cursor } = await attempt.call(Indexes.Query, { ...request, ...fields });
    return { rows: rows.map((row) => new QueryRow(row.term, row.entry!)), cursor };
  });
}
