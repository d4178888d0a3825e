// JSON that rounds no number. Before Node.js 21, `JSON` can neither read nor write digits as they are. So on its way,
// such a number is a string that begins with a random marker.

import { randomUUID } from "node:crypto";

const NUMBER = /^(-?)(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([-+]?\d+))?$/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"?|-?\d[-+.\deE]*/g;

export class Decimal {
  constructor(text) {
    if (typeof text !== "string" || !NUMBER.test(text)) throw new TypeError('a Decimal needs a text such as "19.90"');
    this.text = text;
    Object.freeze(this);
  }

  toString() {
    return this.text;
  }

  toJSON() {
    return this.text;
  }
}

/** The same text for all ways to write a value. */
function normalized(text) {
  const [, sign, whole = "", fraction = "", exponent = 0] = NUMBER.exec(text) ?? [];
  const digits = (whole + fraction).replace(/^0+/, "");
  let end = digits.length;
  while (digits[end - 1] === "0") end--;
  return digits ? `${sign}0.${digits.slice(0, end)}e${digits.length - fraction.length + Number(exponent)}` : "0";
}

const isInteger = (text) => /^-?\d+$/.test(text);

function fitsNumber(text) {
  const number = Number(text);
  return isInteger(text) ? Number.isSafeInteger(number) : normalized(String(number)) === normalized(text);
}

export function parse(text) {
  const marker = randomUUID();
  const marked = text.replace(STRING_OR_NUMBER, (token) => (NUMBER.test(token) && !fitsNumber(token) ? `"${marker}${token}"` : token));
  if (marked === text) return JSON.parse(text);
  return JSON.parse(marked, (_, value) => {
    if (typeof value !== "string" || !value.startsWith(marker)) return value;
    const digits = value.slice(marker.length);
    return isInteger(digits) ? BigInt(digits) : new Decimal(digits);
  });
}

export function stringify(value) {
  const marker = randomUUID();
  const text = JSON.stringify(value ?? null, function (key, converted) {
    if (typeof converted === "number" && !Number.isFinite(converted)) throw new TypeError(`JSON has no form for ${converted}`);
    // `converted` is the result of `toJSON`.
    const original = this[key];
    return typeof original === "bigint" || original instanceof Decimal ? `<${marker}${original}${marker}>` : converted;
  });
  return text.replaceAll(`"<${marker}`, "").replaceAll(`${marker}>"`, "");
}
