// @ts-check
// Keys and values. All requests go through the public HTTP API, with the rights of the user who has signed in.

import { Refused, attempt, button, call, rangeOf } from "./api.js";
import { editable, escaped, fromText, unescaped } from "./bytes.js";
import { bytes, count, find, html } from "./draw.js";
import { CHANGED, arg, bytesOf, etcd, etcdIf, hasLeader, isDenied, readable, redis, redisIf, searchRedis, siblings, unchanged } from "./keys.js";
import { manage } from "./keyspaces.js";
import { request, showUser, user } from "./session.js";

/** @typedef {import("./api.js").Pair} Pair */
/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./keys.js").Key} Key */
/** @typedef {import("./keys.js").Keyspace} Keyspace */
/**
 * @typedef {object} Listing one search, and its rows
 * @property {Keyspace} keyspace
 * @property {Bytes} prefix
 * @property {Map<string, HTMLElement>} rows by `idOf`
 * @property {AbortController} ended when another search begins
 * @property {boolean} isStopped by the user
 * @property {Bytes} next etcd: the key at which the next page begins; empty after the last page
 * @property {ReturnType<typeof searchRedis>} search Redis: the rest of the search
 * @property {Key[]} found Redis: keys for the next pages
 */

const PAGE = 100;
/** Changes of other clients add no rows beyond this number. */
const LIVE_ROWS_MAX = 2000;
/** Longer values are shown in part, and cannot be edited here. */
const VALUE_MAX = 100_000;
/** A collection with more elements is not read as a whole, because that would delay other clients. */
const COMPARED_MAX = 100_000;
/** Longer names and elements are shown in part. */
const CELL_MAX = 1000;
/** The fields of a hash that holds siblings have names of this form. */
const SIBLING = /^[\w-]{16}$/;
const SIZE_ONLY = ". The page could not read all of it, so it notices only changes of its size";
const NOT_ATOMIC = "This keyspace has no conditional writes. The page checks the key just before it writes, "
  + "but it can miss a write that happens at the same time, or that this node has not received yet.";
/** @type {Keyspace[]} */
let keyspaces = [];
/** @type {Listing | undefined} */
let listing;
/** The key that the user has opened last.
 * @type {Key | undefined} */
let opened;

const input = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (find(id));
const selected = () => keyspaces.find(({ name }) => name === input("keyspace").value) ?? keyspaces[0];
const isRedis = (/** @type {Keyspace} */ { data }) => data === "redis";
const databases = () => input("database").value ? [Number(input("database").value)] : selected().databases;
const idOf = (/** @type {Key} */ { database, name }) => `${database}/${name}`;
const counted = (/** @type {number} */ size, /** @type {string} */ unit) => `${count(size)} ${size === 1 ? unit : `${unit.replace(/ry$/, "rie")}s`}`;
const shorten = (/** @type {Bytes} */ all) => escaped(all.slice(0, CELL_MAX)) + (all.length > CELL_MAX ? `… (${bytes(all.length)})` : "");
const nameOf = (/** @type {Key} */ { name }) => shorten(name) || "(empty name)";
const placeOf = (/** @type {Key} */ { keyspace, database }) => `${isRedis(keyspace) ? `database ${database} of ` : ""}keyspace ${keyspace.name}`;

/** @param {number} ms */
function expiry(ms) {
  const [size, unit] = ms < 120e3 ? [1e3, "s"] : ms < 7200e3 ? [60e3, "min"] : ms < 172_800e3 ? [3600e3, "h"] : [86_400e3, "days"];
  return ms < 0 ? "never" : `in ${count(Math.round(ms / size))} ${unit}`;
}

/** Shows the row of a key, instead of its old one. etcd keys stay sorted.
 * @param {Listing} own @param {Key} key @param {string[]} cells */
function putRow(own, key, cells) {
  const row = html("tr", html("td", button(nameOf(key), () => open(key), "link-button")), ...cells.map((cell) => html("td", cell)));
  row.dataset.key = key.name;
  const old = own.rows.get(idOf(key));
  if (own.ended.signal.aborted) return row;
  own.rows.set(idOf(key), row);
  const rows = /** @type {HTMLElement[]} */ (old || isRedis(own.keyspace) ? [] : [...find("keys").children]);
  if (old) old.replaceWith(row);
  else find("keys").insertBefore(row, rows.find((other) => (other.dataset.key ?? "") > key.name) ?? null);
  return row;
}

