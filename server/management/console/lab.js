// @ts-check
// The lab: a diagram of the cluster whose links and nodes can be clicked, and what clients get from each node.

import { count, find, html, svg, update } from "./draw.js";
import { follow, offer } from "./tour.js";

/** @typedef {{ name: string, state: "running" | "paused" | "stopped", leads: string[], url: string, clock_ahead_s: number }} Member */
/** @typedef {{ between: [number, number], is_cut: boolean }} Link */
/** @typedef {{ name: string, level: string, guarantee: string, nodes: { past: string, text: string }[] }} Keyspace */
/**
 * @typedef {object} Lab
 * @property {Member[]} nodes
 * @property {Link[]} links
 * @property {number} round_trip_ms
 * @property {Keyspace[]} keyspaces
 * @property {number} recorded
 * @property {string | null} notice
 * @property {{ state: string, text: string, details: { keyspace: string, text: string }[] } | null} verdict
 */

const PLACES = [[240, 88], [92, 276], [388, 276]];
const KINDS = { a: "--ok", s: "--info-edge", e: "--refused-edge" };
/** The number of results in a strip. */
const PAST = 150;
const CHECK = "Repair and check";

/** @param {object} action */
async function act(action) {
  const response = await fetch("lab/actions", { method: "POST", body: JSON.stringify(action) });
  if (!response.ok) find("verdict").textContent = (await response.json()).detail;
}

/**
 * Makes an element of the diagram a button.
 * @param {SVGElement} element
 * @param {object} action
 */
function button(element, action) {
  // An update keeps the element and its handlers, and changes its attributes.
  element.dataset.action = JSON.stringify(action);
  const press = () => act(JSON.parse(element.dataset.action ?? ""));
  element.onclick = press;
  element.onkeydown = (event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    press();
  };
  return element;
}

/** @param {Lab} lab */
function drawNetwork({ nodes, links, keyspaces }) {
  const level = (/** @type {string} */ name) => keyspaces.find((keyspace) => keyspace.name === name)?.name;
  const parts = links.map(({ between: [one, other], is_cut }) => {
    const ends = { x1: PLACES[one][0], y1: PLACES[one][1], x2: PLACES[other][0], y2: PLACES[other][1] };
    const description = `Link between ${nodes[one].name} and ${nodes[other].name}: ${is_cut ? "cut. Repair it" : "works. Cut it"}`;
    const group = svg("g", { id: `link-${one}-${other}`, class: `link ${is_cut ? "cut" : ""}`, tabindex: 0, role: "button", "aria-label": description },
      svg("line", { ...ends, class: "hit" }), svg("line", { ...ends, class: "wire" }));
    return button(group, { do: "link", between: [one, other], cut: !is_cut });
  });
  nodes.forEach((node, position) => {
    const [x, y] = PLACES[position];
    const leads = node.leads.map(level).filter(Boolean);
    const role = node.state !== "running" ? "down" : leads.length ? "leader" : "follower";
    const isAlone = links.every((link) => link.is_cut || !link.between.includes(position));
    const activity = leads.length ? `leads ${leads.join(", ")}` : isAlone ? "is cut off" : "follows";
    const state = node.state !== "running" ? node.state : activity;
    const text = node.clock_ahead_s ? `${state}, clock ${node.clock_ahead_s / 3600} h ahead` : state;
    const next = node.state === "paused" ? "resume" : "pause";
    const description = `${node.name} ${text}. ${next === "pause" ? "Pause it" : "Let it continue"}`;
    const group = svg("g", { id: `node-${position}`, class: `node ${role}`, tabindex: 0, role: "button", "aria-label": description },
      svg("circle", { cx: x, cy: y, r: 46 }),
      svg("text", { x, y: y + 6, class: "name" }, node.name), " ",
      svg("text", { x, y: y + (position ? 68 : -56), class: "role" }, text));
    parts.push(button(group, { do: next, node: position }));
  });
  update(find("network"), ...parts);
}

/** @param {Lab} lab */
function drawStrips({ nodes, keyspaces }) {
  const section = find("strips");
  if (!section.children.length) {
    section.append(...keyspaces.map((keyspace) => {
      const level = html("span", keyspace.level);
      level.className = "level";
      const title = html("h2", keyspace.name, " ", level);
      const guarantee = html("p", keyspace.guarantee);
      guarantee.className = "quiet";
      const rows = nodes.map((node) => {
        const canvas = /** @type {HTMLCanvasElement} */ (html("canvas"));
        [canvas.width, canvas.height] = [PAST * 3, 14];
        canvas.setAttribute("aria-hidden", "true");
        const row = html("div", html("span", node.name), canvas, html("output"));
        row.className = "strip";
        return row;
      });
      return html("article", title, guarantee, ...rows);
    }));
  }
  const style = getComputedStyle(document.documentElement);
  keyspaces.forEach((keyspace, at) => keyspace.nodes.forEach(({ past, text }, node) => {
    const row = section.children[at].querySelectorAll(".strip")[node];
    const output = row.querySelector("output");
    if (output && output.textContent !== text) output.textContent = text;
    const brush = row.querySelector("canvas")?.getContext("2d");
    if (!brush) return;
    brush.clearRect(0, 0, PAST * 3, 14);
    [...past].forEach((letter, position) => {
      brush.fillStyle = style.getPropertyValue(KINDS[/** @type {keyof typeof KINDS} */ (letter)]);
      brush.fillRect((PAST - past.length + position) * 3, 0, 3, 14);
    });
  }));
}

