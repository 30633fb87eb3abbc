// Shows a section of docs/trouble.md, which the binary contains. It knows only the Markdown that this file uses.

import { ask, reasonOf } from "./api.js";
import { h, muted, prose, table } from "./dom.js";

/** Links within the manual become buttons, and others name their file. @param {string} text */
function inline(text) {
  return text.split(/(\*\*[^*]+\*\*|\[[^\]]+\]\([^)]+\))/).flatMap((part) => {
    if (part.startsWith("**")) return [h("b", {}, prose(part.slice(2, -2)))];
    const [, label, file, anchor] = part.match(/^\[([^\]]+)\]\(([^#)]*)#?(.*)\)$/) ?? [];
    if (!label) return prose(part);
    return file ? prose(`${label} (docs/${file})`) : [h("button", { class: "link", "data-manual": anchor }, label)];
  });
}

/** @param {string} text */
function block(text) {
  const lines = text.split("\n").filter((line) => !line.startsWith("<!--"));
  if (lines[0]?.startsWith("```")) return h("pre", {}, lines.slice(1, -1).join("\n"));
  if (text.startsWith("|")) {
    const [head, , ...rows] = lines.map((line) => line.slice(2, -2).split(" | "));
    return table("Cases", head.map((title) => title.replaceAll("`", "")), rows.map((row) => row.map(inline)));
  }
  const [before, ...items] = text.split(/^(?:-|\d+\.) /m);
  return before ? h("p", {}, inline(text)) : h(text.startsWith("-") ? "ul" : "ol", {}, items.map((item) => h("li", {}, inline(item))));
}

/** @param {string} heading */
const anchorOf = (heading) => heading.toLowerCase().replaceAll("'", "").replaceAll(" ", "-");

/** @param {string} wanted A heading, or its anchor. */
export async function manual(wanted) {
  try {
    const sections = (await (await ask("trouble.md")).text()).split("\n## ").map((section) => section.trim().split("\n\n"));
    const [title, ...blocks] = sections.find(([heading]) => anchorOf(heading) === anchorOf(wanted)) ?? sections[0];
    return [h("h2", { id: "dialog-title" }, title), ...blocks.map(block)];
  } catch (error) {
    return [h("h2", { id: "dialog-title" }, wanted), muted(`${reasonOf(error)} This section is also in docs/trouble.md.`)];
  }
}
