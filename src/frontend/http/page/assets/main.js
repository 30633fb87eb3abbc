// Keeps the page up to date, and handles what the viewer does. A hidden or paused page asks nothing.

/** @import { Snapshot } from "./types.js" */
import { Refusal, ask, reasonOf, token } from "./api.js";
import { axis, charts } from "./charts.js";
import { byId, h, input, muted, prose, show } from "./dom.js";
import { verdict } from "./findings.js";
import { clock } from "./format.js";
import { replicasOf } from "./keys.js";
import { keyspaceTable } from "./keyspaces.js";
import { manual } from "./manual.js";
import { nodeDetails, nodeTable } from "./nodes.js";
import { ring } from "./ring.js";
import { busiest } from "./top.js";
import { work } from "./work.js";

const RETRY_MS = 2000;
const dialog = /** @type {HTMLDialogElement} */ (byId("dialog"));
/** The lists that show all their rows. @type {Set<string>} */
const expanded = new Set();
/** @type {Snapshot | null} */
let data = null;
/** The time that is chosen in the charts. @type {number | null} */
let cursor = null;
/** @type {string | null} */
let pointedNode = null;
/** @type {string | null} */
let openedNode = null;
let isPaused = false;
let isStale = false;
// Each refresh and lookup has a number, so that a late answer can't replace a newer one.
let refreshes = 0;
let lookups = 0;

const view = () => ["keyspaces", "top", "key"].find((name) => location.hash === `#${name}`) ?? "overview";
/** @param {string} id */
const filter = (id) => input(id).value.trim().toLowerCase();
/** @param {Event} event @param {string} name */
const attribute = ({ target }, name) => (target instanceof Element && target.closest(`[${name}]`)?.getAttribute(name)) || null;

function render() {
  byId("cluster").hidden = byId("pause").hidden = byId("account").hidden = byId("source").hidden = !data;
  if (!data) return;
  const { nodes, answered_by, keyspaces, cluster_id } = data.status;
  const source = nodes.find((node) => node.node_id === answered_by);
  const { element, headline } = verdict(data);
  document.title = `${isStale ? "No contact" : isPaused ? "Paused" : headline} · Quoral`;
  byId("cluster").classList.toggle("stale", isStale);
  byId("account").hidden = !token.get() && (location.protocol !== "https:" || source?.security?.mode !== "optional");
  show("account", token.get() ? "Log out" : "Log in");
  show("pause", isPaused ? "Resume" : "Pause");
  show("source", h("span", { class: "wide" }, `cluster ${cluster_id.slice(0, 8)}, seen by `), `${source?.name ?? answered_by} at ${clock(data.now_ms)}`);
  show("verdict", element);
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.getAttribute("href") === `#${view()}` ? "page" : null;
  for (const part of document.querySelectorAll("[data-view]")) part.toggleAttribute("hidden", part.getAttribute("data-view") !== view());
  if (view() === "overview") {
    show("ring", ring(data, pointedNode));
    show("charts", charts(data, cursor));
    show("work", work(data));
    show("nodes", nodeTable(data, filter("node-filter"), expanded.has("nodes")));
  }
  if (view() === "keyspaces") show("keyspace-list", keyspaceTable(data, filter("keyspace-filter"), expanded.has("keyspaces")));
  if (view() === "key") show("keyspace-names", keyspaces.map(({ name }) => h("option", { value: name })));
  if (openedNode) show("dialog-body", nodeDetails(data, openedNode));
}

/** Also stops the refreshes, because each refused one would be a line in the audit log. @param {string} refusal */
function askForToken(refusal) {
  refreshes += 1;
  data = null;
  token.forget();
  dialog.close();
  document.title = "Log in · Quoral";
  for (const id of ["contact", "busiest", "replicas"]) show(id);
  render();
  if (location.protocol !== "https:") {
    const href = location.href.replace("http:", "https:");
    show("contact", h("p", { class: "warn tinted" }, "This cluster needs a login, and a token must not travel in plain text. Open ", h("a", { href }, href)));
    return;
  }
  show("refusal", prose(refusal));
  byId("login").hidden = false;
  input("token").focus();
}

