// @ts-check
// What each user has got in the last minute, beside what is usual for it. The node decides what is unusual.

import { counted, find, html, keyed, latency, percent, rate, tag, update } from "./draw.js";
import { since } from "./findings.js";

/** @typedef {{ period_s: number, requests: number, failures: number, p50_us: number | null, p99_us: number | null }} Traffic */
/**
 * @typedef {object} User
 * @property {string | null} name
 * @property {Traffic} recent
 * @property {Traffic | null} usual
 * @property {number | null} slow_since_unix_s
 * @property {number | null} failing_since_unix_s
 * @property {number | null} silent_since_unix_s
 */

/** Further users are shown on request, unless they are slow or failing. */
const OPEN_MAX = 8;
/** @type {((traffic: Traffic) => string)[]} */
const COLUMNS = [
  ({ requests, period_s }) => rate(requests / Math.max(1, period_s)),
  ({ requests, failures }) => requests ? percent(failures / requests) : "–",
  ({ p50_us }) => latency(p50_us),
  ({ p99_us }) => latency(p99_us),
];
let showsAll = false;

/** Its symptoms with their classes, the worst first.
 * @param {User} user */
const symptomsOf = (user) => [
  { text: "failing", kind: "bad", unix: user.failing_since_unix_s },
  { text: "slow", kind: "warning", unix: user.slow_since_unix_s },
  { text: "silent", kind: "plain", unix: user.silent_since_unix_s },
].filter(({ unix }) => unix !== null);

/** @param {User} user */
const rank = (user) => ["bad", "warning", "plain", undefined].indexOf(symptomsOf(user)[0]?.kind);

/** @param {User} user @param {number} now */
function userRow(user, now) {
  const { name, recent, usual } = user;
  const symptoms = symptomsOf(user);
  // Without a symptom, the numbers speak for themselves: a few requests may still have failed.
  const state = symptoms.length ? [html("span", symptoms.map(({ text, unix }) => `${text} ${since(unix, now)}`).join(", "))] : ["–"];
  const cells = COLUMNS.map((format) => tag("td", { class: "n" }, format(recent), html("small", usual ? `usually ${format(usual)}` : "")));
  const title = tag("td", { class: name === null ? "quiet" : "name" }, name ?? "without a login");
  return keyed(name, html("tr", title, tag("td", { class: `state ${symptoms[0]?.kind ?? "quiet"}` }, ...state), ...cells));
}

/** @param {User[]} users @param {number} now */
export function showUsers(users, now) {
  const isIdle = (/** @type {User} */ user) => Number(user.recent.requests === 0);
  const sorted = users.toSorted((one, other) => rank(one) - rank(other) || isIdle(one) - isIdle(other) || (one.name ?? "").localeCompare(other.name ?? ""));
  const open = sorted.filter((user, position) => position < OPEN_MAX || rank(user) < 2);
  const rows = (showsAll ? sorted : open).map((user) => userRow(user, now));
  update(find("users"), ...(rows.length ? rows : [html("tr", tag("td", { class: "quiet", colspan: "6" }, "There were no recent requests."))]));

  const more = find("more-users");
  more.hidden = open.length === users.length;
  update(more, showsAll ? "Fewer users" : counted(users.length - open.length, "more user"));
  more.onclick = () => {
    showsAll = !showsAll;
    showUsers(users, now);
  };
}
