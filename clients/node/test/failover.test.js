// Tests failover against fake nodes. The clients' timeouts are longer than those of the tests, so waiting one out is a failure.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import dns from 'node:dns/promises';
import { once } from 'node:events';
import net from 'node:net';
import { test as anyTest } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { RoundTrips } from '../dist/distance.js';
import { Liveness } from '../dist/liveness.js';
import { clientOf, startNode } from './fakes.js';

const test = (name, body) => anyTest(name, { timeout: 60_000 }, body);

async function until(t, hasHappened) {
  while (!(await hasHappened())) await sleep(5, undefined, { signal: t.signal });
}

/** A get that answers with the name of its node. */
const named = (name) => ({ Get: (_, answer) => answer(null, { siblings: [{ value: Buffer.from(name) }] }) });

/** The names of the nodes that answer for many keys. */
async function answering(keyspace) {
  const entries = await Promise.all(Array.from({ length: 24 }, (_, key) => keyspace.get(String(key))));
  return [...new Set(entries.map(({ value }) => String(value)))].sort().join();
}

/** Starts two nodes and a client that uses both. Each call of `method` is kept in `calls`, for the test to answer. */
async function pair(t, method, options) {
  const calls = [];
  const events = [];
  const nodes = [];
  for (const name of ['a', 'b']) {
    const keep = (call, answer) => calls.push({ node, call, answer });
    const node = await startNode(t, { ...named(name), [method]: keep });
    nodes.push(node);
  }
  const addresses = nodes.map(({ address }) => address);
  const keyspace = clientOf(t, addresses, { onEvent: (event) => events.push(event), ...options }).keyspace();
  await until(t, async () => (await answering(keyspace)) === 'a,b');
  events.length = 0;
  const arrival = (number) => until(t, () => calls[number]).then(() => calls[number]);
  return { keyspace, nodes, addresses, calls, events, arrival };
}

test('a busy time adds no distance, but a new route does', () => {
  const trips = new RoundTrips();
  const after = (count, ms) => {
    for (let done = 0; done < count; done++) trips.add(ms);
    return trips.distanceMs;
  };
  assert.deepEqual([after(19, 10), trips.isFar(0), after(1, 10), after(40, 36), after(20, 36)], [undefined, false, 10, 10, 36]);
  assert.deepEqual([trips.isFar(30), trips.isFar(12)], [false, true]);
  assert.deepEqual([after(60, 5), trips.isFar(0)], [5, false]);
  assert.deepEqual([after(1, 3), after(120, 50)], [0, 0]);
});

test('uneven round trips show no distance', () => {
  const trips = new RoundTrips();
  for (let step = 0; step < 100; step++) {
    trips.add(8 + (step % 40));
    assert.equal(trips.distanceMs, undefined);
  }
  assert.equal(trips.isHurried, false);
});

test('a far node is asked only while the near one hangs', async (t) => {
  let probes = 0;
  const Identify = (_, answer) => {
    probes++;
    setTimeout(answer, 100, null, { clusterId: 'c', foundingId: 'f' });
  };
  const near = await startNode(t, named('near'));
  const far = await startNode(t, { ...named('far'), Identify });
  const keyspace = clientOf(t, [near.address, far.address]).keyspace();
  await answering(keyspace);
  await until(t, async () => probes > 4 && (await answering(keyspace)) === 'near');
  near.freeze();
  assert.equal(await answering(keyspace), 'far');
});

test('a write leaves a node that hangs, which gets no requests until it answers again', async (t) => {
  const { keyspace, nodes, events, arrival } = await pair(t, 'Put');
  const put = keyspace.put('k', 'the-secret');
  const first = await arrival(0);
  first.node.freeze();
  const second = await arrival(1);
  assert.deepEqual(second.call.request.requestId, first.call.request.requestId);
  second.answer(null, { stamp: '7' });
  assert.equal((await put).stamp, 7n);
  assert.equal(await answering(keyspace), first.node === nodes[0] ? 'b' : 'a');
  first.node.thaw();
  await until(t, async () => (await answering(keyspace)) === 'a,b');
  assert.deepEqual(events.map(({ type, address }) => [type, address]), ['down', 'retry', 'up'].map((type) => [type, first.node.address]));
  assert.ok(events.every(({ address, message }) => message.includes(address) && !message.includes('the-secret')));
});

