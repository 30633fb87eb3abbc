// What the package offers.
export { Client, type ClientOptions } from './client';
export { Cluster } from './cluster';
export { Entry, QueryRow, type Sibling } from './entry';
export { ConditionFailedError, QuoralError, TransactionRefusedError, type ErrorCode } from './errors';
export type { ClientEvent } from './events';
export type { Keyspace } from './keyspace';
export type { Lock } from './lock';
export { definitions, detail } from './protocol';
export type * from './types';
export type { Watch, WatchPage } from './watch';