/** @param {Key} key */
function removeRow(key) {
  if (listing?.keyspace !== key.keyspace) return;
  listing.rows.get(idOf(key))?.remove();
  listing.rows.delete(idOf(key));
}

/** Begins a search. */
function list() {
  listing?.ended.abort();
  const [keyspace, prefix] = [selected(), unescaped(input("prefix").value)];
  const search = searchRedis(keyspace, databases(), prefix);
  listing = { keyspace, prefix, rows: new Map(), ended: new AbortController(), isStopped: false, next: "", search, found: [] };
  const titles = isRedis(keyspace) ? ["Key", "Database", "Type", "Memory", "Expires"] : ["Key", "Version", "Changed at revision", "Lease"];
  find("columns").replaceChildren(...titles.map((title) => html("th", title)));
  find("keys").replaceChildren();
  close();
  return showPage(listing);
}

/** Shows the next keys of a search, and how it has ended. A search that was replaced shows nothing.
 * @param {Listing} own */
async function showPage(own) {
  own.isStopped = false;
  find("message").textContent = find("progress").textContent = "";
  find("more").hidden = true;
  find("searching").hidden = !isRedis(own.keyspace);
  const page = (isRedis(own.keyspace) ? listRedis(own) : listEtcd(own)).catch(async (error) => {
    throw isDenied(error) ? await explainDenial(own) : error;
  });
  await page.catch(() => {});
  if (own !== listing) return;
  // The form for signing in may have replaced everything else.
  document.getElementById("searching")?.toggleAttribute("hidden", true);
  await attempt(async () => {
    const hasMore = await page;
    find("more").hidden = !hasMore;
    find("more").textContent = own.isStopped ? "Continue the search" : "More keys";
    if (hasMore && own.isStopped) return "The search is stopped. It has not seen all keys.";
    if (hasMore || own.rows.size) return find("message").textContent ?? "";
    const hint = /\\x[0-9a-f]{2}/i.test(input("prefix").value) ? " \\xNN is one byte here. For a backslash, type \\x5c." : "";
    return `There are no such keys${isRedis(own.keyspace) && input("database").value ? " in this database" : ""}.${hint}`;
  });
}

/** Says which keys the user may read. The key with exactly the name of the prefix may be one of them.
 * @param {Listing} own */
async function explainDenial(own) {
  const { keyspace, prefix } = own;
  if (!isRedis(keyspace) && keyspace.name !== "default") return new Refused("Only users with the role root can use this keyspace.");
  if (!isRedis(keyspace) && prefix) {
    const { kvs = [] } = await etcd(keyspace, "kv/range", { key: btoa(prefix), keys_only: true }).catch(() => ({}));
    kvs.forEach((/** @type {Pair} */ pair) => putEtcdRow(own, pair));
  }
  const ranges = await readable(user() ?? "").catch(() => []);
  if (!prefix && ranges[0]?.start && own === listing) {
    input("prefix").value = ranges[0].start;
    list();
  }
  const permitted = ranges.length ? ` You may read ${ranges.slice(0, 10).map(({ words }) => words).join(", ")}.` : "";
  return new Refused(`You have no permission to list ${prefix ? `all keys that begin with ${shorten(prefix)}` : "all keys"}.${permitted}`);
}

const leaseOf = (/** @type {Pair} */ { lease = "0" }) => lease === "0" ? "" : BigInt(lease).toString(16);

/** @param {Listing} own @param {Pair} pair */
const putEtcdRow = (own, pair) =>
  putRow(own, { keyspace: own.keyspace, database: 0, name: atob(pair.key) }, [pair.version, pair.mod_revision, leaseOf(pair) || "–"]);

/** Shows a page of etcd keys. Returns whether there are more.
 * @param {Listing} own */
async function listEtcd(own) {
  const [range, isFirst] = [rangeOf(own.prefix), !own.next];
  const page = { ...range, key: isFirst ? range.key : btoa(own.next), limit: PAGE, keys_only: true };
  const { header, kvs = [], more = false } = await etcd(own.keyspace, "kv/range", page);
  kvs.forEach((/** @type {Pair} */ pair) => putEtcdRow(own, pair));
  own.next = more ? `${atob(kvs.at(-1).key)}\0` : "";
  if (isFirst) watch(own, header.revision);
  return more;
}

/** Shows changes as they happen, until other keys are listed.
 * @param {Listing} own @param {string} revision what the list shows */
