// Tests the parts that need no cluster. clients/conformance tests the rest.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import tls from 'node:tls';
import * as grpc from '@grpc/grpc-js';
import * as quoral from 'quoral';
import { kindOf, operationOf } from '../dist/batch.js';
import { timedId } from '../dist/operation.js';
import { batchesOf } from '../dist/rows.js';
import { clientOf, startNode } from './fakes.js';

/** Starts a node that has only these methods, and makes a client of it. */
async function fakeNode(t, methods, timeoutMs = 600_000) {
  const { address } = await startNode(t, methods);
  const client = clientOf(t, address, { timeoutMs });
  return { address, client, keyspace: client.keyspace() };
}

test('timed ids have the marker and the time, and differ', () => {
  const before = Date.now();
  const ids = Array.from({ length: 2_000 }, timedId);
  assert.equal(new Set(ids.map((id) => id.toString('hex', 8))).size, ids.length);
  assert.equal(ids[0].toString('hex', 0, 2), '51c5');
  assert.ok(before <= ids[0].readUIntBE(2, 6) && ids[0].readUIntBE(2, 6) <= Date.now());
});

test('a batch is not repeated if a write follows a conditional one of its row', () => {
  const kind = (...items) => kindOf(items.map((item) => operationOf('k', { key: 'a', ...item })));
  assert.equal(kind({ op: 'get' }), 'read');
  assert.equal(kind({ op: 'put', value: 'v' }, { op: 'add', amount: 1 }, { op: 'get' }, { op: 'delete', sort: 'other' }), 'write');
  assert.equal(kind({ op: 'put', value: 'v', ifAbsent: true }, { op: 'delete' }), 'once');
});

test('rows are split by their number and by their size', () => {
  const sizes = (count, bytes) => {
    const items = Array(count).fill({ op: 'put', key: 'k', value: Buffer.alloc(bytes) });
    return [...batchesOf(items)].map((batch) => batch.length);
  };
  assert.deepEqual(sizes(201, 1), [100, 100, 1]);
  assert.deepEqual(sizes(4, 1 << 20), [3, 1]);
  assert.deepEqual(sizes(2, 16 << 20), [1, 1]);
});

test('bad arguments, an aborted signal and a closed client fail before anything is sent', async (t) => {
  const { address, client, keyspace } = await fakeNode(t, {});
  assert.throws(() => new quoral.Client([]), RangeError);
  assert.throws(() => new quoral.Client(address, { token: 'secret' }), /only sent with TLS/);
  await assert.rejects(keyspace.get('k', { signal: AbortSignal.abort('why') }), { name: 'AbortError', cause: 'why' });
  client.close();
  await assert.rejects(keyspace.put('k', 5), { name: 'TypeError', message: /^value is of type number/ });
  await assert.rejects(keyspace.put('k', 'v', { ttlMs: 0.4 }), RangeError);
  await assert.rejects(keyspace.put('k', 'v', { ifAbsent: true, ifStamp: 1n }), TypeError);
  await assert.rejects(keyspace.add('k', 2 ** 53), RangeError);
  await assert.rejects(keyspace.add('k', 2n ** 63n), RangeError);
  await assert.rejects(keyspace.deleteAll(''), RangeError);
  await assert.rejects(keyspace.scan('cart').next(), TypeError);
  for (const call of ['get', 'delete', 'count', 'deleteAll']) await assert.rejects(keyspace[call]('cart', 'mug'), TypeError);
  await assert.rejects(keyspace.add('k', 2n ** 63n - 1n), { code: 'CLOSED', maybeApplied: false });
});

