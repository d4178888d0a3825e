// @ts-check
// The overview. The node sends the whole state once per second while the page is visible.

import { bytes, chart, clock, count, find, html, latency, svg } from "./draw.js";
import { request, showUser, signIn } from "./session.js";

/** @typedef {{ from: number, to: number, kind: string, leads?: string[] }} Span */
/** @typedef {{ name: string, spans: Span[] }} Lane */
/**
 * @typedef {object} Keyspace
 * @property {string} name
 * @property {string} level
 * @property {{ state: string, text: string }} now
 * @property {number[]} rates
 * @property {number} rate
 * @property {number} median_us
 * @property {number} p99_us
 * @property {number} keys
 * @property {number} len_bytes
 */
/**
 * @typedef {object} Member
 * @property {string} name
 * @property {string} region
 * @property {number | null} silent_s
 * @property {string[]} leads
 * @property {number | null} round_trip_us
 * @property {number | null} log_sync_us
 * @property {number | null} behind
 * @property {number | null} free_disk_len_bytes
 * @property {number | null} clock_ahead_ms
 */
/**
 * @typedef {object} Overview
 * @property {string} node
 * @property {{ state: string, text: string, advice: string }} heading
 * @property {{ from: number, to: number, nodes: Lane[], keyspaces: Lane[] }} timeline
 * @property {Keyspace[]} keyspaces
 * @property {Member[]} nodes
 * @property {{ at: number, text: string }[]} events
 */

const NAMES_WIDTH = 108;
/** @type {AbortController | undefined} */
let reading;
/** @type {Overview | undefined} */
let shown;

/** Sets the text of an element, but only if it differs: screen readers announce changes.
 * @param {Element} element
 * @param {string} text */
function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/**
 * Fills a table. Rows stay the same elements, so that a selection survives.
 * @template T
 * @param {string} id
 * @param {T[]} items
 * @param {(item: T) => [string, string | Node][]} cells the class and the content of each cell
 */
function fill(id, items, cells) {
  const body = find(id);
  while (body.children.length > items.length) body.lastElementChild?.remove();
  items.forEach((item, position) => {
    const row = body.children[position] ?? body.appendChild(html("tr"));
    cells(item).forEach(([kind, content], column) => {
      const cell = row.children[column] ?? row.appendChild(html("td"));
      if (cell.className !== kind) cell.className = kind;
      if (typeof content === "string") write(cell, content);
      else if (!cell.firstChild?.isEqualNode(content)) cell.replaceChildren(content);
    });
  });
}

/** The first names, and how many others there are.
 * @param {string[]} names */
const someOf = (names) => names.length > 4 ? `${names.slice(0, 3).join(", ")} and ${names.length - 3} more` : names.join(", ");

/** The worst ones come first.
 * @param {Keyspace} keyspace */
const severity = (keyspace) => ["bad", "warning", "good"].indexOf(keyspace.now.state);

/** The name of a keyspace, which leads to its keys.
 * @param {string} name */
function link(name) {
  const element = /** @type {HTMLAnchorElement} */ (html("a", name));
  element.href = `data.html#${encodeURIComponent(name)}`;
  return element;
}

/** @param {Keyspace} keyspace
 * @returns {[string, string | Node][]} */
const keyspaceCells = (keyspace) => [
  ["name", link(keyspace.name)],
  ["level", html("span", keyspace.level)],
  [`state ${keyspace.now.state}`, html("span", keyspace.now.text)],
  ["rate", html("span", chart(keyspace.rates), count(keyspace.rate))],
  ["n", latency(keyspace.median_us)],
  ["n", latency(keyspace.p99_us)],
  ["n", count(keyspace.keys)],
  ["n", bytes(keyspace.len_bytes)],
];

/** @param {Member} node
 * @param {string} own the name of the node that sent the overview
 * @returns {[string, string | Node][]} */
const nodeCells = (node, own) => {
  const silent = node.silent_s !== null;
  const ahead = node.clock_ahead_ms;
  return [
    ["name", node.name],
    ["short", node.region || "–"],
    [`state ${silent ? "bad" : "good"}`, html("span", silent ? `no response for ${node.silent_s} s` : "responds")],
    ["", someOf(node.leads) || "–"],
    ["n", node.name === own ? "this node" : latency(node.round_trip_us)],
    ["n", latency(node.log_sync_us)],
    ["n", node.behind === null ? "–" : count(node.behind)],
    ["n", ahead === null || Math.abs(ahead) < 100 ? "right" : `${ahead > 0 ? "+" : "−"}${(Math.abs(ahead) / 1000).toFixed(1)} s`],
    ["n", bytes(node.free_disk_len_bytes)],
  ];
};

