/** The memory of a real process, for `Host.memory`. */
import type { ProcessMemory } from "../mod.ts";

type Collector = (options: object) => void;

let collector: Collector | undefined;

/** Measures this process's memory, and collects its garbage. */
export const processMemory: ProcessMemory = {
  measure() {
    const { rss, heapUsed, external } = Deno.memoryUsage();
    return { residentBytes: rss, heapBytes: heapUsed + external };
  },
  collectGarbage() {
    collector ??= findCollector();
    // Only this kind of collection also gives free pages back to the system.
    collector({ type: "major", execution: "sync", flavor: "last-resort" });
  },
};

/** V8 exposes `gc` in contexts that are created while its flag is set. */
function findCollector(): Collector {
  const { gc } = globalThis as { gc?: Collector };
  if (gc !== undefined) return gc;
  const { setFlagsFromString } = globalThis.process.getBuiltinModule("node:v8");
  try {
    setFlagsFromString("--expose-gc");
    const exposed: Collector = globalThis.process.getBuiltinModule("node:vm").runInNewContext("gc");
    setFlagsFromString("--no-expose-gc");
    return exposed;
  } catch {
    return () => {}; // V8 then shrinks its heap by itself, after about half a minute of rest.
  }
}
