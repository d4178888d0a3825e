// @ts-check
// The elements of hashes, lists, sets, sorted sets and streams. A change compares only its own element, so it also
// works while an application changes the others.

import { Refused, attempt, button } from "./api.js";
import { unescaped } from "./bytes.js";
import { count, html, note, tag } from "./draw.js";
import { editor, shorten } from "./editor.js";
import { arg, bytesOf, pairs, redis, redisIf } from "./keys.js";
import { Pattern } from "./pattern.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./keys.js").Key} Key */
/** @typedef {import("./keys.js").Command} Command */
/** @typedef {import("./keys.js").Comparison} Comparison */
/** @typedef {{ base64: string }} Name that of the key, as an argument */
/** @typedef {[Bytes, Bytes]} Element what identifies it, and its value */
/** @typedef {{ elements: Element[], next?: string }} Page `next` is missing on the last one */
/**
 * @typedef {object} Type
 * @property {string} name
 * @property {string} unit what it consists of
 * @property {string} size the command that counts that
 * @property {(string | number)[]} all the command that reads all of it
 * @property {[string, string]} titles those of the two parts of an element; a part without a title is not shown
 * @property {[string, string]} fields what the user enters for a new element, in the same way
 * @property {string} [scan] the command that searches it
 * @property {(key: Key, cursor: string) => Promise<Page>} [read] reads a page in its order
 * @property {(name: Name, element: Element) => Comparison} [isSame]
 * @property {(name: Name, element: Element) => Comparison} [isNew]
 * @property {(name: Name, element: Element) => Command[]} add
 * @property {(name: Name, old: Element, value: Bytes) => Command[]} [change]
 * @property {(name: Name, old: Element) => Command[]} remove
 */

const PAGE = 100;
/** One click searches at most so many steps, with so many elements each. */
const SCANS_MAX = 100;
const SCAN_COUNT = 1000;
const CHANGED = "Nothing was changed, because another client has changed this element. Open the key again.";

/** @param {any[]} pair @returns {Element} */
const elementOf = ([first, second]) => [bytesOf(first), bytesOf(second)];
/** @param {Element[]} elements @param {string | number} next @returns {Page} */
const pageOf = (elements, next) => ({ elements, next: elements.length === PAGE ? String(next) : undefined });

/** @type {Record<string, Type>} */
export const COLLECTIONS = {
  hash: {
    name: "hash", unit: "field", size: "HLEN", all: ["HGETALL"], titles: ["Field", "Value"], fields: ["Field", "Value"], scan: "HSCAN",
    isSame: (name, [field, value]) => ({ command: ["HGET", name, arg(field)], result: arg(value) }),
    isNew: (name, [field]) => ({ command: ["HEXISTS", name, arg(field)], result: 0 }),
    add: (name, [field, value]) => [["HSET", name, arg(field), arg(value)]],
    // `HSET` would remove the field's own time to live.
    change: (name, [field], value) => [["HSETEX", name, "KEEPTTL", "FIELDS", 1, arg(field), arg(value)]],
    remove: (name, [field]) => [["HDEL", name, arg(field)]],
  },
  list: {
    name: "list", unit: "element", size: "LLEN", all: ["LRANGE", 0, -1], titles: ["Position", "Element"], fields: ["", "Element"],
    async read(key, cursor) {
      const first = Number(cursor);
      const [found] = await redis(key, ["LRANGE", arg(key.name), first, first + PAGE - 1]);
      return pageOf(found.map((/** @type {string} */ value, /** @type {number} */ at) => elementOf([first + at, value])), first + PAGE);
    },
    isSame: (name, [position, value]) => ({ command: ["LINDEX", name, position], result: arg(value) }),
    add: (name, [, value]) => [["RPUSH", name, arg(value)]],
    change: (name, [position], value) => [["LSET", name, position, arg(value)]],
    remove(name, [position]) {
      // Redis removes only by value, and other elements can have the same one.
      const unique = crypto.getRandomValues(new Uint32Array(4)).join("-");
      return [["LSET", name, position, unique], ["LREM", name, 1, unique]];
    },
  },
  set: {
    name: "set", unit: "member", size: "SCARD", all: ["SMEMBERS"], titles: ["", "Member"], fields: ["", "Member"], scan: "SSCAN",
    isSame: (name, [, member]) => ({ command: ["SISMEMBER", name, arg(member)], result: 1 }),
    isNew: (name, [, member]) => ({ command: ["SISMEMBER", name, arg(member)], result: 0 }),
    add: (name, [, member]) => [["SADD", name, arg(member)]],
    // A set that is empty for a moment would lose its time to live.
    change: (name, [, old], member) => [["SADD", name, arg(member)], ...(old === member ? [] : [["SREM", name, arg(old)]])],
    remove: (name, [, member]) => [["SREM", name, arg(member)]],
  },
  zset: {
    name: "sorted set", unit: "member", size: "ZCARD", all: ["ZREVRANGE", 0, -1, "WITHSCORES"], titles: ["Member", "Score"], fields: ["Member", "Score"], scan: "ZSCAN",
    async read(key, cursor) {
      const first = Number(cursor);
      const [found] = await redis(key, ["ZREVRANGE", arg(key.name), first, first + PAGE - 1, "WITHSCORES"]);
      return pageOf(pairs(found).map(elementOf), first + PAGE);
    },
    isSame: (name, [member, score]) => ({ command: ["ZSCORE", name, arg(member)], result: score }),
    isNew: (name, [member]) => ({ command: ["ZSCORE", name, arg(member)], result: null }),
    add: (name, [member, score]) => [["ZADD", name, score.trim(), arg(member)]],
    change: (name, [member], score) => [["ZADD", name, score.trim(), arg(member)]],
    remove: (name, [member]) => [["ZREM", name, arg(member)]],
  },
  stream: {
    name: "stream", unit: "entry", size: "XLEN", all: ["XRANGE", "-", "+"], titles: ["ID", "Fields"], fields: ["Field", "Value"],
    async read(key, cursor) {
      const [found] = await redis(key, ["XREVRANGE", arg(key.name), cursor === "0" ? "+" : `(${cursor}`, "-", "COUNT", PAGE]);
      const joined = (/** @type {any[]} */ fields) => pairs(fields).map((pair) => elementOf(pair).join(": ")).join("\n");
      return pageOf(found.map((/** @type {any[]} */ [id, fields]) => [id, joined(fields)]), found.at(-1)?.[0]);
    },
    add: (name, [field, value]) => [["XADD", name, "*", arg(field), arg(value)]],
    remove: (name, [id]) => [["XDEL", name, id]],
  },
};

