// `index.d.ts` describes everything that this package exports.

export { Client } from "./client.js";
export { LockLost, QuorateError } from "./errors.js";
export { Decimal, parse, stringify } from "./json.js";
export { once } from "./once.js";
