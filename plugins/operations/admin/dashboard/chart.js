/** Charts of the last 15 minutes, with axes and a cursor for the pointer and the keyboard. */
// @ts-check
/** @import { Props } from "./types.ts" */
import { addRecorded, latestOf, stepMs, stepOf, steps, valueAt, valuesOf } from "./series.js";
import { clusterNow, read, update } from "./state.js";
import { bytes, clock, count, h, ms, percent, plural } from "./ui.js";

/**
 * @typedef {object} Unit
 * @property {(value: number) => string} format
 * @property {number} least The top of the value axis is at least this.
 * @property {number} [base] The factor between two unit prefixes. Default: 1000.
 */

/** @satisfies {Record<string, Unit>} */
export const units = {
  rate: { format: (it) => `${count(it)}/s`, least: 2 },
  latency: { format: (it) => it === 0 ? "0 ms" : ms(it), least: 1 },
  traffic: { format: (it) => `${bytes(it)}/s`, least: 100, base: 1024 },
  cpu: { format: percent, least: 0.1 },
};

const refreshMs = 60_000;
/** The most nodes in one history. With more, its totals cover only a part of the cluster. */
const maxRecordedNodes = 64;
/** Steps between two labels of the time axis: five minutes. */
const tickSteps = 60;

/** @type {{ key: string, step: number } | undefined} */
let cursor;
/**
 * The first refresh comes early, for nodes that were still being dialled.
 * @type {Set<string | undefined>}
 */
const loadedOnce = new Set();

/**
 * Loads the recorded history of the cluster, or of one node. Returns a note if it is incomplete.
 * @param {string} [node]
 */
export function loadHistory(node) {
  const everyMs = loadedOnce.has(node) ? refreshMs : stepMs;
  const { value, error } = read("GET /api/v1/cluster/history", { query: { node } }, everyMs);
  if (value === undefined) return error && h("p.quiet", `Could not load the history: ${error}`);
  loadedOnce.add(node);
  const { nodes, missing } = value;
  const isPartial = missing.length > 0 && nodes.length >= maxRecordedNodes;
  addRecorded(value, node === undefined && !isPartial);
  if (missing.length === 0) return undefined;
  const names = missing.length > 3 ? plural(missing.length, "node") : missing.join(", ");
  return h(
    "p.quiet.history-note",
    isPartial
      ? `In clusters of more than ${maxRecordedNodes} nodes, totals start when the page is opened.`
      : `No recorded history from ${names} (unreachable).` +
        (node === undefined ? " Earlier totals cover only the other nodes." : ""),
  );
}

/** A round number for the top of the value axis. @param {number} max @param {Unit} unit */
function axisTop(max, { least, base = 1000 }) {
  const value = Math.max(max, least);
  const prefix = base ** Math.max(0, Math.floor(Math.log(value) / Math.log(base)));
  const power = prefix * 10 ** Math.floor(Math.log10(value / prefix));
  return power * ([1, 2, 4, 6, 8].find((it) => it * power >= value) ?? 10);
}

/** The horizontal position of a step, in percent. @param {number} index */
const xOf = (index) => Math.round(index * 1e4 / (steps - 1)) / 100;

/**
 * The line and the area below it. Both break at gaps.
 * @param {string} selector
 * @param {(number | undefined)[]} values
 * @param {number} top
 */
function curve(selector, values, top) {
  let line = "", area = "";
  values.forEach((value, i) => {
    if (value === undefined) return;
    const point = `${xOf(i)},${(100 - value / top * 100).toFixed(1)}`;
    const starts = values[i - 1] === undefined;
    line += starts ? `M${point}h0` : `L${point}`; // `h0` makes a lone value a dot.
    area += `${starts ? `M${xOf(i)},100` : ""}L${point}`;
    if (values[i + 1] === undefined) area += "V100Z";
  });
  return h(
    selector,
    { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true },
    h("path.area", { d: area }),
    h("path.line", { d: line }),
  );
}

/** @param {(number | undefined)[]} values */
const maxOf = (values) => Math.max(...values.map((it) => it ?? 0));

