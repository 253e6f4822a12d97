/**
 * Tracks the call that the current code is serving, so that nested calls can inherit from it.
 *
 * Nested calls inherit metadata, priority, the remaining deadline and the retry budget, and are
 * cancelled with their parent. Once a handler has finished, its call is no longer a parent, so
 * background work and connections that it started do not keep its metadata.
 *
 * The async context is used only if the handler is async or has ever returned a promise, or once
 * this process makes any calls. Otherwise a variable holds the call while its handler is on the
 * stack, which allocates nothing.
 */
import type { Priority } from "@mycnet/protocols/frame";
import { MycnetError } from "../kernel/errors.ts";
import type { Host } from "../kernel/host.ts";
import { contextVariable } from "./context_variable.ts";
import type { GatewayTerms } from "./gateway_call.ts";

/** An in-flight nested call, which is cancelled with its parent. */
export interface NestedCall {
  cancel(): void;
}

/** A call being served, as its nested calls see it. */
export interface ParentCall {
  /** True once the handler has finished. Later calls inherit nothing from it. */
  readonly finished: boolean;
  /** True if the handler returns a stream. */
  readonly isStream?: boolean;
  readonly metadata: Readonly<Record<string, string>>;
  readonly priority: Priority;
  /** The nesting depth; 0 for a call that was not made by a handler. */
  readonly depth: number;
  /** The sessions whose handlers wait for its nested calls, as `type/key`, outermost first. */
  sessions?: readonly string[] | undefined;
  /** True if this is the body of a transaction that has locked a session, given as `type/key`. */
  holds?(session: string): boolean;
  /** Set for some calls of a gateway. Nested calls do not inherit it. */
  readonly terms?: GatewayTerms | undefined;
  /** The retry budget that its nested calls share. */
  retriesLeft: number;
  /** Returns the ms left until the deadline: `Infinity` without one, 0 once it has passed. */
  deadline(): number;
  /** Cancels `nested` together with this call, until `release`. */
  adopt(nested: NestedCall): void;
  /** Forgets a nested call that has ended. */
  release(nested: NestedCall): void;
}

/** An async context may outlive its call. Emptying this box lets the call be collected. */
export interface CallBox {
  call: ParentCall | undefined;
}

/** How long the handler of a cancelled stream has to end by itself, in ms. */
const unwindMs = 250;

const storage = contextVariable<CallBox | undefined>();
const detachment = contextVariable<true>();
/** The call whose handler is on the stack, if it runs outside the async context. */
let onStack: ParentCall | undefined;
let callsAreMade = false;

/** Records that this process makes calls, so every handler may make nested ones. */
export function makingCalls(): void {
  callsAreMade = true;
}

/** Returns the call being served, if any. */
export function currentCall(): ParentCall | undefined {
  const ambient = onStack ?? storage.getStore()?.call;
  return ambient === undefined || ambient.finished ? undefined : ambient;
}

/** True if a call was cancelled, so that its nested calls fail at once. */
export function isCancelled(call: ParentCall): boolean {
  let wasCancelled = false;
  const probe: NestedCall = { cancel: () => wasCancelled = true };
  call.adopt(probe);
  call.release(probe);
  return wasCancelled;
}

const signalsOfCalls = new WeakMap<ParentCall, AbortSignal>();

/** Returns a signal that also aborts with the current call, for nested work that is not a call. */
export function withCallSignal(signal: AbortSignal | undefined): AbortSignal | undefined {
  const call = currentCall();
  if (call === undefined) return signal;
  const ofCall = signalsOfCalls.getOrInsertComputed(call, () => {
    const cancelled = new AbortController();
    call.adopt({ cancel: () => cancelled.abort(cancellationOf(call)) });
    return cancelled.signal;
  });
  return signal === undefined ? ofCall : AbortSignal.any([signal, ofCall]);
}

function cancellationOf(call: ParentCall): MycnetError {
  return call.deadline() > 0
    ? new MycnetError("aborted", "the call that this handler serves was cancelled")
    : new MycnetError("deadline_exceeded", "the call that this handler serves has timed out");
}

