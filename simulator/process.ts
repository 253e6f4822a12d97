/**
 * Tracks which simulated process is running, so that globals such as `Date` can answer for it.
 *
 * All nodes share one JavaScript realm. The current process travels in an AsyncLocalStorage, which
 * follows every `await`. Control enters a node in three places, and each sets it: the node's start
 * and stop, its event loop, and the methods of its `Node` (see {@linkcode bindNode}).
 */
import { AsyncLocalStorage } from "node:async_hooks";
import {
  type AsyncContext,
  currentContext,
  type Host,
  inCleanContext,
  inContext,
  overrideCleanContext,
} from "../core/mod.ts";
import type { Node } from "../core/node/node.ts";
import type { Random } from "./random.ts";

/** One incarnation of a node, or the scenario. */
export interface SimProcess {
  /** Provides the clocks and timers. */
  readonly host: Host;
  /** The application's own stream, so that its draws do not change the runtime's. */
  readonly random: Random;
  /** The wall-clock time in ms at which the monotonic clock read 0. */
  readonly timeOrigin: number;
  /** Runs a timer's callback. If it throws, the run fails, as a real process would exit. */
  guard(callback: () => void): void;
}

const storage = new AsyncLocalStorage<SimProcess>();
const processes = new WeakMap<object, SimProcess>();
/** For each process, the async context that it was last entered from, and the resulting one. */
const lastEntries = new WeakMap<
  SimProcess,
  { readonly outer: AsyncContext; readonly inner: AsyncContext }
>();
/** For each process, the async context that holds nothing else. */
const cleanContexts = new WeakMap<SimProcess, AsyncContext>();
const bound = new WeakSet<object>();

/** Returns the running process, or undefined in code that started outside the simulation. */
export function currentProcess(): SimProcess | undefined {
  return storage.getStore();
}

/** Registers the process that an event loop belongs to. */
export function registerProcess(loop: object, parts: Omit<SimProcess, "timeOrigin">): void {
  const process = { ...parts, timeOrigin: parts.host.wallTime() - parts.host.now() };
  processes.set(loop, process);
  cleanContexts.set(process, inCleanContext(() => storage.run(process, currentContext)));
  overrideCleanContext(cleanContextOfProcess);
}

function cleanContextOfProcess(): AsyncContext {
  const process = currentProcess();
  return process && cleanContexts.get(process);
}

/** Runs `work` and its continuations in the process of an event loop, if it has one. */
export function runOnLoop<T>(loop: object, work: () => T): T {
  const process = processes.get(loop);
  return process === undefined ? work() : runAs(process, work);
}

/**
 * Equivalent to `storage.run`, which builds a new context each time and would slow a simulation down
 * by 5%. All events enter from the driver's context, so the last result can usually be reused.
 */
export function runAs<T>(process: SimProcess, work: () => T): T {
  if (process === storage.getStore()) return work();
  const outer = currentContext();
  let entry = lastEntries.get(process);
  if (entry === undefined || entry.outer !== outer) {
    lastEntries.set(process, entry = { outer, inner: storage.run(process, currentContext) });
  }
  return inContext(entry.inner, work);
}

/** The methods of `Node` that return an object through which application code is reached. */
const handleFactories: ReadonlySet<PropertyKey> = new Set([
  "client",
  "session",
  "sessions",
  "table",
  "store",
  "queue",
  "workflow",
  "workflows",
]);

/**
 * Makes the methods of a node run in the current process, for every caller. A local call or a
 * transaction passes through no event loop, so its handler would otherwise run as the scenario.
 */
export function bindNode(node: Node): void {
  const process = currentProcess();
  if (process === undefined) return;
  bindMethods(node, process, handleFactories);
  for (const part of [node.cluster, node.bulk, node.membership]) {
    if (part !== undefined) bindMethods(part, process);
  }
}

/** Replaces methods in place, because a proxy would break identity and private fields. */
function bindMethods(
  target: object,
  process: SimProcess,
  factories?: typeof handleFactories,
): void {
  if (bound.has(target)) return;
  bound.add(target);
  for (const key of methodKeys(target)) {
    const method: unknown = Reflect.get(target, key);
    if (typeof method !== "function") continue;
    const isFactory = factories?.has(key) ?? false;
    const value = (...args: unknown[]): unknown => {
      const result = runAs(process, () => method.apply(target, args));
      // A generator resumes in the context of its reader, so streams are bound as well.
      const isStream = result?.[Symbol.asyncIterator] !== undefined;
      if (isFactory || isStream) bindMethods(result, process);
      return result;
    };
    Reflect.defineProperty(target, key, { value, writable: true, configurable: true });
  }
}

/** Lists own and inherited keys that may be methods. Lazily bound methods have a setter. */
function methodKeys(target: object): Set<PropertyKey> {
  const keys = new Set<PropertyKey>();
  for (let it = target; it !== null && it !== Object.prototype; it = Object.getPrototypeOf(it)) {
    for (const key of Reflect.ownKeys(it)) {
      const { value, set } = Object.getOwnPropertyDescriptor(it, key)!;
      if (key !== "constructor" && (value ?? set) !== undefined) keys.add(key);
    }
  }
  return keys;
}
