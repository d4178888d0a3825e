// @ts-check
// The map of a sharded keyspace: a row for each node, and a column for each shard. Each state has a shape of its own.

import { bytes, count, counted, find, html, someOf, svg, tag, update } from "./draw.js";

/**
 * @typedef {object} Shard
 * @property {number} number
 * @property {string | null} leader
 * @property {string[]} replicas
 * @property {Record<string, number>} lags
 * @property {string[]} moving_to
 * @property {boolean} accepts_writes
 * @property {number} keys
 * @property {number} len_bytes
 * @property {number} requests_per_s
 */
/** @typedef {{ name: string, shards: Shard[], uncounted_shards: number[], may_split: boolean, splitting: number | null }} Keyspace */
/** @typedef {{ name: string, state: string }} Member */

const [NUMBERS_HEIGHT, BAR_HEIGHT] = [28, 30];
const [COLUMN_MIN, COLUMN_MAX] = [14, 72];
const CIRCLE = "m-4.5,0a4.5,4.5 0 1 0 9,0a4.5,4.5 0 1 0 -9,0";
/** The description of each mark, and its path from its center.
 * @type {Record<string, [string, string]>} */
const MARKS = {
  leads: ["leader", CIRCLE],
  keeps: ["replica", CIRCLE],
  lags: ["lags", "m0,-5l5,9h-10z"],
  joins: ["moves here", "m-5,0h10m-5,-5v10"],
  leaves: ["moves away", "m-5,0h10m-4,-4l4,4l-4,4"],
  lost: ["node is not up", "m-4,-4l8,8m0,-8l-8,8"],
  stopped: ["shard accepts no writes", "m0,-6v7m0,2.5v3"],
};
/** @type {Record<string, (shard: Shard) => number>} */
const ORDERS = {
  problems: (shard) => !shard.accepts_writes ? 2 : shard.moving_to.length || shard.replicas.some((name) => absent.has(name)) ? 1 : 0,
  number: () => 0,
  load: (shard) => shard.requests_per_s,
  size: (shard) => shard.len_bytes,
};

const order = /** @type {HTMLSelectElement} */ (find("order"));
/** The number of the shard that is described, by keyspace.
 * @type {Map<string, number>} */
const chosen = new Map();
/** @type {{ keyspaces: Keyspace[], nodes: Member[] }} */
let shown = { keyspaces: [], nodes: [] };
/** The names of the nodes that are not up. */
let absent = new Set();

/** @param {Shard[]} shards */
const sorted = (shards) => shards.toSorted((one, other) => ORDERS[order.value](other) - ORDERS[order.value](one));

/** @param {Shard} shard @param {Member} node */
function markOf({ leader, replicas, lags, moving_to }, { name, state }) {
  const [keeps, stays] = [replicas.includes(name), moving_to.includes(name)];
  if (!keeps) return stays ? "joins" : undefined;
  if (leader === name) return "leads";
  if (state === "removed") return "leaves";
  if (state !== "up") return "lost";
  if (moving_to.length && !stays) return "leaves";
  return Object.hasOwn(lags, name) ? "lags" : "keeps";
}

/** @param {Shard} shard @param {Keyspace} keyspace */
function describe({ number, leader, replicas, lags, moving_to, accepts_writes, keys, len_bytes, requests_per_s }, { uncounted_shards }) {
  const replica = (/** @type {string} */ name) =>
    name === leader ? `${name} (leader)` : Object.hasOwn(lags, name) ? `${name} (lags by ${count(lags[name])})` : name;
  const held = uncounted_shards.includes(number) ? "size unknown" : `${counted(keys, "key")}, ${bytes(len_bytes)}`;
  const size = `${held}, ${counted(requests_per_s, "request")} per second`;
  const move = moving_to.length ? ` It moves to ${moving_to.join(", ")}.` : "";
  return `Shard ${number}: ${size}. It is on ${replicas.map(replica).join(", ")}.${move}${accepts_writes ? "" : " It accepts no writes."}`;
}

/** The title of a map. It names the special shards, which may be out of sight.
 * @param {Keyspace} keyspace */
