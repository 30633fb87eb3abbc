// The table of keyspaces. Those that refuse requests come first.

/** @import { Level, Snapshot, Status } from "./types.js" */
import { badge, more, table } from "./dom.js";
import { compareNames, duration, number, percent, size } from "./format.js";
import { LEVELS } from "./nodes.js";

const SHOWN = 25;

/** @param {Status} status @param {Status["keyspaces"][number]} keyspace @returns {[Level, string]} */
function stateOf(status, { name, unreadable, unwritable, damaged }) {
  const failing = [unreadable && "reads", unwritable && "writes"].filter(Boolean).join(" and ");
  if (failing) return ["bad", `${failing} fail for ${percent(Math.max(unreadable, unwritable) / status.partitions)}`];
  if (damaged) return ["bad", "reads of damaged keys fail"];
  return status.restoring.includes(name) ? ["busy", "being restored"] : ["good", "serving"];
}

/** @param {Snapshot} data @param {string} filter @param {boolean} showsAll */
export function keyspaceTable({ status, policies }, filter, showsAll) {
  const backups = new Map(status.backups.map((backup) => [backup.keyspace, `${duration(backup.age_ms)} ago`]));
  const found = status.keyspaces
    .map((keyspace) => ({ name: keyspace.name, stored: keyspace.size, policy: policies[keyspace.name], state: stateOf(status, keyspace) }))
    .filter(({ name, policy }) => `${name} ${policy?.conflicts}`.toLowerCase().includes(filter))
    .sort((a, b) => LEVELS.indexOf(a.state[0]) - LEVELS.indexOf(b.state[0]) || compareNames(a.name, b.name));
  /** @param {string} keyspace */
  const lags = (keyspace) => status.sites.filter((site) => site.keyspace === keyspace)
    .map((site) => `${site.name} ${duration(site.lag_ms)} (incoming ${duration(site.incoming_lag_ms)})`);
  const hasSites = status.sites.length > 0;
  const rows = found.slice(0, showsAll ? Infinity : SHOWN).map(({ name, stored, policy, state }) => [
    name, badge(...state), policy?.conflicts, policy && `${policy.n} / ${policy.r} / ${policy.w}`,
    [policy?.sloppy && "sloppy", policy?.feed && "feed", policy?.ttl_ms && `ttl ${duration(policy.ttl_ms)}`].filter(Boolean).join(", ") || "–",
    number(stored?.live_rows), number(stored?.dead_rows), stored ? size(stored.live_bytes + stored.dead_bytes) : "–",
    backups.get(name) ?? "never",
    ...hasSites ? [lags(name).join(", ") || "–"] : [],
  ]);
  return [
    table("Keyspaces", [
      "Keyspace", "State", "Conflicts", ["n / r / w", "number"], "Options",
      ["Live rows", "number wide"], ["Dead rows", "number wide"], ["Size", "number wide"], ["Last backup", "number"], ...hasSites ? ["Lag of sites"] : [],
    ], rows),
    more("keyspaces", rows.length, found.length),
  ];
}
