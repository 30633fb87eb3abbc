// The charts of the last hour. They share one time axis and one cursor, so that cause and effect stand above each other.

/** @import { Point, Snapshot } from "./types.js" */
import { h, muted } from "./dom.js";
import { clock, count, latency, number } from "./format.js";

/** @typedef {{title: string, write: typeof number, series: [field: keyof Point, name: string, colour: string][]}} Chart */

/** @type {Chart[]} */
const CHARTS = [
  { title: "Requests a second", write: number, series: [["reads", "reads", "busy"], ["writes", "writes", "other"], ["failed", "failed", "bad"]] },
  { title: "Hints", write: number, series: [["hints", "waiting", "warn"]] },
  { title: "Read latency", write: latency, series: [["read_p99", "p99", "busy"], ["read_p50", "p50", "note"]] },
  { title: "Write latency", write: latency, series: [["write_p99", "p99", "other"], ["write_p50", "p50", "note"]] },
];
/** The axis of a young cluster grows from this to an hour. */
const SHORTEST_MS = 120_000;

/** @param {Snapshot} data */
export function axis({ hour, now_ms }) {
  const end = hour.at(-1)?.[0] ?? now_ms;
  return { start: Math.min(hour[0]?.[0] ?? end, end - SHORTEST_MS), end };
}

/** The next round number above. @param {number} value */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1.5, 2, 3, 4, 6, 8, 10].find((step) => step * power > value) ?? 10);
}

/** @param {Snapshot} data @param {Chart} chart @param {number | null} cursor @param {Point | undefined} chosen */
function chart(data, { title, write, series }, cursor, chosen) {
  const { hour, slot_ms } = data;
  const { start, end } = axis(data);
  /** @param {number} ms */
  const x = (ms) => Math.max(0, ((ms - start) / (end - start)) * 100).toFixed(2);
  const peaks = series.map(([field]) => Math.max(0, ...hour.map(([, point]) => point[field] ?? 0)));
  const top = ceiling(Math.max(0.9, ...peaks));
  const lines = series.map(([field, , colour], index) => {
    const steps = hour.map(([ms, { [field]: value }], at) => {
      const isJoined = hour[at - 1]?.[0] === ms - slot_ms && hour[at - 1][1][field] !== null;
      // The stroke of no length makes a lone point visible.
      return value === null ? "" : `${isJoined ? "L" : "M"}${x(ms)} ${(100 - (value / top) * 100).toFixed(1)}h0`;
    });
    return peaks[index] > 0 && h("path", { class: `line ${colour}`, d: steps.join("") });
  });
  const outages = hour.filter(([, point]) => point.away).map(([ms]) => `M${x(ms - slot_ms)} 0H${x(ms)}V100H${x(ms - slot_ms)}z`);
  const summary = series.map(([, name], index) => `${name} up to ${write(peaks[index])}`).join(", ");
  return h("figure", {},
    h("figcaption", {}, h("h3", {}, title), series.map(([field, name, colour]) =>
      h("span", { class: `series ${colour}` }, `${name} `, h("b", {}, write(chosen?.[field]))))),
    h("div", { class: "axis" }, peaks.some((peak) => peak > 0) ? write(top) : "none"),
    h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": `${title}: ${summary}` },
      h("path", { class: "outage", d: outages.join("") }), h("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }),
      lines, cursor !== null && h("path", { class: "cursor", d: `M${x(cursor)} 0V100` })),
    h("div", { class: "axis" }, [start, (start + end) / 2, end].map((ms) => h("span", {}, clock(ms).slice(0, end - start < 600_000 ? 8 : 5)))));
}

/** @param {Snapshot} data @param {number | null} cursor The time whose figures are shown. Null means the newest. */
export function charts(data, cursor) {
  const at = cursor ?? axis(data).end;
  const chosen = data.hour.find(([ms]) => ms === at)?.[1];
  const away = chosen?.away ? `, with ${count(chosen.away, "node")} away` : "";
  const shading = data.hour.some(([, point]) => point.away) ? " Shaded: a node was away, and its earlier requests may be missing." : "";
  return [
    ...CHARTS.map((one) => chart(data, one, cursor, chosen)),
    muted(data.hour.length ? `Figures of ${clock(at)}${away}.${shading}` : "The first figures come ten seconds after the start."),
  ];
}
