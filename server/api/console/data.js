// @ts-check
// Keys and values. All requests go through the public HTTP API, with the rights of the user who has signed in.

import { Refused, attempt, button, call, rangeOf, redis as run, scan, toBase64, toBytes, toText } from "./api.js";
import { bytes, clock, count, find, html } from "./draw.js";
import { request, showUser } from "./session.js";

/** @typedef {{ name: string, level: string, declaration: { data?: string } }} Keyspace */
/** @typedef {import("./api.js").Pair} Pair */

const PAGE = 100;
/** Longer values are shown in part, and cannot be edited here. */
const TEXT_MAX = 100_000;
/** The fields of a hash that holds siblings have names of this form. */
const SIBLING = /^[\w-]{16}$/;
/** @type {Keyspace[]} */
let keyspaces = [];
/** Where the next page begins: a key, or a cursor of SCAN. */
let next = "";
/** @type {AbortController | undefined} */
let watching;

const selected = () => {
  const name = /** @type {HTMLSelectElement} */ (find("keyspace")).value;
  return keyspaces.find((keyspace) => keyspace.name === name) ?? keyspaces[0];
};
const isRedis = () => selected().declaration?.data === "redis";
const prefix = () => /** @type {HTMLInputElement} */ (find("prefix")).value;
const keyspaceHeader = () => ({ "quorate-keyspace": selected().name });

/** @param {string} method @param {object} body */
const etcd = (method, body) => call(`/v3/${method}`, body, keyspaceHeader());
/** @param {(string | number)[][]} commands */
const redis = (...commands) => run(selected().name, ...commands);

/** @param {string[]} titles */
const setColumns = (titles) => find("columns").replaceChildren(...titles.map((title) => html("th", title)));

/** The row of a key.
 * @param {string} key @param {string[]} cells */
function rowOf(key, cells) {
  const link = button(key, () => open(key), "link-button");
  const row = html("tr", html("td", link), ...cells.map((cell) => html("td", cell)));
  row.dataset.key = key;
  return row;
}

/** Shows the first keys, or the next ones. */
async function list(isNext = false) {
  watching?.abort();
  if (!isNext) {
    find("keys").replaceChildren();
    find("detail").hidden = true;
    next = "";
  }
  await (isRedis() ? listRedis() : listEtcd());
  const shown = find("keys").children.length;
  return shown ? "" : "There are no such keys.";
}

/** @param {Pair} pair */
function etcdRow(pair) {
  const lease = pair.lease && pair.lease !== "0" ? BigInt(pair.lease).toString(16) : "–";
  return rowOf(toText(toBytes(pair.key)) ?? pair.key, [pair.version, pair.mod_revision, lease]);
}

async function listEtcd() {
  setColumns(["Key", "Version", "Changed at revision", "Lease"]);
  const range = rangeOf(prefix());
  const { header, kvs = [], more } = await etcd("kv/range", { ...range, key: next || range.key, limit: PAGE, keys_only: true });
  find("keys").append(...kvs.map(etcdRow));
  // The key that follows the last one.
  next = more ? btoa(`${atob(kvs[kvs.length - 1].key)}\0`) : "";
  find("more").hidden = !more;
  watch(range, header.revision);
}

/** Shows changes as they happen, until other keys are listed.
 * @param {{ key: string, range_end: string }} range @param {string} revision what the list shows */
async function watch(range, revision) {
  const own = watching = new AbortController();
  const body = JSON.stringify({ create_request: { ...range, start_revision: String(BigInt(revision) + 1n) } });
  try {
    const response = await request("/v3/watch", { method: "POST", headers: keyspaceHeader(), body, signal: own.signal });
    if (!response.ok || !response.body) return;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let text = ""; ;) {
      const { done, value } = await reader.read();
      if (done) return;
      const lines = (text + value).split("\n");
      text = lines.pop() ?? "";
      lines.flatMap((line) => JSON.parse(line).result?.events ?? []).forEach(showChange);
    }
  } catch { /* The list stays as it is. */ }
}

