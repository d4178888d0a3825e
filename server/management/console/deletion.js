// @ts-check
// Deletes the keys that match a pattern. A preview collects their names first, and no other key is deleted.

import { Refused, button } from "./api.js";
import { count, counted, find, html, note, tag } from "./draw.js";
import { shorten } from "./editor.js";
import { arg, etcd, groups, idOf, isRedis, redis, searchEtcd, searchRedis } from "./keys.js";

/** @typedef {import("./keys.js").Key & { revision?: string }} Found `revision` is that of the last change of an etcd key */
/** @typedef {import("./keys.js").Keyspace} Keyspace */

/** The page keeps the names in memory. */
const PREVIEWED_MAX = 100_000;
const SHOWN_MAX = 200;
/** The keys of one request. An etcd transaction has at most 128 operations by default. */
const BATCH = 100;
/** For more keys, the user must type their number. */
const UNCONFIRMED_MAX = 1000;
/** @type {AbortController | undefined} */
let current;

/** Closes the preview, or stops the deletion after its current request. */
export function cancelDeletion() {
  current?.abort();
  find("deletion").hidden = true;
}

/** @param {(Node | string)[]} content */
function show(...content) {
  find("deletion").replaceChildren(...content);
  find("deletion").hidden = false;
}

/** Shows which keys match, and asks whether to delete them.
 * @param {Keyspace} keyspace @param {number[]} databases @param {import("./pattern.js").Pattern} pattern
 * @param {() => Promise<void>} onDeleted */
export async function previewDeletion(keyspace, databases, pattern, onDeleted) {
  cancelDeletion();
  const { signal } = current = new AbortController();
  const progress = note("Searching …");
  const cancel = button("Cancel", async () => cancelDeletion());
  show(progress, cancel);

  /** @type {Map<string, Found>} */
  const found = new Map();
  let isWhole = true;
  try {
    for await (const { keys } of isRedis(keyspace) ? searchRedis(keyspace, databases, pattern) : searchEtcd(keyspace, pattern)) {
      if (signal.aborted) return;
      keys.forEach((key) => found.set(idOf(key), key));
      progress.textContent = `Searching … ${counted(found.size, "key")} so far.`;
      isWhole = found.size <= PREVIEWED_MAX;
      if (!isWhole) break;
    }
  } finally {
    if (!signal.aborted) find("deletion").hidden = true;
  }
  if (signal.aborted) return;
  if (!found.size) return `No key matches ${pattern.text}.`;

  const keys = [...found.values()].slice(0, PREVIEWED_MAX);
  const typed = /** @type {HTMLInputElement} */ (tag("input", { autocomplete: "off", inputmode: "numeric" }));
  const mustType = keys.length > UNCONFIRMED_MAX;
  const remove = button(`Delete ${counted(keys.length, "key")}`, async () => {
    if (mustType && Number(typed.value.replaceAll(",", "")) !== keys.length) throw new Refused(`Nothing was deleted. Type ${keys.length} first.`);
    let isStopped = false;
    show(progress, button("Stop", async () => { isStopped = true; }));
    try {
      return await deleteAll(keys, () => isStopped || signal.aborted, progress);
    } finally {
      // The user may have begun another search.
      if (!signal.aborted) await onDeleted();
    }
  }, "danger");
  const confirmation = mustType ? [html("label", "Type the number of keys ", typed)] : [];
  show(...preview(keys, pattern.text, isWhole), tag("div", { class: "row" }, ...confirmation, remove, cancel));
  cancel.focus();
}

/** @param {Found[]} keys @param {string} pattern @param {boolean} isWhole */
function preview(keys, pattern, isWhole) {
  const { keyspace } = keys[0];
  const places = isRedis(keyspace) ? groups(keys).map(([database, some]) => `${count(some.length)} in database ${database}`) : [];
  // The examples come from the whole list, so that a second kind of keys is likely to appear.
  const names = keys.map(({ name }) => name).sort().filter((_, at) => at % Math.ceil(keys.length / SHOWN_MAX) === 0);
  const facts = [
    places.length && `${places.join(", ")}.`,
    !isWhole && "More keys match. Repeat this to delete them, too.",
    names.length < keys.length && `The list shows ${count(names.length)} of them.`,
    isRedis(keyspace) ? "Keys with other names stay, even if they match later." : "Keys that are created or changed after this preview stay.",
    "You cannot undo this.",
  ];
  return [
    html("h2", `Delete ${counted(keys.length, "key")} matching `, html("code", pattern), ` from keyspace ${keyspace.name}?`),
    note(facts.filter(Boolean).join(" ")),
    tag("ul", { tabindex: "0", "aria-label": "Keys to delete" }, ...names.map((name) => html("li", shorten(name)))),
  ];
}

/** @param {Found[]} keys @param {() => boolean} isStopped @param {HTMLElement} progress */
async function deleteAll(keys, isStopped, progress) {
  let deleted = 0;
  const state = () => `Deleted ${count(deleted)} of ${counted(keys.length, "key")}.`;
  for (const [, some] of groups(keys)) {
    for (let at = 0; at < some.length; at += BATCH) {
      if (isStopped()) return `The deletion is stopped. ${state()}`;
      progress.textContent = state();
      deleted += await deleteBatch(some.slice(at, at + BATCH)).catch((error) => {
        throw new Refused(`${error.message.replace(/\.?$/, ".")} The deletion is stopped, and its last request may have deleted more. ${state()}`);
      });
    }
  }
  return deleted === keys.length ? `Deleted ${counted(deleted, "key")}.` : `${state()} Other clients have changed or deleted the others.`;
}

/** Returns how many of the keys it has deleted. They are in one database.
 * @param {Found[]} keys @returns {Promise<number>} */
async function deleteBatch(keys) {
  const [first] = keys;
  if (isRedis(first.keyspace)) return (await redis(first, ["UNLINK", ...keys.map(({ name }) => arg(name))]))[0];

  const compare = keys.map(({ name, revision }) => ({ key: btoa(name), target: "MOD", result: "EQUAL", mod_revision: revision }));
  const success = keys.map(({ name }) => ({ request_delete_range: { key: btoa(name) } }));
  if ((await etcd(first.keyspace, "kv/txn", { compare, success })).succeeded) return keys.length;
  // Halving finds the keys that have changed.
  const half = keys.length >> 1;
  return half && await deleteBatch(keys.slice(0, half)) + await deleteBatch(keys.slice(half));
}
