// @ts-check
// Requests to the node's JSON API, and buttons that send them.

import { html } from "./draw.js";
import { request, signIn } from "./session.js";

/** @typedef {{ key: string, value: string, version: string, create_revision: string, mod_revision: string, lease?: string }} Pair */

/** Why a request failed, as a message for the user. */
export class Refused extends Error {}

const encoder = new TextEncoder();
/** @param {Uint8Array} bytes */
const encoded = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
/** @param {string} text */
export const toBase64 = (text) => encoded(encoder.encode(text));
/** @param {string | undefined} base64 */
export const toBytes = (base64) => Uint8Array.from(atob(base64 ?? ""), (letter) => letter.charCodeAt(0));
/** The text of bytes, or nothing if they are not text.
 * @param {Uint8Array} found */
export function toText(found) {
  try { return new TextDecoder("utf-8", { fatal: true }).decode(found); } catch { return undefined; }
}

/**
 * Sends JSON, and returns the JSON of the response.
 * @param {string} path
 * @param {unknown} [body]
 * @param {Record<string, string>} [headers]
 */
export async function call(path, body, headers) {
  const response = await request(path, { method: body ? "POST" : "GET", headers, ...(body ? { body: JSON.stringify(body) } : {}) });
  if (response.status === 401) {
    signIn();
    throw new Refused("sign in first");
  }
  const parsed = await response.json();
  if (!response.ok) throw new Refused(parsed.message ?? parsed.error);
  return parsed;
}

/** Runs Redis commands in a keyspace, and returns their results. The first error is thrown.
 * @param {string} keyspace @param {(string | number)[][]} commands */
export async function redis(keyspace, ...commands) {
  const results = await call(`/v1/keyspaces/${encodeURIComponent(keyspace)}/commands`, commands);
  return results.map((/** @type {{ result?: any, error?: string }} */ { result, error }) => {
    if (error) throw new Refused(error);
    return result;
  });
}

/** Up to about `count` Redis keys that begin with this text, and the cursor for the next ones; "0" at the end.
 * @param {string} keyspace @param {string} prefix @param {string} cursor @param {number} count
 * @returns {Promise<[string[], string]>} */
export async function scan(keyspace, prefix, cursor, count) {
  const pattern = `${prefix.replace(/[*?[\]\\]/g, "\\$&")}*`;
  /** @type {string[]} */
  const keys = [];
  // Most pages of a search in many keys are empty.
  for (let pages = 0; pages < 50 && keys.length < count; pages++) {
    const [[following, found]] = await redis(keyspace, ["SCAN", cursor, "MATCH", pattern, "COUNT", 1000]);
    keys.push(...found.filter((/** @type {unknown} */ key) => typeof key === "string"));
    cursor = following;
    if (cursor === "0") break;
  }
  return [keys, cursor];
}

/** The keys that begin with this text, as a range of the etcd API.
 * @param {string} prefix */
export function rangeOf(prefix) {
  const start = encoder.encode(prefix);
  const end = [...start];
  while (end.length && end[end.length - 1] === 255) end.pop();
  if (!end.length) return { key: start.length ? encoded(start) : "AA==", range_end: "AA==" };
  end[end.length - 1]++;
  return { key: encoded(start), range_end: encoded(Uint8Array.from(end)) };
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
  element.onclick = () => attempt(press);
  return element;
}
