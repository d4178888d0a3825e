// @ts-check
// Counts and lists sagas, and shows what happened to one of them.

import { Refused, attempt, button, call, send } from "./api.js";
import { clock, count, fill, find, html, keyed, moment, note, row, svg, tag, update } from "./draw.js";
import { parseExactly } from "./json.js";

/** @typedef {{ name: string, state: string, attempts?: number, started_at_ms?: number, ended_at_ms?: number, undone_at_ms?: number, result?: unknown }} Step */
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
 * @property {unknown} [first_input]
 * @property {{ after_ms: number, text: string }[]} timeline
 */
/** @typedef {{ count: number, definition: string, status: string, step: string | null, because: string | null }} Cause */

const NAMES_WIDTH = 90;
const ROW = 24;
/** How many sagas the table shows. */
const LISTED = 100;
/** One request reads only a part of many sagas. A list or a count sends at most so many. */
const PAGES_MAX = 5;
/** Of a saga with more steps, only those with a problem are open at first. */
const OPEN_STEPS_MAX = 5;
/** How many sagas continue per second, if all with one cause are called again. */
const RETRIES = 100;
const STATES = ["running", "compensating", "completed", "compensated"];
/** The saga that is open. */
let opened = "";
/** The number of the newest search. Responses can arrive in any order. */
let searches = 0;
/** The state that the table is limited to, or `needs_operator`. */
let chosen = "";

const value = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (find(id)).value;
const remarkOf = (/** @type {Saga} */ saga) => saga.needs_operator ?? saga.repeated_because ?? saga.reason ?? "";
const json = (/** @type {unknown} */ content) => html("pre", JSON.stringify(content, null, 2));

/** @param {string} status @param {boolean} needsOperator */
function badge(status, needsOperator) {
  const cell = html("td", html("span", status));
  cell.className = `state ${needsOperator ? "bad" : status.startsWith("compensat") ? "warning" : "good"}`;
  return cell;
}

/** The text and the times that the user has entered, as parameters. */
function selection() {
  const query = new URLSearchParams({ search: value("text") });
  const ageOf = (/** @type {string} */ id) => value(id) && String(Math.max(0, Math.round((Date.now() - Date.parse(value(id))) / 1000)));
  const [newer, older] = value("period") === "between" ? [ageOf("from"), ageOf("until")] : [value("period"), ""];
  if (newer) query.set("newer_than_s", newer);
  if (older) query.set("older_than_s", older);
  return query;
}

/** The items of the first pages, and whether there are further pages.
 * @param {string} query @param {"sagas" | "groups"} field @returns {Promise<[any[], boolean]>} */
async function collect(query, field, most = Infinity) {
  const items = [];
  let after = "";
  for (let pages = 0; pages < PAGES_MAX && items.length < most; pages++) {
    const page = await call(`/v1/sagas?${query}&after=${encodeURIComponent(after)}`);
    items.push(...page[field]);
    if (!page.next) return [items, false];
    after = page.next;
  }
  return [items, true];
}

export async function listSagas() {
  const [own, query] = [++searches, selection()];
  const filter = chosen === "needs_operator" ? "&needs_operator" : chosen && `&status=${chosen}`;
  const [sagas, hasMore] = await collect(`limit=${LISTED}&${query}${filter}`, "sagas", LISTED);
  if (own !== searches) return;

  const isExact = (/** @type {Saga} */ { id }) => Number(id === query.get("search"));
  sagas.sort((one, other) => isExact(other) - isExact(one) || other.created_at_ms - one.created_at_ms);
  const rows = sagas.map((/** @type {Saga} */ saga) => {
    const open = button(saga.id, () => openSaga(saga.id), "link-button");
    const shown = row(open, saga.definition, "", moment(saga.created_at_ms / 1000), saga.paused ? "paused" : remarkOf(saga));
    shown.children[2].replaceWith(badge(saga.status, !!saga.needs_operator));
    return keyed(saga.id, shown);
  });
  fill("sagas", rows, 5, hasMore ? "None was found so far." : "There are no such sagas.");
  const early = "The search stopped early, because there are many sagas. An exact id is always found; `quorate saga list` searches all of them.";
  find("no-sagas").textContent = !hasMore ? "" : rows.length < LISTED ? early : `These are the first ${rows.length} by id. Search for others, or choose a shorter time.`;
  await Promise.all([showCounts(own, query), showCauses()]);
}

/** Shows how many of the selected sagas are in each state. A click limits the table to that state.
 * @param {number} own @param {URLSearchParams} query */
