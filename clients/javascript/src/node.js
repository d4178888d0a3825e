// HTTP with one node. `fetch` takes no certificates, and does not say whether a failed request was sent.

import http from "node:http";
import https from "node:https";
import { QuorateError } from "./errors.js";

const IDLE_CONNECTIONS_MAX = 32;
/** Firewalls forget connections that are idle for long, and inform neither side. */
const IDLE_MAX_MS = 30_000;
const BODY_LEN_MAX_BYTES = 256 << 20;
/** A longer timer would fire at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;

export class Node {
  #url;
  #protocol;
  #agent;

  constructor(url, secureContext) {
    if (!/^https?:\/\/[^/@\s?#]+\/?$/.test(url)) {
      throw new TypeError("an endpoint must have the form HOST:PORT, http://HOST:PORT or https://HOST:PORT");
    }
    this.#url = new URL(url);
    this.#protocol = this.#url.protocol === "https:" ? https : http;
    this.#agent = new this.#protocol.Agent({ keepAlive: true, maxFreeSockets: IDLE_CONNECTIONS_MAX, timeout: IDLE_MAX_MS, secureContext });
  }

  /** Sends a request once. Without a complete response, it throws a `QuorateError` with the status 0. */
  async send(method, path, headers, body, timeoutMs) {
    const all = { "content-length": body.length, ...headers };
    const request = this.#protocol.request(this.#url, { method, path, headers: all, agent: this.#agent });
    let mayBeSent = false;
    let timer;
    request.on("socket", (socket) => {
      if (request.reusedSocket) mayBeSent = true;
      else socket.once(this.#protocol === https ? "secureConnect" : "connect", () => { mayBeSent = true; });
    });
    try {
      return await new Promise((resolve, reject) => {
        timer = setTimeout(() => reject(new Error("timed out")), Math.min(timeoutMs, TIMER_MAX_MS));
        request.on("error", reject).on("response", (response) => read(response).then(resolve, reject)).end(body);
      });
    } catch (error) {
      const isUntrusted = Boolean(request.socket?.authorizationError);
      const why = `${this.#url.origin}: ${error.message || error.code}`;
      request.destroy();
      if (mayBeSent) throw new QuorateError(0, `no response from ${why}`, "no_response", true);
      throw new QuorateError(0, `cannot connect to ${why}`, isUntrusted ? "untrusted_certificate" : "unreachable");
    } finally {
      clearTimeout(timer);
    }
  }

  /** Closes the idle connections. */
  close() {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket.destroy();
  }
}

async function read(response) {
  const chunks = [];
  let lenBytes = 0;
  for await (const chunk of response) {
    lenBytes += chunk.length;
    if (lenBytes > BODY_LEN_MAX_BYTES) throw new Error("the response is too long");
    chunks.push(chunk);
  }
  return { status: response.statusCode, headers: response.headers, text: Buffer.concat(chunks).toString() };
}
