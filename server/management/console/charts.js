// @ts-check
// Charts of the last hour or day: requests, errors, latency and memory. uPlot draws them.

import { call } from "./api.js";
import { bytes, find, html, latency, moment, percent, rate, tag, update } from "./draw.js";
import uPlot from "./uplot/uPlot.esm.js";

/** @typedef {{ unix_s: number, period_s: number, requests: number, failures: number, p50_us: number | null, p99_us: number | null, memory_bytes: number | null }} Point */
/** @typedef {{ name?: string, color: string, value: (point: Point) => number | null }} Line */
/** @typedef {{ title: string, format: (value: number) => string, least: number, lines: Line[] }} Chart its axis reaches at least `least` */

/** The first response lacks the other nodes, so the second one must come soon. */
const REFRESH_S = 5;
const HEIGHT = 130;
/** A step that has just begun has too few requests for a rate. */
const BEGUN_S = 10;
/** @type {Record<string, number>} */
const PERIODS_S = { hour: 3600, day: 86_400 };

/** @type {Chart[]} */
const CHARTS = [
  {
    title: "Requests per second", format: rate, least: 1,
    lines: [{ color: "--ok-edge", value: ({ requests, period_s }) => period_s < BEGUN_S ? null : requests / period_s }],
  },
  {
    title: "Errors", format: percent, least: 0.01,
    lines: [{ color: "--bad", value: ({ requests, failures }) => requests ? failures / requests : null }],
  },
  {
    title: "Latency", format: latency, least: 1000,
    lines: [{ name: "p99", color: "--info-edge", value: ({ p99_us }) => p99_us }, { name: "median", color: "--ok-edge", value: ({ p50_us }) => p50_us }],
  },
  {
    title: "Memory of the fullest node", format: bytes, least: 1e6,
    lines: [{ color: "--leader", value: ({ memory_bytes }) => memory_bytes }],
  },
];

const period = /** @type {HTMLSelectElement} */ (find("period"));
/** @type {uPlot[]} */
let plots = [];
/** Unix times by the clock of the cluster: the newest one that the page knows, and that of the last request. */
let [nowS, askedS] = [0, 0];
/** The number of the newest request. Responses can arrive in any order. */
let requests = 0;
/** The number of nodes that the charts should cover. */
let members = 0;

/** A canvas does not follow the color scheme by itself.
 * @param {string} name */
const color = (name) => () => getComputedStyle(document.body).getPropertyValue(name);

/** The values below the pointer, or else the newest ones.
 * @param {Chart} chart @param {uPlot} plot */
function valuesOf({ lines, format }, { cursor, data: [times, ...columns] }) {
  const at = cursor.idx ?? Array.from(columns[0] ?? []).findLastIndex((value) => value !== null);
  if (times?.[at] === undefined) return ["No data yet."];
  const values = lines.map(({ name, color }, line) => {
    const value = columns[line][at];
    const element = html("b", `${name ? `${name} ` : ""}${typeof value === "number" ? format(value) : "–"}`);
    if (name) element.style.borderBottom = `2px solid var(${color})`;
    return element;
  });
  return [...values, html("span", moment(times[at]).slice(0, -3))];
}

/** @param {Chart} chart */
function create(chart) {
  const values = tag("div", { class: "values" });
  const area = tag("div", { role: "img" });
  find("charts").append(tag("figure", { class: "card" }, html("figcaption", html("h3", chart.title), values), area));

  const axis = { stroke: color("--faint"), font: "11px system-ui, sans-serif", grid: { stroke: color("--line"), width: 1 }, ticks: { show: false } };
  // Only a value without neighbors needs a dot.
  const alone = (/** @type {uPlot} */ { data }, /** @type {number} */ line) =>
    Array.from(data[line]).flatMap((value, at, all) => value !== null && (all[at - 1] ?? all[at + 1] ?? null) === null ? [at] : []);
  /** @param {uPlot} plot */
  const showValues = (plot) => values.replaceChildren(...valuesOf(chart, plot));
  const plot = new uPlot({
    width: 200,
    height: HEIGHT,
    padding: [8, 14, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: "overview" } },
    scales: { x: { range: () => [nowS - PERIODS_S[period.value], nowS] }, y: { range: (_, __, most) => [0, Math.max(chart.least, 1.1 * most)] } },
    axes: [
      { ...axis, size: 22, space: 44, values: (_, times) => times.map((unix) => moment(unix).slice(-8, -3)) },
      { ...axis, size: 56, gap: 2, space: 24, values: (_, ticks) => ticks.map((value) => value ? chart.format(value) : "0") },
    ],
    series: [{}, ...chart.lines.map((line) => ({ stroke: color(line.color), width: 1.5, points: { show: false, filter: alone, fill: color(line.color) } }))],
    hooks: { setCursor: [showValues], setData: [showValues] },
  }, [[], ...chart.lines.map(() => [])], area);
  new ResizeObserver(() => area.clientWidth && plot.setSize({ width: area.clientWidth, height: HEIGHT })).observe(area);
  return plot;
}

/** @param {{ step_s: number, points: Point[] }} history */
function draw({ step_s, points }) {
  if (!plots.length) plots = CHARTS.map(create);
  // A line must not bridge a time without data.
  const steps = points.flatMap((point, at) => {
    const hasGap = at > 0 && point.unix_s - points[at - 1].unix_s > step_s;
    return [...(hasGap ? [{ unix_s: points[at - 1].unix_s + step_s, point: undefined }] : []), { unix_s: point.unix_s, point }];
  });

  CHARTS.forEach(({ title, lines, format }, position) => {
    const columns = lines.map(({ value }) => steps.map(({ point }) => point ? value(point) : null));
    plots[position].setData([steps.map(({ unix_s }) => unix_s), ...columns]);

    const area = /** @type {HTMLElement} */ (plots[position].root.parentElement);
    const most = Math.max(...columns[0].map((value) => value ?? -1));
    const peak = steps[columns[0].indexOf(most)];
    area.ariaLabel = peak ? `${title}: the highest value was ${format(most)}, at ${moment(peak.unix_s)}.` : `${title}: no data.`;
  });
  // A tenant does not see the memory of nodes.
  find("charts").lastElementChild?.toggleAttribute("hidden", points.length > 0 && points.every(({ memory_bytes }) => memory_bytes === null));
}

/** Says that the charts lack some nodes, if they do.
 * @param {number} nodes */
const coverage = (nodes) => nodes < members ? `The charts have the requests of ${nodes} of ${members} nodes.` : "";

async function load() {
  const own = ++requests;
  askedS = nowS;
  const history = await call(`/v1/health/history?period=${period.value}`).catch((error) => error);
  // The form for signing in may have replaced everything else.
  if (own !== requests || !period.isConnected) return;
  const hasFailed = history instanceof Error;
  update(find("no-charts"), hasFailed ? `The charts are not available. ${history.message}` : coverage(history.nodes));
  find("charts").hidden = hasFailed;
  if (!hasFailed) draw(history);
}

/** Reads the history again, if it is old.
 * @param {number} unixS the time of the cluster @param {number} memberCount */
export function showCharts(unixS, memberCount) {
  nowS = unixS;
  members = memberCount;
  if (Math.abs(nowS - askedS) >= REFRESH_S) load();
}

period.onchange = load;
matchMedia("(prefers-color-scheme: dark)").onchange = () => plots.forEach((plot) => plot.redraw(false));
