// @ts-check
// A box for Redis commands. The node runs them with the rights of the user who has signed in.

import { Refused, send } from "./api.js";
import { escaped, fromText } from "./bytes.js";
import { count, find, html, tag } from "./draw.js";
import { parseExactly } from "./json.js";
import { arg, bytesOf, path } from "./keys.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {Omit<import("./keys.js").Key, "name">} Place */

/** Of the commands in the transcript and in the history. */
const KEPT_MAX = 50;
/** Of one result. */
const LINES_MAX = 500;
const VALUE_LEN_MAX = 10_000;
const WORD = /\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^ \t"'][^ \t]*))(?=[ \t]|$)/y;
const FLUSH = /^flush(all|db)$/i;
/** @type {Record<string, string>} */
const ESCAPES = { n: "\n", r: "\r", t: "\t" };

/** The arguments of a line, with quotes as in `redis-cli`.
 * @param {string} line @returns {Bytes[]} */
function split(line) {
  const bytes = fromText(line);
  const words = [];
  for (WORD.lastIndex = 0; WORD.lastIndex < bytes.length;) {
    const found = WORD.exec(bytes);
    if (!found) throw new Refused("The command was not sent, because its quotes do not match.");
    const [, double, single, plain] = found;
    const unescape = (/** @type {string} */ _, /** @type {string} */ code) =>
      code.length > 1 ? String.fromCharCode(parseInt(code.slice(1), 16)) : ESCAPES[code] ?? code;
    words.push(plain ?? single?.replaceAll("\\'", "'") ?? double.replace(/\\(x[0-9a-fA-F]{2}|.)/g, unescape));
  }
  return words;
}

/** @param {any} result @returns {string[]} */
function linesOf(result) {
  if (result === null) return ["(nil)"];
  if (typeof result === "string" || result.base64 !== undefined) {
    const value = bytesOf(result);
    const rest = value.length > VALUE_LEN_MAX ? `… (${count(value.length)} bytes)` : "";
    return (escaped(value.slice(0, VALUE_LEN_MAX).replaceAll("\r\n", "\n"), "\t\n") + rest || '""').split("\n");
  }
  if (!Array.isArray(result)) return [result.error ? `(error) ${result.error}` : `(integer) ${JSON.stringify(result)}`];
  if (!result.length) return ["(empty)"];
  // One more than is shown, so that the caller notices the cut.
  return result.slice(0, LINES_MAX + 1).flatMap((item, position) => {
    const label = `${position + 1}) `;
    return linesOf(item).map((line, at) => (at ? " ".repeat(label.length) : label) + line);
  });
}

/** @param {Place} place @param {string} line */
async function run(place, line) {
  const words = split(line);
  if (FLUSH.test(words[0]) && !confirm(`Run ${line}?\n\nIt deletes all keys, and you cannot undo it.`)) return "The command was not sent.";

  const [outcome] = await send(path(place, "commands"), { method: "POST", body: JSON.stringify([words.map(arg)]) }, parseExactly);
  if (outcome.error?.startsWith("ERR unknown command")) {
    throw new Refused(`${outcome.error}\nThis box runs commands on data. Those for connections and servers need a Redis client.`);
  }
  if (outcome.error) throw new Refused(outcome.error);
  const lines = linesOf(outcome.result);
  return [...lines.slice(0, LINES_MAX), ...(lines.length > LINES_MAX ? ["… The rest is not shown."] : [])].join("\n");
}

/** @param {() => Place} selected where commands run */
export function acceptCommands(selected) {
  const field = /** @type {HTMLInputElement} */ (find("command"));
  /** @type {string[]} newest first */
  let history = [];
  let position = -1;

  find("run").onsubmit = async (event) => {
    event.preventDefault();
    const [line, place] = [field.value.trim(), selected()];
    if (!line) return;
    history = [line, ...history].slice(0, KEPT_MAX);
    position = -1;
    field.value = "";

    const [log, output] = [find("replies"), html("pre", "…")];
    log.prepend(html("div", tag("code", { class: "quiet" }, `${place.keyspace.name}[${place.database}]> ${line}`), output));
    log.children[KEPT_MAX]?.remove();
    log.hidden = false;
    log.scrollTop = 0;
    output.textContent = await run(place, line).catch((error) => {
      output.className = "bad";
      return error.message;
    });
  };
  field.onkeydown = (event) => {
    const step = { ArrowUp: 1, ArrowDown: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    position = Math.max(-1, Math.min(history.length - 1, position + step));
    field.value = history[position] ?? "";
  };
}
