// @ts-check
// The overview. The node sends the whole state once per second while the page is visible.

import { showCharts } from "./charts.js";
import { showClients } from "./clients.js";
import { byName, bytes, chart, clock, count, counted, find, html, keyed, latency, moment, someOf, svg, tag, update } from "./draw.js";
import { look, showFindings } from "./findings.js";
import { request, showUser, signIn } from "./session.js";
import { showShards } from "./shards.js";
import { showUsers } from "./users.js";

/** @typedef {{ from: number, to: number, kind: string, leads?: string[] }} Span */
/** @typedef {{ unix_s: number, text: string, events: number[] }} Incident */
/** @typedef {{ name: string, spans: Span[] }} Track */
/**
 * @typedef {object} KeyspaceHealth
 * @property {string} name
 * @property {string} level
 * @property {string | null} severity
 * @property {string} summary
 * @property {{ summary: string }} tolerance
 * @property {{ from_unix_s: number, until_unix_s: number, gap_end_unix_s: number | null } | null} restorable
 * @property {number} requests_per_s
 * @property {number} keys
 * @property {number} len_bytes
 * @property {number[]} uncounted_shards
 * @property {boolean} may_split
 * @property {number | null} splitting
 * @property {import("./shards.js").Shard[]} shards
 */
/** @typedef {{ rates: number[], median_us: number, p99_us: number, staleness_us: number | null }} KeyspaceRow */
/** @typedef {{ name: string, region: string | null, client_urls: string[], state: string, severity: string | null, lag: number | null }} NodeHealth */
/**
 * @typedef {object} NodeRow
 * @property {string | null} version
 * @property {{ resident_bytes: number | null, limit_bytes: number | null, max_bytes: number | null } | null} memory
 * @property {{ free_bytes: number | null, sync_us: number } | null} disk
 * @property {number | null} round_trip_us
 * @property {number | null} clock_ahead_ms
 * @property {{ error: string | null } | null} backup
 */
/**
 * @typedef {object} Health
 * @property {number} unix_s
 * @property {string | null} severity
 * @property {string} summary
 * @property {import("./findings.js").Finding[]} findings
 * @property {import("./users.js").User[]} users
 * @property {NodeHealth[]} nodes
 * @property {KeyspaceHealth[]} keyspaces
 * @property {{ unix_s: number, kind: string, text: string, keyspaces: string[] }[]} events
 */
/**
 * @typedef {object} Overview
 * @property {string} node
 * @property {Health} health
 * @property {{ from: number, to: number, nodes: Track[], keyspaces: Track[] }} timeline
 * @property {Incident[]} incidents
 * @property {KeyspaceRow[]} keyspaces
 * @property {(NodeRow & import("./clients.js").NodeClients)[]} nodes
 */

const NAMES_WIDTH = 108;
/** A connection can be dead without an error. So the page gives up after this time without any data. */
const SILENCE_MS = 6000;
/** @type {AbortController | undefined} */
let reading;
/** @type {Overview | undefined} */
let shown;

/** A row of a table.
 * @param {[string, ...(string | Node)[]][]} cells the class and the content of each cell */
const row = (...cells) => html("tr", ...cells.map(([kind, ...content]) => tag("td", { class: kind }, ...content)));

/** @param {KeyspaceHealth & KeyspaceRow} keyspace */
function keyspaceRow(keyspace) {
  const stale = keyspace.staleness_us ? ` Reads are up to ${latency(keyspace.staleness_us)} old.` : "";
  const kept = keyspace.restorable;
  const dated = (/** @type {number} */ unix) => new Date(unix * 1000).toLocaleString("sv-SE");
  const backup = kept ? ` The backup has ${kept.gap_end_unix_s ? "some moments" : "every moment"} from ${dated(kept.from_unix_s)} to ${dated(Math.max(kept.from_unix_s, kept.until_unix_s))}.` : "";
  const omitted = keyspace.uncounted_shards.length;
  const omission = omitted ? ` Its size omits ${counted(omitted, "shard")} whose nodes do not respond.` : "";
  const atLeast = omitted ? "≥ " : "";
  return row(
    ["name", tag("a", { href: `data.html#${encodeURIComponent(keyspace.name)}` }, keyspace.name)],
    ["level", html("span", keyspace.level)],
    [`state ${look(keyspace.severity)}`, html("span", keyspace.summary), html("small", keyspace.tolerance.summary + stale + omission + backup)],
    ["rate", chart(keyspace.rates), count(keyspace.requests_per_s)],
    ["n", latency(keyspace.median_us)],
    ["n", latency(keyspace.p99_us)],
    ["n", atLeast + count(keyspace.keys)],
    ["n", atLeast + bytes(keyspace.len_bytes)],
  );
}

/** What the findings say about a node, in a few words.
 * @param {NodeHealth} node @param {Health} health */
