"use strict";
// Functions for pages that draw timelines on a canvas.

const $ = (id) => document.getElementById(id);
const FONT = "11px ui-monospace, SFMono-Regular, Menlo, Consolas, monospace";

/** The colors of the style sheet with these names. */
function coloursOf(names) {
  const style = getComputedStyle(document.documentElement);
  return Object.fromEntries(names.map((name) => [name, style.getPropertyValue("--" + name).trim()]));
}

/** Gives a canvas a size in pixels of the page, with the resolution of the screen. */
function sizeCanvas(canvas, width, height) {
  const ratio = window.devicePixelRatio || 1;
  canvas.width = Math.round(width * ratio);
  canvas.height = Math.round(height * ratio);
  canvas.style.height = height + "px";
  canvas.getContext("2d").setTransform(ratio, 0, 0, ratio, 0, 0);
}

/** A pattern of diagonal lines. */
function hatch(pen, back, ink) {
  const tile = document.createElement("canvas");
  tile.width = tile.height = 8;
  const brush = tile.getContext("2d");
  brush.fillStyle = back;
  brush.fillRect(0, 0, 8, 8);
  brush.strokeStyle = ink;
  brush.beginPath();
  for (const shift of [-8, 0, 8]) { brush.moveTo(shift, 8); brush.lineTo(shift + 8, 0); }
  brush.stroke();
  return pen.createPattern(tile, "repeat");
}

/** A function that calls `draw` once before the next frame, however often it is called. */
function oncePerFrame(draw) {
  let waits = false;
  return () => {
    if (waits) return;
    waits = true;
    requestAnimationFrame(() => { waits = false; draw(); });
  };
}

/** The position of the first item that is not before something, in a sorted list. */
function firstNot(isBefore, list) {
  let low = 0, high = list.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBefore(list[middle])) low = middle + 1; else high = middle;
  }
  return low;
}

/** A list of names and texts. */
function definitions(pairs) {
  const list = document.createElement("dl");
  for (const [name, text] of pairs) {
    list.appendChild(document.createElement("dt")).textContent = name;
    list.appendChild(document.createElement("dd")).textContent = text;
  }
  return list;
}

/** Lets the wheel zoom a canvas, and pan it with Shift. */
function zoomWithWheel(canvas, { pan, zoom }) {
  canvas.addEventListener("wheel", (event) => {
    event.preventDefault();
    if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) pan(event.deltaX || event.deltaY);
    else zoom(Math.exp(-Math.max(Math.min(event.deltaY, 120), -120) / 400), event.offsetX);
  }, { passive: false });
}

/**
 * Lets the pointer drag a canvas, which `scroll` contains, and the wheel zoom it.
 * `pan(px)` moves the view to the right, `zoom(by, px)` changes its scale around a position, `click` and `move` get other events.
 */
function navigate(canvas, scroll, { pan, zoom, click, move }) {
  let drag = null;
  canvas.addEventListener("pointerdown", (event) => {
    drag = { x: event.clientX, y: event.clientY, far: false };
    if (event.pointerType !== "touch") canvas.setPointerCapture(event.pointerId);
  });
  canvas.addEventListener("pointermove", (event) => {
    if (!drag) { move(event); return; }
    const dx = event.clientX - drag.x, dy = event.clientY - drag.y;
    drag.far ||= Math.abs(dx) + Math.abs(dy) > 4;
    if (!drag.far) return;
    canvas.classList.add("drags");
    [drag.x, drag.y] = [event.clientX, event.clientY];
    scroll.scrollTop -= dy;
    pan(-dx);
  });
  const drop = (event) => {
    if (drag && !drag.far && event.type === "pointerup") click(event);
    drag = null;
    canvas.classList.remove("drags");
  };
  canvas.addEventListener("pointerup", drop);
  canvas.addEventListener("pointercancel", drop);
  canvas.addEventListener("pointerleave", () => move(null));
  canvas.addEventListener("dblclick", (event) => zoom(2, event.offsetX));
  zoomWithWheel(canvas, { pan, zoom });
}