async function watch(own, revision) {
  const body = JSON.stringify({ create_request: { ...rangeOf(own.prefix), start_revision: String(BigInt(revision) + 1n) } });
  try {
    const headers = { "quorate-keyspace": own.keyspace.name };
    const response = await request("/v3/watch", { method: "POST", headers, body, signal: own.ended.signal });
    if (!response.ok || !response.body) return;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let text = ""; ;) {
      const { done, value } = await reader.read();
      if (done) return;
      const lines = (text + value).split("\n");
      text = lines.pop() ?? "";
      lines.flatMap((line) => JSON.parse(line).result?.events ?? []).forEach((event) => showChange(own, event));
    }
  } catch { /* The list stays as it is. */ }
}

/** @param {Listing} own @param {{ type?: string, kv: Pair }} event */
function showChange(own, { type, kv }) {
  const key = { keyspace: own.keyspace, database: 0, name: atob(kv.key) };
  const shown = find("detail").dataset.revision;
  if (opened?.name === key.name && shown && BigInt(shown) < BigInt(kv.mod_revision)) {
    find("facts").textContent = type === "DELETE" ? "It was deleted meanwhile." : `It was changed meanwhile, at revision ${kv.mod_revision}. Open it again to see the new value.`;
  }
  if (type === "DELETE") return removeRow(key);
  const isNew = !own.rows.has(idOf(key));
  if (isNew && own.next && key.name >= own.next) return;
  if (isNew && own.rows.size >= LIVE_ROWS_MAX) {
    find("message").textContent = "There are more new keys than this list shows. Search again to see them.";
    return;
  }
  if (find("message").textContent?.startsWith("There are no such keys")) find("message").textContent = "";
  putEtcdRow(own, kv).className = "changed";
}

/** @param {Listing} own @param {Key[]} keys */
async function putRedisRows(own, keys) {
  for (const [database, some] of groups(keys)) {
    const reads = some.flatMap(({ name }) => [["TYPE", arg(name)], ["MEMORY", "USAGE", arg(name)], ["PTTL", arg(name)]]);
    const info = await redis({ keyspace: own.keyspace, database }, ...reads);
    some.forEach((key, position) => {
      const [type, size, ttl] = info.slice(3 * position);
      if (type !== "none") putRow(own, key, [String(database), type, bytes(size ?? 0), expiry(ttl)]);
    });
  }
}

/** Keys by their database.
 * @param {Key[]} keys @returns {[number, Key[]][]} */
const groups = (keys) => [...new Set(keys.map(({ database }) => database))].map((number) => [number, keys.filter(({ database }) => database === number)]);

/** Searches until a page of Redis keys is full, or the user stops it. Returns whether there may be more.
 * @param {Listing} own */
async function listRedis(own) {
  for (const end = own.rows.size + PAGE; own.rows.size < end && !own.isStopped && own === listing;) {
    if (own.found.length) {
      await putRedisRows(own, own.found.splice(0, end - own.rows.size));
      continue;
    }
    const { done, value } = await own.search.next();
    if (done) return false;
    own.found = value.keys;
    const progress = value.total ? `Searched about ${count(value.searched)} of ${counted(value.total, "key")} …` : "Searching …";
    if (own === listing) find("progress").textContent = progress;
  }
  return true;
}

/** @param {string} text */
function note(text) {
  const element = html("p", text);
  element.className = "quiet";
  return element;
}

/** A field with a value. `read` returns its bytes. Only the start of a long value is shown, and it cannot be changed.
 * @param {Bytes} value */
function editor(value) {
  const isWhole = value.length <= VALUE_MAX;
  const shown = editable(value.slice(0, VALUE_MAX));
  const field = /** @type {HTMLTextAreaElement} */ (html("textarea"));
  field.value = shown.text;
  field.spellcheck = false;
  field.readOnly = !isWhole;
  field.setAttribute("aria-label", "Value");
  field.rows = Math.min(20, Math.max(4, shown.text.split("\n").length + 1, Math.ceil(shown.text.length / 60)));
  const hint = isWhole ? shown.note : `These are the first ${bytes(VALUE_MAX)}. Use a client to read or change the whole value.`;
  return { nodes: hint ? [field, note(hint)] : [field], read: () => shown.read(field.value), isWhole };
}

