// Builds and updates elements. A string always becomes a text node, and never HTML, and its control characters are escaped.

/** @import { Level } from "./types.js" */
/** @typedef {Node | string | false | null | undefined} Leaf */
/** @typedef {Leaf | Leaf[]} Child */

const SVG_TAGS = new Set(["svg", "g", "path", "rect", "text", "textPath", "title"]);

/** Control characters that are no white space, and the marks that reorder text. */
const ACTIVE = /(?![\t\n])[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu;

/** Writes them as the command line does, byte by byte. @param {string} text */
export function printable(text) {
  /** @param {number} byte */
  const hex = (byte) => `\\x${byte.toString(16).padStart(2, "0")}`;
  return text.replace(ACTIVE, (letter) => Array.from(new TextEncoder().encode(letter), hex).join(""));
}

/** @param {string} tag @param {Record<string, string | number>} attributes @param {Child[]} children @returns {Element} */
export function h(tag, attributes = {}, ...children) {
  const element = SVG_TAGS.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, printable(String(value)));
  for (const child of children.flat()) if (child) element.append(typeof child === "string" ? printable(child) : child);
  return element;
}

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {string} id */
export const input = (id) => /** @type {HTMLInputElement} */ (byId(id));

/**
 * Changes only what differs, so that the focus, selected text and opened details survive each refresh.
 * @param {string} id @param {Child[]} children
 */
export function show(id, ...children) {
  patchChildren(byId(id), h("div", {}, ...children));
}

/** An element is reused only for one with the same tag and `data-id`. @param {Node} node */
const identity = (node) => `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-id") : ""}`;

/** @param {Element} target @param {Element} wanted */
function patchChildren(target, wanted) {
  const children = [...wanted.childNodes];
  const kept = new Set(children.map(identity));
  for (const old of [...target.childNodes]) if (!kept.has(identity(old))) old.remove();
  children.forEach((child, at) => {
    const old = target.childNodes[at];
    if (!old || identity(old) !== identity(child)) target.insertBefore(child, old ?? null);
    else if (old instanceof Element && child instanceof Element) patch(old, child);
    else if (old.nodeValue !== child.nodeValue) old.nodeValue = child.nodeValue;
  });
  while (target.childNodes.length > children.length) target.lastChild?.remove();
}

/** @param {Element} target @param {Element} wanted */
function patch(target, wanted) {
  for (const name of target.getAttributeNames()) if (name !== "open" && !wanted.hasAttribute(name)) target.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (target.getAttribute(name) !== value) target.setAttribute(name, value);
  patchChildren(target, wanted);
}

/** Sets what stands between backticks as code. @param {string} text */
export const prose = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part));

/** @param {string} text */
export const muted = (text) => h("p", { class: "muted" }, prose(text));

/** Cuts a long name, which would push other columns out of sight. The tooltip has all of it. @param {string} text */
export const cut = (text) => h("span", { class: "cut", title: text }, text);

/** Each level has its own shape, so colour is never the only sign. @param {Level} level @param {string} text */
export const badge = (level, text) => h("span", { class: `badge ${level}` }, text);

/** @param {string} label @param {number} share From 0 to 1, or NaN if it is not known. @param {Level} level */
export function bar(label, share, level = "busy") {
  return h("progress", { class: level, "aria-label": label, ...(Number.isFinite(share) ? { value: share } : {}) });
}

/**
 * @param {string} label
 * @param {(string | [title: string, classes: string])[]} columns The class `number` aligns right, and phones hide `wide`.
 * @param {Child[][]} rows
 */
export function table(label, columns, rows) {
  const heads = columns.map((column) => (typeof column === "string" ? [column, ""] : column));
  const head = h("tr", {}, heads.map(([title, classes]) => h("th", { class: classes, scope: "col" }, title)));
  const body = rows.map((row) => h("tr", {}, row.map((cell, at) => h("td", { class: heads[at]?.[1] ?? "" }, cell))));
  return h("div", { class: "scroll", role: "group", "aria-label": label, tabindex: 0 },
    h("table", {}, h("thead", {}, head), h("tbody", {}, body)));
}

/** The button below a long list. @param {string} list @param {number} shown @param {number} all */
export function more(list, shown, all) {
  if (all === 0) return muted("Nothing matches the filter.");
  return shown < all && h("button", { class: "more", "data-more": list }, `Show all ${all.toLocaleString("en")}`);
}
