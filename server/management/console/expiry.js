// @ts-check
// Times to live. A Redis key has its own, and an etcd key has that of its lease.

import { Refused, attempt, button } from "./api.js";
import { count, html, tag } from "./draw.js";
import { CHANGED, arg, etcd, etcdIf, redis } from "./keys.js";

/** @typedef {import("./keys.js").Key} Key */

/** In seconds. */
const UNITS = { seconds: 1, minutes: 60, hours: 3600, days: 86_400 };

/** @param {number} ms */
export function expiry(ms) {
  const [size, unit] = ms < 120e3 ? [1e3, "s"] : ms < 7200e3 ? [60e3, "min"] : ms < 172_800e3 ? [3600e3, "h"] : [86_400e3, "days"];
  return ms < 0 ? "never" : `in ${count(Math.round(ms / size))} ${unit}`;
}

/** @param {boolean} expires @param {(seconds: number | null) => Promise<string | void>} set `null` means never */
export function expiryForm(expires, set) {
  const amount = /** @type {HTMLInputElement} */ (tag("input", { type: "number", min: "1", required: "" }));
  const unit = /** @type {HTMLSelectElement} */ (tag("select", { "aria-label": "Unit" }));
  unit.append(...Object.entries(UNITS).map(([name, seconds]) => new Option(name, String(seconds), false, name === "minutes")));
  const never = expires ? [button("Never expire", () => set(null))] : [];
  const form = tag("form", { id: "expiry", class: "row" }, html("label", "Expire in ", amount), unit, html("button", "Set"), ...never);
  form.onsubmit = (event) => {
    event.preventDefault();
    attempt(() => set(amount.valueAsNumber * Number(unit.value)));
  };
  return form;
}

/** @param {Key} key @param {number | null} seconds */
export async function expireRedis(key, seconds) {
  const name = arg(key.name);
  const [isChanged] = await redis(key, seconds === null ? ["PERSIST", name] : ["EXPIRE", name, seconds]);
  if (!isChanged) throw new Refused(CHANGED);
}

/** Gives a key a lease of its own, or none. Other keys with its old lease stay as they are.
 * @param {Key} key @param {string} mod_revision @param {number | null} seconds */
export async function expireEtcd(key, mod_revision, seconds) {
  const { ID: lease = "0" } = seconds === null ? {} : await etcd(key.keyspace, "lease/grant", { TTL: seconds });
  await etcdIf(key, mod_revision, { request_put: { key: btoa(key.name), ignore_value: true, lease } }).catch(async (error) => {
    // After an unknown outcome, revoking the lease could delete the key.
    const isUnused = error.message === CHANGED || error.status === 403;
    if (isUnused && lease !== "0") await etcd(key.keyspace, "lease/revoke", { ID: lease }).catch(() => {});
    throw error;
  });
}
