/**
 * Keeps the rejections of a body's promises from the program's error reporters.
 *
 * A branch that is awaited later may fail first. That is an unhandled rejection, which would end
 * each host that replays the run. A listener prevents that.
 *
 * But Deno calls the global listeners in the order of their registration, even those that capture,
 * so a reporter that was set up first would still see the event. While workflows are hosted,
 * {@linkcode hideBodyRejections} therefore takes it out before any listener.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { type AsyncContext, currentContext, inCleanContext } from "../../../../core/mod.ts";

/**
 * Set in a body's code. Deno reports a rejection in the async context in which it happened.
 *
 * Each value lives until a full garbage collection (see `CallBox`), so it must not refer to its run.
 */
const bodies = new AsyncLocalStorage<BodyRejections | undefined>();
/** The promises whose rejection was hidden. Their `rejectionhandled` event is hidden too. */
const hidden = new WeakMap<Promise<unknown>, BodyRejections>();
let isListening = false;

/** The rejected promises of one execution of a body that nothing awaits. */
export class BodyRejections {
  /** The error of each such promise. It is up to date after `rejectionEventsFired`. */
  readonly unawaited: Map<Promise<unknown>, unknown> = new Map();
  /** Takes the error of each such promise that is not a step's own. */
  onBranchFailure: (error: unknown) => void = () => {};
  readonly #stepPromises = new Set<Promise<unknown>>();
  /** The async context in which the body has last started a step. */
  #bodyContext: AsyncContext;
  /** The same context without the body's marker, for its steps. */
  #stepContext: AsyncContext;

  /** Starts the body, in a context that holds nothing of any request. */
  start<T>(body: () => T): T {
    return inCleanContext(() => {
      this.#stepContext = currentContext();
      return this.#runAsBody(() => {
        this.#bodyContext = currentContext();
        return body();
      });
    });
  }

  #runAsBody<T>(body: () => T): T {
    if (!isListening) listen();
    return bodies.run(this, body);
  }

  /** Returns the current async context for a step, whose rejections are not the body's. */
  stepContext(): AsyncContext {
    const context = currentContext();
    // Deriving a context copies it, and most bodies have only one.
    if (context !== this.#bodyContext) {
      this.#bodyContext = context;
      this.#stepContext = bodies.run(undefined, currentContext);
    }
    return this.#stepContext;
  }

  /** Rejects a step's promise, which the body may await many turns later. */
  rejectStep({ promise, reject }: PromiseWithResolvers<unknown>, error: unknown): void {
    this.#stepPromises.add(promise);
    this.#runAsBody(() => reject(error));
  }

  /** Notes a rejection that has no handler yet. */
  add(promise: Promise<unknown>, error: unknown): void {
    this.unawaited.set(promise, error);
    if (!this.#stepPromises.has(promise)) this.onBranchFailure(error);
  }
}

/** Returns the body whose code is running, unless that is in one of its steps. */
export function currentBody(): BodyRejections | undefined {
  return bodies.getStore();
}

/** The listeners stay, because a dropped body may still reject. */
function listen(): void {
  isListening = true;
  for (const type of ["unhandledrejection", "rejectionhandled"] as const) {
    globalThis.addEventListener(type, (event) => {
      if (takeBodyEvent(event)) event.stopImmediatePropagation();
    });
  }
}

let wrapperUsers = 0;
let wrapper: Disposable | undefined;

/** Hides the events of bodies from all other listeners, until every caller has disposed of it. */
export function hideBodyRejections(): Disposable {
  wrapperUsers++;
  if (wrapperUsers === 1) wrapper = wrapDispatch();
  const use = new DisposableStack();
  use.defer(() => {
    wrapperUsers--;
    if (wrapperUsers === 0) wrapper![Symbol.dispose]();
  });
  return use;
}

function wrapDispatch(): Disposable {
  const original = globalThis.dispatchEvent;
  function dispatch(this: EventTarget, event: Event): boolean {
    if (event instanceof PromiseRejectionEvent && takeBodyEvent(event)) return false;
    return original.call(this, event);
  }
  globalThis.dispatchEvent = dispatch;
  return {
    [Symbol.dispose]() {
      // Another library may have wrapped it since.
      if (globalThis.dispatchEvent === dispatch) globalThis.dispatchEvent = original;
    },
  };
}

/** Handles an event, and returns true, if it is about a body's promise. */
function takeBodyEvent(event: PromiseRejectionEvent): boolean {
  if (event.type === "rejectionhandled") {
    const owner = hidden.get(event.promise);
    owner?.unawaited.delete(event.promise);
    return owner !== undefined;
  }
  const body = bodies.getStore();
  if (body === undefined) return false;
  event.preventDefault();
  hidden.set(event.promise, body);
  body.add(event.promise, event.reason);
  return true;
}
