// @ts-check
// Requests to the node's JSON API, and buttons that send them.

import { asText, fromText } from "./bytes.js";
import { html } from "./draw.js";
import { request, signIn } from "./session.js";

/** @typedef {{ key: string, value: string, version: string, create_revision: string, mod_revision: string, lease?: string }} Pair */

const TIMEOUT_MS = 30_000;

/** Why a request failed, as a message for the user. */
export class Refused extends Error {
  /** @param {string} message @param {number} [status] that of the response */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** @param {string} text */
export const toBase64 = (text) => btoa(fromText(text));
/** The text in a key or value of the etcd API, or nothing if it is not text.
 * @param {string | undefined} base64 */
export const toText = (base64) => asText(atob(base64 ?? ""));

/** Sends a request, and returns the JSON of the response.
 * @param {string} path @param {RequestInit} options @param {(json: string) => any} parse */
export async function send(path, options, parse = JSON.parse) {
  const response = await request(path, { signal: AbortSignal.timeout(TIMEOUT_MS), ...options }).catch(() => {
    throw new Refused("The node did not respond. If you were changing something, check whether it has changed.");
  });
  const text = await response.text();
  // A JWT ends when users or roles change.
  if (response.status === 401 || (!response.ok && text.includes("revision of auth store is old"))) {
    signIn();
    throw new Refused("sign in first");
  }
  if (response.ok) return parse(text);
  const { message, detail } = text.startsWith("{") ? JSON.parse(text) : { message: text, detail: "" };
  throw new Refused(message ?? detail, response.status);
}

/** Sends JSON, and returns the JSON of the response.
 * @param {string} path @param {unknown} [body] @param {Record<string, string>} [headers] */
export const call = (path, body, headers) => send(path, { headers, ...(body ? { method: "POST", body: JSON.stringify(body) } : {}) });

/** The results in a response to Redis commands. The first error is thrown.
 * @param {{ result?: any, error?: string }[]} outcomes */
export const results = (outcomes) => outcomes.map(({ result, error }) => {
  if (error) throw new Refused(error, error.startsWith("NOPERM") ? 403 : undefined);
  return result;
});

/** Runs Redis commands in a keyspace, and returns their results. The first error is thrown.
 * @param {string} keyspace @param {(string | number)[][]} commands */
export const redis = async (keyspace, ...commands) => results(await call(`/v1/keyspaces/${keyspace}/commands`, commands));

/** The keys that begin with these bytes, as a range of the etcd API.
 * @param {import("./bytes.js").Bytes} prefix */
export function rangeOf(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  const end = stem ? stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1) : "\0";
  return { key: btoa(prefix || "\0"), range_end: btoa(end) };
}

/** Shows what an action does, or why it failed.
 * @param {() => Promise<string | void>} action */
export async function attempt(action) {
  let [kind, text] = ["quiet", ""];
  try {
    text = await action() || "";
  } catch (error) {
    [kind, text] = ["bad", error instanceof Error ? error.message : String(error)];
  }
  // The form for signing in has replaced everything else.
  const message = document.getElementById("message");
  if (message) [message.className, message.textContent] = [kind, text];
}

/** A button whose result appears as the page's message.
 * @param {string} text @param {() => Promise<string | void>} press @param {string} [kind] */
export function button(text, press, kind = "") {
  const element = html("button", text);
  element.className = kind;
  /** @type {HTMLButtonElement} */ (element).type = "button";
  // A double click must not act twice.
  let running = false;
  element.onclick = async () => {
    if (running) return;
    running = true;
    await attempt(press);
    running = false;
  };
  return element;
}
