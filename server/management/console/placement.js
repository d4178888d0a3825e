// @ts-check
// The figures of the lessons about placement.

import { counted, find, html, svg, tag } from "./draw.js";
import { showShards } from "./shards.js";

/** @typedef {{ name: string, nodes: [number, number][], moved_percent: number, fullest_percent: number }} Outcome */

const [WATCH_MS, PAUSE_MS] = [120_000, 300];
const [COLUMN, HEIGHT, AVERAGE] = [32, 130, 90];

/** Carries out a step with the cluster that grows, and draws its map. Returns its state in words.
 * @param {string} step */
async function draw(step) {
  const response = await fetch(`lab/growth/${step}`, { method: "POST" });
  /** @type {{ keyspaces: import("./shards.js").Keyspace[], nodes: import("./shards.js").Member[], detail: string }} */
  const { keyspaces, nodes, detail } = await response.json();
  if (!response.ok) throw new Error(detail);
  showShards(keyspaces, nodes);
  const shards = keyspaces.find(({ may_split }) => may_split)?.shards ?? [];
  const kept = nodes.map(({ name }) => shards.filter(({ replicas }) => replicas.includes(name)).length);
  const state = shards.some(({ moving_to }) => moving_to.length) ? "replicas move" : `the nodes keep ${kept.join(", ")}`;
  return `${counted(shards.length, "shard")}; ${state}`;
}

/** Carries out a step, and lists each state until the expected one.
 * @param {string} step @param {string} expected */
export async function grow(step, expected) {
  let last = "";
  for (const begun = Date.now(); last !== expected; step = "watch") {
    if (Date.now() - begun > WATCH_MS) throw new Error(last);
    const state = await draw(step);
    if (state !== last) find("transcript").append(html("li", `After ${Math.round((Date.now() - begun) / 1000)} s: `, html("b", state)));
    last = state;
    await new Promise((done) => setTimeout(done, PAUSE_MS));
  }
}

/** @param {Outcome} outcome */
function figure({ name, nodes, moved_percent, fullest_percent }) {
  const [scale, width] = [AVERAGE * nodes.length / nodes.flat().reduce((sum, keys) => sum + keys), COLUMN * nodes.length];
  const bars = nodes.flatMap(([kept, received], at) => [
    svg("path", { class: "size", d: `M${at * COLUMN + 4},${HEIGHT}h${COLUMN - 8}v${-kept * scale}h${8 - COLUMN}z` }),
    svg("path", { class: "received", d: `M${at * COLUMN + 4},${HEIGHT - kept * scale}h${COLUMN - 8}v${-received * scale}h${8 - COLUMN}z` }),
    svg("text", { x: (at + 0.5) * COLUMN, y: HEIGHT + 15, class: "faint", "text-anchor": "middle" }, at + 1 < nodes.length ? `n${at + 1}` : "new"),
  ]);
  return tag("article", { class: "card map" }, html("h3", name),
    svg("svg", { width, height: HEIGHT + 20, "aria-hidden": "true" }, ...bars, svg("path", { class: "average", d: `M0,${HEIGHT - AVERAGE}h${width}` })),
    html("p", "Moved: ", html("b", `${moved_percent} %`), " of the data"),
    html("p", "Fullest node: ", html("b", `${(fullest_percent / 100).toFixed(2)} times`), " the average"));
}

export async function compare() {
  const legend = tag("p", { class: "quiet" }, "Each bar shows the keys of a node. Gray ones have stayed, and blue ones have moved there. The line is the average.");
  find("placements").replaceChildren(...(await (await fetch("lab/placements")).json()).map(figure), legend);
}

/** Removes the figures, and stops the cluster that grows. */
export function clear() {
  find("placements").replaceChildren();
  showShards([], []);
  fetch("lab/growth/stop", { method: "POST" });
}
