// JSON that rounds no number.

const NUMBER = /^(-?)(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([-+]?\d+))?$/;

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
  return JSON.parse(text, (_, value, { source }) => {
    if (typeof value !== "number" || fitsNumber(source)) return value;
    return isInteger(source) ? BigInt(source) : new Decimal(source);
  });
}

export function stringify(value) {
  return JSON.stringify(value ?? null, function (key, converted) {
    if (typeof converted === "number" && !Number.isFinite(converted)) throw new TypeError(`JSON has no form for ${converted}`);
    // `converted` is the result of `toJSON`.
    const original = this[key];
    return typeof original === "bigint" || original instanceof Decimal ? JSON.rawJSON(String(original)) : converted;
  });
}