/** @param {Key} key @param {string} info @param {(Node | string)[]} content @param {Node[]} actions */
function detail(key, info, content, actions, title = nameOf(key)) {
  // The user has opened another key meanwhile.
  if (key !== opened) return;
  find("key").textContent = title;
  find("facts").textContent = info;
  find("content").replaceChildren(...content, ...hasLeader(key.keyspace) ? [] : [note(NOT_ATOMIC)]);
  find("actions").replaceChildren(...actions);
  find("detail").hidden = false;
}

function close() {
  opened = undefined;
  find("detail").hidden = true;
}

/** @param {Key} key */
async function open(key) {
  opened = key;
  find("detail").dataset.revision = "";
  try {
    await (isRedis(key.keyspace) ? openRedis(key) : openEtcd(key));
  } catch (error) {
    if (key === opened) close();
    throw error;
  }
}

/** @param {Key} key */
function missing(key) {
  removeRow(key);
  return new Refused(`${nameOf(key)} no longer exists.`);
}

/** A button that writes a key, and then shows it as it is now.
 * @param {Key} key @param {() => Promise<unknown>} write */
const saveButton = (key, write, text = "Save") => button(text, async () => {
  await write();
  const isListed = listing?.keyspace === key.keyspace && isRedis(key.keyspace) && key.name.startsWith(listing.prefix);
  // The key is saved even if it cannot be read now.
  await Promise.allSettled([key === opened && open(key), listing && isListed && putRedisRows(listing, [key])]);
  return `${nameOf(key)} is saved.`;
}, "main");

/** A button that asks first. `content` says what the key holds.
 * @param {Key} key @param {string} content @param {() => Promise<unknown>} remove */
const deleteButton = (key, content, remove) => button("Delete …", async () => {
  if (!confirm(`Delete ${nameOf(key)} from ${placeOf(key)}?\n\nIt holds ${content}. You cannot undo this.`)) return;
  await remove();
  removeRow(key);
  if (key === opened) close();
  return `${nameOf(key)} is deleted.`;
});

/** @param {Key} key */
async function openEtcd(key) {
  const name = btoa(key.name);
  const { kvs: [pair] = [] } = await etcd(key.keyspace, "kv/range", { key: name });
  if (!pair) throw missing(key);
  const value = atob(pair.value ?? "");
  const { nodes, read, isWhole } = editor(value);
  const save = saveButton(key, () => etcdIf(key, pair.mod_revision, { request_put: { key: name, value: btoa(read()), ignore_lease: true } }));
  const lease = leaseOf(pair) && `, with lease ${leaseOf(pair)}`;
  const remove = deleteButton(key, counted(value.length, "byte") + lease, () => etcdIf(key, pair.mod_revision, { request_delete_range: { key: name } }));
  const info = `${counted(value.length, "byte")}${lease}. Version ${pair.version}, created at revision ${pair.create_revision}, changed at ${pair.mod_revision}.`;
  if (key === opened) find("detail").dataset.revision = pair.mod_revision;
  detail(key, info, nodes, isWhole ? [save, remove] : [remove]);
}

/** For each type: its name, what it consists of, the command that counts that, those that read its start and all of it, and its columns.
 * @type {Record<string, { name: string, unit: string, size: string, read: (string | number)[], all: (string | number)[], titles: string[] }>} */
const TYPES = {
  string: { name: "string", unit: "byte", size: "STRLEN", read: ["GETRANGE", 0, VALUE_MAX], all: ["GET"], titles: [] },
  list: { name: "list", unit: "element", size: "LLEN", read: ["LRANGE", 0, PAGE - 1], all: ["LRANGE", 0, -1], titles: ["Position", "Element"] },
  set: { name: "set", unit: "member", size: "SCARD", read: ["SSCAN", 0, "COUNT", PAGE], all: ["SMEMBERS"], titles: ["Member"] },
  zset: { name: "sorted set", unit: "member", size: "ZCARD", read: ["ZREVRANGE", 0, PAGE - 1, "WITHSCORES"], all: ["ZREVRANGE", 0, -1, "WITHSCORES"], titles: ["Member", "Score"] },
  hash: { name: "hash", unit: "field", size: "HLEN", read: ["HSCAN", 0, "COUNT", PAGE], all: ["HGETALL"], titles: ["Field", "Value"] },
  stream: { name: "stream", unit: "entry", size: "XLEN", read: ["XREVRANGE", "+", "-", "COUNT", PAGE], all: ["XRANGE", "-", "+"], titles: ["ID", "Fields"] },
};

/** What is deleted together with a hash that has the rules of a leaderboard.
 * @param {Key} key */
