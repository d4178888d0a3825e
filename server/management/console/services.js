// @ts-check
// Sagas, locks, rate limits, and transactions in doubt. They are ordinary keys, so the user needs the rights to read them.

import { Refused, attempt, button, call, rangeOf, redis, toBase64, toText } from "./api.js";
import { clock, count, find, html, keyed, svg, update } from "./draw.js";
import { showUser } from "./session.js";

/** @typedef {import("./api.js").Pair} Pair */
/** @typedef {{ name: string, state: string, attempts?: number, started_at_ms?: number, ended_at_ms?: number, undone_at_ms?: number }} Step */
/**
 * @typedef {object} Saga
 * @property {string} id
 * @property {string} definition
 * @property {number} version
 * @property {string} status
 * @property {string} [reason]
 * @property {string} [repeated_because]
 * @property {string} [needs_operator]
 * @property {number} [next_attempt_at_ms]
 * @property {boolean} [paused]
 * @property {number} created_at_ms
 * @property {number} [ended_at_ms]
 * @property {Step[]} steps
 * @property {unknown} input
 * @property {{ after_ms: number, text: string }[]} timeline
 */
/** @typedef {{ count: number, definition: string, step: string | null, because: string | null }} Cause */
/** @typedef {{ unit: string, requests_per_unit: number, burst?: number, shadow_mode?: boolean }} Limit */
/** @typedef {{ key: string, value?: string, rate_limit?: Limit, descriptors?: Rule[] }} Rule */
/** @typedef {{ key: string, value: string, fencing_token: number, expires_in_s: number | null }} Client */

const NAMES_WIDTH = 90;
const ROW = 24;
const COUNTERS_MAX = 100;
/** The longest wait between two updates, also after a timeout. */
const REFRESH_MAX_MS = 30_000;
/** The keys of the counters of rate limits begin with this. */
const COUNTERS = "quorate:default:limits/";
/** How many sagas continue per second, if all with one cause are called again. */
const RETRIES = 100;
const UNITS = /** @type {Record<string, number>} */ ({ second: 1, minute: 60, hour: 3600, day: 86400 });
/** The saga that is open. */
let opened = "";
/** The number of the newest search. Responses can arrive in any order. */
let searches = 0;

/** @param {string} id @param {HTMLElement[]} rows @param {number} columns @param {string} nothing what the table says if it is empty */
function fill(id, rows, columns, nothing) {
  const cell = /** @type {HTMLTableCellElement} */ (html("td", nothing));
  cell.colSpan = columns;
  cell.className = "quiet";
  update(find(id), ...(rows.length ? rows : [html("tr", cell)]));
}

/** @param {(string | Node)[]} cells */
const row = (...cells) => html("tr", ...cells.map((cell) => html("td", cell)));

/** @param {string} status @param {boolean} needsOperator */
function badge(status, needsOperator) {
  const cell = html("td", html("span", status));
  cell.className = `state ${needsOperator ? "bad" : status.startsWith("compensat") ? "warning" : "good"}`;
  return cell;
}

/** How many sagas the table shows. */
const LISTED = 100;

async function listSagas() {
  const text = /** @type {HTMLInputElement} */ (find("text")).value;
  const status = /** @type {HTMLSelectElement} */ (find("status")).value;
  const filter = status === "needs_operator" ? "&needs_operator" : status && `&status=${status}`;
  const own = ++searches;
  const { sagas, next } = await call(`/v1/sagas?limit=${LISTED}&search=${encodeURIComponent(text)}${filter}`);
  if (own !== searches) return;
  const rows = sagas.map((/** @type {Saga} */ saga) => {
    const remark = saga.paused ? "paused" : saga.needs_operator ?? saga.repeated_because ?? saga.reason ?? "";
    const shown = row(button(saga.id, () => openSaga(saga.id), "link-button"), saga.definition, "", clock(saga.created_at_ms / 1000), remark);
    shown.children[2].replaceWith(badge(saga.status, !!saga.needs_operator));
    return keyed(saga.id, shown);
  });
  fill("sagas", rows, 5, next ? "None was found so far." : "There are no such sagas.");
  const early = "The search stopped early, because there are many sagas. An exact id is always found; `quorate saga list` searches all of them.";
  find("no-sagas").textContent = !next ? "" : rows.length < LISTED ? early : `These are the first ${rows.length}. Search for others.`;
  await showCauses();
}

/** Says why sagas need an operator, with the most frequent cause first. */
async function showCauses() {
  const { groups, next } = await call("/v1/sagas?count&needs_operator");
  update(find("causes"), ...groups.map((/** @type {Cause} */ cause) => {
    const text = `${next ? "At least " : ""}${count(cause.count)} of ${cause.definition} need an operator: ${cause.because} `;
    // The last group can have several reasons.
    const retry = cause.because?.startsWith("(") ? [] : [button("Call all again", () => retryAll(cause))];
    return keyed([cause.definition, cause.step, cause.because], html("li", text, ...retry));
  }));
}