function title({ name, shards, splitting }) {
  const parent = shards.findLast(({ number }) => number < (splitting ?? 0));
  /** @param {string} kind @param {string} text @param {(shard: Shard) => unknown} has */
  const part = (kind, text, has) => {
    const numbers = shards.filter(has).map(({ number }) => number);
    const which = numbers.length === shards.length && shards.length > 1 ? "all shards" : `${numbers.length > 1 ? "shards" : "shard"} ${someOf(numbers, 6)}`;
    return numbers.length ? [tag("span", { class: kind }, `${text}: ${which}`)] : [];
  };
  return tag("div", { class: "title" }, html("h3", name), tag("span", { class: "quiet" }, counted(shards.length, "shard")),
    ...part("bad", "No writes", (shard) => !shard.accepts_writes), ...part("moving", "Moving", (shard) => shard.moving_to.length),
    ...part("moving", "Splitting", (shard) => shard === parent));
}

/** The names of the rows, which stay in place while the columns scroll.
 * @param {Shard[]} shards @param {Member[]} nodes @param {number} row @param {number} width */
function labels(shards, nodes, row, width) {
  /** @param {number} y @param {string} left @param {string} right */
  const line = (y, left, right, kind = "") => {
    const room = Math.floor((width - 14 - 5.5 * right.length) / 7);
    return [
      svg("text", { x: 0, y: y + 4, class: kind }, left.length > room ? `${left.slice(0, room - 1)}…` : left, svg("title", {}, left)),
      svg("text", { x: width - 10, y: y + 4, class: "faint", "text-anchor": "end" }, right),
    ];
  };
  const most = (/** @type {(shard: Shard) => number} */ value) => Math.max(...shards.map(value));
  const top = NUMBERS_HEIGHT + 2 * BAR_HEIGHT + row;
  const rows = nodes.flatMap(({ name, state }, at) => {
    const [leads, keeps] = [shards.filter((shard) => shard.leader === name), shards.filter((shard) => shard.replicas.includes(name))];
    const y = top + (at + 0.5) * row;
    if (state === "removed") return line(y, "removed", `– / ${keeps.length}`, "faint");
    return line(y, name, `${leads.length} / ${keeps.length}`, state === "up" ? "" : "bad");
  });
  return svg("svg", { width, height: top + nodes.length * row, "aria-hidden": "true" },
    ...line(NUMBERS_HEIGHT / 2, "Shard", ""),
    ...line(NUMBERS_HEIGHT + BAR_HEIGHT / 2, "Size", `max ${bytes(most(ORDERS.size))}`),
    ...line(NUMBERS_HEIGHT + BAR_HEIGHT * 1.5, "Load", `max ${count(most(ORDERS.load))}/s`),
    ...line(top - row / 2, "", "leads / keeps"), ...rows);
}

/** The columns. All marks of a kind are one path, so hundreds of shards need few elements.
 * @param {Keyspace} keyspace @param {Member[]} nodes @param {number} row @param {number} room */
function columns(keyspace, nodes, row, room) {
  const shards = sorted(keyspace.shards);
  const column = Math.max(COLUMN_MIN, Math.min(COLUMN_MAX, Math.floor(room / shards.length)));
  const top = NUMBERS_HEIGHT + 2 * BAR_HEIGHT + row;
  const [width, height] = [column * shards.length, top + nodes.length * row];
  const paths = Object.fromEntries(["stripe", "tint", "size", "load", ...Object.keys(MARKS), "chosen"].map((kind) => [kind, ""]));
  /** @param {string} kind @param {number[]} box */
  const box = (kind, ...[x, y, wide, high]) => { paths[kind] += `M${x},${y}h${wide}v${high}h${-wide}z`; };
  /** @param {string} kind @param {number} at @param {number} y */
  const mark = (kind, at, y) => { paths[kind] += `M${(at + 0.5) * column},${y}${MARKS[kind][1]}`; };
  nodes.forEach((_, at) => at % 2 || box("stripe", 0, top + at * row, width, row));
  ["size", "load"].forEach((kind, position) => {
    const values = shards.map(ORDERS[kind]);
    const most = Math.max(1, ...values);
    const bottom = NUMBERS_HEIGHT + (position + 1) * BAR_HEIGHT - 2;
    values.forEach((value, at) => box(kind, at * column + 2, bottom, column - 4, -Math.max(1, Math.round(value / most * (BAR_HEIGHT - 6)))));
  });
  const numbers = shards.map((shard, at) => {
    if (!shard.accepts_writes) box("tint", at * column + 1, top - row, column - 2, height - top + row);
    if (!shard.accepts_writes) mark("stopped", at, top - row / 2);
    if (shard.number === chosen.get(keyspace.name)) box("chosen", at * column + 0.5, 0.5, column - 1, height - 1);
    nodes.forEach((node, position) => {
      const kind = markOf(shard, node);
      if (kind) mark(kind, at, top + (position + 0.5) * row);
    });
    const turn = column < 8 * String(keyspace.shards.at(-1)?.number).length ? " rotate(-90)" : "";
    const transform = `translate(${(at + 0.5) * column},${NUMBERS_HEIGHT / 2})${turn}`;
    return svg("text", { transform, y: 4, class: "faint", "text-anchor": "middle" }, String(shard.number));
  });
  return svg("svg", { width, height, "aria-hidden": "true" }, ...Object.entries(paths).map(([kind, d]) => svg("path", { class: kind, d })), ...numbers);
}

