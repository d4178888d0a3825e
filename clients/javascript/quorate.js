// What a service needs to work with Quorate: sagas, idempotency keys, locks and sessions.
//
//     const client = new Client("10.0.0.1:2379,10.0.0.2:2379");
//
//     // A step of a saga, in the transaction of its effect. `db` is a connection of the package `pg` that no other request
//     // uses at the same time, such as the result of `pool.connect()`.
//     const { status, body } = await once(db, request.headers, () => charge(db, order));
//
//     // A request with an idempotency key: it is carried out once, however often it comes.
//     const { status, body } = await client.idempotent("payments", key, fingerprint, () => charge(order));
//
//     // A lock. The receiver of each write compares the token.
//     await client.withLock("inventory", (lock) => fetch(url, { method: "PUT", headers: { "Fencing-Token": lock.token }, body }));
//
// It needs Node.js 18 or newer, and no other package.

/** The cluster has refused a request, or does not respond. `status` is 0 if there was no response. */
export class QuorateError extends Error {
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

/** The lease of a lock has expired. Another client may hold it. */
export class LockLost extends Error {}

/**
 * Carries out an operation of a saga once, and returns its status and its body.
 *
 * A request can arrive twice, and an action even after its compensation. So this inserts a row into the table
 * `saga_operation` in the transaction of the effect. `effect` returns a status and a body. It must use the same
 * connection, and not commit. If it throws, everything is rolled back, and the saga repeats the request.
 */
export async function once(db, headers, effect) {
  const [saga, step, operation] = ["saga-id", "saga-step", "saga-operation"].map((name) => headers.get?.(name) ?? headers[name]);
  const claim = async (row) => {
    const insert = "INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING";
    return (await db.query(insert, [saga, step, row, operation])).rowCount === 1;
  };
  await db.query("BEGIN");
  try {
    // The action may never have arrived. From now on, it can have no effect.
    const hadNoEffect = operation === "compensation" && await claim("action");
    let result;
    if (await claim(operation)) {
      result = hadNoEffect ? { status: 200, body: {} } : await effect();
      const update = "UPDATE saga_operation SET status = $4, response = $5 WHERE saga = $1 AND step = $2 AND operation = $3";
      await db.query(update, [saga, step, operation, result.status, JSON.stringify(result.body ?? null)]);
    } else {
      const select = "SELECT requested_by, status, response FROM saga_operation WHERE saga = $1 AND step = $2 AND operation = $3";
      const [row] = (await db.query(select, [saga, step, operation])).rows;
      result = row.requested_by === operation
        ? { status: row.status, body: JSON.parse(row.response) }
        : { status: 410, body: { error: "this step was undone before" } };
    }
    await db.query("COMMIT");
    return result;
  } catch (error) {
    await db.query("ROLLBACK");
    throw error;
  }
}

/** The error in a response. */
function failure(status, text) {
  let reply;
  try {
    reply = JSON.parse(text);
  } catch {
    reply = { error: text };
  }
  return new QuorateError(status, reply.error || reply.message || `HTTP status ${status}`);
}

const encoded = (value) => Buffer.from(value).toString("base64");

/**
 * A connection to a cluster. It is a session: each read sees at least what earlier requests of this client have seen or
 * written, on any node.
 */
export class Client {
  /** `endpoints` are comma-separated. `token` is for clusters with access control. */
  constructor(endpoints = "127.0.0.1:2379", { token, timeoutMs = 5000 } = {}) {
    this.endpoints = endpoints.split(",").map((endpoint) => (endpoint.includes("://") ? endpoint : `http://${endpoint}`).replace(/\/$/, ""));
    this.session = "";
    this.token = token;
    this.timeoutMs = timeoutMs;
  }

  /** Sends a request to the first node that accepts connections. Returns the response, whatever its status. */
  async request(method, path, body, headers = {}, timeoutMs = this.timeoutMs) {
    const all = { "quorate-session": this.session, ...(this.token && { authorization: this.token }), ...headers };
    let problem = "there is no endpoint";
    for (const endpoint of [...this.endpoints]) {
      try {
        const response = await fetch(endpoint + path, { method, body, headers: all, signal: AbortSignal.timeout(timeoutMs) });
        this.session = response.headers.get("quorate-session") ?? this.session;
        return response;
      } catch (error) {
        problem = `${endpoint}: ${error.cause?.message ?? error.message}`;
        // Otherwise, the node may have carried it out.
        if (error.cause?.code !== "ECONNREFUSED") break;
      }
    }
    // The next request begins with another node.
    this.endpoints.push(this.endpoints.shift());
    throw new QuorateError(0, problem);
  }

  async json(method, path, body, headers, timeoutMs) {
    const response = await this.request(method, path, JSON.stringify(body), headers, timeoutMs);
    const text = await response.text();
    if (response.ok) return JSON.parse(text || "{}");
    throw failure(response.status, text);
  }

