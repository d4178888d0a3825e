// @ts-check
// Finds, reads and changes keys. A change takes effect only if the key is still as the user has seen it.

import { Refused, call, rangeOf, results, send } from "./api.js";
import { escaped, fromText, hex } from "./bytes.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./pattern.js").Pattern} Pattern */
/** @typedef {{ name: string, id: number, level: string, data: string, databases: number[] }} Keyspace */
/** @typedef {{ keyspace: Keyspace, database: number, name: Bytes }} Key */
/** @typedef {(string | number | { base64: string })[]} Command */
/** @typedef {{ command: Command, result: unknown }} Comparison a read, and the result that it must have */

/** How many keys one request of a search examines. */
export const SCAN_COUNT = 2000;
export const CHANGED = "Nothing was changed, because another client has changed or deleted this key. Open it again.";

export const isRedis = (/** @type {Keyspace} */ { data }) => data === "redis";
export const idOf = (/** @type {Key} */ { database, name }) => `${database}/${name}`;

/** Keys by their database.
 * @template {Key} K @param {K[]} keys @returns {[number, K[]][]} */
export const groups = (keys) => [...new Set(keys.map(({ database }) => database))].map((number) => [number, keys.filter(({ database }) => database === number)]);

/** Pairs from a reply that has them one after the other, or as pairs.
 * @param {any[]} items @returns {any[][]} */
export const pairs = (items) => Array.isArray(items[0]) ? items
  : Array.from({ length: items.length / 2 }, (_, at) => [items[2 * at], items[2 * at + 1]]);

/** Only a keyspace with a leader can check a key and write it in one step.
 * @param {Keyspace} keyspace */
export const hasLeader = ({ level }) => ["linearizable", "sequential"].includes(level);

/** An argument of a Redis command.
 * @param {Bytes} bytes */
export const arg = (bytes) => ({ base64: btoa(bytes) });
/** The bytes of a result.
 * @param {string | number | { base64: string }} result @returns {Bytes} */
export const bytesOf = (result) => typeof result === "object" ? atob(result.base64) : fromText(String(result));

/** @param {Keyspace} keyspace @param {string} method @param {object} body */
export const etcd = ({ name }, method, body) => call(`/v3/${method}`, body, { "quorate-keyspace": name });

/** @param {Omit<Key, "name">} place @param {string} rest */
export const path = ({ keyspace, database }, rest) => `/v1/keyspaces/${keyspace.name}/${rest}?database=${database}`;
/** @param {Omit<Key, "name">} place @param {Command[]} commands */
export const redis = async (place, ...commands) => results(await call(path(place, "commands"), commands));
/** @param {Key} key @param {RequestInit} options */
export const siblings = (key, options = {}) => send(path(key, `siblings/${hex(key.name, "%")}`), options);

/** A comparison that holds while a read returns the same as now. Only a digest of the result is sent.
 * @param {Key} key @param {Command} command */
export const unchanged = async (key, command) => ({ command, result: (await call(path(key, "commands"), { digest: command })).result });

/** Runs commands if the comparisons hold. Without a leader, another write can come in between.
 * @param {Key} key @param {Comparison[]} compare @param {Command[]} commands @param {string} refusal */
export async function redisIf(key, compare, commands, refusal = CHANGED) {
  if (hasLeader(key.keyspace)) {
    const outcomes = await call(path(key, "commands"), { compare, success: commands }).catch((error) => {
      throw error.status === 412 ? new Refused(refusal) : error;
    });
    return results(outcomes);
  }
  for (const { command, result } of compare) {
    const found = Object(result).digest ? (await unchanged(key, command)).result : (await redis(key, command))[0];
    const isSame = Object(result).base64 === undefined ? JSON.stringify(found) === JSON.stringify(result) : found !== null && bytesOf(found) === atob(Object(result).base64);
    if (!isSame) throw new Refused(refusal);
  }
  return redis(key, ...commands);
}

/** Changes an etcd key if its last change has this revision. "0" means that it does not exist.
 * @param {Key} key @param {string} mod_revision @param {object} change @param {string} refusal */
