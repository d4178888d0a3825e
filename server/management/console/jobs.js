// @ts-check
// The jobs of the cluster. Only root can cancel one.

import { attempt, button, call } from "./api.js";
import { clock, count, find, html, keyed, update } from "./draw.js";
import { showUser } from "./session.js";

/**
 * @typedef {object} Job
 * @property {number} id
 * @property {string} summary
 * @property {string} phase
 * @property {number} keys
 * @property {number} loaded
 * @property {number} compared
 * @property {string | null} user
 * @property {string | null} note
 * @property {boolean} needs_operator
 * @property {number} started_s
 */

const REFRESH_MS = 1000;
const COLUMNS = 8;
/** The phases before the commit point. */
const CANCELABLE = ["checking", "loading", "fencing"];

/** @param {Job} job */
function progress(job) {
  if (!job.loaded) return "";
  return `${count(job.loaded)} of ${count(Math.max(job.keys, job.loaded))} keys, ${count(job.compared)} compared`;
}

/** @param {Job} job */
async function cancel(job) {
  if (!confirm(`Undo job ${job.id}: ${job.summary}?`)) return;
  await call(`/v1/jobs/${job.id}/cancel`, {});
  await list();
}

/** @param {Job} job */
function row(job) {
  const action = CANCELABLE.includes(job.phase) ? button("Cancel", () => cancel(job)) : "";
  const cells = [String(job.id), job.summary, html("span", job.phase), progress(job), clock(job.started_s), job.user ?? "", job.note ?? "", action];
  const shown = html("tr", ...cells.map((cell) => html("td", cell)));
  const isBad = job.phase === "failed" || job.needs_operator;
  shown.children[2].className = `state ${isBad ? "bad" : job.phase === "done" ? "good" : "warning"}`;
  return keyed(`${job.id} ${job.phase}`, shown);
}

async function list() {
  const { jobs } = await call("/v1/jobs");
  const nothing = /** @type {HTMLTableCellElement} */ (html("td", "No job has run in the last week."));
  nothing.colSpan = COLUMNS;
  nothing.className = "quiet";
  update(find("jobs"), ...(jobs.length ? jobs.map(row) : [html("tr", nothing)]));
}

async function refresh() {
  // Only a failure replaces the message of a button.
  if (!document.hidden) await list().catch((error) => attempt(() => Promise.reject(error)));
  setTimeout(refresh, REFRESH_MS);
}

async function start() {
  await list();
  showUser();
  setTimeout(refresh, REFRESH_MS);
}

attempt(start);
