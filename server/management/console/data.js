// @ts-check
// Keys and values. All requests go through the public HTTP API, with the rights of the user who has signed in.

import { Refused, attempt, button, call, rangeOf } from "./api.js";
import { fromText, unescaped } from "./bytes.js";
import { COLLECTIONS, Collection, around, readPage } from "./collections.js";
import { acceptCommands } from "./commands.js";
import { cancelDeletion, previewDeletion } from "./deletion.js";
import { bytes, count, counted, find, html, note } from "./draw.js";
import { VALUE_MAX, editor, shorten } from "./editor.js";
import { expireEtcd, expireRedis, expiry, expiryForm } from "./expiry.js";
import {
  CHANGED, SCAN_COUNT, arg, bytesOf, etcd, etcdIf, groups, hasLeader, idOf, isDenied, isRedis, pairs, readable, redis, redisIf, searchRedis, siblings, unchanged,
} from "./keys.js";
import { manage } from "./keyspaces.js";
import { Pattern } from "./pattern.js";
import { request, showUser, user } from "./session.js";
import { showTree, unselectFolder } from "./tree.js";

/** @typedef {import("./api.js").Pair} Pair */
/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./keys.js").Key} Key */
/** @typedef {import("./keys.js").Keyspace} Keyspace */
/**
 * @typedef {object} Listing one search, and its rows
 * @property {Keyspace} keyspace
 * @property {Pattern} pattern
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
/** A collection with more elements is not read as a whole, because that would delay other clients. */
const COMPARED_MAX = 100_000;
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
const databases = () => input("database").value ? [Number(input("database").value)] : selected().databases;
const nameOf = (/** @type {Key} */ { name }) => shorten(name) || "(empty name)";
const placeOf = (/** @type {Key} */ { keyspace, database }) => `${isRedis(keyspace) ? `database ${database} of ` : ""}keyspace ${keyspace.name}`;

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
  cancelDeletion();
  unselectFolder();
  const [keyspace, pattern] = [selected(), new Pattern(input("prefix").value)];
  const search = searchRedis(keyspace, databases(), pattern);
  listing = { keyspace, pattern, rows: new Map(), ended: new AbortController(), isStopped: false, next: "", search, found: [] };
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
  find("searching").hidden = false;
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
  const { keyspace, pattern: { prefix } } = own;
  if (!isRedis(keyspace) && keyspace.name !== "default") return new Refused("Only users with the role root can use this keyspace.");
  if (!isRedis(keyspace) && prefix && own.pattern.matches(prefix)) {
    const { kvs = [] } = await etcd(keyspace, "kv/range", { key: btoa(prefix), keys_only: true }).catch(() => ({}));
    kvs.forEach((/** @type {Pair} */ pair) => putEtcdRow(own, pair));
  }
  const ranges = await readable(user() ?? "").catch(() => []);
  if (!input("prefix").value && ranges[0]?.start && own === listing) {
    input("prefix").value = Pattern.textOf(unescaped(ranges[0].start));
    list();
  }
  const permitted = ranges.length ? ` You may read ${ranges.slice(0, 10).map(({ words }) => words).join(", ")}.` : "";
  return new Refused(`You have no permission to list ${prefix ? `all keys that begin with ${shorten(prefix)}` : "all keys"}.${permitted}`);
}

const leaseOf = (/** @type {Pair} */ { lease = "0" }) => lease === "0" ? "" : BigInt(lease).toString(16);

/** @param {Listing} own @param {Pair} pair */
const putEtcdRow = (own, pair) =>
  putRow(own, { keyspace: own.keyspace, database: 0, name: atob(pair.key) }, [pair.version, pair.mod_revision, leaseOf(pair) || "–"]);

/** Searches until a page of etcd keys is full, or the user stops it. Returns whether there may be more.
 * @param {Listing} own */
async function listEtcd(own) {
  const range = rangeOf(own.pattern.prefix);
  for (let [left, limit] = [PAGE, PAGE]; left && !own.isStopped && own === listing; limit = SCAN_COUNT) {
    const isFirst = !own.next;
    const page = { ...range, key: isFirst ? range.key : btoa(own.next), limit, keys_only: true };
    /** @type {{ header: { revision: string }, kvs?: Pair[], more?: boolean }} */
    const { header, kvs = [], more = false } = await etcd(own.keyspace, "kv/range", page);
    const matching = kvs.filter(({ key }) => own.pattern.matches(atob(key)));
    matching.slice(0, left).forEach((pair) => putEtcdRow(own, pair));

    own.next = matching.length > left ? atob(matching[left].key) : more ? `${atob(kvs[kvs.length - 1].key)}\0` : "";
    left = Math.max(0, left - matching.length);
    if (isFirst) watch(own, header.revision);
    if (!own.next) return false;
  }
  return true;
}

