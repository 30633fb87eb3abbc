// Hints, repairs, transfers and backups, with their progress.

/** @import { Level, Snapshot } from "./types.js" */
/** @import { Leaf } from "./dom.js" */
import { bar, h, muted } from "./dom.js";
import { count, duration, names, number, sum } from "./format.js";
import { isAway } from "./nodes.js";

const SHOWN = 3;

/** @param {string} name @param {string} text */
const line = (name, text) => h("div", { class: "fact" }, h("span", {}, name), h("span", { class: "muted" }, text));

/** @param {string} name @param {string} text @param {number} share @param {Level} [level] */
const task = (name, text, share, level) => h("div", {}, line(name, text), bar(name, share, level));

/** @param {Element[]} items */
const few = (items) => [...items.slice(0, SHOWN), items.length > SHOWN && muted(`and ${number(items.length - SHOWN)} more`)];

/** @param {string} title @param {string} headline @param {Leaf[]} body */
function card(title, headline, ...body) {
  return h("section", { class: "card", "aria-label": title }, h("h2", {}, title), h("p", { class: "headline" }, headline), body);
}

/** One bar for the jobs of this kind on all nodes. @param {Snapshot} data @param {string} work @param {string} name */
function running(data, work, name) {
  const jobs = Object.values(data.details).flatMap((node) => node?.jobs ?? []).filter((job) => job.work === work && job.state === "running");
  const done = sum(jobs, (job) => job.done);
  const all = done + sum(jobs, (job) => job.left);
  return all > done && task(name, `${number(done)} of ${number(all)} ${jobs[0].unit}`, done / all);
}

/** @param {Snapshot} data */
function hints({ status }) {
  const targets = status.nodes.filter((node) => node.hints).sort((a, b) => b.hints - a.hints);
  if (!targets.length) return card("Hints", "None wait", muted("They keep the writes that a node misses."));
  return card("Hints", count(sum(targets, (node) => node.hints), "waits", "wait"), ...few(targets.map((node) => {
    const { hints, hints_delivered, hints_per_second } = node;
    if (isAway(node)) return line(`${number(hints)} for ${node.name}`, "until it is back");
    const pace = hints_per_second ? `left, about ${duration((1000 * hints) / hints_per_second)}` : "left";
    return task(`for ${node.name}`, `${number(hints)} ${pace}`, hints_delivered / (hints + hints_delivered));
  })));
}

/** @param {Snapshot} data */
function repairs(data) {
  const { proved, unproved, oldest_ms } = data.proofs;
  const all = proved + unproved;
  const settled = oldest_ms ? `Equal ${duration(data.now_ms - oldest_ms)} ago` : "Nothing to compare";
  const waits = data.status.nodes.filter(isAway);
  return card("Repairs", unproved ? `${number(unproved)} to compare` : settled,
    all > 0 && task("Proved equal", `${number(proved)} of ${count(all, "partition")}`, proved / all, unproved ? "busy" : "good"),
    running(data, "anti-entropy", "Comparing"), running(data, "scrub", "Scrub"), running(data, "healing", "Healing"),
    running(data, "lost ranges", "Healing lost ranges"), running(data, "indexes", "Indexes"),
    running(data, "expired items", "Deleting expired items"),
    waits.length > 0 && muted(`Waits for ${names(waits)}.`));
}

/** @param {Snapshot} data */
function transfers(data) {
  const { change, nodes } = data.status;
  const refills = nodes.flatMap(({ name, refill }) =>
    refill ? [task(`Refill of ${name}`, `${number(refill.done)} of ${count(refill.trees, "tree")}`, refill.done / refill.trees)] : []);
  if (!change && !refills.length) return card("Transfers", "Nothing moves", muted("Data moves when nodes join or leave."));
  if (!change) return card("Transfers", count(refills.length, "refill"), ...few(refills));
  const all = change.moved + change.partitions;
  return card("Transfers", count(change.partitions, "partition moves", "partitions move"),
    task(change.aborted ? "Going back" : "Moved", `${number(change.moved)} of ${number(all)}`, change.moved / all),
    running(data, "copies", "Copying"),
    ...few([...refills, ...change.moves.filter((move) => move.gets).map((move) => line(move.name, `gets ${number(move.gets)}`))]));
}

/** @param {Snapshot} data */
function backups({ status, details }) {
  const jobs = Object.values(details).flatMap((node) => node?.jobs ?? []).filter((job) => job.work === "backup");
  const oldest = [...status.backups].sort((a, b) => b.age_ms - a.age_ms);
  // Backups leave out internal keyspaces, whose names begin with "@".
  const without = status.keyspaces.filter(({ name }) => !name.startsWith("@")).length - oldest.length;
  return card("Backups", oldest.length ? `${oldest.length > 1 ? "Up to " : ""}${duration(oldest[0].age_ms)} old` : "None yet",
    ...few(jobs.map(({ reason, done, left }) => task(`Saving ${reason}`,
      left ? `${number(done)} of ${count(done + left, "partition")}` : "its changes", done / (done + left)))),
    ...few(status.restoring.map((name) => task(name, "is being restored", NaN))),
    ...few(oldest.map((backup) => line(backup.keyspace, `${duration(backup.age_ms)} ago`))),
    without > 0 && muted(oldest.length ? `${count(without, "keyspace has", "keyspaces have")} none.` : "`quoral backup create` makes one."));
}

/** @param {Snapshot} data */
export const work = (data) => [hints(data), repairs(data), transfers(data), backups(data)];