/** @param {{ type?: string, kv: Pair }} event */
function showChange({ type, kv }) {
  const key = toText(toBytes(kv.key)) ?? kv.key;
  const rows = /** @type {HTMLElement[]} */ ([...find("keys").children]);
  const old = rows.find((row) => row.dataset.key === key);
  if (find("key").textContent === key && !find("detail").hidden) {
    find("facts").textContent = type === "DELETE" ? "It was deleted meanwhile." : `It was changed meanwhile, at revision ${kv.mod_revision}. Open it again to see the new value.`;
  }
  if (type === "DELETE") return old?.remove();
  const row = etcdRow(kv);
  row.className = "changed";
  if (old) return old.replaceWith(row);
  const after = rows.find((row) => (row.dataset.key ?? "") > key);
  // Otherwise, it is on a later page.
  if (after || !next) find("keys").insertBefore(row, after ?? null);
}

async function listRedis() {
  setColumns(["Key", "Type", "Memory", "Expires"]);
  const [keys, cursor] = await scan(selected().name, prefix(), next || "0", PAGE);
  for (let at = 0; at < keys.length; at += 300) {
    const some = keys.slice(at, at + 300);
    const info = await redis(...some.flatMap((key) => [["TYPE", key], ["MEMORY", "USAGE", key], ["PTTL", key]]));
    some.forEach((key, position) => {
      const [type, size, ttl] = info.slice(3 * position);
      if (type !== "none") find("keys").append(rowOf(key, [type, bytes(size ?? 0), expiry(ttl)]));
    });
  }
  next = cursor;
  find("more").hidden = cursor === "0";
}

/** @param {number} ms */
const expiry = (ms) => ms < 0 ? "never" : ms < 120_000 ? `in ${Math.round(ms / 1000)} s` : `in ${Math.round(ms / 60_000)} min`;

/** A field with a value that can be changed.
 * @param {string} value */
function editor(value) {
  const field = /** @type {HTMLTextAreaElement} */ (html("textarea"));
  field.value = value;
  field.spellcheck = false;
  field.setAttribute("aria-label", "Value");
  field.rows = Math.min(24, Math.max(4, value.split("\n").length + 1));
  return field;
}

/** @param {string} key @param {string} info @param {(Node | string)[]} content @param {Node[]} actions */
function detail(key, info, content, actions) {
  find("key").textContent = key;
  find("facts").textContent = info;
  find("content").replaceChildren(...content);
  find("actions").replaceChildren(...actions);
  find("detail").hidden = false;
}

/** @param {string} key */
const open = (key) => isRedis() ? openRedis(key) : openEtcd(key);

/** @param {string} key */
async function openEtcd(key) {
  const name = toBase64(key);
  const { kvs: [pair] = [] } = await etcd("kv/range", { key: name });
  if (!pair) throw new Refused(`${key} was deleted`);
  const value = toBytes(pair.value);
  const text = value.length <= TEXT_MAX ? toText(value) : undefined;
  const field = editor(text ?? "");
  // Nobody else may have changed the key since it was shown.
  const isSame = { key: name, target: "MOD", result: "EQUAL", mod_revision: pair.mod_revision };
  /** @param {object} change @param {string} done */
  const change = async (change, done) => {
    const { succeeded } = await etcd("kv/txn", { compare: [isSame], success: [change] });
    if (!succeeded) throw new Refused("Somebody else has changed this key. Open it again.");
    await list();
    return done;
  };
  const save = button("Save", () => change({ request_put: { key: name, value: toBase64(field.value), ignore_lease: true } }, `${key} is saved.`), "main");
  const remove = button("Delete", () => change({ request_delete_range: { key: name } }, `${key} is deleted.`));
  const info = `Version ${pair.version}, created at revision ${pair.create_revision}, changed at ${pair.mod_revision}`;
  const unreadable = `${bytes(value.length)} that are ${value.length > TEXT_MAX ? "too long to show" : "no text"}.`;
  detail(key, info, [text === undefined ? unreadable : field], text === undefined ? [remove] : [save, remove]);
}

/** How each type is read. Large values are read in part. */
const READS = /** @type {Record<string, (key: string) => (string | number)[]>} */ ({
  string: (key) => ["GETRANGE", key, 0, TEXT_MAX - 1],
  list: (key) => ["LRANGE", key, 0, PAGE - 1],
  set: (key) => ["SSCAN", key, 0, "COUNT", PAGE],
  zset: (key) => ["ZREVRANGE", key, 0, PAGE - 1, "WITHSCORES"],
  hash: (key) => ["HSCAN", key, 0, "COUNT", PAGE],
  stream: (key) => ["XREVRANGE", key, "+", "-", "COUNT", PAGE],
});
const COUNTS = /** @type {Record<string, string>} */ ({ string: "STRLEN", list: "LLEN", set: "SCARD", zset: "ZCARD", hash: "HLEN", stream: "XLEN" });

