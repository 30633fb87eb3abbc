// The table of keyspaces. Those that refuse requests come first, and internal ones last.

/** @import { History, Level, Policy, Snapshot, Status } from "./types.js" */
import { badge, cut, h, more, muted, table } from "./dom.js";
import { compareNames, count, duration, earliestTime, number, percent, size } from "./format.js";
import { LEVELS } from "./nodes.js";

const SHOWN = 25;

/** @param {Status} status @param {Status["keyspaces"][number]} keyspace @returns {[Level, string]} */
function stateOf(status, { name, unreadable, unwritable, damaged }) {
  const failing = [unreadable && "reads", unwritable && "writes"].filter(Boolean).join(" and ");
  if (failing) return ["bad", `${failing} fail for ${percent(Math.max(unreadable, unwritable) / status.partitions)}`];
  if (damaged) return ["bad", "reads of damaged keys fail"];
  return status.restoring.includes(name) ? ["busy", "being restored"] : ["good", "serving"];
}

/** @param {Policy | undefined} policy */
const kindOf = (policy) => (policy?.table ? "DynamoDB table" : policy?.internal ? "internal" : policy?.conflicts);

/** One line for the policy, and for a table one each for its TTL and its indexes. @param {Policy | undefined} policy */
function optionsOf(policy) {
  const { ttl_attribute, indexes = [] } = policy?.table ?? {};
  const lines = [
    [policy?.sloppy && "sloppy", policy?.feed && "feed", policy?.ttl_ms && `ttl ${duration(policy.ttl_ms)}`].filter(Boolean).join(", "),
    ttl_attribute ? `ttl attribute: ${ttl_attribute}` : "",
    indexes.length ? `${count(indexes.length, "index", "indexes")}: ${indexes.join(", ")}` : "",
  ].filter(Boolean);
  return lines.length ? lines.map((line) => h("div", { class: "option", title: line }, line)) : "–";
}

/** The times to which a keyspace can be restored, and the state of its history. @param {History | undefined} history */
function historyCells(history) {
  return [
    history?.earliest_ms == null ? "–" : `${earliestTime(history.earliest_ms)} to now`,
    history?.state === "open" ? `lag ${duration(history.lag_ms)}` : history?.state ?? "–",
  ];
}

/** @param {History} history */
function droppedLine({ keyspace, earliest_ms, dropped_ms }) {
  if (earliest_ms == null || dropped_ms == null) return [];
  return [muted(`The dropped keyspace ${keyspace} can be restored to a time from ${earliestTime(earliest_ms)} to ${new Date(dropped_ms).toISOString()}.`)];
}

/** @param {Snapshot} data @param {string} filter @param {boolean} showsAll */
export function keyspaceTable({ status, policies }, filter, showsAll) {
  const backups = new Map(status.backups.map((backup) => [backup.keyspace, `${duration(backup.age_ms)} ago`]));
  const found = status.keyspaces
    .map((keyspace) => ({ name: keyspace.name, stored: keyspace.size, policy: policies[keyspace.name], state: stateOf(status, keyspace) }))
    .filter(({ name, policy }) => `${name} ${policy?.conflicts} ${kindOf(policy)}`.toLowerCase().includes(filter))
    .sort((a, b) => LEVELS.indexOf(a.state[0]) - LEVELS.indexOf(b.state[0])
      || Number(a.policy?.internal) - Number(b.policy?.internal) || compareNames(a.name, b.name));
  /** @param {string} keyspace */
  const lags = (keyspace) => status.sites.filter((site) => site.keyspace === keyspace)
    .map((site) => `${site.name} ${duration(site.lag_ms)} (incoming ${duration(site.incoming_lag_ms)})`);
  const hasSites = status.sites.length > 0;
  const { window_ms = 0, bytes = 0, histories = [] } = status.history ?? {};
  /** @param {string} keyspace */
  const historyOf = (keyspace) => histories.find((of) => of.keyspace === keyspace && of.state !== "closed");
  const hasHistories = histories.length > 0;
  const rows = found.slice(0, showsAll ? Infinity : SHOWN).map(({ name, stored, policy, state }) => [
    cut(name), badge(...state), kindOf(policy), policy && `${policy.n} / ${policy.r} / ${policy.w}`,
    optionsOf(policy),
    number(stored?.live_rows), number(stored?.dead_rows), stored ? size(stored.live_bytes + stored.dead_bytes) : "–",
    backups.get(name) ?? (policy?.internal ? "not needed" : "never"),
    ...hasSites ? [lags(name).join(", ") || "–"] : [],
    ...hasHistories ? historyCells(historyOf(name)) : [],
  ]);
  return [
    table("Keyspaces", [
      "Keyspace", "State", "Kind", ["n / r / w", "number"], "Options",
      ["Live rows", "number wide"], ["Dead rows", "number wide"], ["Size", "number wide"], ["Last backup", "number"], ...hasSites ? ["Lag of sites"] : [],
      ...hasHistories ? ["Restorable", "History"] : [],
    ], rows),
    more("keyspaces", rows.length, found.length),
    hasHistories && muted(`Histories keep changes for ${duration(window_ms)}, and have about ${size(bytes)}. `
      + "`quoral history restore KEYSPACE --at TIME --as NAME` restores a keyspace."),
    ...histories.slice(showsAll ? 0 : -SHOWN).flatMap(droppedLine),
  ];
}
