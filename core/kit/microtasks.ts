/** Waits for the promises that are already settling. */

/** The promise that callers share, until it has asked for its tick. */
let shared: Promise<void> | undefined;

/** Resolves when the microtask queue is empty. Unlike a barrier, it does not wait for other I/O. */
export function microtasksEnded(): Promise<void> {
  shared ??= new Promise((resolve) => {
    void Promise.resolve().then(() => {
      shared = undefined;
      globalThis.process.nextTick(resolve);
    });
  });
  return shared;
}
