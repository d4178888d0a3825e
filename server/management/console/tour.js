// @ts-check
// The tour of the lab. Each lesson asks for a prediction, carries out its steps on the real cluster, and explains the result.
// `docs/internals/console.md` describes the fields of a lesson.

import { find, html } from "./draw.js";
import { clear, compare, grow } from "./placement.js";

/** @typedef {import("./lab.js").Lab} Lab */
/**
 * @typedef {object} Step a fault, a pause, or a request with its expected result
 * @property {"it" | "all"} [cut] the node that loses its links, or all nodes
 * @property {"it"} [pause]
 * @property {number} [delay] the round trip between nodes, in ms
 * @property {number} [clock] how many seconds the clock of the lesson's node is ahead
 * @property {true} [heal]
 * @property {"start" | "join"} [grow] starts a second cluster, or adds a node to it
 * @property {true} [compare] shows three ways to place keys
 * @property {string} [who] the sender of the request
 * @property {"it" | "other"} [at] the node that gets it
 * @property {string} [says] the request in words
 * @property {string} [redis] a command
 * @property {string} [in] the keyspace of the command
 * @property {string} [call] a method and a path
 * @property {object} [body] text in the fields of etcd's API is encoded
 * @property {Record<string, string>} [headers]
 * @property {string} [session] the name of a session that the request continues
 * @property {number} [clients] how many clients send the request at the same time
 * @property {string} [take] the field of the response that matters
 * @property {Record<string, string>} [words] what values of this field mean
 * @property {Record<string, string>} [keep] fields of the response for later requests, by name
 * @property {string} [gets] how the result must begin
 * @property {number} [least_ms] how long it must take at least
 * @property {true} [until] repeats the request until it gets this result
 * @property {true} [hidden] prepares the lesson
 */
/**
 * @typedef {object} Lesson
 * @property {string} title
 * @property {string} question
 * @property {string[]} choices
 * @property {number} answer the position of the right choice
 * @property {"leader" | "follower"} node whether the lesson's node leads balance, or nothing
 * @property {Step[]} steps
 * @property {[string, string, string][]} [shows] for a keyspace and some nodes: the start of the result that clients get
 * @property {string} explanation
 */

const WORKS = "reads and writes";
/** etcd's API encodes these fields. */
const ENCODED = ["key", "value", "name", "range_end"];
const REPEATS_MAX = 60;
/** @type {Lesson[]} */
let lessons = [];
let number = 0;
/** The node that the lesson is about. */
let node = 0;
/** @type {string[]} */
let names = [];
/** @type {"closed" | "repairing" | "asking" | "acting" | "watching" | "explained"} */
let step = "closed";
let chosen = 0;
/** Why the cluster did not do what the lesson says. */
let surprise = "";
/** The values that earlier steps have saved.
 * @type {Record<string, any>} */
let kept = {};
/** @type {(action: object) => Promise<void>} */
let act = async () => {};

const sleep = (/** @type {number} */ ms) => new Promise((done) => setTimeout(done, ms));
const encode = (/** @type {string} */ text) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

/** The nodes that a lesson means.
 * @param {string} which */
const meant = (which) => [0, 1, 2].filter((other) => which === "all" || (which === "it") === (other === node));

/** @param {Lab} lab @param {string} name */
const strips = (lab, name) => lab.keyspaces.find((keyspace) => keyspace.name === name)?.nodes ?? [];

/** Chooses the node of a lesson: one that leads balance, or one that leads nothing that the page shows.
 * @param {Lab} lab @param {Lesson} lesson */
function choose(lab, lesson) {
  const leads = lab.nodes.map(({ leads }) => leads.filter((name) => strips(lab, name).length));
  return Math.max(0, leads.findIndex((names) => lesson.node === "leader" ? names.includes("balance") : !names.length));
}

/** Fills in the names of nodes and the saved values.
 * @param {string} text */
function fill(text) {
  /** @type {Record<string, any>} */
  const known = { node: names[node], other: names[(node + 1) % 3], lab: location.origin, ...kept };
  return text.replace(/\{(\w+)\}/g, (whole, name) => known[name] ?? whole);
}