test('the first attempt is not cancelled, and may still win', async (t) => {
  const { keyspace, arrival } = await pair(t, 'Add');
  const add = keyspace.add('k', 1);
  const first = await arrival(0);
  first.node.freeze();
  await arrival(1);
  first.node.thaw();
  first.answer(null, { applied: true, number: '1' });
  assert.equal((await add).number, 1n);
});

test('a failed condition of the first attempt does not count once a second is sent', async (t) => {
  const { keyspace, arrival, events } = await pair(t, 'PutIf');
  const put = keyspace.put('k', 'v', { ifAbsent: true });
  const first = await arrival(0);
  first.node.freeze();
  const second = await arrival(1);
  assert.deepEqual([first, second].map(({ call }) => call.request.put.firstAttempt), [true, false]);
  first.answer(null, { applied: false });
  first.node.thaw();
  await until(t, () => events.some(({ type }) => type === 'up'));
  await answering(keyspace);
  second.answer(null, { applied: true, stamp: '7' });
  assert.equal((await put).stamp, 7n);
});

test('a batch that must not be repeated waits for its node', async (t) => {
  const { keyspace, arrival, calls, events } = await pair(t, 'Batch');
  const batch = keyspace.batch([{ op: 'touch', key: 'k' }, { op: 'put', key: 'k', value: 'v' }]);
  const first = await arrival(0);
  first.node.freeze();
  await until(t, () => events.length > 0);
  await answering(keyspace);
  first.node.thaw();
  first.answer(null, { statuses: [{ conditional: { applied: true } }, { put: {} }] });
  await batch;
  assert.equal(calls.length, 1);
});

test('neither a busy node nor stalls of the event loop cause a second attempt', async (t) => {
  const { keyspace, arrival, calls, events } = await pair(t, 'Put');
  const put = keyspace.put('k', 'v');
  const first = await arrival(0);
  for (let stalls = 0; stalls < 3; stalls++) {
    await sleep(130);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
  }
  await answering(keyspace);
  first.answer(null, {});
  await put;
  assert.deepEqual([calls.length, events], [1, []]);
});

test('a node that lives but is stuck is not waited for until the end', async (t) => {
  const { keyspace, arrival } = await pair(t, 'Put');
  const put = keyspace.put('k', 'v', { timeoutMs: 3_000 });
  (await arrival(1)).answer(null, {});
  await put;
});

test('a watch leaves a node that hangs, and goes on from its cursor', async (t) => {
  const { keyspace, arrival } = await pair(t, 'Watch');
  const watch = keyspace.watch();
  const first = await arrival(0);
  first.call.write({ cursor: Buffer.from('one') });
  const pages = (await watch)[Symbol.asyncIterator]();
  await pages.next();
  first.node.freeze();
  const next = pages.next();
  const second = await arrival(1);
  assert.notEqual(second.node, first.node);
  assert.equal(String(second.call.request.cursor), 'one');
  second.call.write({ cursor: Buffer.from('two') });
  assert.equal(String((await next).value.cursor), 'two');
});

test('clients agree on the node of a key, whatever the order of their endpoints', async (t) => {
  const { keyspace, addresses } = await pair(t, 'Put');
  const other = clientOf(t, ['127.0.0.1:1', ...addresses.toReversed()]).keyspace();
  await until(t, async () => (await answering(other)) === 'a,b');
  for (let key = 0; key < 16; key++) assert.deepEqual((await other.get(`${key}`)).value, (await keyspace.get(`${key}`)).value);
});

test('a hook that throws or rejects harms nothing', async (t) => {
  for (const onEvent of [() => assert.fail('thrown'), () => Promise.reject(new Error('rejected'))]) {
    const { keyspace, nodes } = await pair(t, 'Put', { onEvent });
    nodes[0].stop();
    assert.equal(await answering(keyspace), 'b');
  }
});

test('a name stands for all its addresses, is followed to new ones, and outlives a failed lookup', async (t) => {
  const a = await startNode(t, named('a'));
  const b = await startNode(t, named('b'), { host: '127.0.0.2', port: a.port });
  await startNode(t, named('c'), { host: '127.0.0.3', port: a.port });
  let hosts = ['127.0.0.1', '127.0.0.2'];
  const lookup = t.mock.method(dns, 'lookup', async () => hosts?.map((address) => ({ address, family: 4 })) ?? assert.fail('no name'));
  const keyspace = clientOf(t, `db.test:${a.port}`).keyspace();
  await until(t, async () => (await answering(keyspace)) === 'a,b');
  hosts = undefined;
  const lookups = lookup.mock.callCount();
  a.stop();
  await until(t, () => lookup.mock.callCount() > lookups);
  assert.equal(await answering(keyspace), 'b');
  await assert.rejects(clientOf(t, 'db.test:1', { timeoutMs: 50 }).keyspace().put('k', 'v'), { message: /db.test:1 was not resolved/, maybeApplied: false });
  hosts = ['127.0.0.3'];
  b.stop();
  assert.equal(await answering(keyspace), 'c');
});