/**
 * Explains the present faults, and suggests the next click.
 * @param {Lab} lab
 * @returns {{ text: string, label: string, actions: object[] }}
 */
function advise({ nodes, links, keyspaces, verdict }) {
  const cut = links.filter((link) => link.is_cut);
  const check = { label: CHECK, actions: [{ do: "check" }] };
  const cutOff = (/** @type {number} */ node) => ({
    label: `Cut off ${nodes[node].name}`,
    actions: links.filter((link) => link.between.includes(node) && !link.is_cut).map(({ between }) => ({ do: "link", between, cut: true })),
  });

  if (verdict?.state === "due") return { ...check, text: "The recording is full, so the clients have stopped. They continue after the check." };

  const down = nodes.filter((node) => node.state !== "running").map((node) => `${node.name} is ${node.state}. `);
  if (down.length) return { ...check, text: `${down.join("")}Writes to balance, catalog and visits need two nodes that reach each other. cart needs only one.` };

  if (cut.length === 0) {
    // The loss of a leader would add an election to the picture.
    const follower = nodes.findIndex((node) => !keyspaces.some(({ name }) => node.leads.includes(name)));
    const next = verdict ? "Next, cut a single link, pause the leader, or take the tour."
      : "Start with a network partition: cut both links of one node, and watch its rows below.";
    return { ...cutOff(Math.max(follower, 0)), text: `All links work. ${next}` };
  }

  if (cut.length === 1) {
    const [one, other] = cut[0].between;
    const third = nodes.find((_, position) => position !== one && position !== other);
    const text = `One cut link is not a partition. Within a few seconds, ${nodes[one].name} and ${nodes[other].name} send their messages through ${third?.name}, `
      + "so every keyspace keeps working. A node is cut off only when it loses both links.";
    return { ...cutOff(other), text };
  }

  if (cut.length === links.length) return { ...check, text: "Each node is alone, so there is no majority. Only cart accepts writes." };

  const alone = nodes.find((_, position) => cut.every((link) => link.between.includes(position)));
  const text = `This is a partition: ${alone?.name} is alone. There, balance refuses requests, and catalog and visits serve old data. `
    + "The majority continues. cart accepts writes on both sides, so each side misses those of the other until the repair.";
  return { ...check, text };
}

/** @param {Lab} lab */
function drawAdvice(lab) {
  const { text, label, actions } = advise(lab);
  if (find("situation").textContent !== text) find("situation").textContent = text;

  const next = /** @type {HTMLButtonElement} */ (find("next-step"));
  if (next.textContent !== label) next.textContent = label;
  next.disabled = lab.verdict?.state === "running";
  next.onclick = async () => {
    if (label === CHECK) find("verdict").scrollIntoView({ behavior: "smooth", block: "center" });
    for (const action of actions) await act(action);
  };

  find("notice").hidden = !lab.notice;
  find("notice").textContent = lab.notice;
}

/** @param {Lab} lab */
function show(lab) {
  drawNetwork(lab);
  drawStrips(lab);
  drawAdvice(lab);
  follow(lab);
  const overview = /** @type {HTMLAnchorElement} */ (find("overview-link"));
  overview.href = (lab.nodes.find((node) => node.state === "running") ?? lab.nodes[0]).url;
  const delay = /** @type {HTMLSelectElement} */ (find("delay"));
  if (document.activeElement !== delay) delay.value = String(lab.round_trip_ms);
  for (const id of ["kill", "clock"]) {
    const menu = /** @type {HTMLSelectElement} */ (find(id));
    if (menu.options.length === 1) lab.nodes.forEach((node, position) => menu.add(new Option(node.name, String(position))));
  }
  find("recorded").textContent = `${count(lab.recorded)} requests recorded${lab.verdict?.details.length ? " since the check" : ""}`;
  const check = /** @type {HTMLButtonElement} */ (find("check"));
  check.disabled = lab.verdict?.state === "running";
  if (!lab.verdict) return;
  find("verdict").className = lab.verdict.state;
  if (find("verdict").textContent !== lab.verdict.text) {
    find("verdict").textContent = lab.verdict.text;
    find("details").replaceChildren(...lab.verdict.details.map(({ keyspace, text }) => {
      const proof = /** @type {HTMLAnchorElement} */ (html("a", "see how"));
      [proof.href, proof.target] = [`lab/proof/${keyspace}`, "_blank"];
      return html("li", `${keyspace}: ${text} (`, proof, ")");
    }));
  }
}

const stream = new EventSource("lab/stream");
stream.onmessage = (/** @type {MessageEvent<string>} */ event) => show(JSON.parse(event.data));
stream.onerror = () => { find("heading").textContent = "The lab has stopped. Start it again with quorate up --lab"; };
offer(act);
find("heal").onclick = () => act({ do: "heal" });
find("check").onclick = () => act({ do: "check" });
find("delay").onchange = (event) => act({ do: "delay", ms: Number(/** @type {HTMLSelectElement} */ (event.target).value) });
/** Lets a menu act on a node.
 * @param {string} id @param {object} action */
function onNode(id, action) {
  const menu = /** @type {HTMLSelectElement} */ (find(id));
  menu.onchange = () => {
    if (menu.value) act({ ...action, node: Number(menu.value) });
    menu.value = "";
  };
}
onNode("kill", { do: "kill" });
onNode("clock", { do: "clock", ahead_s: 3600 });
