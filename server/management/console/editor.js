// @ts-check
// Shows names and values, and the field in which the user changes a value.

import { Refused } from "./api.js";
import { editable, escaped } from "./bytes.js";
import { bytes, note, tag } from "./draw.js";
import { compact, formatted, mistakeIn } from "./json.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */

/** Longer values are shown in part, and cannot be edited here. */
export const VALUE_MAX = 100_000;
/** Longer names and elements are shown in part. */
const CELL_MAX = 1000;

export const shorten = (/** @type {Bytes} */ all) => escaped(all.slice(0, CELL_MAX)) + (all.length > CELL_MAX ? `… (${bytes(all.length)})` : "");

/** A field with a value. `read` returns its bytes. Only the start of a long value is shown, and it cannot be changed.
 * @param {Bytes} value */
export function editor(value, label = "Value") {
  const isWhole = value.length <= VALUE_MAX;
  const shown = editable(value.slice(0, VALUE_MAX));
  const field = /** @type {HTMLTextAreaElement} */ (tag("textarea", { spellcheck: "false", "aria-label": label }));
  field.readOnly = !isWhole;
  const show = (/** @type {string} */ text) => {
    field.value = text;
    field.rows = Math.min(20, Math.max(3, text.split("\n").length + 1, Math.ceil(text.length / 60)));
  };
  show(shown.text);

  const hint = isWhole ? shown.note : `These are the first ${bytes(VALUE_MAX)}. Use a client to read or change the whole value.`;
  // JSON with several lines has a format already.
  const isJson = !hint && /^[{[].*$/.test(shown.text) && !mistakeIn(shown.text);
  if (!isJson) return { nodes: hint ? [field, note(hint)] : [field], read: () => shown.read(field.value), isWhole };

  const isFormatted = /** @type {HTMLInputElement} */ (tag("input", { type: "checkbox", checked: "" }));
  const oneLine = () => compact(field.value) === compact(shown.text) ? shown.text : compact(field.value);
  isFormatted.onchange = () => mistakeIn(field.value) || show(isFormatted.checked ? formatted(field.value) : oneLine());
  show(formatted(shown.text));

  const read = () => {
    if (!isFormatted.checked) return shown.read(field.value);
    const mistake = mistakeIn(field.value);
    if (mistake) throw new Refused(`Nothing was changed, because the value is not JSON: ${mistake}. Correct it, or turn off "Format as JSON".`);
    return shown.read(oneLine());
  };
  return { nodes: [field, tag("label", { class: "quiet" }, isFormatted, " Format as JSON. It is saved in one line.")], read, isWhole };
}