function remarks({ name, state }, { findings }) {
  const own = findings.filter(({ node, peer, severity }) => severity !== "note" && (node === name || peer === name));
  const words = own.map(({ kind, node, peer }) => {
    if (kind === "link-broken") return !peer ? "several links broken" : `link with ${node === name ? peer : node} broken`;
    return kind.endsWith(state) ? "" : kind.replace(/^(node|member)-/, "").replaceAll("-", " ");
  });
  return [state.replaceAll("-", " "), ...new Set(words.filter(Boolean))];
}

/** @param {NodeHealth & NodeRow} node @param {Overview} overview */
function nodeRow(node, { node: own, health }) {
  const { memory, disk, clock_ahead_ms: ahead } = node;
  const leads = health.keyspaces.flatMap(({ name, shards }) => {
    const led = shards.filter(({ leader }) => leader === node.name).length;
    return !led ? [] : shards.length > 1 ? `${name} (${led})` : name;
  });
  const limit = Math.min(memory?.limit_bytes ?? Infinity, memory?.max_bytes ?? Infinity);
  const kind = node.state === "up" ? look(node.severity) : node.state === "restarting" ? "plain" : "bad";
  return row(
    ["name", node.name],
    ["short", node.region ?? "–"],
    [`state ${kind}`, html("span", someOf(remarks(node, health)))],
    ["n", bytes(memory?.resident_bytes ?? null), tag("span", { class: "quiet" }, limit < Infinity ? ` of ${bytes(limit)}` : "")],
    ["n", bytes(disk?.free_bytes ?? null)],
    ["leads", someOf(leads) || "–"],
    ["n", node.lag === null ? "–" : count(node.lag)],
    ["n", node.name === own ? "this node" : latency(node.round_trip_us)],
    ["n", latency(disk?.sync_us ?? null)],
    ["n", ahead === null ? "–" : `${ahead <= -50 ? "−" : ahead >= 50 ? "+" : ""}${(Math.abs(ahead) / 1000).toFixed(1)} s`],
    ["short", node.version ?? "–"],
  );
}

