  // ---- the window ----

  function zoom(by, px) {
    const t = timeAt(px);
    scale = Math.min(Math.max(scale * by, fitScale()), MOST);
    from = t - (px - GUTTER) / scale;
    later();
  }
  function fit() {
    from = 0;
    scale = fitScale();
    later();
  }
  /** Zooms to the part of the run in which faults begin. Later, the cluster is mostly idle. */
  function toFaults() {
    fit();
    const last = events.findLast((event) => event[2] === FAULT);
    if (last?.[0]) scale = Math.max(scale, plotWidth() / (last[0] * 1.3));
  }
  /** Zooms to the last events before the violation, with a small margin after it. */
  function toViolation() {
    if (broken === null) { toFaults(); return; }
    const at = firstAt(events, broken + 1, timeOfEvent);
    const nodes = tracks.filter((track) => track.sort === 1).length;
    const first = events[Math.max(at - 26 * Math.max(nodes, 2), 0)];
    // Show at least a few rounds of messages, but not much more even if little happened.
    const span = Math.min(Math.max(first ? broken - first[0] : end, typical * 6), typical * 30);
    scale = plotWidth() / (span * 1.12);
    from = broken - span;
    later();
  }
  function bring(t, trackAt) {
    const x = pixel(t);
    if (x < GUTTER + 20 || x > width - 20) from = t - plotWidth() / 2 / scale;
    const track = tracks[trackAt];
    if (track.top < stage.scrollTop) stage.scrollTop = track.top;
    if (track.top + track.height > stage.scrollTop + stage.clientHeight) stage.scrollTop = track.top + track.height - stage.clientHeight;
    later();
  }

  // ---- the item under the pointer ----

  function under(px, py) {
    if (px < GUTTER) return null;
    const flag = flags.find((one) => px >= one.left - 2 && px <= one.right && py >= one.top && py <= one.bottom);
    if (flag) return flag.fault ? { fault: flag.fault } : { at: flag.at };
    const track = tracks.find((one) => py >= one.top && py < one.top + one.height);
    if (!track) return null;
    const mark = nearest(track.marks, px, 8);
    if (mark && Math.abs(py - track.y) < (mark.what === LIED ? 15 : 10)) return { at: mark.at };
    if (track.sort === 2) return callUnder(track, px);
    if (track.sort === 1) {
      const off = py - track.y, edge = BAND / 2;
      const tick = off < -edge + 2 && off > -edge - 9 && !hidden.has("persisted") ? nearest(track.persisted, px, 3)
        : off > edge - 2 && off < edge + 9 && !hidden.has("applied") ? nearest(track.applied, px, 3) : null;
      if (tick) return { at: tick.at };
      if (Math.abs(off) <= edge) {
        const t = timeAt(px), period = track.periods[Math.max(firstAt(track.periods, t) - 1, 0)];
        return period && period.at >= 0 ? { at: period.at } : null;
      }
    }
    return lineUnder(px, py);
  }
  function nearest(list, px, most) {
    let best = null, gap = most;
    for (let at = firstAt(list, timeAt(px - most)); at < list.length && pixel(list[at].t) <= px + most; at++) {
      const away = Math.abs(pixel(list[at].t) - px);
      if (away <= gap) { best = list[at]; gap = away; }
    }
    return best;
  }
  function callUnder(track, px) {
    let best = null, gap = 4;
    for (const call of track.calls) {
      const away = Math.max(pixel(call.t) - px, px - Math.max(pixel(call.until), pixel(call.t) + 2), 0);
      if (away < gap) { best = call; gap = away; }
    }
    return best ? { at: best.at } : null;
  }
  function lineUnder(px, py) {
    let best = null, gap = 5;
    for (const line of seen) {
      if (!stands(line)) continue;
      const x0 = pixel(line.t), x1 = pixel(line.until);
      if (px < x0 - gap || px > x1 + gap) continue;
      const y0 = yAt(line, 0), y1 = yAt(line, line.way), dx = x1 - x0, dy = y1 - y0;
      const along = Math.min(Math.max(((px - x0) * dx + (py - y0) * dy) / (dx * dx + dy * dy || 1), 0), 1);
      const away = Math.hypot(px - x0 - along * dx, py - y0 - along * dy);
      if (away < gap) { best = line; gap = away; }
    }
    return best ? { at: best.message.at, end: best.at } : null;
  }
  const same = (a, b) => (a && b ? a.at === b.at && a.fault === b.fault : a === b);

  // ---- pointer ----

  navigate(canvas, stage, {
    pan: (px) => { from += px / scale; later(); },
    zoom: (by, px) => zoom(by, Math.max(px, GUTTER)),
    click: (event) => choose(under(event.offsetX, event.offsetY), true),
    move: (event) => {
      const item = event && under(event.offsetX, event.offsetY);
      if (same(item, hovered)) return;
      hovered = item;
      canvas.style.cursor = item ? "pointer" : "";
      showDetail();
      later();
    },
  });

  const overviewTo = (event) => {
    const t = ((event.offsetX - GUTTER) / plotWidth()) * end * 1.02;
    from = t - plotWidth() / 2 / scale;
    later();
  };
  overview.addEventListener("pointerdown", (event) => { overview.setPointerCapture(event.pointerId); overviewTo(event); });
  overview.addEventListener("pointermove", (event) => { if (event.buttons & 1) overviewTo(event); });

  // ---- keys and buttons ----

  const pan = (share) => { from += (plotWidth() * share) / scale; later(); };
  const KEYS = {
    ArrowLeft: () => pan(-0.15), ArrowRight: () => pan(0.15), ArrowUp: () => step(-1), ArrowDown: () => step(1),
    PageUp: () => pan(-0.9), PageDown: () => pan(0.9), Home: () => { from = 0; later(); }, End: () => { from = end; later(); },
    "+": () => zoom(1.4, GUTTER + plotWidth() / 2), "=": () => zoom(1.4, GUTTER + plotWidth() / 2), "-": () => zoom(1 / 1.4, GUTTER + plotWidth() / 2),
    0: fit, f: fit, v: toViolation, Escape: () => choose(null, true), "/": () => $("filter").focus(),
  };
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || /^(INPUT|SELECT|TEXTAREA)$/.test(event.target.tagName)) return;
    const does = Object.hasOwn(KEYS, event.key) ? KEYS[event.key] : null;
    if (!does) return;
    event.preventDefault();
    does();
  });
  $("fit").addEventListener("click", fit);
  $("violation").addEventListener("click", toViolation);
  $("violation").hidden = broken === null;
  $("closer").addEventListener("click", () => zoom(1.5, GUTTER + plotWidth() / 2));
  $("farther").addEventListener("click", () => zoom(1 / 1.5, GUTTER + plotWidth() / 2));
  $("copy").addEventListener("click", async () => {
    const text = $("command").textContent;
    try { await navigator.clipboard.writeText(text); } catch {
      // Without permission to write to the clipboard, select the command so that the user can copy it.
      getSelection().selectAllChildren($("command"));
      $("copy").textContent = "Marked";
      return;
    }
    $("copy").textContent = "Copied";
  });
  $("filter").addEventListener("input", (event) => { filter(event.target.value); listAnew(); later(); });

  // ---- legend ----

  /** Renames the roles for a single protocol, and removes what it does not have. */
  function useWords() {
    for (const role of ROLES) {
      const entry = document.querySelector(`.roles .${ROLE_COLOURS[role]}`).parentNode;
      if (roleName(role)) entry.lastChild.textContent = roleName(role);
      else entry.remove();
    }
    document.querySelector(".roles .snapshot").closest("span").remove();
    $("filter").placeholder = `node:2 -kind:${words.heartbeats[0].toLowerCase()} "${TERM} 3"`;
  }
  function legend() {
    const counts = new Map(data.kinds.map((kind) => [kind, 0]));
    for (const message of messages.values()) counts.set(kindOf(message), counts.get(kindOf(message)) + 1);
    const rows = data.kinds.map((kind, at) => [kind, colourName[at], counts.get(kind), "kind"]);
    const ticks = (what) => tracks.reduce((sum, track) => sum + track[what].length, 0);
    if (!words) rows.push(["persisted", "persisted", ticks("persisted"), "tick"]);
    rows.push(["applied", "applied", ticks("applied"), "tick"]);
    if (data.liars.length) rows.push(["lies", "bad", events.filter((event) => event[2] === LIED).length, "lie"]);
    if (words) useWords();
    const buttons = rows.map(([kind, colour, count, sort]) => {
      const button = document.createElement("button");
      button.type = "button";
      button.className = sort;
      button.style.setProperty("--colour", `var(--${colour})`);
      button.textContent = (words && kind === "applied" ? words.applies : kind) + " ";
      button.appendChild(document.createElement("small")).textContent = grouped(count);
      button.title = "Click hides or shows it, double click shows it alone";
      button.setAttribute("aria-pressed", "true");
      button.addEventListener("click", () => { if (!hidden.delete(kind)) hidden.add(kind); pressed(); });
      button.addEventListener("dblclick", () => {
        const alone = rows.every(([other]) => (other === kind) !== hidden.has(other));
        hidden.clear();
        if (!alone) for (const [other] of rows) if (other !== kind) hidden.add(other);
        pressed();
      });
      return button;
    });
    const pressed = () => {
      buttons.forEach((button, at) => button.setAttribute("aria-pressed", String(!hidden.has(rows[at][0]))));
      listAnew();
      later();
    };
    $("kinds").replaceChildren(...buttons);
  }