function draw() {
  const { keyspaces, nodes } = shown;
  find("shards").hidden = !keyspaces.length;
  const room = find("maps").clientWidth - 28;
  const longest = Math.max(...nodes.map(({ name, state }) => (state === "removed" ? state : name).length));
  const [row, names] = [nodes.length > 12 ? 16 : 22, Math.round(Math.max(120, Math.min(room / 3, 7 * longest + 70)))];
  update(find("maps"), ...keyspaces.map((keyspace) => {
    const shard = keyspace.shards.find(({ number }) => number === chosen.get(keyspace.name));
    const hint = `Select a shard to see its numbers.${keyspace.shards.length * COLUMN_MIN > room - names ? " Scroll sideways for more shards." : ""}`;
    const label = `Shards of ${keyspace.name}. The arrow keys select one.`;
    const scrolls = { class: "scrolls", tabindex: "0", role: "group", "aria-label": label, "data-keyspace": keyspace.name };
    return tag("article", { class: "card map" }, title(keyspace),
      tag("div", { class: "matrix" }, labels(keyspace.shards, nodes, row, names), tag("div", scrolls, columns(keyspace, nodes, row, room - names))),
      tag("p", { class: shard ? "" : "quiet" }, shard ? describe(shard, keyspace) : hint));
  }));
}

/** @param {Keyspace[]} keyspaces @param {Member[]} nodes */
export function showShards(keyspaces, nodes) {
  // A removed member keeps its shards until they have moved.
  const removed = new Set(keyspaces.flatMap(({ shards }) => shards.flatMap(({ replicas }) => replicas)));
  nodes.forEach(({ name }) => removed.delete(name));
  const rows = [...nodes, ...[...removed].map((name) => ({ name, state: "removed" }))];
  shown = { keyspaces: keyspaces.filter(({ shards, may_split }) => may_split || shards.length > 1), nodes: rows };
  absent = new Set(rows.filter(({ state }) => state !== "up").map(({ name }) => name));
  draw();
}

/** Selects a shard of the map in which an event happened, and scrolls to it.
 * @param {Event} event
 * @param {(columns: { left: number, column: number, current: number }) => number} position */
function choose({ target }, position) {
  const map = target instanceof Element && target.closest("[data-keyspace]");
  const keyspace = map && shown.keyspaces.find(({ name }) => name === map.getAttribute("data-keyspace"));
  if (!map || !keyspace) return;
  const [shards, { left, width }] = [sorted(keyspace.shards), map.children[0].getBoundingClientRect()];
  const column = width / shards.length;
  const at = position({ left, column, current: shards.findIndex(({ number }) => number === chosen.get(keyspace.name)) });
  if (!shards[at]) return;
  chosen.set(keyspace.name, shards[at].number);
  map.scrollLeft = Math.min(at * column, Math.max(map.scrollLeft, (at + 1) * column - map.clientWidth));
  draw();
}

find("maps").onclick = (event) => choose(event, ({ left, column }) => Math.floor((event.clientX - left) / column));
find("maps").onkeydown = (event) => {
  const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (!step) return;
  event.preventDefault();
  choose(event, ({ current }) => current + step);
};
order.onchange = draw;
find("marks").append(...Object.entries(MARKS).map(([kind, [text, path]]) =>
  html("li", svg("svg", { width: 14, height: 14 }, svg("path", { class: kind, d: `M7,7${path}` })), text)));