/** A body with everything filled in, and encoded for etcd's API.
 * @param {any} value @param {boolean} isEtcd @param {string} [field] @returns {any} */
function prepared(value, isEtcd, field = "") {
  const name = typeof value === "string" && /^\{(\w+)\}$/.exec(value)?.[1];
  if (name && typeof kept[name] === "object") return kept[name];
  if (typeof value === "string") return isEtcd && ENCODED.includes(field) ? encode(fill(value)) : fill(value);
  if (Array.isArray(value)) return value.map((item) => prepared(item, isEtcd, field));
  if (typeof value !== "object" || !value) return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, prepared(item, isEtcd, name)]));
}

/** The value at a path such as kvs.0.value.
 * @param {any} value @param {string} path @param {boolean} isEtcd */
function at(value, path, isEtcd) {
  const fields = path.split(".");
  for (const field of fields) value = value?.[field];
  return isEtcd && typeof value === "string" && ENCODED.includes(fields[fields.length - 1]) ? atob(value) : value;
}

/** Sends a request to a node, and returns its result in words.
 * @param {Step} request */
async function send(request) {
  const { redis, body, take, words, keep, session } = request;
  const [method, path] = redis ? ["POST", `/v1/keyspaces/${request.in}/commands`] : fill(request.call ?? "").split(" ");
  const isEtcd = path.startsWith("/v3/");
  const sent = redis ? fill(redis).split(" ") : body && prepared(body, isEtcd);
  const token = session === undefined ? {} : { "quorate-session": kept[session] ?? "" };
  const headers = { ...prepared(request.headers ?? {}, false), ...token };
  const target = request.at === "other" ? (node + 1) % 3 : node;
  const response = await fetch("lab/requests", {
    method: "POST",
    body: JSON.stringify({ node: target, method, path, headers, body: sent ? JSON.stringify(sent) : "" }),
  });
  const { status, body: text, session: next, took_ms } = await response.json();
  if (session !== undefined && next) kept[session] = next;
  /** @type {any} */
  let parsed = text;
  try { parsed = JSON.parse(text); } catch { /* It is plain text. */ }
  for (const [name, field] of Object.entries(keep ?? {})) kept[name] = at(parsed, field, isEtcd);
  const found = redis && parsed.result !== undefined ? parsed.result : status >= 200 && status < 300 && take ? at(parsed, take, isEtcd) : parsed.detail ?? parsed.message ?? status;
  const result = found === null ? "nothing" : typeof found === "object" ? JSON.stringify(found) : String(found);
  return { result: words?.[result] ?? result, took_ms };
}

/** Lists each distinct result once, with its count.
 * @param {string[]} results */
function summary(results) {
  const different = [...new Set(results)].sort();
  return different.map((result) => results.length > 1 ? `${results.filter((other) => other === result).length} × ${result}` : result).join(", ");
}

/** Carries out a step. Returns false if the result is not the expected one.
 * @param {Step} step */
async function carryOut(step) {
  if (step.cut) {
    const links = [[0, 1], [0, 2], [1, 2]].filter((link) => step.cut === "all" || link.includes(node));
    for (const between of links) await act({ do: "link", between, cut: true });
  }
  if (step.pause) await act({ do: "pause", node });
  if (step.delay) await act({ do: "delay", ms: step.delay });
  if (step.clock) await act({ do: "clock", node, ahead_s: step.clock });
  if (step.heal) await act({ do: "heal" });
  if (step.compare) await compare();
  if (step.grow) {
    find("transcript").append(html("li", step.says ?? ""));
    await grow(step.grow, step.gets ?? "").catch((error) => { surprise = error.message; });
    return !surprise;
  }
  if (!step.redis && !step.call) return true;
  let result = "";
  let took = 0;
  for (let repeats = 0; repeats < (step.until ? REPEATS_MAX : 1); repeats++) {
    if (repeats) await sleep(300);
    const outcomes = await Promise.all(Array.from({ length: step.clients ?? 1 }, () => send(step)));
    result = summary(outcomes.map((outcome) => outcome.result));
    took = Math.max(...outcomes.map((outcome) => outcome.took_ms));
    if (result.startsWith(fill(step.gets ?? ""))) break;
  }
  const description = step.redis ?? `${step.call}${step.body ? ` ${JSON.stringify(step.body)}` : ""}`;
  const who = `${fill(step.who ?? "")} at ${names[step.at === "other" ? (node + 1) % 3 : node]}${step.says ? ` ${fill(step.says)}` : ""}`;
  const line = html("li", `${who}: `, html("b", result), ` (${took} ms)`, html("code", fill(description)));
  if (!step.hidden) find("transcript").append(line);
  if (result.startsWith(fill(step.gets ?? "")) && took >= (step.least_ms ?? 0)) return true;
  surprise = `${fill(description)} → ${result}, after ${took} ms`;
  return false;
}