/** @param {Cause} cause */
async function retryAll({ definition, step, because }) {
  const filter = new URLSearchParams({ definition, step: step ?? "", because: because ?? "", limit: String(RETRIES) });
  let changed = 0;
  for (let after = ""; ;) {
    const page = await call(`/v1/sagas?operation=retry&needs_operator&${filter}&after=${encodeURIComponent(after)}`, {});
    changed += page.changed;
    if (!page.next) break;
    after = page.next;
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
  await listSagas();
  return `${count(changed)} sagas were called again.`;
}

/** @param {string} id */
async function openSaga(id) {
  opened = id;
  await showSaga(true);
}

/** @param {boolean} isNew whether the form must be created, too */
async function showSaga(isNew = false) {
  const saga = /** @type {Saga} */ (await call(`/v1/sagas/${encodeURIComponent(opened)}`));
  if (saga.id !== opened) return;
  const hasEnded = saga.ended_at_ms !== undefined;
  const isOther = find("saga").textContent !== saga.id;
  update(find("saga"), saga.id);
  const state = saga.paused ? "paused" : saga.status;
  find("facts").textContent = `${saga.definition}, version ${saga.version}: ${state}. ${saga.needs_operator ?? saga.repeated_because ?? saga.reason ?? ""}`;
  const called = saga.steps.find((step) => step.state === "started");
  if (called?.attempts && saga.next_attempt_at_ms) {
    find("facts").append(` ${called.name} was called ${count(called.attempts)} times; the next attempt is at ${clock(saga.next_attempt_at_ms / 1000)}.`);
  }
  find("detail").hidden = false;
  drawSteps(saga);
  update(find("moments"), ...saga.timeline.map(({ after_ms, text }) => html("li", html("time", `${count(after_ms)} ms`), html("span", text))));
  if (isNew || isOther) find("operations").replaceChildren(...(hasEnded ? [] : operations(saga)));
  if (hasEnded) find("operations").replaceChildren();
}

/** @param {Saga} saga */
function drawSteps(saga) {
  const diagram = find("steps");
  const width = Math.max(260, diagram.clientWidth);
  const from = saga.created_at_ms;
  const to = Math.max(from + 1, saga.ended_at_ms ?? Date.now());
  const x = (/** @type {number} */ at) => NAMES_WIDTH + (at - from) / (to - from) * (width - NAMES_WIDTH);
  const parts = saga.steps.flatMap((step, at) => {
    const y = at * ROW;
    /** @param {string} kind @param {number | undefined} start @param {number | undefined} end @param {string} description */
    const span = (kind, start, end, description) => start === undefined ? []
      : [svg("rect", { x: x(start), y: y + 3, width: Math.max(3, x(end ?? to) - x(start)), height: ROW - 6, rx: 2, class: kind }, svg("title", {}, `${step.name}: ${description}`))];
    const name = step.name.length > 12 ? `${step.name.slice(0, 11)}…` : step.name;
    return [
      svg("text", { x: NAMES_WIDTH - 8, y: y + 16, "text-anchor": "end" }, name),
      ...span(step.state === "refused" ? "refused" : "succeeded", step.started_at_ms, step.ended_at_ms, step.state === "refused" ? "refused" : "called"),
      ...(step.undone_at_ms === undefined ? [] : span("stale", Math.max(step.ended_at_ms ?? from, step.undone_at_ms - (to - from) / 50), step.undone_at_ms, "undone")),
    ];
  });
  diagram.setAttribute("viewBox", `0 0 ${width} ${saga.steps.length * ROW}`);
  diagram.style.height = `${saga.steps.length * ROW}px`;
  update(diagram, ...parts);
}

/** The operator's actions for a saga that has not ended.
 * @param {Saga} saga */
function operations(saga) {
  const reason = /** @type {HTMLInputElement} */ (html("input"));
  reason.placeholder = "for the record";
  const input = /** @type {HTMLTextAreaElement} */ (html("textarea"));
  input.value = JSON.stringify(saga.input, null, 2);
  input.rows = 4;
  const result = /** @type {HTMLInputElement} */ (html("input"));
  result.placeholder = "what the service would have responded, as JSON";
  const current = saga.steps.find((step) => step.state === "started")?.name;
  /** @param {string} text @param {string} operation @param {() => object} [body] */
  const operate = (text, operation, body = () => ({})) => button(text, async () => {
    await call(`/v1/sagas/${encodeURIComponent(saga.id)}/${operation}`, body());
    await Promise.all([showSaga(true), listSagas()]);
    return `${text}: done.`;
  });
  const because = () => {
    if (!reason.value) throw new Refused("Say why, for the record.");
    return { reason: reason.value };
  };
  return [
    html("p", operate("Call again now", "retry"), " ", saga.paused ? operate("Resume", "resume") : operate("Pause", "pause")),
    html("label", "Reason ", reason),
    html("p", operate("Undo the saga", "cancel", because)),
    ...(current ? [html("label", `Result of ${current} `, result), html("p", operate(`Declare ${current} done`, "done", () => ({ ...because(), step: current, result: result.value ? JSON.parse(result.value) : null })), " ",
      operate(`Declare that ${current} did not happen`, "not-done", () => ({ ...because(), step: current })))] : []),
    html("label", "Input ", input),
    html("p", operate("Change the input", "edit", () => ({ ...because(), input: JSON.parse(input.value) }))),
  ];
}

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
      await Promise.all([...tables, opened && showSaga().catch(() => {})]);
    }
    // A page that is open must cost the node little.
    setTimeout(show, Math.min(REFRESH_MAX_MS, Math.max(2000, 50 * (performance.now() - begun))));
  };
  await Promise.all([listSagas(), show()]);
}

find("search").onsubmit = (event) => {
  event.preventDefault();
  attempt(listSagas);
};
attempt(start);
