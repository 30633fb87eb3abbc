// Writes numbers, sizes and times for people, in the units of the command line.

const NONE = "–";

/** Sorts `n2` before `n10`. */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;

/** @param {number | null | undefined} value */
export function number(value) {
  if (value == null) return NONE;
  if (value > 0 && value < 0.05) return "< 0.1";
  return value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 });
}

/** @param {number} value @param {string} one @param {string} many */
export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;

/** @param {number} share */
export const percent = (share) => `${number(share * 100)}%`;

/** The histograms are not more exact than two digits. @param {number | null | undefined} micros */
export function latency(micros) {
  if (micros == null) return NONE;
  const rounded = Number(micros.toPrecision(2));
  return rounded < 1e6 ? `${rounded / 1e3} ms` : `${rounded / 1e6} s`;
}

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return `${number(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/** The time in the viewer's zone, with the day if that is not the day of `now`. @param {number} ms @param {number} now */
export function clock(ms, now = ms) {
  const date = new Date(ms);
  const time = date.toLocaleTimeString("en-GB");
  if (date.toDateString() === new Date(now).toDateString()) return time;
  return `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })}, ${time}`;
}

/** A time that can be pasted into a command. It is rounded up to a second, because it is the first of a range. @param {number} ms */
export const earliestTime = (ms) => new Date(Math.ceil(ms / 1000) * 1000).toISOString().replace(".000Z", "Z");

/** The first three names, and the number of the others. @param {{name: string}[]} things */
export function names(things) {
  const all = things.map((thing) => thing.name).sort(compareNames);
  return all.slice(0, 3).join(", ") + (all.length > 3 ? ` and ${all.length - 3} more` : "");
}

/** @template T @param {T[]} things @param {(thing: T) => number} value */
export const sum = (things, value) => things.reduce((total, thing) => total + value(thing), 0);