async function refresh() {
  if (!byId("login").hidden) return;
  const own = ++refreshes;
  const top = view() === "top" && busiest();
  /** @type {Snapshot | Error} */
  const answer = await ask("data/cluster").then((response) => response.json()).catch((error) => error);
  const topView = await top;
  if (own !== refreshes) return;
  if (answer instanceof Refusal && (answer.status === 401 || (answer.status === 403 && location.protocol === "https:"))) {
    return askForToken(token.get() || answer.status === 403 ? answer.message : "");
  }
  isStale = answer instanceof Error;
  if (answer instanceof Error) {
    const old = data && ` What you see is from ${clock(data.now_ms)}. Any other node shows the cluster too.`;
    show("contact", h("p", { class: "bad tinted" }, h("b", {}, prose(reasonOf(answer))), old));
  } else {
    data = answer;
    show("contact");
    if (topView) show("busiest", topView);
  }
  setTimeout(() => own === refreshes && refreshIfWatched(), answer instanceof Error ? RETRY_MS : answer.refresh_ms);
  render();
}

function refreshIfWatched() {
  if (!isPaused && !document.hidden) refresh();
}

async function lookUp() {
  const own = ++lookups;
  show("replicas", muted("Asking the replicas…"));
  const found = await replicasOf(input("lookup-keyspace").value, input("lookup-key").value, input("lookup-sort").value);
  if (own === lookups) show("replicas", found);
}

/** @param {(start: number, end: number, step: number) => number | null} choose */
function moveCursor(choose) {
  if (!data) return;
  const { start, end } = axis(data);
  const ms = choose(start, end, data.slot_ms);
  cursor = ms === null ? null : Math.min(end, Math.max(start, Math.round(ms / data.slot_ms) * data.slot_ms));
  show("charts", charts(data, cursor));
}

/** What a click does, by the attribute of the element. @type {Record<string, (value: string) => void>} */
const CLICKS = {
  "data-more": (list) => {
    expanded.add(list);
    render();
  },
  "data-state": (state) => {
    input("node-filter").value = filter("node-filter") === state ? "" : state;
    render();
  },
  "data-node": (id) => {
    openedNode = id;
    render();
    dialog.showModal();
  },
  "data-manual": async (section) => {
    openedNode = null;
    show("dialog-body", await manual(section));
    dialog.showModal();
    byId("close").focus();
  },
  "data-key": (parts) => {
    [input("lookup-keyspace").value, input("lookup-key").value, input("lookup-sort").value] = JSON.parse(parts);
    location.hash = "key";
    lookUp();
  },
};

document.addEventListener("click", (event) => {
  for (const [name, act] of Object.entries(CLICKS)) {
    const value = attribute(event, name);
    if (value) return act(value);
  }
});
document.addEventListener("submit", (event) => event.preventDefault());
document.addEventListener("visibilitychange", refreshIfWatched);
window.addEventListener("hashchange", () => {
  render();
  if (view() === "top") refresh();
});
byId("close").addEventListener("click", () => dialog.close());
byId("lookup").addEventListener("submit", lookUp);
byId("account").addEventListener("click", () => askForToken(""));
for (const id of ["node-filter", "keyspace-filter"]) byId(id).addEventListener("input", render);
byId("login").addEventListener("submit", () => {
  token.set(input("token").value.trim());
  input("token").value = "";
  byId("login").hidden = true;
  refresh();
});
byId("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  refreshes += 1;
  render();
  refreshIfWatched();
});
for (const type of ["pointerover", "pointerleave"]) {
  byId("ring").addEventListener(type, (event) => {
    pointedNode = attribute(event, "data-node");
    if (data) show("ring", ring(data, pointedNode));
  });
}
for (const type of ["pointerleave", "blur"]) byId("charts").addEventListener(type, () => moveCursor(() => null));
byId("charts").addEventListener("pointermove", ({ target, clientX }) => {
  const box = target instanceof Element && target.closest("figure")?.getBoundingClientRect();
  if (box) moveCursor((start, end) => start + ((clientX - box.left) / box.width) * (end - start));
});
byId("charts").addEventListener("keydown", ({ key, shiftKey }) => {
  const direction = { ArrowLeft: -1, ArrowRight: 1 }[key];
  if (direction) moveCursor((_, end, step) => (cursor ?? end) + direction * step * (shiftKey ? 6 : 1));
});

refresh();
