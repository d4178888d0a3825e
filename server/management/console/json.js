// @ts-check
// Formats JSON. Only the spaces change, so long numbers, escapes and the order of fields stay as they are.

const TOKEN = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s"{}[\],:]+/g;
/** Deeper values are not indented further, so that a short text cannot become huge. */
const DEPTH_MAX = 20;

/** Why a text is not JSON, or nothing if it is.
 * @param {string} text */
export function mistakeIn(text) {
  try { JSON.parse(text); } catch (error) { return /** @type {Error} */ (error).message; }
}

/** @param {string} json */
export const compact = (json) => (json.match(TOKEN) ?? []).join("");

/** @param {string} json */
export function formatted(json) {
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return (json.match(TOKEN) ?? []).map((token, at, all) => {
    if ("{[".includes(token)) return "}]".includes(all[at + 1]) ? token : (depth++, token + newLine());
    if ("}]".includes(token)) return "{[".includes(all[at - 1]) ? token : (depth--, newLine() + token);
    return token === "," ? token + newLine() : token === ":" ? ": " : token;
  }).join("");
}

/** Like `JSON.parse`, but `JSON.stringify` gives a number such as a long id all its digits again, if the browser can.
 * @param {string} json */
export function parseExactly(json) {
  const raw = Reflect.get(JSON, "rawJSON");
  /** @param {string} _ @param {unknown} value @param {{ source?: string }} [context] */
  const keep = (_, value, context) => typeof value === "number" && raw && context?.source !== String(value) ? raw(context?.source) : value;
  return JSON.parse(json, keep);
}
