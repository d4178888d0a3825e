// @ts-check
// The findings of the health model. This page decides nothing itself.

import { clock, counted, find, html, someOf, tag, update } from "./draw.js";

/**
 * @typedef {object} Finding
 * @property {string} kind
 * @property {string} severity
 * @property {string | null} node
 * @property {string | null} peer
 * @property {string} problem
 * @property {number | null} since_unix_s
 * @property {string | null} key
 * @property {string[]} affects
 * @property {string} impact
 * @property {string} fix
 * @property {string[]} causes
 * @property {Finding[]} effects
 */

/** Further findings are folded. */
const OPEN_MAX = 4;

/** The class for a severity.
 * @param {string | null} severity */
export const look = (severity) => severity === "critical" ? "bad" : severity === "warning" ? "warning" : "good";

/** @param {number | null} unix @param {number} now */
export function since(unix, now) {
  if (unix === null) return "start unknown";
  const seconds = Math.max(0, now - unix);
  if (seconds >= 86_400) return `since ${new Date(unix * 1000).toLocaleDateString("en-CA")}, ${clock(unix)}`;
  const time = seconds < 120 ? `${seconds} s` : seconds < 7200 ? `${Math.floor(seconds / 60)} minutes` : `${Math.floor(seconds / 3600)} hours`;
  return `since ${clock(unix)} (${time})`;
}

/** One line of a fix. Each has its own button, because the lines can be alternatives.
 * @param {string} line */
function step(line) {
  const [command, ...comment] = line.split("    # ");
  const copy = tag("button", { type: "button", "aria-label": `Copy ${command}` }, "Copy");
  return tag("div", { class: "step" }, html("code", command), copy, tag("span", { class: "quiet" }, comment.join(" ")));
}

/** @param {Finding} finding @param {number} now */
function card({ kind, severity, problem, since_unix_s, key, affects, impact, fix, causes, effects }, now) {
  const guide = tag("a", { href: `guide.html#${kind}`, target: "_blank" }, `Guide: ${kind}`);
  const noticed = affects.length ? [tag("span", { class: "quiet" }, ` ${affects.length > 1 ? "Keyspaces" : "Keyspace"}: ${someOf(affects, 8)}.`)] : [];
  return tag("article", { class: `card finding ${severity}` },
    tag("div", { class: "title" }, tag("span", { class: "severity" }, severity), html("b", problem), tag("span", { class: "quiet" }, since(since_unix_s, now)), guide),
    html("p", impact, ...noticed),
    ...(causes.length ? [html("p", "Possible causes:"), html("ul", ...causes.map((cause) => html("li", cause)))] : []),
    ...(effects.length ? [html("ul", ...effects.map((effect) => html("li", `${effect.problem} ${effect.impact}`)))] : []),
    ...(key === null ? [] : [html("p", "Key: ", html("code", key))]),
    ...fix.split("\n").filter(Boolean).map(step));
}

/** @param {Finding[]} findings @param {number} now */
export function showFindings(findings, now) {
  const cards = findings.map((finding) => card(finding, now));
  const folded = cards.splice(OPEN_MAX);
  if (folded.length) cards.push(html("details", html("summary", counted(folded.length, "more finding")), ...folded));
  update(find("findings"), ...cards);
}

find("findings").onclick = async ({ target }) => {
  const code = target instanceof HTMLButtonElement && target.previousElementSibling;
  if (!code) return;
  getSelection()?.selectAllChildren(code);
  // Without TLS, a page has no clipboard object.
  const copied = await navigator.clipboard?.writeText(code.textContent ?? "").then(() => true, () => false) || document.execCommand("copy");
  if (copied) target.textContent = "Copied";
};