test('each call, each item of a batch and the constructor refuse an unknown option', async (t) => {
  const { address, client, keyspace } = await fakeNode(t, {});
  client.close();
  const refusal = { name: 'TypeError', message: /^the option "ttl" is unknown, must be one of \w+, / };
  const options = { ttl: 1_000 };
  assert.throws(() => new quoral.Client(address, options), refusal);
  await assert.rejects(client.ensureKeyspace('k', 'cas', options), refusal);
  for (const call of ['get', 'delete', 'touch', 'getAndTouch', 'count', 'deleteAll', 'expireAll', 'lock']) {
    await assert.rejects(keyspace[call]('k', options), refusal);
  }
  for (const call of ['put', 'update', 'add']) await assert.rejects(keyspace[call]('k', 'v', options), refusal);
  for (const op of ['get', 'put', 'delete', 'add', 'touch']) await assert.rejects(keyspace.batch([{ op, key: 'k', ...options }]), refusal);
  await assert.rejects(keyspace.batch([], options), refusal);
  await assert.rejects(keyspace.scan(options).next(), refusal);
  await assert.rejects(keyspace.watch(options), refusal);
  await assert.rejects(keyspace.deleteAll('k', { sort: 'cart/1' }), /"sort" is unknown, must be one of prefix, signal, timeoutMs$/);
});

test('a Client takes only a host and a port, but a Cluster all that gRPC takes', () => {
  for (const bad of ['http://127.0.0.1:4100', '127.0.0.1:99999', '127.0.0.1:0', '127.0.0.1', ':4100', '::1:4100', '127.0.0.1:4100/']) {
    assert.throws(() => new quoral.Client(['127.0.0.1:4100', bad]), RangeError, bad);
  }
  new quoral.Client('localhost:1, [::1]:65535,node_1.my-site.test:7400').close();
  new quoral.Cluster(['dns:///localhost:7400']).close();
});

test('a Cluster repeats a write only if it has a request id', async (t) => {
  for (const [requestId, attempts] of [[undefined, 1], [Buffer.alloc(0), 1], [timedId(), 2]]) {
    let calls = 0;
    const { address } = await startNode(t, { Put: (_, answer) => answer(++calls === 1 ? { code: grpc.status.UNAVAILABLE } : null, {}) });
    const cluster = new quoral.Cluster([address]);
    t.after(() => cluster.close());
    const applied = await cluster.put({ key: Buffer.from('k'), requestId }).then(() => 'YES', (error) => quoral.detail(error).applied);
    assert.deepEqual([calls, applied], [attempts, attempts === 1 ? 'MAYBE' : 'YES']);
  }
});

test('a transaction is sent again after a held key, with the same id', async (t) => {
  const ids = [];
  const Transact = ({ request }, answer) => {
    ids.push(request.requestId.toString('hex'));
    answer(ids.length === 1 ? { code: grpc.status.UNAVAILABLE } : null, { applied: true, results: [{ stamp: 9, number: 1 }] });
  };
  const { keyspace } = await fakeNode(t, { Transact });
  assert.deepEqual(await keyspace.transact([{ op: 'add', key: 'k', amount: 1 }]), [{ stamp: 9n, number: 1n }]);
  assert.deepEqual(ids, [ids[0], ids[0]]);
});

test('a transaction names a wrong argument', async (t) => {
  const { keyspace } = await fakeNode(t, {});
  await assert.rejects(keyspace.transact([{ op: 'touch', key: 'k' }]), TypeError);
  await assert.rejects(keyspace.transact([{ op: 'add', key: 'k', amount: 1, ifAbsent: true }]), /"ifAbsent" is unknown/);
  await assert.rejects(keyspace.transactGet('key'), /must be an array/);
});

/** Starts a server that accepts connections and says nothing. */
async function silentAddress(t) {
  const server = createServer((socket) => t.after(() => socket.destroy())).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  return `127.0.0.1:${server.address().port}`;
}

test('a request fails at once when no certificate is trusted, and names the CA file', { timeout: 30_000 }, async (t) => {
  const ports = new Set();
  t.mock.method(tls, 'connect', ({ socket }) => {
    ports.add(socket.remotePort);
    return socket.destroy(Object.assign(new Error('refused'), { code: 'UNABLE_TO_VERIFY_LEAF_SIGNATURE' }));
  });
  const client = new quoral.Client([await silentAddress(t), await silentAddress(t)], { tls: true, timeoutMs: 600_000 });
  t.after(() => client.close());
  await assert.rejects(client.keyspace().put('k', 'v'), { message: /not trusted: caFile .*refused/, maybeApplied: false });
  assert.equal(ports.size, 2);
});