/**
 * Returns a signal that aborts when the current call is a cancelled stream whose handler does not
 * end. A watch ends with it, because a generator that waits for a quiet source cannot be closed from
 * outside. Other watches go on, since they may feed a cache that later calls share.
 */
export function callCancellation(
  host: Pick<Host, "after">,
): Disposable & { readonly signal: AbortSignal } {
  const call = currentCall();
  const cancelled = new AbortController();
  const owned = new DisposableStack();
  if (call?.isStream) {
    const abortIfStuck = (): void => {
      if (!call.finished) cancelled.abort();
    };
    const nested: NestedCall = {
      cancel() {
        if (!owned.disposed) owned.use(host.after(unwindMs, abortIfStuck));
      },
    };
    call.adopt(nested);
    owned.defer(() => call.release(nested));
  }
  return { signal: cancelled.signal, [Symbol.dispose]: () => owned.dispose() };
}

/**
 * Runs `serve` with `call` as the parent of the calls that it makes.
 * @param lasting false if the handler is expected to finish synchronously.
 */
export function serveWithin(call: ParentCall, serve: () => void, lasting: boolean): void {
  if (!lasting && !callsAreMade) return serveOnStack(call, serve);
  const box: CallBox = { call };
  storage.run(box, serve);
  if (call.finished) box.call = undefined;
}

/** Like {@linkcode serveWithin}, but `call` is the parent only until `serve` returns. */
export function serveOnStack(call: ParentCall, serve: () => void): void {
  onStack = call;
  try {
    serve();
  } finally {
    onStack = undefined;
  }
}

/** Runs `work` without a parent call. Use it for work that outlives a call, such as a new link. */
export function withoutCallContext<T>(work: () => T): T {
  if (storage.getStore() !== undefined) return runIn(undefined, work);
  const outer = onStack;
  onStack = undefined;
  try {
    return work();
  } finally {
    onStack = outer;
  }
}

/**
 * Runs background work that outlives the call being served, such as a cache refresh. Calls made in
 * it have their own deadlines and retries, and continue after the handler returns or its caller
 * disconnects. Metadata, priority and the call depth limit still propagate. The caller must catch
 * its errors. Outside a handler it simply runs the work.
 *
 * In a workflow's body, the work gets the real time and may draw random numbers, as a logger needs.
 *
 * @example
 * ```ts ignore
 * get: (key) => {
 *   void detached(() => refresh(key).catch(report));
 *   return cache.get(key);
 * },
 * ```
 */
export function detached<T>(work: () => T): T {
  const call = currentCall();
  return detachment.run(
    true,
    call === undefined ? work : () => runIn(new BackgroundCall(call), work),
  );
}

/** True inside {@linkcode detached}. */
export function isDetached(): boolean {
  return detachment.getStore() === true;
}

/** A parent call that inherits from another as `detached` does, and cancels nothing. */
export class BackgroundCall implements ParentCall {
  finished = false;
  readonly metadata: Readonly<Record<string, string>>;
  readonly priority: Priority;
  readonly depth: number;
  readonly deadline: () => number;
  retriesLeft = Infinity;

  constructor(parent: ParentCall | undefined, deadline: () => number = noDeadline) {
    this.metadata = parent?.metadata ?? {};
    this.priority = parent?.priority ?? "normal";
    this.depth = parent?.depth ?? 0;
    this.deadline = deadline;
  }

  adopt(_nested: NestedCall): void {}

  release(_nested: NestedCall): void {}
}

function noDeadline(): number {
  return Infinity;
}

/** Runs `work` with `call` as its parent call, replacing the current one. */
export function runIn<T>(call: ParentCall | undefined, work: () => T): T {
  return runInBox(call && { call }, work);
}

/** Like {@linkcode runIn}. Empty the box once its call has finished. */
export function runInBox<T>(box: CallBox | undefined, work: () => T): T {
  const outer = onStack;
  onStack = undefined;
  try {
    return storage.run(box, work);
  } finally {
    onStack = outer;
  }
}