/** @param {Overview["timeline"]} timeline */
function drawTimeline({ from, to, nodes, keyspaces }) {
  const diagram = find("timeline");
  const width = Math.max(280, diagram.clientWidth);
  const x = (/** @type {number} */ at) => NAMES_WIDTH + (Math.max(at, from) - from) / (to - from) * (width - NAMES_WIDTH);
  const stripes = { id: "stripes", width: 6, height: 6, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" };
  const parts = [svg("pattern", stripes, svg("rect", { width: 3, height: 6 }))];
  const height = nodes.length + keyspaces.length > 16 ? 14 : 22;
  let y = 20;
  /** @param {Track} track */
  const drawTrack = (track) => {
    const name = track.name.length > 14 ? `${track.name.slice(0, 13)}…` : track.name;
    parts.push(svg("text", { x: NAMES_WIDTH - 8, y: y + height / 2 + 4, "text-anchor": "end" }, name));
    for (const span of track.spans.filter((span) => span.to > from)) {
      const long = x(span.to) - x(span.from);
      const description = span.leads ? `leads ${span.leads.join(", ")}` : document.querySelector(`.legend .${span.kind}`)?.textContent ?? "";
      const title = svg("title", {}, `${track.name}, ${clock(span.from)} to ${clock(span.to)}: ${description}`);
      const inset = span.kind === "idle" ? height / 2 - 1 : 0;
      const box = { x: x(span.from), y: y + inset, width: Math.max(2, long), height: height - 2 * inset, rx: 2, class: span.kind };
      parts.push(svg("rect", box, title));
      if (span.leads && height > 14 && long > description.length * 7) {
        parts.push(svg("text", { x: x(span.from) + 8, y: y + height / 2 + 4, class: "on-leader", "pointer-events": "none" }, description));
      }
    }
    y += height + 5;
  };
  byName(nodes).forEach(drawTrack);
  y += 10;
  keyspaces.forEach(drawTrack);
  const step = [10, 30, 60, 120, 300].find((step) => (to - from) / step * 90 <= width - NAMES_WIDTH) ?? 600;
  for (let ago = 0; ago <= to - from; ago += step) {
    const at = x(to - ago);
    parts.unshift(svg("line", { x1: at, x2: at, y1: 16, y2: y }));
    const description = !ago ? "now" : ago % 60 ? `${ago} s ago` : `${ago / 60} min ago`;
    parts.push(svg("text", { x: at, y: 11, class: "faint", "text-anchor": ago ? "middle" : "end" }, description));
  }
  diagram.setAttribute("viewBox", `0 0 ${width} ${y}`);
  diagram.style.height = `${y}px`;
  update(diagram, ...parts);
}

/** One sentence, which opens to the events behind it.
 * @param {Incident} incident @param {Health} health */
function incidentRow({ unix_s, text, events: positions }, health) {
  const events = positions.map((position) => health.events[position]);
  const lines = events.map((event) =>
    html("p", html("time", clock(event.unix_s)), " ", event.kind === "election" ? `${event.text} (${someOf(event.keyspaces)})` : event.text));
  const hasMore = events.length > 1 || events[0].kind === "election";
  const content = hasMore ? html("details", html("summary", text), ...lines) : html("span", text);
  return keyed([unix_s, events[0].text], html("li", html("time", moment(unix_s)), content));
}

/** @param {string} kind @param {string} heading @param {(string | Node)[]} advice */
function showHeading(kind, heading, ...advice) {
  find("heading").className = kind;
  update(find("heading"), heading);
  update(find("advice"), ...advice);
  // The numbers change every second. Screen readers announce them only when the state changes.
  if (find("announcement").dataset.kind !== kind) update(find("announcement"), heading);
  find("announcement").dataset.kind = kind;
  document.title = ["warning", "bad"].includes(kind) ? `⚠ ${heading}` : "Quorate";
}

/** @param {NodeRow[]} nodes */
function backupState(nodes) {
  if (!nodes.some(({ backup }) => backup)) return "There is no continuous backup.";
  return nodes.some(({ backup }) => backup?.error) ? "The continuous backup fails." : "The continuous backup is on.";
}

/** @param {Overview} overview */
function show(overview) {
  shown = overview;
  const { health } = overview;
  find("overview").hidden = false;
  showUser(overview.node);
  const nodes = byName(health.nodes.map((node, at) => ({ ...node, ...overview.nodes[at] })));
  const keyspaces = health.keyspaces.map((keyspace, at) => ({ ...keyspace, ...overview.keyspaces[at] }));
  const rank = (/** @type {KeyspaceHealth} */ { severity }) => ["bad", "warning", "good"].indexOf(look(severity));
  showHeading(look(health.severity), health.summary, `${counted(keyspaces.length, "keyspace")}. ${backupState(nodes)}`);
  showUsers(health.users, health.unix_s);
  showCharts(health.unix_s, health.nodes.length);
  showFindings(health.findings, health.unix_s);
  update(find("keyspaces"), ...keyspaces.toSorted((one, other) => rank(one) - rank(other)).map(keyspaceRow));
  showShards(keyspaces, nodes);
  find("nodes").className = nodes.length > 12 ? "dense" : "";
  update(find("nodes"), ...nodes.map((node) => nodeRow(node, overview)));
  drawTimeline(overview.timeline);
  showClients(nodes);
  const incidents = overview.incidents.map((incident) => incidentRow(incident, health));
  update(find("events"), ...(incidents.length ? incidents : [html("li", html("span", "Nothing has happened."))]));
}

/** Replaces everything, because the last state may no longer be true. */
function showSilence() {
  showUser();
  find("overview").hidden = true;
  const others = byName(shown?.health.nodes ?? []).flatMap(({ name, client_urls }) => {
    const href = client_urls.find((url) => /^https?:\/\//.test(url));
    return href && name !== shown?.node ? [" ", tag("a", { href }, name)] : [];
  });
  const last = shown ? ` The last response came at ${clock(shown.health.unix_s)}.` : "";
  const advice = `The state of the cluster is unknown.${last} This page keeps trying.${others.length ? " Other nodes have the same page:" : ""}`;
  showHeading("bad", `${shown?.node ?? "The node"} does not respond to this page.`, advice, ...others);
}

/** Reads the stream until it ends. */
async function follow() {
  reading?.abort();
  const own = reading = new AbortController();
  let timer = setTimeout(() => own.abort(), SILENCE_MS);
  try {
    const response = await request("/v1/overview/stream", { signal: own.signal });
    if (response.status === 401) return signIn();
    if (!response.ok || !response.body) throw new Error(await response.text());
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let text = ""; ;) {
      const { done, value } = await reader.read();
      if (done) break;
      clearTimeout(timer);
      timer = setTimeout(() => own.abort(), SILENCE_MS);
      const events = (text + value).split("\n\n");
      text = events.pop() ?? "";
      const newest = events.pop();
      if (newest) show(JSON.parse(newest.replace("data: ", "")));
    }
  } catch (error) {
    if (!own.signal.aborted) console.warn(error);
  }
  if (reading !== own) return;
  own.abort();
  showSilence();
  setTimeout(() => reading === own && follow(), 1000);
}

document.addEventListener("visibilitychange", () => {
  if (document.getElementById("sign-in")) return;
  if (!document.hidden) return follow();
  reading?.abort();
  reading = undefined;
  // A hidden page gets no states, so it must not come back with an old one.
  find("overview").hidden = true;
  showHeading("unknown", "Asking the node …");
});
addEventListener("resize", () => shown && document.getElementById("overview")?.hidden === false && show(shown));
showHeading("unknown", "Asking the node …");
follow();
