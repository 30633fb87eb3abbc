// Makes a large cluster with many troubles out of a real answer, to test the layout.

/** Returns 100 nodes, of which a whole zone is down, and 1000 keyspaces. @param {import("../../src/frontend/http/page/assets/types.js").Snapshot} real */
export function enlarged(real) {
  /** @template T @param {number} length @param {(at: number) => T} make */
  const list = (length, make) => Array.from({ length }, (_, at) => make(at));
  const hour = list(360, (at) => {
    const load = 1 + Math.sin(at / 40) / 4 + Math.sin(at * at) / 20;
    const outage = Math.max(0, at - 290);
    return [(Math.floor(real.now_ms / real.slot_ms) - 359 + at) * real.slot_ms, {
      reads: 410_000 * load, writes: 150_000 * load, failed: outage && 9000, hints: outage * 59_000, away: outage && 33,
      read_p50: 400 * load, read_p99: (outage ? 4100 : 2300) * load, write_p50: 1900 * load, write_p99: 8000 * load,
    }];
  });
  const nodes = list(100, (at) => ({
    ...real.status.nodes[0], node_id: `id${at}`, name: `quoral-${at}`, zone: `eu-west-1${"abc"[at % 3]}`, ownership: 0.01,
    state: at % 3 === 2 ? "down" : "alive", state_for_ms: 690_000, hints: at % 3 === 2 ? 123_456 : 0, problem: null,
    disk_bytes: 4e11, disk_full: at === 40, refill: at === 9 ? { trees: 7000, done: 2500 } : null,
  }));
  const details = nodes.filter((node) => node.state === "alive").map((node) => [node.node_id, {
    disk: { size: 1e12, free: node.disk_full ? 1e6 : 5.5e11 }, requests: { ...hour[0][1], reads: 6100, writes: 2200 },
    jobs: [{ work: "anti-entropy", state: "running", done: 900, left: 2100, unit: "trees", reason: "" }],
  }]);
  details[0][1].jobs.push({ work: "backup", state: "running", done: 64, left: 192, unit: "partitions", reason: "keyspace tenant-7" });
  const keyspaces = list(1000, (at) => ({ name: `tenant-${at}`, unreadable: 0, unwritable: at === 777 ? 8 : 0 }));
  keyspaces[0].name = "Orders".padEnd(255, "s");
  keyspaces[1].name = "@transactions";
  const policies = Object.fromEntries(keyspaces.map(({ name }) => [name, { ...real.policies.default, internal: name.startsWith("@") }]));
  policies[keyspaces[0].name].table = { ttl_attribute: "ends", indexes: list(20, (at) => `by-attribute-${at}`) };
  const backups = keyspaces.slice(20).map(({ name }, at) => ({ keyspace: name, age_ms: at * 9000 }));
  return {
    ...real, hour,
    verdict: "Writes fail for 8 of 256 partitions in tenant-777, reads fine. 33 nodes are away: quoral-2 (down for 11 min), " +
      "quoral-5 (down for 11 min), quoral-8 (down for 11 min) and 30 more; 4074048 hints wait for them.",
    notes: {
      way_out: ["to serve all requests again: bring back quoral-2, quoral-5, quoral-8 and 30 more; make room on quoral-40"],
      full_disks: ["the disk of quoral-40 is full"], refills: ["quoral-9 lost its disk"], restores: ["keyspace tenant-5 is closed"],
      indexes: ["index by_email of tenant-6 is being built: quoral-40 waits at 12% (the disk is full)"],
    },
    status: {
      ...real.status, nodes, keyspaces, backups, partitions: 256, refusing: true, restoring: ["tenant-5"], answered_by: "id0",
      unbuilt_indexes: [{ name: "by_email", node: "quoral-40", problem: "the disk is full" }],
    },
    details: Object.fromEntries(details),
    policies,
    proofs: { proved: 60, unproved: 196, oldest_ms: real.now_ms - 700_000 },
    ring: { counts: [0, 256, 0], segments: list(256, (at) => [1, [at % 99, (at + 1) % 99, (at + 2) % 99]]) },
  };
}