/** @param {string} key */
async function openRedis(key) {
  const [type, ttl] = await redis(["TYPE", key], ["PTTL", key]);
  if (type === "none") throw new Refused(`${key} was deleted`);
  if (!READS[type]) throw new Refused(`values of the type ${type} are not shown here`);
  const [size, found] = await redis([COUNTS[type], key], READS[type](key));
  const remove = button("Delete", async () => {
    await redis(["DEL", key]);
    await list();
    return `${key} is deleted.`;
  });
  const unit = type === "string" ? "bytes" : type === "stream" ? "entries" : "elements";
  const info = `${type} with ${count(size)} ${unit}, expires ${ttl < 0 ? "never" : expiry(ttl)}`;
  if (type === "string") {
    const isWhole = typeof found === "string" && size <= TEXT_MAX;
    const field = editor(isWhole ? found : "");
    const save = button("Save", async () => {
      await redis(["SET", key, field.value, "KEEPTTL"]);
      return `${key} is saved.`;
    }, "main");
    return detail(key, info, [isWhole ? field : "The value is too long to show, or no text."], isWhole ? [save, remove] : [remove]);
  }
  const fields = type === "hash" ? pairs(found[1]).map(([field]) => field) : [];
  const hasSiblings = !["linearizable", "sequential"].includes(selected().level) && fields.length && fields.every((field) => SIBLING.test(field));
  if (hasSiblings) return openSiblings(key, remove);
  detail(key, info, [table(type, found), ...(type === "zset" ? [around(key)] : [])], [remove]);
}

/** Shows concurrent values of a key. One of them, or a new one, can replace them.
 * @param {string} key @param {Node} remove */
async function openSiblings(key, remove) {
  const path = `/v1/keyspaces/${encodeURIComponent(selected().name)}/siblings/${encodeURIComponent(key)}`;
  const { siblings, context } = await call(path);
  const values = siblings.map((/** @type {{ value?: string, value_base64?: string }} */ { value, value_base64 }) => value ?? `base64: ${value_base64}`);
  const field = editor(values.join("\n"));
  const merge = button(siblings.length > 1 ? "Replace all with this" : "Save", async () => {
    const response = await request(path, { method: "PUT", headers: { "quorate-context": context }, body: field.value });
    if (!response.ok) throw new Refused((await response.json()).error);
    await openRedis(key);
    return `${key} is saved.`;
  }, "main");
  const info = siblings.length > 1 ? `${siblings.length} siblings: values that were written at the same time` : "one value, no other siblings";
  detail(key, info, [html("ul", ...values.map((/** @type {string} */ value) => html("li", value))), field], [merge, remove]);
}

/** Pairs from a reply that has them one after the other, or as pairs.
 * @param {any[]} items @returns {any[][]} */
const pairs = (items) => Array.isArray(items[0]) ? items
  : Array.from({ length: items.length / 2 }, (_, at) => [items[2 * at], items[2 * at + 1]]);

/** @param {any} cell */
const cellText = (cell) => typeof cell === "object" && cell ? cell.base64 ?? JSON.stringify(cell) : String(cell);

/** @param {string} type @param {any} found */
function table(type, found) {
  const elements = type === "set" || type === "hash" ? found[1] : found;
  /** @type {any[][]} */
  const rows = type === "zset" || type === "hash" ? pairs(elements)
    : type === "stream" ? elements.map((/** @type {[string, any[]]} */ [id, fields]) => [id, pairs(fields).map((pair) => pair.map(cellText).join(": ")).join(", ")])
    : elements.map((/** @type {any} */ element, /** @type {number} */ at) => type === "list" ? [at, element] : [element]);
  const titles = { list: ["Position", "Element"], set: ["Element"], zset: ["Member", "Score"], hash: ["Field", "Value"], stream: ["ID", "Fields"] };
  const head = html("thead", html("tr", ...titles[/** @type {keyof typeof titles} */ (type)].map((title) => html("th", title))));
  const shown = html("table", head, html("tbody", ...rows.map((row) => html("tr", ...row.map((cell) => html("td", cellText(cell)))))));
  const box = html("div", shown);
  box.className = "scrolls elements";
  box.tabIndex = 0;
  return box;
}

