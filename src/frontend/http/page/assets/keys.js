// Shows which replicas hold which version of a key, as `quoral explain` does.

import { ask, reasonOf } from "./api.js";
import { badge, h, muted, prose, table } from "./dom.js";
import { count, names } from "./format.js";

/** @typedef {{name: string, zone: string, role: string, version: string}} Replica */

/** @type {Record<string, string>} */
const ESCAPES = { "\\\\": "%5C", "\\t": "%09", "\\n": "%0A", "\\r": "%0D" };

/** Turns a key with the escapes of the command line into a part of a URL. @param {string} text */
function encode(text) {
  const parts = text.split(/(\\x[0-9a-fA-F]{2}|\\[\\tnr])/);
  return parts.map((part, at) => (at % 2 ? ESCAPES[part] ?? `%${part.slice(2)}` : encodeURIComponent(part))).join("");
}

/** @param {Replica[]} homes */
function agreement(homes) {
  const silent = homes.filter((replica) => replica.version === "?");
  const versions = new Set(homes.map((replica) => replica.version).filter((version) => version !== "?"));
  if (versions.has("damaged")) return badge("bad", "A replica is damaged.");
  if (versions.size > 1) return badge("warn", "The replicas differ. Hints, reads and anti-entropy make them equal.");
  if (silent.length) return badge("warn", `No answer from ${names(silent)}.`);
  return versions.has("none") ? badge("note", "No home replica has this key.") : badge("good", "All replicas hold the same version.");
}

/** @param {string} keyspace @param {string} key @param {string} sort */
export async function replicasOf(keyspace, key, sort) {
  /** @type {{partition: number, replicas: Replica[], remark: string | null}} */
  let found;
  try {
    found = await (await ask(`data/key?keyspace=${encode(keyspace)}&key=${encode(key)}&sort=${encode(sort)}`)).json();
  } catch (error) {
    return [h("p", { class: "warn tinted" }, prose(reasonOf(error)))];
  }
  const shown = found.replicas.filter((replica) => replica.role === "home" || !["none", "?"].includes(replica.version));
  const hidden = found.replicas.length - shown.length;
  const rows = shown.map(({ name, zone, role, version }) => [name, zone, role, version === "?" ? badge("bad", "no answer") : h("code", {}, version)]);
  return [
    found.remark && h("p", { class: "warn tinted" }, `Note that ${found.remark}.`),
    h("p", {}, agreement(shown.filter((replica) => replica.role === "home"))),
    h("p", {}, h("code", { class: "key" }, key), ` is in partition ${found.partition}.`),
    table("Replicas", ["Node", ["Zone", "wide"], "Role", "Version"], rows),
    hidden > 0 && muted(`${count(hidden, "fallback reports", "fallbacks report")} no copy.`),
  ];
}
