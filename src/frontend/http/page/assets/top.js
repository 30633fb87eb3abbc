// The busiest and the largest keys, and the slowest requests, from the JSON of `quoral top`.

import { ask, reasonOf } from "./api.js";
import { badge, cut, h, muted, printable, prose, table } from "./dom.js";
import { duration, latency, names, number, size } from "./format.js";

/** @typedef {{keyspace: string, key?: string, key_b64?: string, sort?: string, sort_b64?: string, key_hidden?: boolean}} Keyed */
/** @typedef {Keyed & {reads_per_second: number, writes_per_second: number}} Busy */
/** @typedef {Keyed & {rows: number, bytes: number}} Large */
/** @typedef {{node: string, took_us: number, answered: boolean}} Wait */
/**
 * @typedef {Keyed & {verb: string, node: string, outcome: string, ago_ms: number, took_us: number, queue_us: number,
 *   disk_us: number, replicas: Wait[], forwarded_to: Wait[], culprit: string | null}} Slow
 */

const BUSY_SHOWN = 10;

/** Writes a key so that it can be typed into the lookup. @param {string | undefined} text @param {string | undefined} base64 */
function escaped(text = "", base64) {
  /** @param {string} letter */
  const hex = (letter) => (letter === "\\" ? "\\\\" : `\\x${letter.charCodeAt(0).toString(16).padStart(2, "0")}`);
  return base64 ? atob(base64).replace(/[^ -~]|\\/g, hex) : printable(text.replace(/[\t\n\\]/g, hex));
}

/** @param {Keyed} row */
function keyCell(row) {
  const key = escaped(row.key, row.key_b64);
  if (!key) return h("span", { class: "muted" }, row.key_hidden ? "hidden" : "–");
  const sort = escaped(row.sort, row.sort_b64);
  const text = sort ? `${key} · ${sort}` : key;
  return h("button", { class: "link key", title: text, "data-key": JSON.stringify([row.keyspace, key, sort]) }, text);
}

/** @param {Slow} slow */
function slowRow(slow) {
  /** @param {Wait} wait */
  const waited = (wait) => h("span", {}, h("span", { class: "muted" }, `${wait.node}: `), !wait.answered && "over ", latency(wait.took_us));
  return [
    h("b", {}, latency(slow.took_us)), slow.culprit ?? "–",
    [`${slow.verb} at ${slow.node} `, slow.outcome !== "ok" && badge("bad", slow.outcome.replaceAll("_", " "))],
    cut(slow.keyspace), keyCell(slow), latency(slow.queue_us || null), latency(slow.disk_us || null),
    [...slow.replicas.map(waited), slow.forwarded_to.length > 0 && "forwarded to ", ...slow.forwarded_to.map(waited)],
    duration(slow.ago_ms),
  ];
}

/** @param {string} period @param {Parameters<typeof table>} contents */
function card(period, ...[title, columns, rows]) {
  return h("section", { class: "card" }, h("div", { class: "heading" }, h("h2", {}, title), h("span", { class: "muted" }, period)),
    rows.length ? table(title, columns, rows) : muted("There were none."));
}

export async function busiest() {
  /** @type {{keyspaces: Busy[], keys: Busy[], slowest: Slow[], largest_keys: Large[], largest_values: Large[], missing: {node: string}[]}} */
  let top;
  try {
    top = await (await ask("data/top")).json();
  } catch (error) {
    return [h("p", { class: "warn tinted" }, prose(reasonOf(error)))];
  }
  /** @param {Busy} row */
  const rates = (row) => [cut(row.keyspace), number(row.reads_per_second), number(row.writes_per_second)];
  /** @type {Parameters<typeof table>[1]} */
  const columns = ["Keyspace", ["Reads/s", "number"], ["Writes/s", "number"]];
  /** @param {Large} row */
  const large = (row) => [keyCell(row), cut(row.keyspace), size(row.bytes)];
  return [
    top.missing.length > 0 && muted(`The requests of ${names(top.missing.map(({ node }) => ({ name: node })))} are missing.`),
    [...top.keys, ...top.slowest, ...top.largest_keys, ...top.largest_values].some((row) => row.key_hidden) &&
      muted("A key is shown only to those who may read it, and without a login only on loopback."),
    h("div", { class: "pair" },
      card("last minute", "Busiest keys", ["Key", ...columns], top.keys.slice(0, BUSY_SHOWN).map((row) => [keyCell(row), ...rates(row)])),
      card("last minute", "Busiest keyspaces", columns, top.keyspaces.slice(0, BUSY_SHOWN).map(rates))),
    card("last 5 minutes", "Slowest requests", [["Took", "number"], "Mostly in", "Request", "Keyspace", "Key",
      ["Queue", "number"], ["Disk", "number"], ["Replicas", "waits"], ["Ago", "number"]], top.slowest.map(slowRow)),
    h("div", { class: "pair" },
      card("before compression", "Largest partition keys", ["Key", "Keyspace", ["Size", "number"], ["Rows", "number"]],
        top.largest_keys.slice(0, BUSY_SHOWN).map((row) => [...large(row), number(row.rows)])),
      card("before compression", "Largest values", ["Key", "Keyspace", ["Size", "number"]], top.largest_values.slice(0, BUSY_SHOWN).map(large))),
  ];
}