/** Shows changes as they happen, until other keys are listed.
 * @param {Listing} own @param {string} revision what the list shows */
async function watch(own, revision) {
  const body = JSON.stringify({ create_request: { ...rangeOf(own.pattern.prefix), start_revision: String(BigInt(revision) + 1n) } });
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
  if (!own.pattern.matches(key.name)) return;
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

/** @param {Key} key @param {string} info @param {(Node | string)[]} content @param {Node[]} actions @param {Node} [lifetime] */
function detail(key, info, content, actions, lifetime, title = nameOf(key)) {
  // The user has opened another key meanwhile.
  if (key !== opened) return;
  find("key").textContent = title;
  find("facts").textContent = info;
  find("content").replaceChildren(...content, ...hasLeader(key.keyspace) ? [] : [note(NOT_ATOMIC)]);
  find("actions").replaceChildren(...actions);
  find("lifetime").replaceChildren(lifetime ?? "");
  find("detail").hidden = false;
  // On a narrow screen, it is below a long list.
  find("detail").scrollIntoView({ block: "nearest" });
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

/** Shows a key as it is after a change. The change counts even if the key cannot be read now.
 * @param {Key} key */
async function refresh(key) {
  const isListed = listing?.keyspace === key.keyspace && isRedis(key.keyspace) && listing.pattern.matches(key.name);
  await Promise.allSettled([key === opened && open(key), listing && isListed && putRedisRows(listing, [key])]);
}

/** @param {Key} key @param {() => Promise<unknown>} write */
const saveButton = (key, write, text = "Save") => button(text, async () => {
  await write();
  await refresh(key);
  return `${nameOf(key)} is saved.`;
}, "main");

/** @param {Key} key @param {boolean} expires @param {(seconds: number | null) => Promise<void>} set */
const expiryOf = (key, expires, set) => expiryForm(expires, async (seconds) => {
  await set(seconds);
  await refresh(key);
  return `${nameOf(key)} ${seconds === null ? "no longer expires" : `expires ${expiry(seconds * 1000)}`}.`;
});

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
  const { TTL } = lease ? await etcd(key.keyspace, "lease/timetolive", { ID: pair.lease }).catch(() => ({})) : { TTL: undefined };
  const expires = TTL > 0 ? ` It expires ${expiry(TTL * 1000)}, unless a client renews the lease.` : "";
  const info = `${counted(value.length, "byte")}${lease}.${expires} Version ${pair.version}, created at revision ${pair.create_revision}, changed at ${pair.mod_revision}.`;
  const lifetime = expiryOf(key, Boolean(lease), async (seconds) => {
    const question = `Take ${nameOf(key)} from its lease?\n\nIf it is a lock or a registration, it will no longer end with its client.`;
    if (lease && !confirm(question)) throw new Refused("Nothing was changed.");
    await expireEtcd(key, pair.mod_revision, seconds);
  });
  if (key === opened) find("detail").dataset.revision = pair.mod_revision;
  detail(key, info, nodes, isWhole ? [save, remove] : [remove], lifetime);
}

const STRING = { name: "string", unit: "byte", size: "STRLEN", all: ["GET"] };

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
  const kind = type === "string" ? STRING : COLLECTIONS[type];
  if (!kind) throw new Refused(`Values of the type ${type} are not shown here.`);

  // The digest is taken first, so that it is not newer than what the page shows.
  const isCompared = type === "string" || (await redis(key, [kind.size, name]))[0] <= COMPARED_MAX;
  const whole = isCompared ? await unchanged(key, [kind.all[0], name, ...kind.all.slice(1)]).catch(() => undefined) : undefined;
  const [size] = await redis(key, [kind.size, name]);
  /** @type {import("./keys.js").Comparison[]} */
  const compare = [{ command: ["TYPE", name], result: type }, { command: [kind.size, name], result: size }, ...whole ? [whole] : []];
  const content = `a ${kind.name} with ${counted(size, kind.unit)}`;
  const info = `A${content.slice(1)}, in database ${key.database}. ${ttl < 0 ? "It does not expire" : `It expires ${expiry(ttl)}`}.`;
  const removal = (scores = "") => deleteButton(key, content + scores + (whole ? "" : SIZE_ONLY), () => redisIf(key, compare, [["DEL", name]]));
  const lifetime = expiryOf(key, ttl >= 0, (seconds) => expireRedis(key, seconds));

  if (type === "string") {
    const [found] = await redis(key, ["GETRANGE", name, 0, VALUE_MAX]);
    const { nodes, read, isWhole } = editor(bytesOf(found));
    compare.push({ command: ["GETRANGE", name, 0, VALUE_MAX], result: found });
    const save = saveButton(key, () => redisIf(key, compare, [["SET", name, arg(read()), "KEEPTTL"]]));
    return detail(key, info, nodes, isWhole ? [save, removal()] : [removal()], lifetime);
  }

  const page = await readPage(key, COLLECTIONS[type]);
  const fields = type === "hash" ? page.elements.map(([field]) => field) : [];
  const hasSiblings = !hasLeader(key.keyspace) && fields.length === size && fields.every((field) => SIBLING.test(field));
  if (hasSiblings) return openSiblings(key, removal(), lifetime);
  // Only the commands for leaderboards may change their rules.
  const scores = fields.some((field) => field.endsWith("quorate:leaderboard")) ? await scoresOf(key) : "";
  const table = new Collection(key, type, scores ? undefined : () => refresh(key)).show(page);
  detail(key, info, [...table, ...(type === "zset" ? [around(key)] : [])], [removal(scores)], scores ? undefined : lifetime);
}

