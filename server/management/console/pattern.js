// @ts-check
// What the user searches for. `*` stands for any bytes and `?` for one. A text without them is the start of a name.

import { escaped, unescaped } from "./bytes.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */

const ANY = Symbol("*");
const ONE = Symbol("?");

export class Pattern {
  /** @param {string} text in which `\xNN` is one byte, so `\x2a` is a plain `*` */
  constructor(text) {
    this.text = /[*?]/.test(text) ? text : `${text}*`;
    const pieces = this.text.split(/([*?])/);
    /** All names that match begin with this. */
    this.prefix = unescaped(pieces[0]);
    /** @type {(Bytes | symbol)[]} single bytes and wildcards */
    this.parts = pieces.flatMap((piece) => /** @type {(Bytes | symbol)[]} */ (piece === "*" ? [ANY] : piece === "?" ? [ONE] : [...unescaped(piece)]));
  }

  /** The text that finds all names that begin with these bytes.
   * @param {Bytes} prefix */
  static textOf = (prefix) => escaped(prefix).replaceAll("*", "\\x2a").replaceAll("?", "\\x3f");

  /** The same pattern for Redis, which has more special characters.
   * @returns {Bytes} */
  get glob() {
    return this.parts.map((part) => typeof part === "symbol" ? part.description : part.replace(/[*?[\]\\]/, "\\$&")).join("");
  }

  /** A regular expression could take exponential time. This returns only to the last `*`.
   * @param {Bytes} name */
  matches(name) {
    let [part, star, starAt] = [0, -1, 0];
    for (let at = 0; at < name.length;) {
      if (this.parts[part] === ANY) [star, starAt, part] = [part, at, part + 1];
      else if (this.parts[part] === ONE || this.parts[part] === name[at]) [part, at] = [part + 1, at + 1];
      else if (star >= 0) [part, at] = [star + 1, ++starAt];
      else return false;
    }
    return this.parts.slice(part).every((rest) => rest === ANY);
  }
}
