/**
 * Switches the whole async context: every AsyncLocalStorage, and OpenTelemetry's context.
 *
 * Links, timers and batches serve many requests, but run in the context of whichever one started
 * them. Programs keep their tenant or database transaction there, so code that is called from such
 * shared work must first get a clean context, or the one in which it was passed.
 */

declare const brand: unique symbol;

/** A captured async context. */
export type AsyncContext = { readonly [brand]: true } | undefined;

/** Deno's internal functions. Unlike `AsyncLocalStorage.snapshot`, they allocate nothing. */
interface ContextAccess {
  getAsyncContext?(): AsyncContext;
  setAsyncContext?(context: AsyncContext): void;
}

/** A context on Node.js: an `AsyncResource`, which takes a hundredth of a snapshot's time. */
interface Scope {
  runInAsyncScope<T>(work: () => T): T;
}

// Browsers load this file with shared definitions, so it may not require Deno or a `node:` module.
const deno: object = globalThis.Deno ?? {};
const { getAsyncContext, setAsyncContext }: ContextAccess =
  Reflect.get(deno, Reflect.get(deno, "internal"))?.core ?? {};
const hooks = getAsyncContext
  ? undefined
  : globalThis.process?.getBuiltinModule?.("node:async_hooks");
const emptyContext: AsyncContext = setAsyncContext ? undefined : currentContext();
let chooseCleanContext: (() => AsyncContext) | undefined;

/** Captures the context of the running code. */
export function currentContext(): AsyncContext {
  if (getAsyncContext) return getAsyncContext();
  return (hooks && new hooks.AsyncResource("mycnet")) as unknown as AsyncContext;
}

/** Runs `work` and its continuations in a captured context. */
export function inContext<T>(context: AsyncContext, work: () => T): T {
  if (!setAsyncContext) {
    return context ? (context as unknown as Scope).runInAsyncScope(work) : work();
  }
  const outer = getAsyncContext!();
  setAsyncContext(context);
  try {
    return work();
  } finally {
    setAsyncContext(outer);
  }
}

/** Runs `work` and its continuations in a context that holds nothing of any request. */
export function inCleanContext<T>(work: () => T): T {
  return inContext(chooseCleanContext?.() ?? emptyContext, work);
}

/** Lets the simulator keep its current node in clean contexts. Undefined means the empty one. */
export function overrideCleanContext(choose: () => AsyncContext): void {
  chooseCleanContext = choose;
}