/** Shows concurrent values of a key. One of them, or a new one, can replace them.
 * @param {Key} key @param {Node} remove @param {Node} lifetime */
async function openSiblings(key, remove, lifetime) {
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
  detail(key, info, [html("ul", ...values.map((value) => html("li", shorten(value)))), ...nodes], isWhole ? [merge, remove] : [remove], lifetime);
}

/** A form for a new key. */
function add() {
  const key = opened = { keyspace: selected(), database: databases()[0] ?? 0, name: "" };
  const name = /** @type {HTMLInputElement} */ (html("input"));
  name.value = input("prefix").value.split(/[*?]/)[0];
  name.setAttribute("aria-label", "Key");
  const { nodes, read } = editor("");
  const save = saveButton(key, async () => {
    if (!name.value) throw new Refused("A key needs a name.");
    key.name = unescaped(name.value);
    const exists = `Nothing was changed, because ${nameOf(key)} exists already.`;
    if (!isRedis(key.keyspace)) return etcdIf(key, "0", { request_put: { key: btoa(key.name), value: btoa(read()) } }, exists);
    return redisIf(key, [{ command: ["EXISTS", arg(key.name)], result: 0 }], [["SET", arg(key.name), arg(read())]], exists);
  });
  find("detail").dataset.revision = "";
  const info = isRedis(key.keyspace) ? `A string in ${placeOf(key)}. For other types, run a command such as HSET.` : `In ${placeOf(key)}.`;
  detail(key, info, [name, ...nodes], [save], undefined, "New key");
  name.focus();
}

/** Shows the keys and the folders of the selected databases. */
function selectDatabase() {
  const [keyspace, [database]] = [selected(), databases()];
  input("command").disabled = !isRedis(keyspace);
  input("command").placeholder = isRedis(keyspace) ? "such as HGETALL session:7" : "Select a keyspace with Redis data first.";
  find("place").textContent = isRedis(keyspace) ? ` in database ${database}` : "";
  showTree(keyspace, databases(), (prefix) => {
    input("prefix").value = Pattern.textOf(prefix);
    list();
  });
  return list();
}

async function deleteMatching() {
  if (!input("prefix").value) throw new Refused("Enter a pattern first, such as tmp:*. The page then shows which keys it would delete.");
  // The list must not show another search than the preview.
  list();
  return previewDeletion(selected(), databases(), new Pattern(input("prefix").value), selectDatabase);
}

function selectKeyspace() {
  const numbers = selected().databases;
  find("database").replaceChildren(new Option("all", ""), ...numbers.map((number) => new Option(String(number))));
  find("databases").hidden = numbers.length < 2;
  return selectDatabase();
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
find("database").onchange = selectDatabase;
find("delete").onclick = () => attempt(deleteMatching);
find("all").onclick = () => {
  input("prefix").value = "";
  selectDatabase();
};
acceptCommands(() => ({ keyspace: selected(), database: databases()[0] }));
find("more").onclick = () => listing && showPage(listing);
find("stop").onclick = () => listing && (listing.isStopped = true);
find("add").onclick = add;
manage(selected, async (name) => {
  await loadKeyspaces();
  input("keyspace").value = name;
  await selectKeyspace();
});
attempt(start);
