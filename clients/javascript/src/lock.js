// A lock, and the lease that keeps it.

import { LockLost } from "./errors.js";

const encoded = (value) => Buffer.from(value).toString("base64");

export class Lock {
  token;
  #cluster;
  #ttlMs;
  #lease;
  #key;
  #timer;
  #validUntil = 0;
  #hasEnded = false;

  constructor(cluster, ttlS) {
    this.#cluster = cluster;
    this.#ttlMs = ttlS * 1000;
  }

  /** A lease whose response is lost just expires. A repeated call with the same lease waits with the same key. */
  #call(name, body, options) {
    return this.#cluster.request("POST", `/v3/${name}`, body, { isRepeatable: true, ...options });
  }

  #onLease(verb) {
    // There must be time for another node before the lease expires.
    const timeoutMs = Math.min(this.#cluster.timeoutMs, this.#ttlMs / 4);
    return this.#call(`lease/${verb}`, { ID: this.#lease }, { timeoutMs, retryForMs: this.#ttlMs });
  }

  async acquire(name, timeoutMs) {
    const began = performance.now();
    this.#lease = (await this.#call("lease/grant", { TTL: this.#ttlMs / 1000 })).ID;
    this.#validUntil = began + this.#ttlMs;
    this.#timer = setInterval(() => this.#renew(), this.#ttlMs / 3);
    try {
      this.#key = (await this.#call("lock/lock", { name: encoded(name), lease: this.#lease }, { timeoutMs, retryForMs: timeoutMs })).key;
    } catch (error) {
      if (error.code === "no_response") error.message = `did not get the lock "${name}", which another client may hold: ${error.message}`;
      throw error;
    }
    const { kvs = [] } = await this.#call("kv/range", { key: this.#key });
    if (kvs.length === 0) throw new LockLost(name);
    this.token = String(kvs[0].create_revision);
  }

  async #renew() {
    const began = performance.now();
    // After a failure, the next round tries again.
    const reply = await this.#onLease("keepalive").catch(() => {});
    if (Number(reply?.result?.TTL) > 0) this.#validUntil = Math.max(this.#validUntil, began + this.#ttlMs);
  }

  get isHeld() {
    return !this.#hasEnded && performance.now() < this.#validUntil;
  }

  async put(key, value) {
    const compare = [{ key: this.#key, target: "CREATE", result: "EQUAL", create_revision: this.token }];
    const success = [{ request_put: { key: encoded(key), value: encoded(value) } }];
    if (!(await this.#call("kv/txn", { compare, success }, { isRepeatable: false })).succeeded) throw new LockLost(key);
  }

  async release() {
    clearInterval(this.#timer);
    if (this.#hasEnded || !this.#lease) return;
    this.#hasEnded = true;
    // After a failure, the lease expires by itself.
    await this.#onLease("revoke").catch(() => {});
  }
}