/** The next elements whose names match `text`, or of all if it is empty.
 * @param {Key} key @param {Type} type @param {string} text @returns {Promise<Page>} */
export async function readPage(key, { read, scan = "", titles }, text = "", cursor = "0") {
  if (read && !text) return read(key, cursor);
  /** @type {Element[]} */
  const elements = [];
  const match = text ? ["MATCH", arg(new Pattern(text).glob), "COUNT", SCAN_COUNT] : ["COUNT", PAGE];
  for (let scans = 0; scans < SCANS_MAX && elements.length < PAGE; scans++) {
    const [[next, found]] = await redis(key, [scan, arg(key.name), cursor, ...match]);
    elements.push(...(titles[0] ? pairs(found) : found.map((/** @type {string} */ member) => ["", member])).map(elementOf));
    if (next === "0") return { elements };
    cursor = next;
  }
  return { elements, next: cursor };
}

/** The table of a collection, and the form that changes one element. */
export class Collection {
  #rows = html("tbody");
  #form = tag("div", { id: "element" });
  #filter = /** @type {HTMLInputElement} */ (tag("input", { type: "search", id: "filter", autocomplete: "off", spellcheck: "false" }));
  #more = html("p");

  /** @param {Key} key @param {string} kind as `TYPE` returns it
   * @param {() => Promise<void>} [onChange] shows the key again; without it, the user can only read */
  constructor(key, kind, onChange) {
    this.key = key;
    this.kind = kind;
    this.type = COLLECTIONS[kind];
    this.onChange = onChange;
  }

