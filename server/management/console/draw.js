// @ts-check
// Elements, charts, and numbers as people read them.

const SVG = "http://www.w3.org/2000/svg";

/**
 * An SVG element.
 * @param {string} name
 * @param {Record<string, string | number>} attributes
 * @param {(Node | string)[]} children
 */
export function svg(name, attributes, ...children) {
  const element = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, String(value));
  element.append(...children);
  return element;
}

/**
 * An HTML element.
 * @param {string} name
 * @param {(Node | string)[]} children
 */
export function html(name, ...children) {
  const element = document.createElement(name);
  element.append(...children);
  return element;
}

/**
 * An HTML element with attributes.
 * @param {string} name
 * @param {Record<string, string>} attributes
 * @param {(Node | string)[]} children
 */
export function tag(name, attributes, ...children) {
  const element = html(name, ...children);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  return element;
}

/** @param {string} text */
export const note = (text) => tag("p", { class: "quiet" }, text);

/**
 * Says what an element stands for. `update` keeps the event handlers of an element, so the key must contain all
 * that they depend on.
 * @param {unknown} key
 * @param {HTMLElement} element
 */
export function keyed(key, element) {
  element.dataset.key = JSON.stringify(key);
  return element;
}

const keyOf = (/** @type {Node | string} */ node) => node instanceof HTMLElement ? node.dataset.key : undefined;

/**
 * Gives an element these children, but changes only what differs. So a click, the focus, a selection and a scroll
 * position survive, and screen readers announce only changes. An element is never reused for another key.
 * @param {Element} parent
 * @param {(Node | string)[]} children
 */
export function update(parent, ...children) {
  const keys = new Set(children.map(keyOf));
  for (const old of [...parent.childNodes]) if (!keys.has(keyOf(old))) old.remove();
  children.forEach((child, position) => {
    const [old, next] = [parent.childNodes[position], typeof child === "string" ? new Text(child) : child];
    if (!old) return parent.append(next);
    if (keyOf(old) !== keyOf(next)) return old.before(next);
    if (old.isEqualNode(next)) return;
    if (!(old instanceof Element && next instanceof Element) || old.tagName !== next.tagName) return old.replaceWith(next);
    for (const name of old.getAttributeNames()) if (name !== "open" && !next.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    update(old, ...next.childNodes);
  });
  while (parent.childNodes.length > children.length) parent.lastChild?.remove();
}

/**
 * The element with this id.
 * @param {string} id
 * @returns {HTMLElement}
 */
export function find(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element ${id}`);
  return element;
}

/** @param {string} id @param {HTMLElement[]} rows @param {number} columns @param {string} nothing what the table says if it is empty */
export function fill(id, rows, columns, nothing) {
  const cell = /** @type {HTMLTableCellElement} */ (html("td", nothing));
  cell.colSpan = columns;
  cell.className = "quiet";
  update(find(id), ...(rows.length ? rows : [html("tr", cell)]));
}

/** @param {(string | Node)[]} cells */
export const row = (...cells) => html("tr", ...cells.map((cell) => html("td", cell)));

/**
 * A line through values, scaled to the largest one.
 * @param {number[]} values
 */
export function chart(values) {
  const most = Math.max(1, ...values);
  const point = (/** @type {number} */ value, /** @type {number} */ at) =>
    `${at ? "L" : "M"}${(at * 116 / Math.max(1, values.length - 1) + 1).toFixed(1)},${(22 - value * 20 / most).toFixed(1)}`;
  return svg("svg", { viewBox: "0 0 118 24", "aria-hidden": "true" }, svg("path", { d: values.map(point).join("") }));
}

const numbers = new Intl.NumberFormat("en");
export const count = (/** @type {number} */ value) => numbers.format(value);

const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
/** @param {number} value per second */
export const rate = (value) => value < 10 ? rounded.format(value) : count(Math.round(value));

/** Only all is 100 %, and only nothing is 0 %.
 * @param {number} share from 0 to 1 */
export const percent = (share) => `${share < 0.1 ? rounded.format(100 * share) : Math.floor(100 * share + 1e-9)} %`;

/** @param {number} value @param {string} noun */
export const counted = (value, noun) => `${count(value)} ${value === 1 ? noun : `${noun.replace(/ry$/, "rie")}s`}`;

/** The first names, and how many others there are.
 * @param {(string | number)[]} names */
export const someOf = (names, most = 4) =>
  names.length > most ? `${names.slice(0, most - 1).join(", ")} and ${names.length - most + 1} more` : names.join(", ");

const collator = new Intl.Collator("en", { numeric: true });
/** Sorts n2 before n10.
 * @template {{ name: string }} T
 * @param {T[]} items */
export const byName = (items) => items.toSorted((one, other) => collator.compare(one.name, other.name));

/** @param {number | null} value */
export function bytes(value) {
  if (value === null) return "–";
  const units = ["B", "kB", "MB", "GB", "TB"];
  let unit = 0;
  for (; value >= 1000 && unit < units.length - 1; unit++) value /= 1000;
  return `${value >= 100 || unit === 0 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}

/** @param {number | null} us microseconds */
export function latency(us) {
  if (us === null || us === 0) return "–";
  if (us < 1000) return `${(us / 1000).toFixed(2)} ms`;
  return us < 1e6 ? `${(us / 1000).toFixed(us < 1e4 ? 1 : 0)} ms` : `${(us / 1e6).toFixed(1)} s`;
}

/** @param {number} unix seconds */
export const clock = (unix) => new Date(unix * 1000).toLocaleTimeString("en-GB");

/** The time, with the date unless it is today.
 * @param {number} unix seconds */
export function moment(unix) {
  const day = (/** @type {Date} */ date) => date.toLocaleDateString("en-CA");
  const then = day(new Date(unix * 1000));
  return then === day(new Date()) ? clock(unix) : `${then} ${clock(unix)}`;
}