test('discovery uses only members that answer for the same cluster, and drops those that have left', async (t) => {
  const Status = t.mock.fn((_, answer) => answer(null, { nodes }));
  const b = await startNode(t, { ...named('b'), Status });
  const hung = await startNode(t, named('hung'));
  hung.freeze();
  const strangers = [{ clusterId: 'c', foundingId: 'other' }, {}].map((ids) => startNode(t, { ...named('stranger'), Identify: (_, answer) => answer(null, ids) }));
  const nodes = [b, hung, ...(await Promise.all(strangers))].map(({ address }) => ({ clientAddress: address, state: 'suspect' }));
  const a = await startNode(t, { ...named('a'), Status });
  assert.equal(await answering(clientOf(t, a.address, { discovery: false }).keyspace()), 'a');
  assert.equal(Status.mock.callCount(), 0);
  const events = [];
  const keyspace = clientOf(t, a.address, { onEvent: (event) => events.push(event) }).keyspace();
  await until(t, async () => (await answering(keyspace)) === 'a,b');
  nodes[0].state = 'left';
  await until(t, async () => (await answering(keyspace)) === 'a');
  assert.deepEqual(events, []);
});

anyTest('a member whose name is published late is used before the next discovery', { timeout: 25_000 }, async (t) => {
  const b = await startNode(t, named('b'));
  const lookup = t.mock.method(dns, 'lookup', async () => [{ address: '127.0.0.1', family: 4 }]);
  lookup.mock.mockImplementationOnce(async () => assert.fail('no name'));
  const Status = (_, answer) => answer(null, { nodes: [{ clientAddress: `b.test:${b.port}`, state: 'alive' }] });
  const keyspace = clientOf(t, (await startNode(t, { ...named('a'), Status })).address).keyspace();
  await until(t, async () => (await answering(keyspace)) === 'a,b');
});

test('a client that is not closed lets the process end, although a node hangs', async (t) => {
  const hung = await startNode(t, {});
  hung.freeze();
  const { address } = await startNode(t, { ...named('a'), Status: () => {} });
  const program = `const keyspace = new (require('quoral').Client)(process.argv[1], { timeoutMs: 600_000 }).keyspace();
    Promise.all(Array.from({ length: 24 }, (_, key) => keyspace.get(String(key)))).then(() => setTimeout(console.log, 600, 'done'));`;
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program, `${hung.address},${address}`], { signal: t.signal });
  assert.equal(stdout, 'done\n');
});

test('close ends a socket that still connects', async (t) => {
  const connect = t.mock.method(net.Socket.prototype, 'connect', function () {
    return Object.assign(this, { connecting: true });
  });
  const client = clientOf(t, '127.0.0.1:1');
  const failed = assert.rejects(client.keyspace().put('k', 'v'), { code: 'CLOSED', maybeApplied: false });
  await until(t, () => connect.mock.callCount() > 0);
  client.close();
  await Promise.all([failed, once(connect.mock.calls[0].this, 'close')]);
});

test('a large message may cause longer silences, until it has arrived', () => {
  const silenceOf = (prepare) => {
    const liveness = new Liveness();
    const bytesRead = prepare(liveness) ?? 0;
    while (!liveness.isSilent) liveness.tick(bytesRead);
    return liveness.quietMs;
  };
  const download = (liveness) => liveness.tick(32_768) ?? 32_768;
  assert.equal(silenceOf((liveness) => liveness.noteRequest(200)), 150);
  assert.equal(silenceOf((liveness) => liveness.noteRoundTrip(200)), 350);
  assert.equal(silenceOf((liveness) => liveness.noteRequest(1 << 20)), 900);
  assert.equal(silenceOf(download), 900);
  assert.equal(silenceOf((liveness) => liveness.noteAnswer(download(liveness)) ?? 32_768), 150);
});