/** A sparkline: a small chart without axes. @param {string} key */
export function spark(key) {
  const values = valuesOf(key, clusterNow().at);
  return curve("svg.spark", values, maxOf(values) * 1.15 || 1);
}

/**
 * The attributes that make a plot a slider over its steps.
 * @param {string} key
 * @param {number} first The first step of the plot.
 * @param {number} index The position of the cursor.
 * @returns {Props}
 */
function cursorControls(key, first, index) {
  /** @param {number} to */
  const move = (to) => {
    cursor = { key, step: first + Math.max(0, Math.min(steps - 1, to)) };
    update();
  };
  const hide = () => {
    if (cursor?.key === key) cursor = undefined;
    update();
  };
  /** @type {Props["onPointerMove"]} */
  const point = ({ clientX, currentTarget }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    move(Math.round((clientX - left) / width * (steps - 1)));
  };
  return {
    role: "slider",
    tabIndex: 0,
    "aria-valuemin": 0,
    "aria-valuemax": steps - 1,
    "aria-valuenow": index,
    onPointerDown: point,
    onPointerMove: point,
    /** @param {PointerEvent} event */
    onPointerLeave: ({ pointerType }) => pointerType !== "touch" && hide(),
    onFocus: () => cursor?.key !== key && move(index),
    onBlur: hide,
    onKeyDown(event) {
      const moves = { ArrowLeft: -1, ArrowRight: 1, PageDown: -12, PageUp: 12 };
      const by = new Map(Object.entries({ ...moves, Home: -steps, End: steps })).get(event.key);
      if (event.key === "Escape") hide();
      if (by === undefined) return;
      event.preventDefault();
      // Keys can repeat faster than frames are drawn, so `index` may be out of date.
      move((cursor?.key === key ? cursor.step - first : index) + by);
    },
  };
}

/** Labels at every full five minutes. @param {number} first The first step of the plot. */
function timeAxis(first) {
  const ticks = [0, 1, 2].map((i) => (Math.ceil(first / tickSteps) + i) * tickSteps);
  return h(
    ".time-axis",
    { "aria-hidden": true },
    ticks.map((it) =>
      h("span", { style: { left: `${xOf(it - first)}%` } }, clock(it * stepMs).slice(0, 5))
    ),
  );
}

/**
 * A card with the latest value of a series and its chart.
 * @param {string} label
 * @param {string} key
 * @param {Unit} unit
 */
export function chart(label, key, unit, tone = "info") {
  const { at } = clusterNow();
  const values = valuesOf(key, at);
  const first = stepOf(at) - steps + 1;
  const top = axisTop(maxOf(values), unit);
  const pointed = cursor?.key === key ? Math.max(0, cursor.step - first) : undefined;
  const index = Math.min(steps - 1, pointed ?? steps);
  const [value, latest] = [values[index], latestOf(key)];
  const nodes = key.includes(" ") ? undefined : valueAt("nodes", first + index);
  const reading = `${clock((first + index) * stepMs).slice(0, 8)} · ` +
    (value === undefined ? "no data" : unit.format(value)) +
    (value !== undefined && nodes ? ` · ${plural(Math.round(nodes), "node")}` : "");
  const left = `${xOf(index)}%`;
  return h(
    `.card.chart.${tone}`,
    { key },
    h(
      ".summary",
      h("span.quiet", label),
      h("strong", latest === undefined ? "–" : unit.format(latest)),
    ),
    h(".reading", { "aria-hidden": true }, pointed !== undefined && reading),
    h(
      ".value-axis",
      { "aria-hidden": true },
      [top, top / 2, 0].map((it) => h("span", unit.format(it))),
    ),
    h(
      ".plot",
      {
        ...cursorControls(key, first, index),
        "aria-label": `${label}, last 15 minutes`,
        "aria-valuetext": reading,
      },
      curve("svg", values, top),
      pointed !== undefined && h("i.cursor", { style: { left } }),
      pointed !== undefined && value !== undefined &&
        h("i.marker", { style: { left, bottom: `${value / top * 100}%` } }),
    ),
    timeAxis(first),
  );
}
