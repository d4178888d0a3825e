// @ts-check
// The names of keys as a tree. A folder is the start of a name, up to a `:` or a `/`. Its keys are read when it opens.

import { rangeOf } from "./api.js";
import { unescaped } from "./bytes.js";
import { count, counted, find, html, note, tag } from "./draw.js";
import { shorten } from "./editor.js";
import { etcd, isDenied, isRedis, readable, searchRedis } from "./keys.js";
import { Pattern } from "./pattern.js";
import { user } from "./session.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./keys.js").Keyspace} Keyspace */
/** @typedef {{ keyspace: Keyspace, databases: number[], ended: AbortSignal, select: (prefix: Bytes) => void }} Tree */
/** @typedef {{ sizes: Map<Bytes, number>, isWhole: boolean }} Folders `sizes` has the number of keys in each */

/** A folder is read with at most so many requests. */
const STEPS_MAX = 50;
const ETCD_PAGE = 1000;
/** Only the largest folders are shown. */
const FOLDERS_MAX = 50;
const collator = new Intl.Collator("en", { numeric: true });
/** @type {AbortController | undefined} */
let shown;

/** Counts a name in its folder below `prefix`, and returns that folder. Separators at its start belong to the folder.
 * @param {Folders["sizes"]} sizes @param {Bytes} prefix @param {Bytes} name */
function add(sizes, prefix, name) {
  const rest = /^[:/]*[^:/]+[:/]/.exec(name.slice(prefix.length))?.[0];
  if (rest) sizes.set(prefix + rest, (sizes.get(prefix + rest) ?? 0) + 1);
  return rest && prefix + rest;
}

/** Redis returns keys in no order, so a search that ends early has still seen the large folders.
 * @param {Tree} tree @param {Bytes} prefix @returns {Promise<Folders>} */
async function redisFolders({ keyspace, databases, ended }, prefix) {
  const [sizes, seen] = [new Map(), new Set()];
  let steps = 0;
  for await (const { keys } of searchRedis(keyspace, databases, new Pattern(Pattern.textOf(prefix)))) {
    for (const { database, name } of keys) {
      // `SCAN` can return a key twice.
      if (!seen.has(`${database}/${name}`)) add(sizes, prefix, name);
      seen.add(`${database}/${name}`);
    }
    if (++steps > STEPS_MAX || ended.aborted) return { sizes, isWhole: false };
  }
  return { sizes, isWhole: true };
}

/** etcd keys are sorted. If a page ends within a folder, the node counts it, and the next page begins behind it.
 * @param {Tree} tree @param {Bytes} prefix @returns {Promise<Folders>} */
async function etcdFolders({ keyspace, ended }, prefix) {
  const sizes = new Map();
  const range = rangeOf(prefix);
  for (let steps = 0; steps < STEPS_MAX && !ended.aborted; steps += 2) {
    const { kvs = [], more } = await etcd(keyspace, "kv/range", { ...range, limit: ETCD_PAGE, keys_only: true });
    /** @type {Bytes[]} */
    const names = kvs.map((/** @type {{ key: string }} */ { key }) => atob(key));
    const last = names.map((name) => add(sizes, prefix, name)).at(-1);
    if (!more) return { sizes, isWhole: true };
    if (last) sizes.set(last, Number((await etcd(keyspace, "kv/range", { ...rangeOf(last), count_only: true })).count ?? 0));
    range.key = last ? rangeOf(last).range_end : btoa(`${names.at(-1)}\0`);
  }
  return { sizes, isWhole: false };
}

/** @param {Tree} tree @param {Bytes} prefix @param {Bytes} name @param {string} size */
function folder(tree, prefix, name, size) {
  const summary = html("summary", html("span", shorten(name.slice(prefix.length))), " ", tag("span", { class: "quiet" }, size));
  const content = html("div");
  const details = /** @type {HTMLDetailsElement} */ (html("details", summary, content));
  summary.onclick = (event) => {
    // The first click on an open folder only selects it.
    if (details.open && !summary.ariaCurrent) event.preventDefault();
    if (!details.open) fill(tree, name, content);
    tree.select(name);
    summary.ariaCurrent = "true";
  };
  return details;
}

/** @param {Tree} tree @param {Bytes} prefix */
async function contentOf(tree, prefix) {
  const { sizes, isWhole } = await (isRedis(tree.keyspace) ? redisFolders : etcdFolders)(tree, prefix);
  const largest = [...sizes].sort((one, other) => other[1] - one[1] || collator.compare(one[0], other[0])).slice(0, FOLDERS_MAX);
  const nodes = largest.sort((one, other) => collator.compare(one[0], other[0]))
    .map(([name, size]) => folder(tree, prefix, name, `${isWhole ? "" : "≥ "}${count(size)}`));
  const notes = [
    sizes.size > FOLDERS_MAX && `${counted(sizes.size - FOLDERS_MAX, "more folder")}.`,
    !isWhole && "Only a part of the keys was read.",
    isWhole && !sizes.size && !prefix && "No name contains : or /.",
  ].filter(Boolean);
  return notes.length ? [...nodes, note(notes.join(" "))] : nodes;
}

/** @param {Tree} tree @param {Bytes} prefix @param {HTMLElement} parent */
async function fill(tree, prefix, parent) {
  parent.replaceChildren(note("Reading …"));
  const nodes = await contentOf(tree, prefix).catch(async (error) => {
    // A user who may not list all etcd keys gets a folder for each permission.
    const ranges = isDenied(error) && !prefix ? await readable(user() ?? "").catch(() => []) : [];
    const own = ranges.filter(({ isPrefix }) => isPrefix).slice(0, FOLDERS_MAX);
    return own.length ? own.map(({ start }) => folder(tree, "", unescaped(start), "")) : [note(error.message)];
  });
  if (!tree.ended.aborted) parent.replaceChildren(...nodes);
}

/** @param {Keyspace} keyspace @param {number[]} databases @param {Tree["select"]} select lists the keys of a folder */
export function showTree(keyspace, databases, select) {
  shown?.abort();
  shown = new AbortController();
  fill({ keyspace, databases, ended: shown.signal, select }, "", find("tree"));
}

export const unselectFolder = () => find("tree").querySelector("[aria-current]")?.removeAttribute("aria-current");