function draw() {
  const lesson = lessons[number];
  find("lesson").textContent = `${number + 1} of ${lessons.length}: ${lesson.title}`;
  const isRight = chosen === lesson.answer;
  find("question").textContent = step === "repairing" ? "The cluster is being repaired …"
    : step === "acting" || step === "watching" ? `You said: ${fill(lesson.choices[chosen])}. Watch the cluster …`
    : step === "asking" ? fill(lesson.question)
    : surprise ? `The cluster did something else than this lesson says: ${surprise}. This is a bug.`
    : `${isRight ? "Right." : `You said “${fill(lesson.choices[chosen])}”, but the right answer is “${fill(lesson.choices[lesson.answer])}”.`} ${fill(lesson.explanation)}`;
  const buttons = step === "asking" ? lesson.choices.map((choice, position) => {
    const button = html("button", fill(choice));
    button.onclick = async () => {
      [chosen, step] = [position, "acting"];
      draw();
      for (const next of lesson.steps) if (!await carryOut(next)) break;
      step = surprise ? "explained" : "watching";
      draw();
    };
    return button;
  }) : [];
  if (step === "explained") {
    const button = html("button", number + 1 < lessons.length ? "Next" : "Finish");
    button.className = "main";
    button.onclick = () => begin((number + 1) % lessons.length, number + 1 === lessons.length);
    buttons.push(button);
  }
  find("choices").replaceChildren(...buttons);
}

/** @param {number} next @param {boolean} isOver */
async function begin(next, isOver) {
  [number, step, surprise, kept] = [next, isOver ? "closed" : "repairing", "", { run: String(Date.now() % 1e6) }];
  find("transcript").replaceChildren();
  clear();
  find("tour").hidden = isOver;
  find("start-tour").hidden = !isOver;
  draw();
  await act({ do: "heal" });
}

/** Continues the tour when the page has changed.
 * @param {Lab} lab */
export function follow(lab) {
  const before = step;
  names = lab.nodes.map(({ name }) => name);
  const works = lab.keyspaces.every((keyspace) => keyspace.nodes.every(({ text }) => text === WORKS));
  const isChecked = lab.verdict?.state !== "running";
  if (step === "repairing" && works && isChecked) {
    node = choose(lab, lessons[number]);
    step = "asking";
  }
  const isShown = (/** @type {[string, string, string]} */ [name, which, begins]) =>
    meant(which).every((other) => strips(lab, name)[other]?.text.startsWith(begins));
  if (step === "watching" && (lessons[number].shows ?? []).every(isShown)) step = "explained";
  if (step !== before) draw();
  // The recording is full, and the clients have stopped. They continue after a check.
  if (lab.verdict?.state === "due" && ["repairing", "asking", "watching"].includes(step)) {
    begin(number, false);
    act({ do: "check" });
  }
}

/** Offers the tour. `action` sends an action to the lab.
 * @param {(action: object) => Promise<void>} action */
export async function offer(action) {
  act = action;
  lessons = await (await fetch("lessons.json")).json();
  const menu = /** @type {HTMLSelectElement} */ (find("lessons"));
  menu.replaceChildren(...lessons.map(({ title }, position) => new Option(`${position + 1}. ${title}`, String(position))));
  find("start-tour").onsubmit = (event) => {
    event.preventDefault();
    begin(Number(menu.value), false);
  };
}