async function scoresOf(key) {
  const [info = []] = await redis(key, ["LB.INFO", arg(key.name)]).catch(() => []);
  const { players } = Object.fromEntries(pairs(info));
  return players === undefined ? "" : `: the rules of a leaderboard with ${counted(players, "player")}. Deleting them gives up the scores of all seasons`;
}

/** @param {Key} key */
async function openRedis(key) {
  const name = arg(key.name);
  const [type, ttl] = await redis(key, ["TYPE", name], ["PTTL", name]);
  if (type === "none") throw missing(key);
  const kind = TYPES[type];
  if (!kind) throw new Refused(`Values of the type ${type} are not shown here.`);
  // The digest is taken first, so that it is not newer than what the page shows.
  const isCompared = type === "string" || (await redis(key, [kind.size, name]))[0] <= COMPARED_MAX;
  const whole = isCompared ? await unchanged(key, [kind.all[0], name, ...kind.all.slice(1)]).catch(() => undefined) : undefined;
  const [size, found] = await redis(key, [kind.size, name], [kind.read[0], name, ...kind.read.slice(1)]);
  /** @type {import("./keys.js").Comparison[]} */
  const compare = [{ command: ["TYPE", name], result: type }, { command: [kind.size, name], result: size }, ...whole ? [whole] : []];
  const content = `a ${kind.name} with ${counted(size, kind.unit)}`;
  const info = `A${content.slice(1)}, in database ${key.database}. ${ttl < 0 ? "It does not expire" : `It expires ${expiry(ttl)}`}.`;
  const rows = type === "string" ? [] : rowsOf(type, found);
  const scores = type === "hash" && rows.some(([field]) => field.endsWith("quorate:leaderboard")) ? await scoresOf(key) : "";
  const remove = deleteButton(key, content + scores + (whole ? "" : SIZE_ONLY), () => redisIf(key, compare, ["DEL", name]));
  if (type === "string") {
    const { nodes, read, isWhole } = editor(bytesOf(found));
    compare.push({ command: ["GETRANGE", name, 0, VALUE_MAX], result: found });
    const save = saveButton(key, () => redisIf(key, compare, ["SET", name, arg(read()), "KEEPTTL"]));
    return detail(key, info, nodes, isWhole ? [save, remove] : [remove]);
  }
  const hasSiblings = type === "hash" && !hasLeader(key.keyspace) && rows.length === size && rows.every(([field]) => SIBLING.test(field));
  if (hasSiblings) return openSiblings(key, remove);
  const part = rows.length < size ? [note(`The table shows ${count(rows.length)} of them.`)] : [];
  detail(key, info, [table(kind.titles, rows), ...part, ...(type === "zset" ? [around(key)] : [])], [remove]);
}

/** Shows concurrent values of a key. One of them, or a new one, can replace them.
 * @param {Key} key @param {Node} remove */
async function openSiblings(key, remove) {
  const { siblings: found, context } = await siblings(key);
  /** @type {Bytes[]} */
  const values = found.map((/** @type {{ value?: string, value_base64: string }} */ { value, value_base64 }) => value === undefined ? atob(value_base64) : fromText(value));
  const { nodes, read, isWhole } = editor(values.join("\n"));
  const merge = saveButton(key, async () => {
    const now = await siblings(key).catch((error) => { throw error.status === 404 ? new Refused(CHANGED) : error; });
    if (JSON.stringify(now.siblings) !== JSON.stringify(found)) throw new Refused(CHANGED);
    const body = Uint8Array.from(read(), (byte) => byte.charCodeAt(0));
    await siblings(key, { method: "PUT", headers: { "quorate-context": context }, body });
  }, values.length > 1 ? "Replace all with this" : "Save");
  const info = values.length > 1 ? `${values.length} siblings: values that were written at the same time.` : "One value, no other siblings.";
  detail(key, info, [html("ul", ...values.map((value) => html("li", shorten(value)))), ...nodes], isWhole ? [merge, remove] : [remove]);
}

/** Pairs from a reply that has them one after the other, or as pairs.
 * @param {any[]} items @returns {any[][]} */
const pairs = (items) => Array.isArray(items[0]) ? items
  : Array.from({ length: items.length / 2 }, (_, at) => [items[2 * at], items[2 * at + 1]]);

/** @param {any} cell */
const cellText = (cell) => shorten(bytesOf(cell));

/** The elements in the reply to the `read` command of a type.
 * @param {string} type @param {any} found @returns {string[][]} */