  /** @param {Page} first */
  show(first) {
    const { titles, unit, scan } = this.type;
    this.#append(first, "");
    const head = html("thead", html("tr", ...titles.filter(Boolean).map((title) => html("th", title)), html("td")));
    const table = tag("div", { class: "scrolls elements", tabindex: "0" }, html("table", head, this.#rows), this.#more);

    this.#filter.placeholder = this.#filter.ariaLabel = `Find a ${unit}`;
    const search = html("form", this.#filter, " ", html("button", "Find"));
    search.onsubmit = (event) => {
      event.preventDefault();
      attempt(() => this.#find(this.#filter.value));
    };
    const add = button(`New ${unit}`, async () => this.#edit());
    const tools = tag("div", { class: "row" }, ...(scan && first.next ? [search] : []), ...(this.onChange ? [add] : []));
    return [table, tools, this.#form];
  }

  /** @param {string} text */
  async #find(text) {
    const page = await readPage(this.key, this.type, text);
    // The user has begun another search meanwhile.
    if (text !== this.#filter.value) return;
    this.#rows.replaceChildren();
    this.#append(page, text);
  }

  /** @param {Page} page @param {string} text the search that has found it */
  #append({ elements, next }, text) {
    const { titles } = this.type;
    this.#rows.append(...elements.map((element) => {
      const cells = element.filter((_, at) => titles[at]).map((part) => html("td", shorten(part.replaceAll("\n", this.kind === "stream" ? ", " : "\n"))));
      const open = button(this.onChange && this.type.change ? "Edit" : "Show", async () => this.#edit(element), "link-button");
      return html("tr", ...cells, tag("td", { class: "n" }, open));
    }));
    const more = button("More", async () => {
      const page = await readPage(this.key, this.type, text, next);
      if (more.isConnected) this.#append(page, text);
    });
    this.#more.replaceChildren(...(next ? [more] : this.#rows.childElementCount ? [] : [note("Nothing matches.")]));
  }

  /** Shows the form for an element, or for a new one.
   * @param {Element} [old] */
  #edit(old) {
    const { unit, titles, fields, isSame, isNew, add, change, remove } = this.type;
    const name = arg(this.key.name);
    const first = /** @type {HTMLInputElement} */ (tag("input", { "aria-label": fields[0], placeholder: fields[0], spellcheck: "false" }));
    const { nodes, read, isWhole } = editor(old?.[1] ?? "", (old ? titles : fields)[1]);
    const title = !old ? `New ${unit}` : titles[0] ? `${titles[0]} ${shorten(old[0])}` : titles[1];

    const actions = [];
    if (!old) {
      actions.push(button("Add", () => {
        /** @type {Element} */
        const element = [unescaped(first.value), read()];
        const refusal = `Nothing was changed, because this ${unit} exists already, or the key was deleted.`;
        return this.#write(isNew?.(name, element), add(name, element), "added", refusal);
      }, "main"));
    } else if (this.onChange) {
      if (change && isWhole) actions.push(button("Save", () => this.#write(isSame?.(name, old), change(name, old, read()), "saved"), "main"));
      actions.push(button("Remove …", async () => {
        if (!confirm(`Remove the ${unit} ${shorten(old[this.kind === "list" || this.kind === "set" ? 1 : 0])}?\n\nYou cannot undo this.`)) return;
        return this.#write(isSame?.(name, old), remove(name, old), "removed");
      }));
    }
    const close = button("Close", async () => this.#form.replaceChildren());
    this.#form.replaceChildren(html("h3", title), ...(!old && fields[0] ? [first] : []), ...nodes, tag("div", { class: "row" }, ...actions, close));
    const field = /** @type {HTMLTextAreaElement} */ (this.#form.querySelector("input, textarea"));
    if (old && !(change && this.onChange)) field.readOnly = true;
    field.focus();
  }

  /** @param {Comparison | undefined} comparison @param {Command[]} commands @param {string} done */
  async #write(comparison, commands, done, refusal = CHANGED) {
    // A key that has expired must not return without its time to live.
    const exists = { command: ["TYPE", arg(this.key.name)], result: this.kind };
    await redisIf(this.key, [exists, ...(comparison ? [comparison] : [])], commands, refusal);
    await this.onChange?.();
    return `The ${this.type.unit} is ${done}.`;
  }
}

/** A search for the neighbors of a member in a leaderboard.
 * @param {Key} key */
export function around(key) {
  const name = /** @type {HTMLInputElement} */ (tag("input", { placeholder: "member", "aria-label": "Rank of member" }));
  const result = html("div");
  const form = html("form", "Rank of ", name, " ", html("button", "Show"), result);
  form.onsubmit = (event) => {
    event.preventDefault();
    attempt(async () => {
      const member = unescaped(name.value);
      const [rank] = await redis(key, ["ZREVRANK", arg(key.name), arg(member)]);
      if (rank === null) throw new Refused(`${name.value} is not in ${shorten(key.name)}.`);
      const first = Math.max(0, rank - 5);
      const [found] = await redis(key, ["ZREVRANGE", arg(key.name), first, rank + 5, "WITHSCORES"]);
      result.replaceChildren(html("ul", ...pairs(found).map(elementOf).map(([other, score], at) => {
        const row = html("li", `${count(first + at + 1)}. ${shorten(other)}: ${score}`);
        row.classList.toggle("own", other === member);
        return row;
      })));
    });
  };
  return form;
}
