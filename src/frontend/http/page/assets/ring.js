// Draws the ring. Outside are the nodes, grouped by zone and as long as their share. Inside are the partitions in their order.

/** @import { Level, Member, Snapshot } from "./types.js" */
import { badge, h } from "./dom.js";
import { compareNames, count, number, sum } from "./format.js";
import { isAway, stateOf } from "./nodes.js";

/** @type {[Level, string][]} */
const GRADES = [["good", "with all replicas"], ["warn", "short of a replica"], ["bad", "without a quorum"]];

/** How many letters fit on an arc. One is about 7.5 units wide. @param {number} radius @param {number} turns */
const letters = (radius, turns) => Math.floor((turns * 2 * Math.PI * radius) / 7.5);

/** Angles are in turns, clockwise from the top. @param {number} radius @param {number} from @param {number} to */
function arc(radius, from, to) {
  const [start, middle, end] = [from, (from + to) / 2, to].map((turn) =>
    [Math.sin(turn * 2 * Math.PI), -Math.cos(turn * 2 * Math.PI)].map((part) => (part * radius).toFixed(2)).join(" "));
  const curve = `A${radius} ${radius} 0 0 ${to > from ? 1 : 0}`;
  return `M${start} ${curve} ${middle} ${curve} ${end}`;
}

/**
 * Text along an arc, if a useful part of it fits. Names of nodes differ at their end, so that part stays.
 * @param {string} text @param {number} radius @param {number} from @param {number} to
 */
function label(text, radius, from, to) {
  const room = letters(radius, to - from);
  if (room < Math.min(text.length, 4)) return [];
  const id = `arc-${radius}-${from.toFixed(4)}`;
  const isBelow = Math.abs((from + to) / 2 - 0.5) < 0.25;
  return [
    h("path", { id, d: isBelow ? arc(radius, to, from) : arc(radius, from, to) }),
    h("text", {}, h("textPath", { href: `#${id}`, startOffset: "50%" }, text.length > room ? `…${text.slice(1 - room)}` : text)),
  ];
}

/** @param {Snapshot} data */
function zones(data) {
  const nodes = [...data.status.nodes].sort((a, b) => compareNames(a.name, b.name));
  const all = [...new Set(nodes.map((node) => node.zone))].sort(compareNames);
  /** A node that owns nothing yet must be seen too. @param {Member} node */
  const weight = (node) => Math.max(node.ownership, 0.3 / nodes.length);
  const zoneGap = all.length > 1 ? Math.min(0.014, 0.1 / all.length) : 0;
  const gap = Math.min(0.002, 0.08 / nodes.length);
  const scale = (1 - zoneGap * all.length) / sum(nodes, weight);
  let turn = -zoneGap / 2;
  return all.map((zone) => {
    turn += zoneGap;
    const start = turn;
    const arcs = nodes.filter((node) => node.zone === zone).map((node) => {
      const from = turn;
      turn += weight(node) * scale;
      const [level, state] = stateOf(data, node);
      const withState = `${node.name} ${state}`;
      return h("g", { class: `member ${level}`, "data-node": node.node_id },
        h("title", {}, `${node.name} in ${zone}: ${state}`),
        h("path", { class: "share", d: arc(112, from + gap, turn - gap) }),
        label(level === "good" || withState.length > letters(112, turn - from) ? node.name : withState, 112, from, turn));
    });
    return h("g", {}, h("path", { class: "zone", d: arc(131, start + gap, turn - gap) }), label(`zone ${zone}`, 141, start, turn), arcs);
  });
}

/** @param {Snapshot} data @param {string | null} pointedAt The id of a node. Only its partitions are drawn then. */
export function ring(data, pointedAt) {
  const { status: { nodes }, ring: { segments, counts } } = data;
  const owner = nodes.findIndex((node) => node.node_id === pointedAt);
  const ticks = GRADES.map(([level], wanted) => {
    const parts = segments.map(([grade, owners], at) =>
      grade === wanted && (owner < 0 || owners.includes(owner)) ? arc(85, at / segments.length, (at + 1) / segments.length) : "");
    return h("path", { class: `partitions ${level}`, d: parts.join("") });
  });
  const up = `${nodes.filter((node) => !isAway(node) && !node.problem).length} of ${nodes.length}`;
  return [
    h("svg", { viewBox: "-150 -150 300 300", role: "img", "aria-label": `${up} nodes are up` }, zones(data), ticks,
      h("text", { class: "total", y: -8 }, up), h("text", { y: 18 }, "nodes up")),
    h("p", { class: "muted" }, `Inside: ${count(data.status.partitions, "partition")} of `, h("code", {}, "default")),
    h("p", { class: "legend" }, GRADES.map(([level, text], grade) => counts[grade] > 0 && badge(level, `${number(counts[grade])} ${text}`))),
  ];
}
