/**
 * Finds the functions that a body has started, that have failed, and that nothing awaits.
 *
 * One such as `items.forEach(async ...)` may have made half of its calls. Only the process's
 * `unhandledrejection` event shows its failure, and Deno fires that in the function's async context.
 * The event is left to the program.
 */
import { currentCall, type ParentCall } from "../../../core/mod.ts";

/** The reasons of one body's unhandled rejections, by promise. */
export type Rejections = Map<Promise<unknown>, unknown>;

const byBody = new WeakMap<ParentCall, Rejections>();
const byPromise = new WeakMap<Promise<unknown>, Rejections>();
let isListening = false;

/** Returns a live map of the unhandled rejections of the code that runs with `body` as its call. */
export function watchRejections(body: ParentCall): Rejections {
  if (!isListening) listen();
  const rejections: Rejections = new Map();
  byBody.set(body, rejections);
  return rejections;
}

function listen(): void {
  isListening = true;
  globalThis.addEventListener("unhandledrejection", ({ promise, reason }) => {
    const call = currentCall();
    const rejections = call && byBody.get(call);
    if (rejections === undefined) return;
    rejections.set(promise, reason);
    byPromise.set(promise, rejections);
  });
  // The body may await the function later.
  globalThis.addEventListener("rejectionhandled", ({ promise }) => {
    byPromise.get(promise)?.delete(promise);
  });
}