export async function etcdIf({ keyspace, name }, mod_revision, change, refusal = CHANGED) {
  const compare = [{ key: btoa(name), target: "MOD", result: "EQUAL", mod_revision }];
  if (!(await etcd(keyspace, "kv/txn", { compare, success: [change] })).succeeded) throw new Refused(refusal);
}

/** @param {unknown} error */
export const isDenied = (error) => error instanceof Refused && error.status === 403;
/** Turns a missing permission into no result.
 * @param {unknown} error */
function unlessDenied(error) {
  if (!isDenied(error)) throw error;
  return [];
}

/** Searches Redis keys. Each step is one request, and the search ends only when it has seen all keys.
 * @param {Keyspace} keyspace @param {number[]} databases @param {Pattern} wanted
 * @returns {AsyncGenerator<{ keys: Key[], searched: number, total: number }, void>} */
export async function* searchRedis(keyspace, databases, wanted) {
  const [{ prefix }, pattern] = [wanted, arg(wanted.glob)];
  const inEach = (/** @type {Command} */ command) =>
    Promise.all(databases.map(async (database) => (await redis({ keyspace, database }, command).catch(unlessDenied))[0]));
  const [sizes, exact] = await Promise.all([inEach(["DBSIZE"]), inEach(["EXISTS", arg(prefix)])]);
  const total = sizes.reduce((sum, size) => sum + (size ?? 0), 0);
  let searched = 0;
  // A complete name needs no search.
  yield { keys: databases.filter((_, at) => exact[at] && wanted.matches(prefix)).map((database) => ({ keyspace, database, name: prefix })), searched, total };
  for (const [at, database] of databases.entries()) {
    const [place, end] = [{ keyspace, database }, searched + (sizes[at] ?? 0)];
    const keysOf = (/** @type {string[]} */ names) => names.map(bytesOf).sort().map((name) => ({ ...place, name }));
    // DBSIZE needs the permission for all keys, so the size can be unknown.
    for (let cursor = "0"; sizes[at] !== 0;) {
      const [[next, found]] = await redis(place, ["SCAN", cursor, "MATCH", pattern, "COUNT", SCAN_COUNT]);
      searched = next === "0" ? end : Math.min(end, searched + SCAN_COUNT);
      yield { keys: keysOf(found), searched, total };
      if (next === "0") break;
      cursor = next;
    }
  }
}

/** Searches etcd keys in the same way. `revision` is that of the last change of a key.
 * @param {Keyspace} keyspace @param {Pattern} wanted
 * @returns {AsyncGenerator<{ keys: (Key & { revision: string })[] }, void>} */
export async function* searchEtcd(keyspace, wanted) {
  for (const range = rangeOf(wanted.prefix); ;) {
    /** @type {{ kvs?: import("./api.js").Pair[], more?: boolean }} */
    const { kvs = [], more } = await etcd(keyspace, "kv/range", { ...range, limit: SCAN_COUNT, keys_only: true });
    const keys = kvs.map(({ key, mod_revision: revision }) => ({ keyspace, database: 0, name: atob(key), revision }));
    yield { keys: keys.filter(({ name }) => wanted.matches(name)) };
    if (!more) return;
    range.key = btoa(`${keys.at(-1)?.name}\0`);
  }
}

/** The ranges that the roles of a user permit to read: where each one starts, and a description.
 * @param {string} name */
export async function readable(name) {
  const { roles = [] } = await call("/v3/auth/user/get", { name });
  const granted = await Promise.all(roles.map((/** @type {string} */ role) => call("/v3/auth/role/get", { role })));
  return granted.flatMap(({ perm = [] }) => perm).filter(({ permType }) => permType !== "WRITE").map(({ key, range_end }) => {
    const [start, isPrefix] = [escaped(atob(key)), range_end === rangeOf(atob(key)).range_end];
    const words = isPrefix ? `keys that begin with ${start}` : range_end ? `keys from ${start} to ${escaped(atob(range_end))}` : `the key ${start}`;
    return { start, words, isPrefix };
  });
}