test('a timeout without a connection names the address and the port for clients', async (t) => {
  const address = await silentAddress(t);
  const client = new quoral.Client(address, { timeoutMs: 200 });
  t.after(() => client.close());
  await assert.rejects(client.keyspace().get('k'), { message: new RegExp(`^no gRPC connection to ${address} .* port for clients`) });
});

test('a port with other services of gRPC is named as the wrong one', async (t) => {
  const { address, keyspace } = await fakeNode(t, { Identify: undefined });
  await assert.rejects(keyspace.get('k'), { message: `${address} is not a node's port for clients` });
});

test('only a first attempt with a fresh clock has first_sent, and it stays alone for 75 ms', async (t) => {
  let now = 0;
  // The clock stands still until the attempt that fails, so that `first_sent` is exact.
  let failedAt;
  t.mock.method(performance, 'now', () => now + (failedAt ? Date.now() - failedAt : 0));
  t.mock.method(Math, 'random', () => 0);
  const clock = { process: String(2n ** 64n - 1n), atUs: '1000000' };
  const sent = [];
  const Put = ({ request }, answer) => {
    if (sent.push(request.firstSent) !== 2) return answer(null, { clock });
    failedAt = Date.now();
    answer({ code: grpc.status.UNAVAILABLE });
  };
  const { keyspace } = await fakeNode(t, { Put });
  await keyspace.put('k', 'v');
  now += 2_000;
  const began = process.hrtime.bigint();
  await keyspace.put('k', 'v');
  assert.ok(process.hrtime.bigint() - began >= 75_000_000n);
  now += 10_001;
  await keyspace.put('k', 'v');
  assert.deepEqual(sent, [null, { ...clock, atUs: '3000000' }, null, null]);
});

test('an error of deleteAll says whether any row may be deleted', async (t) => {
  const refused = { error: { code: grpc.status.PERMISSION_DENIED, failure: { applied: 'NO' } } };
  let statuses;
  const { keyspace } = await fakeNode(t, {
    Scan: (call) =>
      call.request.cursor.length > 0
        ? call.emit('error', { code: grpc.status.PERMISSION_DENIED })
        : call.write({ entries: [{}, {}], cursor: Buffer.from('more') }),
    Batch: (_, answer) => answer(null, { statuses }),
  });
  for (const [last, maybeApplied] of [[refused, false], [{ delete: {} }, true], [{ error: { code: grpc.status.INTERNAL } }, true]]) {
    statuses = [refused, last];
    await assert.rejects(keyspace.deleteAll('k'), { code: 'DENIED', maybeApplied });
  }
  statuses = [{ delete: {} }, { delete: {} }];
  await assert.rejects(keyspace.deleteAll('k'), { code: 'DENIED', maybeApplied: true });
});

test('a page says that it is sloppy, and a number asks no fallbacks', async (t) => {
  const asked = [];
  const Scan = (call) => {
    asked.push(call.request.sloppy);
    call.write({ sloppy: true });
  };
  const { keyspace } = await fakeNode(t, { Scan });
  assert.deepEqual((await keyspace.scanPages({ key: 'cart' }).next()).value, { rows: [], sloppy: true });
  await keyspace.count('cart');
  await keyspace.deleteAll('cart');
  await keyspace.scan({ key: 'cart', strict: true }).next();
  assert.deepEqual(asked, [undefined, false, false, false]);
});

test('a watch that goes on waits longer for its node than a request does', async (t) => {
  const Watch = (call) => {
    const { cursor } = call.request;
    if (cursor.length > 0) return setTimeout(() => call.write({ cursor: Buffer.from(`after ${cursor}`) }), 50);
    call.write({ cursor: Buffer.from('first') });
    call.end();
  };
  const { keyspace } = await fakeNode(t, { Watch }, 2);
  const pages = (await keyspace.watch({ timeoutMs: 600_000 }))[Symbol.asyncIterator]();
  await pages.next();
  assert.equal(String((await pages.next()).value.cursor), 'after first');
});

test('a client keeps nothing of a watch that is closed', { timeout: 30_000 }, async (t) => {
  const { keyspace } = await fakeNode(t, { Watch: (call) => call.write({}) });
  const signal = new WeakRef(new AbortController().signal);
  await keyspace.watch({ signal: signal.deref() }).then((watch) => watch.close());
  while (signal.deref() && !t.signal.aborted) await setImmediate().then(() => globalThis.gc());
});

