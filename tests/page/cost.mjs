// Measures the CPU time that the page costs, on Linux. It exits with 1 if that is 2 % of a core or more.
//
//   node tests/page/cost.mjs PROGRAM [NODES=20] [KEYSPACES=1000] [SECONDS=15]
//
// Three times in turns, nobody looks for SECONDS, and then five viewers ask n1 for the cluster and its busiest keys.

import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster } from "./cluster.mjs";

const [program, ...numbers] = process.argv.slice(2);
const [nodes = 20, keyspaces = 1000, seconds = 15] = numbers.map(Number);
if (!program || ![nodes, keyspaces, seconds].every((number) => Number.isInteger(number) && number > 0)) {
  console.error("usage: node tests/page/cost.mjs PROGRAM [NODES] [KEYSPACES] [SECONDS]");
  process.exit(2);
}
const cluster = new Cluster(resolve(program));

/** The user and system time of each node, in hundredths of a second. */
const ticks = () => [...cluster.processes.values()].map(({ pid }) => {
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1].split(" ");
  return Number(fields[11]) + Number(fields[12]);
});

/** @param {string} name */
async function ask(name) {
  const answer = await fetch(`${cluster.url(1)}page/data/${name}`);
  if (!answer.ok) throw new Error(await answer.text());
  return answer.json();
}

/** Returns the percent of a core that n1 has used, and the mean of the other nodes. @param {number} viewers */
async function measure(viewers) {
  const before = ticks();
  const start = Date.now();
  const view = async () => {
    while (Date.now() < start + seconds * 1000) await sleep((await Promise.all([ask("cluster"), ask("top")]))[0].refresh_ms);
  };
  await Promise.all([sleep(seconds * 1000), ...Array.from({ length: viewers }, view)]);
  const [own, ...others] = ticks().map((now, at) => ((now - before[at]) * 1000) / (Date.now() - start));
  return [own, others.reduce((sum, share) => sum + share / others.length, 0)];
}

try {
  await cluster.found(nodes);
  for (let at = 1; at < keyspaces; at++) await cluster.run("keyspace", "create", `tenant-${at}`);
  await cluster.run("bench", "--keyspace", "default", "--keys", "1000", "--rate", "200", "--seconds", "5", "--keep");
  const { verdict, refresh_ms } = await ask("cluster");
  console.log(`${nodes} nodes, ${keyspaces} keyspaces, a refresh every ${refresh_ms} ms. ${verdict}`);
  const costs = [];
  for (let round = 0; round < 3; round++) {
    const [idle, viewed] = [await measure(0), await measure(5)];
    const [own, others] = [0, 1].map((at) => `${idle[at].toFixed(2)} -> ${viewed[at].toFixed(2)}`);
    console.log(`% of a core, without -> with viewers: n1 ${own}, each other node ${others}`);
    costs.push(viewed[0] - idle[0]);
  }
  const median = costs.sort((a, b) => a - b)[1];
  console.log(`The page costs n1 ${median.toFixed(2)} % of a core (the median).`);
  process.exitCode = median < 2 ? 0 : 1;
} finally {
  await cluster.close();
}
