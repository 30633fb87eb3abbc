// ioredis, Redlock, rate-limiter-flexible, Keyv, and express-session with connect-redis. main.py describes the environment.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { createKeyv } = require("@keyv/redis");
const { RedisStore } = require("connect-redis");
const express = require("express");
const session = require("express-session");
const { Cluster, Redis } = require("ioredis");
const { RateLimiterRedis } = require("rate-limiter-flexible");
const { createClient } = require("redis");
const Redlock = require("redlock");

const { PORT, CLUSTER_PORT, NODE_PID } = process.env;
const host = "127.0.0.1";

/** @param {Redis | Cluster} client @param {string} key */
async function commands(client, key) {
  assert.deepEqual(await client.pipeline().hset(key, "a", 1).hgetall(key).exec(), [[null, 1], [null, { a: "1" }]]);
  assert.deepEqual(await client.multi().hincrby(key, "a", 1).hget(key, "b").exec(), [[null, 2], [null, null]]);
  client.defineCommand("add", { numberOfKeys: 1, lua: "return redis.call('HINCRBY', KEYS[1], 'a', ARGV[1])" });
  assert.deepEqual([await client.add(key, 2), await client.add(key, 2)], [4, 6]);
}

/** @param {Redis} client @param {string} key */
async function lockAndLimit(client, key) {
  const redlock = new Redlock([client], { retryCount: 0 });
  const lock = await redlock.lock(key, 60_000);
  await assert.rejects(redlock.lock(key, 60_000), Redlock.LockError);
  await (await lock.extend(60_000)).unlock();
  await redlock.lock(key, 60_000);

  const limiter = new RateLimiterRedis({ storeClient: client, points: 5, duration: 3600 });
  const tries = await Promise.allSettled(Array.from({ length: 12 }, () => limiter.consume(key)));
  assert.equal(tries.filter(({ status }) => status === "fulfilled").length, 5);
  assert.equal((await limiter.get(key)).consumedPoints, 12);
}

async function sessions() {
  const store = new RedisStore({ client: await createClient({ url: `redis://${host}:${PORT}` }).connect() });
  const app = express().use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
  app.get("/", (request, response) => response.json((request.session.visits = (request.session.visits ?? 0) + 1)));
  const server = app.listen(0, host);
  await once(server, "listening");
  const url = `http://${host}:${server.address().port}`;
  const first = await fetch(url);
  const visit = async () => (await fetch(url, { headers: { cookie: first.headers.get("set-cookie") } })).json();
  assert.deepEqual([await first.json(), await visit(), await visit()], [1, 2, 3]);
  assert.deepEqual((await store.all()).map(({ visits }) => visits), [3]);
  await store.clear();
  assert.equal(await visit(), 1);
}

async function cache() {
  const keyv = createKeyv(`redis://${host}:${PORT}`, { throwOnErrors: true });
  await keyv.setMany([{ key: "tea", value: 1 }, { key: "milk", value: [2], ttl: 600_000 }]);
  assert.deepEqual(await keyv.getMany(["tea", "milk"]), [1, [2]]);
  await keyv.deleteMany(["tea", "sugar"]);
  assert.deepEqual(await keyv.hasMany(["tea", "milk"]), [false, true]);
  for (const count of [101, 1000]) {
    const keys = Array.from({ length: count }, (_, number) => `page:${count}:${number}`);
    await keyv.setMany(keys.map((key) => ({ key, value: key, ttl: 600_000 })));
    assert.deepEqual(await keyv.getMany(keys), keys);
    assert.deepEqual(await keyv.hasMany(keys), Array(count).fill(true));
    await keyv.deleteMany(keys);
    assert.deepEqual(await keyv.getMany(keys), Array(count).fill(undefined));
  }
}

async function main() {
  let cluster;
  for (const protocol of [2, 3]) {
    const client = new Redis({ host, port: PORT, protocol });
    cluster = new Cluster([{ host, port: CLUSTER_PORT }], { redisOptions: { protocol } });
    await commands(client, `plain${protocol}`);
    await commands(cluster, `cluster${protocol}`);
    await lockAndLimit(client, `user${protocol}`);
  }
  await sessions();
  await cache();
  if (NODE_PID) {
    process.kill(NODE_PID, "SIGKILL");
    const writes = () => Promise.all(Array.from({ length: 20 }, (_, number) => cluster.set(`after:${number}`, 1)));
    // main.py ends a program that tries for too long.
    while (!(await writes().catch((error) => console.log(error.message)))) await sleep(500);
  }
  process.exit();
}

main();
