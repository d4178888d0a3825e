// @ts-check
// The page with sagas, locks, rate limits, and transactions in doubt. They are ordinary keys, so the user needs the rights to read them.

import { attempt, button, call, rangeOf, redis, toBase64, toText } from "./api.js";
import { count, fill, html, keyed, row } from "./draw.js";
import { listSagas, openSaga, refreshSaga } from "./sagas.js";
import { showUser } from "./session.js";

/** @typedef {import("./api.js").Pair} Pair */
/** @typedef {{ unit: string, requests_per_unit: number, burst?: number, shadow_mode?: boolean }} Limit */
/** @typedef {{ key: string, value?: string, rate_limit?: Limit, descriptors?: Rule[] }} Rule */
/** @typedef {{ key: string, value: string, fencing_token: number, expires_in_s: number | null }} Client */

const COUNTERS_MAX = 100;
/** The longest wait between two updates, also after a timeout. */
const REFRESH_MAX_MS = 30_000;
/** The keys of the counters of rate limits begin with this. */
const COUNTERS = "quorate:default:limits/";
const UNITS = /** @type {Record<string, number>} */ ({ second: 1, minute: 60, hour: 3600, day: 86400 });

async function showLocks() {
  const [{ locks }, { kvs = [] }] = await Promise.all([call("/v1/locks"), call("/v3/kv/range", { ...rangeOf("sagas/locks/"), limit: 100 }).catch(() => ({}))]);
  const expiry = (/** @type {Client} */ { expires_in_s }) => expires_in_s === null ? "–" : `in ${count(expires_in_s)} s`;
  const rows = locks.map((/** @type {{ name: string, count: number, clients: Client[] }} */ { name, count: all, clients: [holder, ...waiting] }) => {
    const release = button("Release", async () => {
      if (!confirm(`Take ${name} away from its holder? It notices this only if it checks its fencing token.`)) return "";
      await call("/v3/kv/deleterange", { key: toBase64(holder.key) });
      await showLocks();
      return `${name} is released.`;
    });
    const others = all === 1 ? "nobody" : `${count(all - 1)}${waiting.some(({ value }) => value) ? `: ${waiting.map(({ value }) => value).join(", ")}` : ""}`;
    return keyed(holder.key, row(name, holder.value || holder.key.slice(name.length + 1), count(holder.fencing_token), expiry(holder), others, release));
  });
  const sagas = kvs.map((/** @type {Pair} */ { key, value }) => {
    const id = toText(value) ?? "";
    const open = button(`saga ${id}`, () => openSaga(id), "link-button");
    return keyed([key, id], row((toText(key) ?? "").slice("sagas/locks/".length), open, "–", "when the saga has ended", "–", ""));
  });
  fill("locks", [...rows, ...sagas], 6, "Nobody holds a lock.");
}

/** The limit for a request with these pairs, as the server finds it.
 * @param {Rule[]} rules @param {string[]} pairs @returns {Limit | undefined} */
function limitOf(rules, [pair, ...rest]) {
  const at = pair.indexOf("=");
  const [key, value] = [pair.slice(0, at), decodeURIComponent(pair.slice(at + 1))];
  const rule = rules.find((rule) => rule.key === key && rule.value === value) ?? rules.find((rule) => rule.key === key && rule.value === undefined);
  return rest.length ? limitOf(rule?.descriptors ?? [], rest) : rule?.rate_limit;
}

/** The keys of some counters, and whether all keys were searched. The page repeats this, so the search is bounded.
 * @param {string} keyspace @returns {Promise<[string[], boolean]>} */
async function findCounters(keyspace) {
  /** @type {string[]} */
  const keys = [];
  for (let pages = 0, cursor = "0"; pages < 50 && keys.length < COUNTERS_MAX; pages++) {
    const [[next, found]] = await redis(keyspace, ["SCAN", cursor, "MATCH", `${COUNTERS}*`, "COUNT", 1000]);
    keys.push(...found.filter((/** @type {unknown} */ key) => typeof key === "string"));
    if (next === "0") return [keys, true];
    cursor = next;
  }
  return [keys, false];
}

