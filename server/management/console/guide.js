// @ts-check
// The sections of `docs/reference/findings.md` that describe findings. They use only paragraphs, lists, code and links.

import { find, html, tag } from "./draw.js";

/** The node has no other page of the manual, so links to them become their paths.
 * @param {string} text */
const inline = (text) => text.split(/(`[^`]+`|\[[^\]]+\]\([^)]+\))/).map((part) => {
  if (part.startsWith("`")) return html("code", part.slice(1, -1));
  const [, words, target] = part.match(/^\[(.+)\]\((.+)\)$/s) ?? [];
  if (!target) return part;
  if (target.startsWith("#")) return tag("a", { href: target }, words.replaceAll("`", ""));
  const { pathname } = new URL(target, "file:///docs/reference/");
  return html("span", words, tag("span", { class: "quiet" }, ` (${pathname.slice(1)})`));
});

/** @param {string} text */
const block = (text) => text.startsWith("- ")
  ? html("ul", ...text.split(/^- /m).slice(1).map((item) => html("li", ...inline(item))))
  : html("p", ...inline(text));

const guide = await (await fetch("guide.md")).text();
const sections = guide.replace(/<!--.*?-->/gs, "").split(/^(?=#+ )/m).filter((text) => text.startsWith("### ")).map((text) => {
  const [heading, ...blocks] = text.trim().split("\n\n");
  return tag("section", { id: heading.slice(4), class: "card" }, html("h2", heading.slice(4)), ...blocks.map(block));
});
find("guide").append(html("h1", "Guide to findings"), ...sections);
// The section did not exist when the browser looked for it.
if (location.hash) location.replace(location.hash);
