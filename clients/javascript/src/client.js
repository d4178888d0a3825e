// The requests of a client.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster } from "./cluster.js";
import { QuorateError } from "./errors.js";
import { parse, stringify } from "./json.js";
import { Lock } from "./lock.js";

/** How long one request waits for the end of a saga. So a client notices a stalled node during a long wait. */
const WAIT_MAX_S = 5;
const [POLL_MIN_MS, POLL_MAX_MS] = [20, 1000];
const REPEATABLE = { isRepeatable: true };

export class Client {
  #cluster;

  constructor(endpoints = "127.0.0.1:2379", options = {}) {
    this.#cluster = new Cluster(endpoints, options);
  }

  static fromEnv(options = {}) {
    const variable = (name) => process.env[`QUORATE_${name}`] || undefined;
    const [user, ...rest] = variable("USER")?.split(":") ?? [];
    const login = user && !("user" in options || "token" in options) && { user, password: rest.join(":") || variable("PASSWORD") };
    return new this(variable("ENDPOINTS"), { cacert: variable("CACERT"), cert: variable("CERT"), key: variable("KEY"), ...login, ...options });
  }

  get session() {
    return this.#cluster.session;
  }

  set session(token) {
    this.#cluster.session = token;
  }

  async request(method, path, body, { isRepeatable = false } = {}) {
    return this.#cluster.request(method, path, body, { isRepeatable: isRepeatable || method === "GET" });
  }

  async defineSaga(name, definition) {
    return (await this.request("PUT", pathOf(["sagas", "definitions", name]), Buffer.from(definition), REPEATABLE)).version;
  }

  async startSaga(definition, input, { id = randomUUID(), waitMs = 0 } = {}) {
    const [cluster, deadline] = [this.#cluster, performance.now() + waitMs];
    let isStarted = false;
    for (;;) {
      const waitS = Math.max(0, Math.min(Math.ceil((deadline - performance.now()) / 1000), WAIT_MAX_S));
      const path = pathOf(["sagas", definition], { id, wait: waitS || undefined });
      const times = { timeoutMs: cluster.timeoutMs + waitS * 1000, retryForMs: cluster.retryForMs + waitS * 1000 };
      try {
        const saga = await cluster.request("POST", path, input, { ...REPEATABLE, ...times });
        isStarted = true;
        if (hasEnded(saga) || performance.now() >= deadline) return saga;
      } catch (error) {
        if (!(error instanceof QuorateError)) throw error;
        if (error.code !== "saga_locked" || performance.now() >= deadline) {
          throw Object.assign(error, { sagaId: id, mayBeDone: error.mayBeDone || isStarted });
        }
      }
      await sleep(POLL_MIN_MS);
    }
  }

  async signalSaga(id, step, result, { refused } = {}) {
    await this.request("POST", pathOf(["sagas", id, "signal", step], { refused }), result, REPEATABLE);
  }

  async getSaga(id, { waitMs = 0 } = {}) {
    const deadline = performance.now() + waitMs;
    for (let pauseMs = POLL_MIN_MS; ; pauseMs = Math.min(2 * pauseMs, POLL_MAX_MS)) {
      const saga = await this.#find(pathOf(["sagas", id]), "saga_not_found");
      const leftMs = deadline - performance.now();
      if (saga === null || hasEnded(saga) || leftMs <= 0) return saga;
      await sleep(Math.min(pauseMs, leftMs));
    }
  }

  async listSagas(filters = {}) {
    return this.request("GET", pathOf(["sagas"], filters));
  }

  async get(keyspace, key) {
    const found = await this.#find(pathOf(["keyspaces", keyspace, "keys", key]), "key_not_found");
    return found && ("value" in found ? Buffer.from(found.value) : Buffer.from(found.value_base64, "base64"));
  }

  async put(keyspace, key, value) {
    await this.request("PUT", pathOf(["keyspaces", keyspace, "keys", key]), Buffer.from(value));
  }

  async #find(path, missing) {
    try {
      return await this.request("GET", path);
    } catch (error) {
      if (error.code === missing) return null;
      throw error;
    }
  }

  async idempotent(scope, key, fingerprint, effect, { timeoutS = 30, retentionS = 86400 } = {}) {
    // Otherwise, all requests without a key would share the key "undefined".
    if (typeof key !== "string" || !/^[ -~]+$/.test(key)) {
      return problem(new QuorateError(400, "the idempotency key is missing, or not printable ASCII", "invalid_request"));
    }
    // Both requests are repeatable: one attempt runs at a time, and it can save only one response.
    const options = { ...REPEATABLE, headers: { "idempotency-key": `"${key}"` } };
    const send = (method, body) => this.#cluster.request(method, pathOf(["idempotency", scope]), body, options);
    let begun;
    try {
      begun = await send("POST", { fingerprint, timeout_s: timeoutS, retention_s: retentionS });
    } catch (error) {
      if (["invalid_request", "in_progress", "key_reused"].includes(error.code)) return problem(error);
      throw error;
    }
    if (begun.state === "done") return { status: begun.response.status, body: begun.response.body };
    const { status, body = null } = await effect(begun.attempt.is_recovering);
    try {
      await send("PUT", { attempt: begun.attempt, response: { status, body } });
    } catch (error) {
      if (error.code === "superseded") return problem(error);
      throw Object.assign(error, { mayBeDone: true });
    }
    // The first caller gets the same types as the later ones.
    return { status, body: parse(stringify(body)) };
  }

  async withLock(name, work, { ttlS = 10, timeoutMs = 60_000 } = {}) {
    const lock = new Lock(this.#cluster, ttlS);
    try {
      await lock.acquire(name, timeoutMs);
      return await work(lock);
    } finally {
      await lock.release();
    }
  }

  close() {
    this.#cluster.close();
  }
}

const hasEnded = (saga) => ["completed", "compensated"].includes(saga.status);
const problem = ({ status, message, code }) => ({ status, body: { status, detail: message, code } });

function pathOf(segments, parameters = {}) {
  if (segments.some((segment) => (segment ?? "") === "")) throw new TypeError("a name, an id or a key is empty");
  const given = Object.entries(parameters).filter(([, value]) => (value ?? false) !== false);
  const query = given.map((pair) => pair.map(encodeURIComponent).join("=")).join("&");
  return `/v1/${segments.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
}
