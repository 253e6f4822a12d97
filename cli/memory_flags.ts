/**
 * The environment that makes a Deno process fit a memory limit. The launcher loads this file.
 *
 * Most of a busy node's memory is garbage, and free memory that the allocator keeps. V8 sizes its
 * heap for the machine and not for the container, and both take their settings only at the start.
 */
import { mebibyte } from "../core/kit/byte_size.ts";

/** Up to this limit, memory is worth more than the CPU time that saving it costs, in MiB. */
const tightLimitMiB = 1024;

/** Returns the variables for a process with this limit. */
export function memoryEnvironment(limitBytes: number): Record<string, string> {
  const limitMiB = Math.floor(limitBytes / mebibyte);
  // Not less, or V8 would end the process before the node starts to refuse work.
  const heapLimit = `--max-old-space-size=${limitMiB}`;
  // The young generation takes three times this size.
  const semiSpaceMiB = Math.min(32, Math.max(2, Math.floor(limitMiB / 64)));
  const growthPercent = limitMiB <= tightLimitMiB ? 30 : 100;
  return {
    DENO_V8_FLAGS:
      `${heapLimit},--max-semi-space-size=${semiSpaceMiB},--heap-growing-percent=${growthPercent}`,
    // glibc: one pool for all threads, and large blocks go back to the system when they are freed.
    MALLOC_ARENA_MAX: "1",
    MALLOC_MMAP_THRESHOLD_: "131072",
  };
}

/** Returns those of the variables that the user has not set. Without a limit there are none. */
export function missingMemoryEnvironment(
  limitBytes: number | undefined,
  environment: Readonly<Record<string, string | undefined>>,
): Record<string, string> {
  if (limitBytes === undefined) return {};
  const wanted = Object.entries(memoryEnvironment(limitBytes));
  return Object.fromEntries(wanted.filter(([name]) => environment[name] === undefined));
}