  /** The value of a key in a keyspace with Redis data, as a Buffer, or null. */
  async get(keyspace, key) {
    try {
      const { value, value_base64 } = await this.json("GET", `/v1/keyspaces/${encodeURIComponent(keyspace)}/keys/${encodeURIComponent(key)}`);
      return value === undefined ? Buffer.from(value_base64, "base64") : Buffer.from(value);
    } catch (error) {
      // A keyspace that does not exist has the same status.
      if (error.message === "no such key") return null;
      throw error;
    }
  }

  /** Sets a key to a text or bytes. */
  async put(keyspace, key, value) {
    const path = `/v1/keyspaces/${encodeURIComponent(keyspace)}/keys/${encodeURIComponent(key)}`;
    const response = await this.request("PUT", path, value);
    if (!response.ok) throw failure(response.status, await response.text());
  }

  /**
   * Carries out a request once, and returns its status and its body, also to those who repeat it.
   *
   * `scope` separates callers that must not see each other's responses, and `fingerprint` is a hash of the request.
   * `effect` gets true if an earlier attempt was interrupted: then it has to find out how far that one came. It returns a
   * status and a body. If it throws, the key becomes free after `timeoutS`.
   */
  async idempotent(scope, key, fingerprint, effect, { timeoutS = 30, retentionS = 86400 } = {}) {
    const path = `/v1/idempotency/${encodeURIComponent(scope)}`;
    const headers = { "idempotency-key": `"${key}"` };
    let begun;
    try {
      begun = await this.json("POST", path, { fingerprint, timeout_s: timeoutS, retention_s: retentionS }, headers);
    } catch (error) {
      if ([400, 409, 422].includes(error.status)) return { status: error.status, body: { error: error.message } };
      throw error;
    }
    if (begun.state === "done") return { status: begun.response.status, body: begun.response.body };
    const { status, body } = await effect(begun.attempt.is_recovering);
    await this.json("PUT", path, { attempt: begun.attempt, response: { status, body } }, headers);
    return { status, body };
  }

  /** Waits for a lock, and holds it while `work` runs. If this process dies, others get it after `ttlS` seconds. */
  async withLock(name, work, { ttlS = 10, timeoutMs = 60000 } = {}) {
    const lock = new Lock(this, ttlS);
    try {
      await lock.acquire(name, timeoutMs);
      return await work(lock);
    } finally {
      await lock.release();
    }
  }
}

/**
 * A lock that this process holds. `token` grows from holder to holder: the receiver of a write must refuse a token that is
 * lower than one it has seen.
 */
export class Lock {
  constructor(client, ttlS) {
    Object.assign(this, { client, ttlS, validUntil: 0, hasEnded: false });
  }

  async acquire(name, timeoutMs) {
    const began = performance.now();
    this.lease = (await this.client.json("POST", "/v3/lease/grant", { TTL: this.ttlS })).ID;
    this.validUntil = began + this.ttlS * 1000;
    this.timer = setInterval(() => this.keepAlive(), this.ttlS * 1000 / 3);
    this.key = (await this.client.json("POST", "/v3/lock/lock", { name: encoded(name), lease: this.lease }, {}, timeoutMs)).key;
    const { kvs = [] } = await this.client.json("POST", "/v3/kv/range", { key: this.key });
    if (kvs.length === 0) throw new LockLost(name);
    // As a text, because it can be larger than a number can be exactly.
    this.token = String(kvs[0].create_revision);
  }

  async keepAlive() {
    const began = performance.now();
    try {
      const reply = await this.client.json("POST", "/v3/lease/keepalive", { ID: this.lease }, {}, this.ttlS * 1000 / 3);
      if (Number((reply.result ?? reply).TTL ?? 0) > 0) this.validUntil = began + this.ttlS * 1000;
    } catch {
      // The next round tries again, until the lease has expired.
    }
  }

  /** Whether the lease is certainly valid at this moment. A write can still arrive later: compare tokens. */
  get isHeld() {
    return !this.hasEnded && performance.now() < this.validUntil;
  }

  /** Sets a key of the default keyspace, only while this lock is held. Otherwise throws LockLost. */
  async put(key, value) {
    const compare = [{ key: this.key, target: "CREATE", result: "GREATER", create_revision: "0" }];
    const success = [{ request_put: { key: encoded(key), value: encoded(value) } }];
    if (!(await this.client.json("POST", "/v3/kv/txn", { compare, success })).succeeded) throw new LockLost(key);
  }

  async release() {
    clearInterval(this.timer);
    if (this.hasEnded || !this.lease) return;
    this.hasEnded = true;
    // Without this, the lease expires by itself.
    await this.client.json("POST", "/v3/lease/revoke", { ID: this.lease }).catch(() => {});
  }
}