/** A search for the neighbors of a member in a leaderboard.
 * @param {string} key */
function around(key) {
  const name = /** @type {HTMLInputElement} */ (html("input"));
  name.placeholder = "member";
  name.setAttribute("aria-label", "Member");
  const result = html("div");
  const form = html("form", "Rank of ", name, " ", html("button", "Show"), result);
  form.onsubmit = (event) => {
    event.preventDefault();
    attempt(async () => {
      const [rank] = await redis(["ZREVRANK", key, name.value]);
      if (rank === null) throw new Refused(`${name.value} is not in ${key}`);
      const first = Math.max(0, rank - 5);
      const [found] = await redis(["ZREVRANGE", key, first, rank + 5, "WITHSCORES"]);
      const rows = pairs(found).map(([member, score], at) => html("li", `${count(first + at + 1)}. ${cellText(member)}: ${score}`));
      rows[rank - first].className = "own";
      result.replaceChildren(html("ul", ...rows));
    });
  };
  return form;
}

/** A form for a new key. */
function add() {
  const name = /** @type {HTMLInputElement} */ (html("input"));
  name.value = prefix();
  name.setAttribute("aria-label", "Key");
  const field = editor("");
  const save = button("Save", async () => {
    if (!name.value) throw new Refused("A key needs a name.");
    if (isRedis()) {
      // Without a leader, no node can guarantee that a key is new.
      const hasLeader = ["linearizable", "sequential"].includes(selected().level);
      const [isNew] = hasLeader ? await redis(["SET", name.value, field.value, "NX"]) : [!(await redis(["EXISTS", name.value]))[0]];
      if (isNew && !hasLeader) await redis(["SET", name.value, field.value]);
      if (!isNew) throw new Refused(`${name.value} exists already.`);
    } else {
      const key = toBase64(name.value);
      const isNew = { key, target: "CREATE", result: "EQUAL", create_revision: "0" };
      const { succeeded } = await etcd("kv/txn", { compare: [isNew], success: [{ request_put: { key, value: toBase64(field.value) } }] });
      if (!succeeded) throw new Refused(`${name.value} exists already.`);
    }
    await list();
    return `${name.value} is saved.`;
  }, "main");
  detail("New key", isRedis() ? "A string. Other types need a Redis client." : "", [name, field], [save]);
  name.focus();
}

const ADVICE = /** @type {Record<string, string>} */ ({
  disk: "Writing to the log was slow. Use a faster disk, or move other programs off it.",
  network: "Another member responded slowly. Check the links between members.",
  CPU: "The node was busy. Add cores, or do less per request.",
  client: "The request or its response was large. Request less at once.",
  elsewhere: "Nothing on this node was slow. Look at the same list on the other nodes.",
});

/** Shows the last slow requests of this node. */
async function showSlow() {
  const { requests } = await call("/v1/slow-requests");
  const row = (/** @type {{ at: number, method: string, took_ms: number, cause: string, len_bytes: number }} */ { at, method, took_ms, cause, len_bytes }) =>
    html("tr", ...[clock(at), method, `${count(took_ms)} ms`, bytes(len_bytes), `${cause}. ${ADVICE[cause]}`].map((cell) => html("td", cell)));
  find("slow").replaceChildren(...requests.map(row));
  find("no-slow").textContent = requests.length ? "" : "There were none.";
}

async function start() {
  await attempt(async () => {
    keyspaces = (await call("/v1/status")).keyspaces;
    find("data").hidden = false;
    showUser();
    const choice = /** @type {HTMLSelectElement} */ (find("keyspace"));
    choice.replaceChildren(...keyspaces.map(({ name, level }) => new Option(`${name} (${level})`, name)));
    const [wanted, ...rest] = decodeURIComponent(location.hash.slice(1)).split("/");
    const key = rest.join("/");
    if (keyspaces.some(({ name }) => name === wanted)) choice.value = wanted;
    if (key) /** @type {HTMLInputElement} */ (find("prefix")).value = key;
    return list();
  });
}

find("search").onsubmit = (event) => {
  event.preventDefault();
  attempt(list);
};
find("keyspace").onchange = () => attempt(list);
find("more").onclick = () => attempt(() => list(true));
find("add").onclick = add;
find("slow-requests").ontoggle = () => attempt(showSlow);
start();