test('close ends a TLS handshake with a node that stands still', { timeout: 30_000 }, async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const client = new quoral.Client(`127.0.0.1:${server.address().port}`, { tls: true, timeoutMs: 60_000 });
  const failed = assert.rejects(client.keyspace().put('k', 'v'), { code: 'CLOSED', maybeApplied: false });
  const [socket] = await once(server, 'connection');
  server.close();
  t.after(() => socket.destroy());
  await once(socket, 'data');
  client.close();
  await Promise.all([failed, once(socket, 'close')]);
});

test('queries are checked', async (t) => {
  const { keyspace } = await fakeNode(t, {});
  for (const bad of [{ eq: NaN }, { end: Infinity }, { start: 2 ** 53 }, { cursor: Buffer.alloc(0) }]) {
    await assert.rejects(keyspace.countQuery('index', bad), RangeError);
  }
  for (const bad of [{ eq: null }, { prefix: 1 }, { equal: 'a' }]) await assert.rejects(keyspace.countQuery('index', bad), TypeError);
  assert.equal(await keyspace.countQuery('index', { limit: 0 }), 0);
});

test('results and errors survive JSON.stringify, and keep their types', async (t) => {
  const stamp = String(2n ** 64n - 1n);
  const value = Buffer.from([0, 255]);
  const found = { siblings: [{ value, stamp }], context: value };
  const { keyspace } = await fakeNode(t, {
    Get: (_, answer) => answer(null, found),
    Put: (_, answer) => answer(null, { stamp, context: value }),
    PutIf: (_, answer) => answer(null, { applied: true, stamp }),
    Add: (_, answer) => answer(null, { applied: true, stamp, number: '-5' }),
    GetAndTouch: (_, answer) => answer(null, { applied: true, current: { value, stamp } }),
    Batch: (_, answer) => answer(null, { statuses: [{ conditional: { current: { value, stamp } } }, { put: { stamp } }] }),
    Watch: (call) => call.write({ changes: [found] }),
  });
  const json = async (result) => JSON.parse(JSON.stringify(await result));
  const [sibling] = (await json(keyspace.get('k'))).siblings;
  assert.deepEqual([Buffer.from(sibling.value), sibling.stamp], [value, stamp]);
  assert.deepEqual(await keyspace.put('k', 'v'), { stamp: BigInt(stamp), context: value });
  for (const result of [keyspace.put('k', 'v'), keyspace.put('k', 'v', { ifAbsent: true }), keyspace.getAndTouch('k')]) {
    assert.equal((await json(result)).stamp, stamp);
  }
  assert.equal((await json(keyspace.add('k', 1))).number, '-5');
  assert.equal((await json(keyspace.lock('k', { ttlMs: 600_000 }))).token, stamp);
  const [{ reason }, put] = await json(keyspace.batch([{ op: 'touch', key: 'a' }, { op: 'put', key: 'b', value }]));
  assert.deepEqual([reason.code, reason.maybeApplied, reason.current.stamp, put.value.stamp], ['CONDITION', false, stamp, stamp]);
  assert.match(reason.message, /^not applied/);
  const page = await json((await keyspace.watch())[Symbol.asyncIterator]().next());
  assert.equal(page.value.changes[0].siblings[0].stamp, stamp);
  assert.throws(() => JSON.stringify(1n), TypeError);
});

test('a keyspace is made with a feed, and one without it is named', async (t) => {
  const { client } = await fakeNode(t, {
    ListKeyspaces: (_, answer) => answer(null, { keyspaces: [{ name: 'old', conflicts: 'lww' }] }),
    CreateKeyspace: ({ request: { name, conflicts, feed } }, answer) => answer(null, { keyspace: { name, conflicts, feed } }),
  });
  await client.ensureKeyspace('new', 'lww', { feed: true });
  await client.ensureKeyspace('old', 'lww');
  await assert.rejects(client.ensureKeyspace('old', 'lww', { feed: true }), { code: 'INVALID', message: /without a feed/ });
});
