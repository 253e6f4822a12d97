/** Counts all that this process does for some work. */
import { TLSSocket } from "node:tls";
import { GCProfiler, getHeapStatistics } from "node:v8";
import type { Node } from "../../mod.ts";
import { type Cost, mapNumbers } from "./cost.ts";
import { countFunctionCalls } from "./function_calls.ts";

/** Runs `work`, and returns the cost of one of its operations. */
export type Meter = (operations: number, work: () => Promise<void>) => Promise<Cost>;

/** Tells `onCall` of each call of some built-in methods, with its first argument. */
function spyOn(prototype: object, methods: readonly string[], onCall: (first: never) => void) {
  for (const name of methods) {
    const method = Reflect.get(prototype, name);
    Reflect.set(prototype, name, function (this: unknown, first: never) {
      onCall(first);
      return method.apply(this, arguments);
    });
  }
}

/** Returns totals that go up from now on. */
function countPlatformCalls() {
  const totals = { "promises": 0, "socket writes": 0, "fsyncs": 0, "disk bytes": 0 };
  const file = Deno.FsFile.prototype;
  spyOn(TLSSocket.prototype, ["write"], () => totals["socket writes"]++);
  spyOn(file, ["sync", "syncSync", "syncData", "syncDataSync"], () => totals.fsyncs++);
  spyOn(file, ["write", "writeSync"], (bytes: Uint8Array) => totals["disk bytes"] += bytes.length);
  // Deno 2.9 has no public hook that sees promises.
  Reflect.get(Deno, Reflect.get(Deno, "internal")).core.setPromiseHooks(() => totals.promises++);
  return totals;
}

function linkTotals(nodes: readonly Node[]) {
  const links = nodes.flatMap((it) => it.members()).flatMap((it) => it.links);
  return {
    "messages": sum(links.map((it) => it.messagesSent)),
    "wire bytes": sum(links.map((it) => it.bytesSent)),
  };
}

/** Adds what was collected to the heap's growth. V8's own total is off by up to 500 KB a reading. */
async function allocatedBytes(work: () => Promise<void>): Promise<number> {
  const profiler = new GCProfiler();
  profiler.start();
  const usedBefore = getHeapStatistics().used_heap_size;
  await work();
  const growth = getHeapStatistics().used_heap_size - usedBefore;
  const collected = profiler.stop().statistics.map(({ beforeGC, afterGC }) =>
    beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
  );
  return growth + sum(collected);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, it) => total + it, 0);
}

/** Starts to count, which slows the process for good. */
export async function startMeter(nodes: readonly Node[]): Promise<Meter> {
  const platformTotals = countPlatformCalls();
  const takeCalls = await countFunctionCalls();
  return async (operations, work) => {
    // Reading a count is work too, so each is read outside those that it would raise.
    const linksBefore = linkTotals(nodes);
    await takeCalls();
    const before = { ...linksBefore, ...platformTotals };
    const heapBytes = await allocatedBytes(work);
    const platformAfter = { ...platformTotals };
    const callsByFile = await takeCalls();
    const after = { ...linkTotals(nodes), ...platformAfter };
    const counts = {
      "functions": sum(Object.values(callsByFile)),
      "heap bytes": heapBytes,
      ...mapNumbers(after, (total, name) => total - before[name]),
    };
    return {
      counts: mapNumbers(counts, (it) => it / operations),
      callsByFile: mapNumbers(callsByFile, (it) => it / operations),
    };
  };
}
