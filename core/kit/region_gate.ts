/**
 * A shared/exclusive lock between the Workers that write to a region and its commits.
 *
 * Each side sets its own flag before it checks the other's, so at least one of them sees the
 * conflict.
 */
import type { SharedRegion } from "../contracts/memory.ts";
import { MycnetError } from "../kernel/errors.ts";
import type { Host } from "../kernel/host.ts";

// Indexes into the gate: the number of active writers, and the commit's flag.
const writers = 0;
const shut = 1;
/** How long a commit, and so its whole thread, waits for writers, in ms. */
const writerTimeoutMs = 500;
/** The gates that this thread has shut. It may write itself, as in `region.update`. */
const shutHere = new WeakSet<SharedRegion["gate"]>();

/**
 * Writes to a region from a Worker atomically: a commit includes all of the write or none of it.
 *
 * @example
 * ```ts
 * import { type SharedRegion, writeRegion } from "@mycnet/runtime";
 *
 * const move = (shared: SharedRegion) => writeRegion(shared, (bytes) => (bytes[0]--, bytes[9000]++));
 * ```
 * @param shared the `region.shared` handle that was posted to the Worker.
 * @param write must be short, synchronous and not reentrant, because commits wait for it.
 */
export function writeRegion<T>(
  shared: SharedRegion,
  write: (bytes: SharedRegion["bytes"]) => T,
): T {
  const { gate, bytes } = shared;
  if (shutHere.has(gate)) return write(bytes);
  while (true) {
    Atomics.add(gate, writers, 1);
    try {
      if (Atomics.load(gate, shut) === 0) return write(bytes);
    } finally {
      Atomics.sub(gate, writers, 1);
      if (Atomics.load(gate, shut) === 1) Atomics.notify(gate, writers);
    }
    Atomics.wait(gate, shut, 1);
  }
}

/** Keeps writers out until disposed. @throws `timeout` if one does not leave. */
export function pauseWriters(host: Pick<Host, "now">, { gate }: SharedRegion): Disposable {
  const resume = () => {
    shutHere.delete(gate);
    Atomics.store(gate, shut, 0);
    Atomics.notify(gate, shut);
  };
  Atomics.store(gate, shut, 1);
  const untilMs = host.now() + writerTimeoutMs;
  for (let count; (count = Atomics.load(gate, writers)) !== 0;) {
    if (Atomics.wait(gate, writers, count, untilMs - host.now()) !== "timed-out") continue;
    resume();
    throw new MycnetError(
      "timeout",
      `a Worker did not return from writeRegion within ${writerTimeoutMs} ms`,
      {
        remedy:
          "Write less per call. If the Worker was terminated during a write, reopen the region.",
      },
    );
  }
  shutHere.add(gate);
  return { [Symbol.dispose]: resume };
}