/** @param {Overview["timeline"]} timeline */
function drawTimeline({ from, to, nodes, keyspaces }) {
  const diagram = find("timeline");
  const width = Math.max(320, diagram.clientWidth);
  const x = (/** @type {number} */ at) => NAMES_WIDTH + (Math.max(at, from) - from) / (to - from) * (width - NAMES_WIDTH);
  const parts = [];
  const height = nodes.length + keyspaces.length > 16 ? 14 : 22;
  let y = 20;
  /** @param {Lane} lane */
  const drawLane = (lane) => {
    const name = lane.name.length > 14 ? `${lane.name.slice(0, 13)}…` : lane.name;
    parts.push(svg("text", { x: NAMES_WIDTH - 8, y: y + height / 2 + 4, "text-anchor": "end" }, name));
    for (const span of lane.spans.filter((span) => span.to > from)) {
      const long = x(span.to) - x(span.from);
      const description = span.leads ? `leads ${span.leads.join(", ")}` : span.kind;
      const title = svg("title", {}, `${lane.name}, ${clock(span.from)} to ${clock(span.to)}: ${description}`);
      const box = { x: x(span.from), y, width: Math.max(2, long), height, rx: 2, class: span.kind };
      parts.push(svg("rect", box, title));
      if (span.leads && height > 14 && long > description.length * 7) {
        parts.push(svg("text", { x: x(span.from) + 8, y: y + height / 2 + 4, class: "on-leader", "pointer-events": "none" }, description));
      }
    }
    y += height + 5;
  };
  nodes.forEach(drawLane);
  y += 10;
  keyspaces.forEach(drawLane);
  const step = [10, 30, 60, 120, 300].find((step) => (to - from) / step * 90 <= width - NAMES_WIDTH) ?? 600;
  for (let ago = 0; ago <= to - from; ago += step) {
    const at = x(to - ago);
    parts.unshift(svg("line", { x1: at, x2: at, y1: 16, y2: y }));
    const description = !ago ? "now" : ago % 60 ? `${ago} s ago` : `${ago / 60} min ago`;
    parts.push(svg("text", { x: at, y: 11, class: "faint", "text-anchor": ago ? "middle" : "end" }, description));
  }
  diagram.setAttribute("viewBox", `0 0 ${width} ${y}`);
  diagram.style.height = `${y}px`;
  diagram.replaceChildren(...parts);
}

/** @param {Overview} overview */
function show(overview) {
  shown = overview;
  find("overview").hidden = false;
  showUser(overview.node);
  write(find("heading"), overview.heading.text);
  find("heading").className = overview.heading.state;
  write(find("advice"), overview.heading.advice);
  document.title = overview.heading.state === "good" ? "Quorate" : `⚠ ${overview.heading.text}`;
  drawTimeline(overview.timeline);
  fill("keyspaces", [...overview.keyspaces].sort((one, other) => severity(one) - severity(other)), keyspaceCells);
  fill("nodes", overview.nodes, (node) => nodeCells(node, overview.node));
  const events = overview.events.map((event) => html("li", html("time", clock(event.at)), html("span", event.text)));
  const nothing = html("li", html("span", "No changes in the last ten minutes."));
  const list = html("ol", ...(events.length ? events : [nothing]));
  list.id = "events";
  // It can be scrolled with the keyboard.
  list.tabIndex = 0;
  if (!find("events").isEqualNode(list)) find("events").replaceWith(list);
}

/** Shows that the node does not respond. */
function showSilence() {
  find("overview").hidden = false;
  find("heading").className = "bad";
  write(find("heading"), `${shown?.node ?? "This node"} does not respond.`);
  write(find("advice"), "The page connects again as soon as it responds. Other nodes have the same page.");
}

/** Reads the stream until it ends. */
async function follow() {
  reading?.abort();
  const own = reading = new AbortController();
  try {
    const response = await request("/v1/overview/stream", { signal: own.signal });
    if (response.status === 401) return signIn();
    if (!response.ok || !response.body) throw new Error(await response.text());
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let text = ""; ;) {
      const { done, value } = await reader.read();
      if (done) break;
      const events = (text + value).split("\n\n");
      text = events.pop() ?? "";
      const newest = events.pop();
      if (newest) show(JSON.parse(newest.replace("data: ", "")));
    }
  } catch (error) {
    if (own.signal.aborted) return;
    showSilence();
  }
  setTimeout(() => reading === own && follow(), 1000);
}

document.addEventListener("visibilitychange", () => document.hidden ? reading?.abort() : follow());
new ResizeObserver(() => shown && drawTimeline(shown.timeline)).observe(find("timeline"));
follow();
