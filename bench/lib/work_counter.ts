/** Counts what this process does. Function calls come from V8's precise coverage. */
import { createHook } from "node:async_hooks";
import { Session } from "node:inspector/promises";

/** The counts by what was counted. */
export type WorkCounts = Record<string, number>;

/** The functions that each count adds up, as the end of a path and a name. */
const countedFunctions: Record<string, readonly string[]> = {
  "decodings": ["codec/mod.ts decodeWith"],
  "encodings": ["codec/plain_encoder.ts encode"],
  "validations": ["kit/parsing.ts parseValue"],
  "messages": ["prefix.ts writeMessage"],
  "socket writes": ["/connection.ts write"],
};

const noEvents = { promises: 0, timers: 0, immediates: 0, fsyncs: 0 };

/** Returns how often the event loop has slept. */
function wakeUps(): number {
  const status = Deno.readTextFileSync("/proc/thread-self/status");
  return Number(/^voluntary_ctxt_switches:\s*(\d+)/m.exec(status)![1]);
}

/**
 * Starts to count, which slows the process for good. Call it before the counted code first runs.
 * @returns a function that returns the counts since its previous call.
 */
export async function countWork(): Promise<() => Promise<WorkCounts>> {
  const session = new Session();
  session.connect();
  await session.post("Profiler.enable");
  await session.post("Profiler.startPreciseCoverage", { callCount: true });
  let events = { ...noEvents };
  createHook({
    init(_id, type) {
      if (type === "Timeout") events.timers++;
      if (type === "Immediate") events.immediates++;
    },
  }).enable();
  // Deno 2.9 has no public hook that sees promises.
  Reflect.get(Deno, Reflect.get(Deno, "internal")).core.setPromiseHooks(() => events.promises++);
  const { syncData } = Deno.FsFile.prototype;
  Deno.FsFile.prototype.syncData = function () {
    events.fsyncs++;
    return syncData.call(this);
  };
  let wakeUpsBefore = wakeUps();
  return async () => {
    const counts: WorkCounts = { ...events, "wake-ups": wakeUps() - wakeUpsBefore };
    const { result } = await session.post("Profiler.takePreciseCoverage");
    const calls = result.flatMap(({ url, functions }) =>
      functions.map((it) => ({ name: `${url} ${it.functionName}`, count: it.ranges[0].count }))
    );
    for (const [what, endings] of Object.entries(countedFunctions)) {
      counts[what] = calls.filter(({ name }) => endings.some((it) => name.endsWith(it)))
        .reduce((sum, it) => sum + it.count, 0);
    }
    events = { ...noEvents };
    wakeUpsBefore = wakeUps();
    return counts;
  };
}
