// Chooses a node, logs in, and repeats requests.
//
// Invariant: a request that may have taken effect is sent again only if its caller says that it is repeatable.

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext } from "node:tls";
import { QuorateError } from "./errors.js";
import { parse, stringify } from "./json.js";
import { Node } from "./node.js";

const [PAUSE_MIN_MS, PAUSE_MAX_MS] = [50, 1000];
// The errors of etcd's API (`/v3`) differ only in their texts.
const NEEDS_LOGIN = ["etcdserver: user name is empty", "etcdserver: revision of auth store is old"];
const NO_ACCESS_CONTROL = "etcdserver: authentication is not enabled";
const NO_LEADER = "etcdserver: no leader";

export class Cluster {
  session = "";
  #nodes;
  #current = 0;
  #credentials;
  /** Null if a login is due. */
  #token;
  /** Checking a password is expensive, so concurrent requests share one login. */
  #login;

  constructor(endpoints, { user, password, token, cacert, cert, key, timeoutMs = 5000, retryForMs = 15_000, ...others }) {
    for (const name of Object.keys(others)) throw new TypeError(`a client has no option "${name}"`);
    if (!user !== !password || (user && token)) throw new TypeError("give a client either `user` and `password`, or `token`");
    this.#nodes = nodes(endpoints, { ca: cacert, cert, key });
    this.#credentials = user && { name: user, password };
    this.#token = user ? null : token ?? "";
    Object.assign(this, { timeoutMs, retryForMs });
  }

  /** Returns the JSON of a successful response. A body that is not bytes is sent as JSON. */
  async request(method, path, body, { isRepeatable, headers, timeoutMs = this.timeoutMs, retryForMs = this.retryForMs }) {
    const data = body instanceof Uint8Array ? body : Buffer.from(body === undefined ? "" : stringify(body));
    const deadline = performance.now() + retryForMs;
    let [failures, logins, mayBeDone, pauseMs] = [0, 0, false, PAUSE_MIN_MS];
    for (;;) {
      let [at, token] = [this.#current, this.#token];
      // A long wait does not begin anew at the next node.
      const limitMs = Math.min(timeoutMs, Math.max(deadline - performance.now(), this.timeoutMs));
      try {
        if (token === null) [at, token] = await (this.#login ??= this.#logIn(limitMs).finally(() => { this.#login = undefined; }));
        return await this.#send(at, method, path, { "quorate-session": this.session, ...(token && { authorization: token }), ...headers }, data, limitMs);
      } catch (cause) {
        if (!(cause instanceof QuorateError)) throw cause;
        const isLogin = token === null;
        mayBeDone ||= cause.mayBeDone && !isLogin;
        // Other requests can have the same `cause`.
        const error = new QuorateError(cause.status, cause.message, cause.code, mayBeDone);
        if (this.#credentials && !isLogin && (error.status === 401 || NEEDS_LOGIN.includes(error.message))) {
          if (++logins > this.#nodes.length + 1) throw error;
          // This node may not know the user yet.
          if (logins > 1) this.#leave(at);
          if (this.#token === token) this.#token = null;
          continue;
        }
        const endsRound = ++failures % this.#nodes.length === 0;
        const isTemporary = isFailureOfNode(error) || error.code === "saga_busy";
        const isHopeless = endsRound && error.code === "untrusted_certificate";
        if (!isTemporary || isHopeless || (mayBeDone && !isRepeatable)) throw error;
        if (performance.now() + (endsRound ? pauseMs : 0) >= deadline) throw error;
        if (endsRound) {
          await sleep(pauseMs * (1 + Math.random()) / 2);
          pauseMs = Math.min(2 * pauseMs, PAUSE_MAX_MS);
        }
      }
    }
  }

  /** Returns a node and a token. */
  async #logIn(timeoutMs) {
    const [at, body] = [this.#current, Buffer.from(stringify(this.#credentials))];
    try {
      this.#token = (await this.#send(at, "POST", "/v3/auth/authenticate", {}, body, Math.min(timeoutMs, this.timeoutMs))).token;
    } catch (error) {
      if (error.message !== NO_ACCESS_CONTROL) throw error;
      this.#token = "";
    }
    return [at, this.#token];
  }

  async #send(at, method, path, headers, body, timeoutMs) {
    // A node that is cut off then refuses the call. Otherwise, it would issue a token that no node accepts.
    if (path.startsWith("/v3/")) headers["grpc-metadata-hasleader"] = "true";
    try {
      const response = await this.#nodes[at].send(method, path, headers, body, timeoutMs);
      this.session = response.headers["quorate-session"] ?? this.session;
      return replyOf(response);
    } catch (error) {
      if (isFailureOfNode(error)) this.#leave(at);
      throw error;
    }
  }

  #leave(at) {
    // Many requests can fail at the same node. Only the first one chooses the next node.
    if (this.#current === at) this.#current = (at + 1) % this.#nodes.length;
    this.#nodes[at].close();
  }

  close() {
    for (const node of this.#nodes) node.close();
  }
}

const isFailureOfNode = (error) => [0, 502, 503, 504].includes(error.status);

function replyOf({ status, text }) {
  const isSuccess = status >= 200 && status < 300;
  let reply;
  try {
    reply = parse(text || "{}");
  } catch {
    if (isSuccess) throw new QuorateError(status, "the response is not JSON: check the endpoints", "", true);
    reply = { detail: text.slice(0, 200).trim() };
  }
  if (isSuccess) return reply;
  const field = (name) => (typeof reply?.[name] === "string" ? reply[name] : "");
  const [detail, code] = [field("detail") || field("message") || `HTTP status ${status}`, field("code")];
  const didNothing = status < 500 || ["unavailable", "overloaded", "out_of_space"].includes(code) || detail.startsWith(NO_LEADER);
  throw new QuorateError(status, detail, code, !didNothing);
}

function nodes(endpoints, { ca, cert, key }) {
  const scheme = ca || cert ? "https" : "http";
  const urls = endpoints.split(",").map((end) => end.trim()).map((end) => (end.includes("://") ? end : `${scheme}://${end}`));
  if (scheme === "https" && urls.some((url) => url.startsWith("http://"))) {
    throw new TypeError("an endpoint with http:// would ignore `cacert` and `cert`: use https://");
  }
  if (key && !cert) throw new TypeError("`key` needs `cert`");
  const read = (file) => (file ? readFileSync(file) : undefined);
  const tls = scheme === "https" ? createSecureContext({ ca: read(ca), cert: read(cert), key: read(key || cert) }) : undefined;
  return urls.map((url) => new Node(url, tls));
}
