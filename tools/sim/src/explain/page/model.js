// Draws the run in the element `data`. `mod.rs` joins them to one script, after `canvas.js`: `model.js` derives messages, roles and calls from the events,
// `draw.js` draws the tracks, `marks.js` their content, `view.js` handles pointer and keyboard events, and `list.js` contains the event
// list and the details. Each frame draws only the visible part, so its cost does not depend on the length of the run.
(() => {
  const data = JSON.parse(document.getElementById("data").textContent);
  const SENT = 0, DELIVERED = 1, LOST = 2, BECAME = 3, PERSISTED = 4, APPLIED = 5, INSTALLED = 6, STARTED = 7, CRASHED = 8, REFUSED = 9,
    FAULT = 10, FAULT_ENDED = 11, INVOKED = 12, RETURNED = 13, NOTE = 14, LIED = 15;
  const ROLES = ["follower", "pre-candidate", "candidate", "leader", "learner"];
  // A run of a single protocol uses the words of that protocol.
  const words = data.words, TERM = words ? words.leadership : "term";
  const roleName = (role) => (words && role !== "down" ? words.roles[ROLES.indexOf(role)] : role);
  // The description of a single protocol's message has all its fields.
  const inTerm = (term) => (words ? "" : ` in term ${term}`);
  const OUTCOMES = ["ok", "fail", "info"];
  const HOW = ["is done", "failed", "may have been done"];

  const tracks = data.tracks.map(([name, sort, id], at) => ({
    at, name, sort, id, lies: sort === 1 && data.liars.includes(id), periods: [], calls: [], persisted: [], applied: [], marks: [], top: 0, y: 0, height: 0,
  }));
  const events = data.events;
  for (const event of events) event[0] = Number(event[0]);
  // Events are normally sorted by time. The searches below depend on it.
  if (events.some((event, at) => at > 0 && event[0] < events[at - 1][0])) events.sort((a, b) => a[0] - b[0]);
  const violation = data.violation;
  let end = Math.max(Number(data.end), 1);
  const broken = violation ? Number(violation.at) : null;
  const faults = data.faults.map((fault) => ({
    ...fault, from: Number(fault.from), until: fault.until === null ? null : Number(fault.until),
  }));
  const leaderTrack = (id) => tracks.find((track) => track.sort === 1 && track.id === id);

  // ---- messages: one line per arrival or loss, or for a message still in transit ----

  const messages = new Map(), lines = [];
  const WHOLE = 0, AGAIN = 1, GONE = 2, UNDERWAY = 3;
  events.forEach((event, at) => {
    const [t, track, what, id] = event;
    if (what === SENT) messages.set(id, { id, at, t, from: track, to: event[4], kind: event[5], term: event[6], description: event[7], ends: [] });
    else if (what === DELIVERED || what === LOST) messages.get(id)?.ends.push({ at, t, lost: what === LOST, why: event[4] });
  });
  const typical = (() => {
    const took = [];
    for (const { t, ends } of messages.values()) if (ends.length && !ends[0].lost) took.push(ends[0].t - t);
    took.sort((a, b) => a - b);
    return took[took.length >> 1] || end / 500;
  })();
  // Leave some space after the last event, so that it is visible.
  end += typical * 0.6;
  for (const message of messages.values()) {
    const { t, from, to, ends } = message;
    const add = (until, way, style, at) => lines.push({ message, t, until, from, to, way, style, at });
    let arrived = false;
    for (const { at, t: then, lost } of ends) {
      // A message that is lost immediately gets a minimum length, so that it is visible. The later the loss, the longer the line.
      if (lost) add(Math.max(then, t + typical / 2), then - t < typical / 3 ? 0.45 : 0.8, GONE, at);
      else add(then, 1, arrived ? AGAIN : WHOLE, at);
      arrived ||= !lost;
    }
    if (!ends.length) add(Math.max(Math.min(t + typical, end), t + typical / 3), 0.55, UNDERWAY, message.at);
  }
  lines.sort((a, b) => a.t - b.t);
  // Few lines are very long. Storing them separately keeps the search for visible lines fast.
  const LONG = typical * 8;
  const longLines = lines.filter((line) => line.until - line.t > LONG);
  const shortLines = lines.filter((line) => line.until - line.t <= LONG);

  // ---- roles, calls, marks ----

  const calls = new Map();
  events.forEach((event, at) => {
    const [t, trackAt, what] = event, track = tracks[trackAt];
    const begin = (role, term, leader) => {
      const last = track.periods.at(-1);
      if (last) last.until = t;
      track.periods.push({ t, until: end, role, term, leader, at });
    };
    if (what === BECAME) begin(ROLES[event[3]], event[4], event[5]);
    else if (what === STARTED) begin("follower", null, null);
    else if (what === CRASHED || what === REFUSED) begin("down", null, null);
    else if (what === PERSISTED) track.persisted.push({ t, at, index: event[3] });
    else if (what === APPLIED) track.applied.push({ t, at, index: event[3] });
    else if (what === INVOKED) {
      const call = { id: event[3], track: trackAt, t, until: end, outcome: null, description: event[4], result: "", at, ended: null };
      calls.set(call.id, call);
      track.calls.push(call);
    } else if (what === RETURNED) {
      const call = calls.get(event[3]);
      if (call && call.ended === null) Object.assign(call, { until: t, outcome: event[4], result: event[5], ended: at });
    }
    if ([INSTALLED, STARTED, CRASHED, REFUSED, LIED].includes(what) || (what === NOTE && track.sort > 0)) track.marks.push({ t, at, what });
  });
  for (const track of tracks) {
    if (track.sort !== 1) continue;
    const first = track.periods[0];
    const until = first ? first.t : end;
    // Before the first known period: down if that begins with a start, otherwise running.
    if (until > 0) track.periods.unshift({ t: 0, until, role: first && events[first.at][2] === STARTED ? "down" : "follower", term: null, leader: null, at: first ? first.at : -1 });
    track.paused = faults.filter((fault) => fault.name === "pause" && fault.tracks.includes(track.at));
  }
  const notes = events.map((event, at) => ({ t: event[0], at, event })).filter(({ event }) => event[2] === NOTE && tracks[event[1]].sort === 0);

  // ---- texts ----

  const grouped = (number) => String(number).replace(/\B(?=(\d{3})+(?!\d))/g, " ");
  const stamp = (t, digits = 3) => (t / 1e6).toFixed(digits) + " ms";
  const lasted = (t) => (t < 1e6 ? Math.round(t / 1e3) + " µs" : (t / 1e6).toFixed(t < 1e7 ? 2 : 1) + " ms");
  const name = (track) => tracks[track].name;
  const kindOf = (message) => data.kinds[message.kind];
  const about = (message) => `${kindOf(message)}${inTerm(message.term)}${message.description ? " " + message.description : ""}`;

  function describeEvent(event) {
    const [, , what, a, b, c, d, e] = event;
    const message = what <= LOST ? messages.get(a) : null;
    switch (what) {
      case SENT: return `sends #${a} to ${name(b)}: ${data.kinds[c]}${inTerm(d)}${e ? " " + e : ""}`;
      case DELIVERED: return `gets #${a} from ${name(b)}${message ? ": " + about(message) : ""}`;
      case LOST: return `#${a}${message ? ` from ${name(message.from)} to ${name(message.to)}` : ""} is lost (${b})${message ? ": " + about(message) : ""}`;
      case BECAME: return words ? `is ${roleName(ROLES[a])} (${TERM} ${b})` : `is ${ROLES[a]} in term ${b}, ${c === null ? "no known leader" : "leader node " + c}`;
      case PERSISTED: return `has synced its log up to ${a}`;
      case APPLIED: return words ? `${words.applies} ${words.position} ${a}` : `applied up to ${a} of term ${b}`;
      case INSTALLED: return `installed a snapshot at ${a}`;
      case STARTED: return `starts${a ? ": " + a : ""}`;
      case CRASHED: return `crashes: ${a}`;
      case REFUSED: return `refuses to start: ${a}`;
      case FAULT: return `fault ${a} begins: ${b}`;
      case FAULT_ENDED: return `fault ${a} ends`;
      case INVOKED: return `calls ${a}: ${b}`;
      case RETURNED: return `call ${a} ${HOW[b]}${c ? ": " + c : ""}`;
      case LIED: return `lies: ${a}`;
      default: return a;
    }
  }

  // ---- filter ----

  const hidden = new Set(); // Names of hidden kinds, and `persisted`, `applied` or `lies`.
  let terms = [], matching = null; // By event: whether it matches the filter; null if there is no filter.
  const kindName = (event) => {
    if (event[2] === PERSISTED) return "persisted";
    if (event[2] === APPLIED) return "applied";
    if (event[2] === LIED) return "lies";
    if (event[2] > LOST) return "";
    const message = messages.get(event[3]);
    return message ? kindOf(message) : "";
  };
  const haystacks = new Array(events.length);
  const haystack = (at) => (haystacks[at] ??= `${name(events[at][1])} ${describeEvent(events[at])}`.toLowerCase());

  /** Parses `node:2`, `client:1`, `kind:append`, words and "several words". A minus sign negates a term. */
  function parse(text) {
    return (text.match(/-?(?:\w+:)?(?:"[^"]*"?|\S+)/g) || []).map((part) => {
      const not = part.length > 1 && part[0] === "-";
      const [, key, word] = /^(?:(node|client|kind):)?(.*)$/i.exec(not ? part.slice(1) : part);
      return { not, key: (key || "").toLowerCase(), word: word.replace(/"/g, "").toLowerCase() };
    }).filter(({ word }) => word !== "");
  }
  function meets(at, { key, word }) {
    const event = events[at];
    if (key === "kind") return kindName(event).toLowerCase().startsWith(word);
    if (!key) return haystack(at).includes(word);
    const is = (track) => tracks[track].sort === (key === "node" ? 1 : 2) && String(tracks[track].id) === word;
    const message = event[2] <= LOST ? messages.get(event[3]) : null;
    return is(event[1]) || (message ? is(message.from) || is(message.to) : false);
  }
  function filter(text) {
    terms = parse(text);
    matching = terms.length === 0 ? null : Uint8Array.from(events, (_, at) => (terms.every((term) => meets(at, term) !== term.not) ? 1 : 0));
  }
  const isShown = (at) => (matching === null || matching[at] === 1) && !hidden.has(kindName(events[at]));
  /** A line matches if its first or last event does. */
  const stands = (line) => matching === null || matching[line.message.at] === 1 || matching[line.at] === 1;

  /** Index of the first item at or after `t`, in a list sorted by time. */
  const firstAt = (list, t, time = (item) => item.t) => firstNot((item) => time(item) < t, list);
  const timeOfEvent = (event) => event[0];

