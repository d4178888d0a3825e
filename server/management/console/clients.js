// @ts-check
// Which clients are slow or busy, over all nodes.

import { clock, count, find, html, latency, tag, update } from "./draw.js";

/** @typedef {{ address: string, user: string | null, keyspace: string }} Client */
/** @typedef {Client & { unix_s: number, command: string, key: string | null, took_us: number, executed_us: number, cause: string }} SlowRequest */
/**
 * @typedef {object} NodeClients
 * @property {string} name
 * @property {SlowRequest[]} slow_requests
 * @property {(Client & { requests_per_s: number })[]} busiest_clients
 * @property {Record<string, { key: string | null, requests_per_s: number }>} busiest_keys
 */

/** Of each kind of slow requests, and of each list of the busiest. */
const ROWS_MAX = 5;
/** A lower rate rests on too few samples. */
const RATE_MIN = 60;
/** @type {Record<string, string>} */
const CAUSES = {
  execution: "its own execution",
  disk: "waiting for the disk",
  network: "waiting for the network",
  CPU: "waiting for other requests",
  client: "its size",
  elsewhere: "waiting for other requests or nodes",
};

/** @param {string} id @param {Node[]} rows @param {string} none */
const fill = (id, rows, none) => update(find(id), ...(rows.length ? rows : [html("tr", tag("td", { class: "quiet", colspan: "9" }, none))]));

/** @param {SlowRequest & { node: string }} request */
function slowRow({ unix_s, command, key, keyspace, user, address, node, took_us, executed_us, cause }) {
  const texts = [clock(unix_s), command, key ?? "–", keyspace, user ?? "–", `${address} at ${node}`];
  const times = [took_us, executed_us].map((us) => tag("td", { class: "n" }, latency(us)));
  const why = CAUSES[cause] ?? cause;
  return html("tr", ...texts.map((text) => html("td", text)), ...times, html("td", cause === "execution" ? html("b", why) : why));
}

/** The rows for the names with the largest sums.
 * @param {string} kind @param {{ name: string | null, rate: number }[]} loads */
function busiestRows(kind, loads) {
  /** @type {Map<string, number>} */
  const sums = new Map();
  for (const { name, rate } of loads) if (name && rate) sums.set(name, (sums.get(name) ?? 0) + rate);
  const largest = [...sums].filter(([, rate]) => rate >= RATE_MIN).toSorted((one, other) => other[1] - one[1]).slice(0, ROWS_MAX);
  return largest.map(([name, rate]) => html("tr", tag("td", { class: "quiet" }, kind), html("td", name), tag("td", { class: "n" }, count(rate))));
}

/** @param {NodeClients[]} nodes */
export function showClients(nodes) {
  const slow = nodes.flatMap((node) => node.slow_requests.map((request) => ({ ...request, node: node.name })));
  slow.sort((one, other) => other.unix_s - one.unix_s || other.executed_us - one.executed_us);
  // A request that is slow itself comes before the many that have waited for it.
  const shown = [true, false].flatMap((isOwn) => slow.filter(({ cause }) => (cause === "execution") === isOwn).slice(0, ROWS_MAX));
  fill("slow", shown.map(slowRow), "There were none.");
  const clients = nodes.flatMap((node) => node.busiest_clients);
  const keys = nodes.flatMap((node) => Object.entries(node.busiest_keys));
  fill("busiest", [
    ...busiestRows("user", clients.map(({ user, requests_per_s: rate }) => ({ name: user, rate }))),
    ...busiestRows("client", clients.map(({ address, keyspace, requests_per_s: rate }) => ({ name: `${address} in ${keyspace}`, rate }))),
    ...busiestRows("key", keys.map(([keyspace, { key, requests_per_s: rate }]) => ({ name: key && `${key} in ${keyspace}`, rate }))),
  ], "There are too few requests to tell.");
}