function rowsOf(type, found) {
  /** @type {any[]} */
  const elements = type === "set" || type === "hash" ? found[1] : found;
  if (type === "stream") return elements.map(([id, fields]) => [id, pairs(fields).map((pair) => pair.map(cellText).join(": ")).join(", ")]);
  const rows = type === "zset" || type === "hash" ? pairs(elements) : elements.map((element, at) => type === "list" ? [at, element] : [element]);
  return rows.map((row) => row.map(cellText));
}

/** @param {string[]} titles @param {string[][]} rows */
function table(titles, rows) {
  const head = html("thead", html("tr", ...titles.map((title) => html("th", title))));
  const box = html("div", html("table", head, html("tbody", ...rows.map((row) => html("tr", ...row.map((cell) => html("td", cell)))))));
  box.className = "scrolls elements";
  box.tabIndex = 0;
  return box;
}

/** A search for the neighbors of a member in a leaderboard.
 * @param {Key} key */
function around(key) {
  const name = /** @type {HTMLInputElement} */ (html("input"));
  name.placeholder = "member";
  name.setAttribute("aria-label", "Member");
  const result = html("div");
  const form = html("form", "Rank of ", name, " ", html("button", "Show"), result);
  form.onsubmit = (event) => {
    event.preventDefault();
    attempt(async () => {
      const member = unescaped(name.value);
      const [rank] = await redis(key, ["ZREVRANK", arg(key.name), arg(member)]);
      if (rank === null) throw new Refused(`${name.value} is not in ${nameOf(key)}.`);
      const first = Math.max(0, rank - 5);
      const [found] = await redis(key, ["ZREVRANGE", arg(key.name), first, rank + 5, "WITHSCORES"]);
      result.replaceChildren(html("ul", ...pairs(found).map(([other, score], at) => {
        const row = html("li", `${count(first + at + 1)}. ${cellText(other)}: ${score}`);
        row.classList.toggle("own", bytesOf(other) === member);
        return row;
      })));
    });
  };
  return form;
}

/** A form for a new key. */
function add() {
  const key = opened = { keyspace: selected(), database: databases()[0] ?? 0, name: "" };
  const name = /** @type {HTMLInputElement} */ (html("input"));
  name.value = input("prefix").value;
  name.setAttribute("aria-label", "Key");
  const { nodes, read } = editor("");
  const save = saveButton(key, async () => {
    if (!name.value) throw new Refused("A key needs a name.");
    key.name = unescaped(name.value);
    const exists = `Nothing was changed, because ${nameOf(key)} exists already.`;
    if (!isRedis(key.keyspace)) return etcdIf(key, "0", { request_put: { key: btoa(key.name), value: btoa(read()) } }, exists);
    return redisIf(key, [{ command: ["EXISTS", arg(key.name)], result: 0 }], ["SET", arg(key.name), arg(read())], exists);
  });
  find("detail").dataset.revision = "";
  const info = isRedis(key.keyspace) ? `A string in ${placeOf(key)}. Other types need a Redis client.` : `In ${placeOf(key)}.`;
  detail(key, info, [name, ...nodes], [save], "New key");
  name.focus();
}

function selectKeyspace() {
  const numbers = selected().databases;
  find("database").replaceChildren(new Option("all", ""), ...numbers.map((number) => new Option(String(number))));
  find("databases").hidden = numbers.length < 2;
  return list();
}

async function loadKeyspaces() {
  keyspaces = (await call("/v1/keyspaces")).keyspaces;
  find("keyspace").replaceChildren(...keyspaces.map(({ name, level }) => new Option(`${name} (${level})`, name)));
}

async function start() {
  await loadKeyspaces();
  find("data").hidden = false;
  showUser();
  const [wanted, ...rest] = decodeURIComponent(location.hash.slice(1)).split("/");
  if (keyspaces.some(({ name }) => name === wanted)) input("keyspace").value = wanted;
  input("prefix").value = rest.join("/");
  selectKeyspace();
}

find("search").onsubmit = (event) => {
  event.preventDefault();
  list();
};
find("keyspace").onchange = selectKeyspace;
find("database").onchange = list;
find("more").onclick = () => listing && showPage(listing);
find("stop").onclick = () => listing && (listing.isStopped = true);
find("add").onclick = add;
manage(selected, async (name) => {
  await loadKeyspaces();
  input("keyspace").value = name;
  await selectKeyspace();
});
attempt(start);
