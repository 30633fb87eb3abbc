// The state of a node in a word, the table of all nodes, and the details of one.

/** @import { Level, Member, Snapshot } from "./types.js" */
import { badge, bar, h, more, muted, prose, table } from "./dom.js";
import { clock, compareNames, duration, latency, number, percent, size } from "./format.js";

/** The worst comes first. @type {Level[]} */
export const LEVELS = ["bad", "warn", "busy", "note", "good"];
const SHOWN = 10;

/** @param {{state: string}} node */
export const isAway = (node) => node.state === "down" || node.state === "left";

/** The rule of `DiskSpace::is_crowded`, by which a node stops copying partitions. @param {Snapshot} data @param {Member} node */
export function isCrowded(data, node) {
  const disk = data.details[node.node_id]?.disk;
  return !!disk && disk.free < 0.15 * disk.size && disk.free < node.disk_bytes;
}

/** @param {Snapshot} data @param {Member} node @returns {[Level, string]} */
export function stateOf(data, node) {
  if (isAway(node)) return ["bad", node.state === "left" ? "stopped" : "down"];
  if (node.disk_full) return ["bad", "disk full"];
  if (node.problem) return ["warn", "not serving"];
  if (node.state === "suspect") return ["warn", "suspect"];
  if (node.damage?.unreadable || node.damage?.waiting || node.damage?.lost_ranges) return ["warn", "damaged"];
  if (isCrowded(data, node)) return ["warn", "low on disk"];
  if (node.refill) return ["busy", "refilling"];
  if (node.hints || node.incomplete_partitions) return ["busy", "catching up"];
  if (data.status.change?.moves.some((move) => move.node_id === node.node_id && move.gets)) return ["busy", "receiving"];
  return ["good", "up"];
}

/** @param {Snapshot} data @param {Member} node */
export const since = (data, node) => clock(data.now_ms - node.state_for_ms, data.now_ms);

/** @param {Snapshot} data @param {Member} node */
function diskCell(data, node) {
  const disk = data.details[node.node_id]?.disk;
  if (!disk) return "–";
  const level = node.disk_full ? "bad" : isCrowded(data, node) ? "warn" : "note";
  return h("span", { class: "gauge" }, bar("Used disk space", 1 - disk.free / disk.size, level), `${size(disk.free)} free`);
}

/** One button for each state, so that many dead nodes can't hide one full disk. @param {[Level, string][]} states @param {string} filter */
function stateButtons(states, filter) {
  const levels = new Map(states.map(([level, name]) => [name, level]));
  return h("p", { class: "states" }, [...levels].map(([name, level]) =>
    h("button", { "data-id": name, "data-state": name, "aria-pressed": String(name === filter) },
      badge(level, `${states.filter((state) => state[1] === name).length} ${name}`))));
}

/** Nodes that need attention come first. @param {Snapshot} data @param {string} filter @param {boolean} showsAll */
export function nodeTable(data, filter, showsAll) {
  const all = data.status.nodes
    .map((node) => ({ node, state: stateOf(data, node) }))
    .sort((a, b) => LEVELS.indexOf(a.state[0]) - LEVELS.indexOf(b.state[0]) || compareNames(a.node.name, b.node.name));
  const found = all.filter(({ node, state }) => state[1].startsWith(filter) || `${node.name} ${node.zone}`.toLowerCase().includes(filter));
  const rows = found.slice(0, showsAll ? Infinity : SHOWN).map(({ node, state }) => {
    const requests = isAway(node) ? null : data.details[node.node_id]?.requests;
    return [
      h("button", { class: "link", "data-node": node.node_id }, node.name),
      [badge(...state), isAway(node) && h("span", { class: "muted" }, ` since ${since(data, node)}`)],
      node.zone, percent(node.ownership), size(node.disk_bytes), diskCell(data, node),
      number(requests?.reads), latency(requests?.read_p99), number(requests?.writes), latency(requests?.write_p99),
    ];
  });
  const figure = "number wide";
  return [
    all.length > SHOWN && stateButtons(all.map(({ state }) => state), filter),
    table("Nodes", ["Node", "State", ["Zone", "wide"], ["Owns", figure], ["Data", figure], "Disk",
      ["Reads/s", figure], ["Read p99", figure], ["Writes/s", figure], ["Write p99", figure]], rows),
    more("nodes", rows.length, found.length),
  ];
}

/** @param {Snapshot} data @param {string} id */
export function nodeDetails(data, id) {
  const node = data.status.nodes.find((node) => node.node_id === id);
  if (!node) return [h("h2", { id: "dialog-title" }, "This node is no longer a member")];
  const { requests, jobs = [] } = data.details[id] ?? {};
  const facts = Object.entries({
    "Away since": isAway(node) && `${since(data, node)} (${duration(node.state_for_ms)})`,
    "Zone": node.zone,
    "Owns": `${percent(node.ownership)} of all replicas, ${size(node.disk_bytes)}`,
    "Disk": diskCell(data, node),
    "Disk full in": node.trends?.disk_forecast && `about ${duration(node.trends.disk_forecast.full_in_ms)}`,
    "Reads": requests && `${number(requests.reads)}/s, p50 ${latency(requests.read_p50)}, p99 ${latency(requests.read_p99)}`,
    "Writes": requests && `${number(requests.writes)}/s, p50 ${latency(requests.write_p50)}, p99 ${latency(requests.write_p99)}`,
    "Failed": requests && `${number(requests.failed)}/s`,
    "Hints for it": number(node.hints),
    "Proved equal": node.proved_ms !== null && `${duration(data.now_ms - node.proved_ms)} ago`,
    "For clients": node.client_address,
    "For peers": node.address,
    "Release": node.release,
    "Durability": node.durability,
    "Engine": node.engine,
    "Id": node.node_id,
  }).filter(([, value]) => value);
  const rows = jobs.map(({ work, state, done, left, unit, reason, backlog_ms }) =>
    [work, state, left > 0 && `${number(done)} of ${number(done + left)} ${unit}`, !!backlog_ms && duration(backlog_ms), prose(reason)]);
  return [
    h("h2", { id: "dialog-title" }, `${node.name} `, badge(...stateOf(data, node))),
    node.problem && h("p", { class: "warn tinted" }, prose(`${node.name} ${node.problem}`)),
    h("dl", {}, facts.flatMap(([name, value]) => [h("dt", {}, name), h("dd", {}, value)])),
    rows.length ? table("Background jobs", ["Job", "State", "Progress", "Due for", "Why"], rows) : muted("It reports no background work."),
  ];
}