async function showCounts(own, query) {
  const [[groups, hasMore], [stuck, hasMoreStuck]] = await Promise.all(["", "&needs_operator"].map((filter) => collect(`count&${query}${filter}`, "groups")));
  if (own !== searches) return;

  /** @param {string} state @param {string} text @param {Cause[]} some @param {boolean} isPart */
  const tile = (state, text, some, isPart) => {
    const sum = some.reduce((sum, group) => sum + group.count, 0);
    const element = button("", () => {
      chosen = state;
      return listSagas();
    }, state === "needs_operator" && sum ? "bad" : "");
    element.append(html("b", `${isPart ? "≥ " : ""}${count(sum)}`), ` ${text}`);
    element.ariaPressed = String(state === chosen);
    return keyed(state, element);
  };
  update(find("counts"), tile("", "in all", groups, hasMore),
    ...STATES.map((state) => tile(state, state, groups.filter(({ status }) => status === state), hasMore)),
    tile("needs_operator", "need an operator", stuck, hasMoreStuck));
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
export async function openSaga(id) {
  opened = id;
  await showSaga(true);
  // On a narrow screen, it is below a long list.
  find("saga").scrollIntoView({ block: "nearest" });
}

export const refreshSaga = async () => opened && showSaga();

/** Its input and results keep all digits of their numbers.
 * @param {string} id */
const readSaga = (id, query = "") => send(`/v1/sagas/${encodeURIComponent(id)}${query}`, {}, parseExactly);

/** @param {boolean} isNew whether the form must be created, too */
async function showSaga(isNew = false) {
  const saga = /** @type {Saga} */ (await readSaga(opened));
  if (saga.id !== opened) return;
  const hasEnded = saga.ended_at_ms !== undefined;
  const isOther = find("saga").textContent !== saga.id;
  update(find("saga"), saga.id);
  const state = saga.paused ? "paused" : saga.status;
  find("facts").textContent = `${saga.definition}, version ${saga.version}: ${state}. It started at ${moment(saga.created_at_ms / 1000)}.`;
  update(find("why"), remarkOf(saga));
  const called = saga.steps.find((step) => step.state === "started");
  if (called?.attempts && saga.next_attempt_at_ms) {
    find("facts").append(` ${called.name} was called ${count(called.attempts)} times; the next attempt is at ${clock(saga.next_attempt_at_ms / 1000)}.`);
  }
  find("detail").hidden = false;
  drawSteps(saga);
  showSteps(saga);
  update(find("moments"), ...saga.timeline.map(({ after_ms, text }) => html("li", html("time", `${count(after_ms)} ms`), html("span", text))));
  if (isNew || isOther) find("operations").replaceChildren(...(hasEnded ? [] : operations(saga)));
  if (hasEnded) find("operations").replaceChildren();
}

/** A step with what it sends and what it got. The request is read when the step opens.
 * @param {Saga} saga @param {Step} step */
function stepOf(saga, { name, state, attempts = 0, result }) {
  const hasProblem = ["refused", "failed", "started"].includes(state);
  const title = [html("b", name), " ", tag("span", { class: hasProblem && state !== "started" ? "bad" : "quiet" }, state === "planned" ? "not called" : state)];
  if (["planned", "ready", "skipped"].includes(state)) return html("p", ...title);
  const summary = html("summary", ...title, attempts > 1 ? `, ${count(attempts)} attempts` : "");

  const input = html("dd", "…");
  const why = state === "started" ? remarkOf(saga) || "It has no result yet." : saga.reason;
  const outcome = result !== undefined ? json(result) : hasProblem && why ? why : "Empty.";
  const details = /** @type {HTMLDetailsElement} */ (html("details", summary, html("dl", html("dt", "Input"), input, html("dt", "Result"), html("dd", outcome))));
  details.addEventListener("toggle", async () => {
    try {
      const { request } = await readSaga(saga.id, `?step=${encodeURIComponent(name)}`);
      if (!request) return input.replaceChildren("The step calls nobody, or its definition was deleted.");
      const edited = saga.first_input === undefined ? [] : [note("An operator has changed the input. Earlier calls may have had other values.")];
      input.replaceChildren(request.method === "POST" ? request.url : `${request.method} ${request.url}`, request.body === null ? "" : json(request.body), ...edited);
    } catch (error) {
      input.replaceChildren(/** @type {Error} */ (error).message);
    }
  }, { once: true });
  details.open = hasProblem || saga.steps.length <= OPEN_STEPS_MAX;
  return details;
}

/** Shows the input and the steps. They stay as the user has opened them until one of them changes.
 * @param {Saga} saga */
function showSteps(saga) {
  const content = JSON.stringify([saga.id, saga.created_at_ms, saga.input, saga.steps, remarkOf(saga)]);
  if (find("calls").dataset.content === content) return;
  find("calls").dataset.content = content;
  const input = html("details", html("summary", "Input of the saga"), json(saga.input));
  find("calls").replaceChildren(input, ...saga.steps.map((step) => stepOf(saga, step)));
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
    ...(current ? [html("label", `Result of ${current} `, result), html("p", operate(`Declare ${current} done`, "done", () => ({ ...because(), step: current, result: result.value ? parseExactly(result.value) : null })), " ",
      operate(`Declare that ${current} did not happen`, "not-done", () => ({ ...because(), step: current })))] : []),
    html("label", "Input ", input),
    html("p", operate("Change the input", "edit", () => ({ ...because(), input: parseExactly(input.value) }))),
  ];
}

find("search").onsubmit = (event) => {
  event.preventDefault();
  attempt(listSagas);
};
find("period").onchange = () => {
  for (const id of ["from", "until"]) /** @type {HTMLElement} */ (find(id).parentElement).hidden = value("period") !== "between";
  attempt(listSagas);
};
