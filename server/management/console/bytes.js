// @ts-check
// Names and values are bytes, and need not be text. This module shows them, and reads them back without a change.

/** @typedef {string} Bytes one character for each byte, as `atob` returns it; so bytes can be compared and sorted */

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** Characters that a page does not show, or that a text field changes. */
const HIDDEN = /[\p{Cc}\u00ad\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/u;
/** A character in UTF-8, a byte that is not printable ASCII, or a backslash that would be read as an escape. */
const SPECIAL = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]|\\(?=x[0-9a-fA-F]{2})/g;

/** @param {string} text @returns {Bytes} */
export const fromText = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** The text of bytes, or nothing if they are not UTF-8.
 * @param {Bytes} bytes */
export function asText(bytes) {
  try { return decoder.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0))); } catch { return undefined; }
}

/** Each byte as two hexadecimal digits after `mark`.
 * @param {Bytes} bytes @param {string} mark */
export const hex = (bytes, mark) => Array.from(bytes, (byte) => mark + byte.charCodeAt(0).toString(16).padStart(2, "0")).join("");

/** Text in which `\xNN` is a byte that cannot be shown. The characters in `kept` are shown as they are.
 * @param {Bytes} bytes */
export const escaped = (bytes, kept = "") => bytes.replace(SPECIAL, (found) => {
  if (kept.includes(found)) return found;
  const text = found.length > 1 ? asText(found) : undefined;
  return text === undefined || HIDDEN.test(text) ? hex(found, "\\x") : text;
});

/** The opposite of `escaped`. Other backslashes have no special meaning.
 * @param {string} text @returns {Bytes} */
export const unescaped = (text) => fromText(text).replace(/\\x([0-9a-fA-F]{2})/g, (_, digits) => String.fromCharCode(parseInt(digits, 16)));

/** A value as the content of a text field, how to read that content back, and what the user must know about it.
 * @param {Bytes} value @returns {{ text: string, read: (text: string) => Bytes, note: string }} */
export function editable(value) {
  const text = asText(value);
  if (text !== undefined && !HIDDEN.test(text.replace(/[\t\n]/g, ""))) return { text, read: fromText, note: "" };
  if (text !== undefined && !HIDDEN.test(text.replace(/\t|\r\n/g, ""))) {
    const read = (/** @type {string} */ text) => fromText(text.replaceAll("\n", "\r\n"));
    return { text: text.replaceAll("\r\n", "\n"), read, note: "Lines end with CRLF, and are saved that way." };
  }
  return { text: escaped(value, "\t\n"), read: unescaped, note: "The value is not plain text. \\xNN is one byte, in hexadecimal." };
}