/** @param {string} keyspace the one with Redis' database 0, whose leader counts */
async function showLimits(keyspace) {
  const { kvs = [] } = await call("/v3/kv/range", { ...rangeOf("limits/"), limit: 100 });
  /** @type {Map<string, Rule[]>} */
  const domains = new Map(kvs.map((/** @type {Pair} */ { key, value }) =>
    [(toText(key) ?? "").slice("limits/".length), JSON.parse(toText(value) ?? "{}").descriptors ?? []]));
  const [keys, isAll] = domains.size && keyspace ? await findCounters(keyspace) : [[], true];
  const counters = keys.slice(0, COUNTERS_MAX).flatMap((key) => {
    const [, domain, ...pairs] = key.split("/");
    const limit = pairs.length ? limitOf(domains.get(domain) ?? [], pairs) : undefined;
    return limit ? [{ key, limit }] : [];
  });
  // A request with a cost of 0 returns the state.
  const states = counters.length ? await redis(keyspace, ...counters.map(({ key, limit }) =>
    ["CL.THROTTLE", key, (limit.burst ?? limit.requests_per_unit) - 1, limit.requests_per_unit, UNITS[limit.unit], 0])) : [];
  const rows = counters.map(({ key, limit }, at) => {
    const [, , left, , reset] = states[at];
    const shown = row(key.slice(COUNTERS.length), `${count(limit.requests_per_unit)} per ${limit.unit}`, "", count(left), `${count(reset)} s`);
    const state = html("td", html("span", left ? "admits" : limit.shadow_mode ? "over the limit, but admits" : "refuses"));
    state.className = `state ${left ? "good" : "warning"}`;
    shown.children[2].replaceWith(state);
    return shown;
  });
  const names = [...domains.keys()].join(", ");
  const none = isAll ? "No request was counted recently." : "There are too many keys to find the counters here. Search for quorate: on the page Data.";
  fill("limits", rows, 5, names ? `${none} There are rules for ${names}.` : "There are no rules.");
}

async function showTransactions() {
  const { kvs = [] } = await call("/v3/kv/range", { ...rangeOf("transactions/"), limit: 100 });
  const rows = kvs.map((/** @type {Pair} */ { key, value }) => {
    const { databases = [], decision } = JSON.parse(toText(value) ?? "{}");
    const names = databases.map((/** @type {{ name: string }} */ { name }) => name).join(", ");
    const state = decision ? `decided: ${decision}. Its databases are finishing` : "in doubt: its databases hold locks until quorate service transaction sweep finishes it";
    return row((toText(key) ?? "").slice("transactions/".length), names || "–", state);
  });
  fill("transactions", rows, 3, "No transaction is open.");
}

async function start() {
  const { keyspaces } = await call("/v1/keyspaces");
  const counting = keyspaces.find((/** @type {{ databases: number[] }} */ { databases }) => databases.includes(0))?.name ?? "";
  showUser();
  /** Shows a table, or why the user cannot see it.
   * @param {string} id @param {number} columns @param {Promise<void>} shown */
  const or = (id, columns, shown) => shown.catch((error) => document.getElementById(id) && fill(id, [], columns, error.message));
  const show = async () => {
    const begun = performance.now();
    if (!document.hidden) {
      const tables = [or("locks", 6, showLocks()), or("limits", 5, showLimits(counting)), or("transactions", 3, showTransactions())];
      await Promise.all([...tables, refreshSaga().catch(() => {})]);
    }
    // A page that is open must cost the node little.
    setTimeout(show, Math.min(REFRESH_MAX_MS, Math.max(2000, 50 * (performance.now() - begun))));
  };
  await Promise.all([listSagas(), show()]);
}

attempt(start);
