/**
 * The data behind the charts: 15 minutes of values, in steps of five seconds.
 *
 * The live stream fills the steps while the page is open. The nodes' recorded history fills the
 * others. A step that neither covers is a gap.
 */
// @ts-check
/** @import { ClusterHistory, ClusterNode, ClusterView } from "./types.ts" */

/** The length of a step, in ms. */
export const stepMs = 5000;
/** The number of steps in a chart. */
export const steps = 180;

/** @type {Map<number, Map<string, { sum: number, count: number }>>} By step, then by series. */
const live = new Map();
/** @type {Map<number, Map<string, number>>} By step, then by series. */
const recorded = new Map();
/** @type {Map<string, number>} The latest value of each series. */
let current = new Map();
/** @type {Map<string, number>} By node id: `own.at` of the first report of its process. */
let firstReports = new Map();
/** @type {WeakSet<ClusterHistory>} */
const merged = new WeakSet();

/** The step that contains a time. @param {number} at */
export const stepOf = (at) => Math.floor(at / stepMs);

/** Whether a service belongs to the runtime. @param {string} service */
export const isInternal = (service) => service.startsWith("mycnet.");

/** The statistics of a node's application methods. @param {ClusterNode} node */
export function methodsOf({ id, own }) {
  const methods = own?.methods.filter((it) => !isInternal(it.service)) ?? [];
  return methods.map((it) => ({ ...it, id }));
}

/** Adds one update of the live stream. @param {ClusterView} cluster */
export function addLive({ at, nodes, links }) {
  const before = firstReports;
  firstReports = new Map();
  current = new Map();
  /** @type {(key: string, value: number) => unknown} */
  const add = (key, value) => current.set(key, (current.get(key) ?? 0) + value);
  for (const node of nodes) {
    const { id, own } = node;
    if (own === undefined) continue;
    // A first report has no rates, or rates averaged over the time in which no page was open.
    const run = `${id} ${own.startedAt}`;
    firstReports.set(run, before.get(run) ?? own.at);
    if (firstReports.get(run) === own.at) continue;
    add("nodes", 1);
    add(`cpu ${id}`, own.cpu);
    for (const key of ["calls", "errors", `calls ${id}`]) add(key, 0);
    for (const { service, method, callRate, errorRate, p99Ms } of own.methods) {
      add(`method ${service}/${method}`, callRate);
      if (isInternal(service)) continue;
      for (const key of ["calls", `calls ${id}`]) add(key, callRate);
      add("errors", errorRate);
      if (p99Ms !== undefined) current.set("p99", Math.max(current.get("p99") ?? 0, p99Ms));
    }
  }
  if (current.size > 0) add("bytes", links.reduce((total, it) => total + it.byteRate, 0));

  const step = stepOf(at);
  const values = live.get(step) ?? new Map();
  live.set(step, values);
  for (const [key, value] of current) {
    const { sum = 0, count = 0 } = values.get(key) ?? {};
    values.set(key, { sum: sum + value, count: count + 1 });
  }
  for (const all of [live, recorded]) {
    for (const it of all.keys()) if (Math.abs(step - it) >= steps) all.delete(it);
  }
}

/**
 * Adds recorded history. Earlier values stay, so a node that dies keeps its past on this page.
 * @param {ClusterHistory} history
 * @param {boolean} hasTotals False if the totals do not describe the cluster.
 */
export function addRecorded(history, hasTotals) {
  if (merged.has(history)) return;
  merged.add(history);
  const { start, total, nodes, methods } = history;
  total.nodes.forEach((count, i) => {
    const values = recorded.get(stepOf(start) + i) ?? new Map();
    recorded.set(stepOf(start) + i, values);
    /** @type {(key: string, series: (number | null)[]) => unknown} */
    const set = (key, series) => series[i] !== null && values.set(key, series[i]);
    for (const { id, callRate, cpu } of nodes) {
      set(`calls ${id}`, callRate);
      set(`cpu ${id}`, cpu);
    }
    if (!hasTotals || (count ?? 0) < (values.get("nodes") ?? 0)) return;
    set("nodes", total.nodes);
    set("calls", total.callRate);
    set("errors", total.errorRate);
    set("bytes", total.byteRate);
    set("p99", total.p99Ms);
    for (const { name, callRate } of methods) set(`method ${name}`, callRate);
  });
}

/** The latest value of a series. @param {string} key */
export const latestOf = (key) => current.get(key);

/** The value of a series in one step; undefined in a gap. @param {string} key @param {number} step */
export function valueAt(key, step) {
  const seen = live.get(step)?.get(key);
  return seen ? seen.sum / seen.count : recorded.get(step)?.get(key);
}

/** The values of the 15 minutes up to a time, oldest first. @param {string} key @param {number} at */
export const valuesOf = (key, at) =>
  Array.from({ length: steps }, (_, i) => valueAt(key, stepOf(at) - steps + 1 + i));
