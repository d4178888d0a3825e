// @ts-check
// Requests on behalf of a user. The token is in the memory of this tab, and goes into a header, so no other page can use it.

import { find } from "./draw.js";

const KEY = "quorate-session";

/** @returns {{ name: string, token: string } | undefined} */
const session = () => JSON.parse(sessionStorage.getItem(KEY) ?? "null") ?? undefined;

/** The name of the user, if somebody has signed in. */
export const user = () => session()?.name;

/**
 * Sends a request to the node. It does not count as load from clients.
 * @param {string} path
 * @param {RequestInit} options
 */
export function request(path, options = {}) {
  const token = session()?.token;
  return fetch(path, { ...options, headers: { "quorate-console": "1", ...options.headers, ...(token && { authorization: token }) } });
}

const FORM = `
  <form id="sign-in" class="card">
    <h1>Sign in</h1>
    <p class="quiet">Access control is on. Use a name and a password of this cluster.</p>
    <label>Name <input name="name" autocomplete="username" required></label>
    <label>Password <input name="password" type="password" autocomplete="current-password" required></label>
    <button class="main">Sign in</button>
    <p id="refusal" class="bad" role="alert"></p>
  </form>`;

/** Shows only a form. When somebody has signed in, the page starts again. */
export function signIn() {
  if (document.getElementById("sign-in")) return;
  const main = /** @type {HTMLElement} */ (document.querySelector("main"));
  main.innerHTML = FORM;
  if (session()) find("refusal").textContent = "Your session has ended. If you sign in while this node reaches no majority, you can see only the overview.";
  sessionStorage.removeItem(KEY);
  const form = /** @type {HTMLFormElement} */ (find("sign-in"));
  form.querySelector("input")?.focus();
  form.onsubmit = async (event) => {
    event.preventDefault();
    find("refusal").textContent = "";
    const { name, password } = Object.fromEntries(new FormData(form));
    const body = JSON.stringify({ name, password });
    try {
      const response = await request("/v3/auth/authenticate", { method: "POST", body, signal: AbortSignal.timeout(30_000) });
      const parsed = await response.json();
      if (!response.ok) throw new Error(parsed.message ?? parsed.detail);
      sessionStorage.setItem(KEY, JSON.stringify({ name, token: parsed.token }));
      location.reload();
    } catch (error) {
      find("refusal").textContent = error instanceof Error ? error.message : String(error);
    }
  };
}

/** Shows the signed-in user. `node` is the name of the node, if the page knows it. */
export function showUser(node = "") {
  const description = user() ? `${node && `${node}, `}signed in as ${user()}` : node;
  if (find("who").textContent !== description) find("who").textContent = description;
  find("sign-out").hidden = !user();
  find("sign-out").onclick = () => {
    sessionStorage.removeItem(KEY);
    location.reload();
  };
}
