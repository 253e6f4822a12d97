/**
 * The web's global events `error`, `unhandledrejection` and `rejectionhandled`.
 *
 * Transactions and workflows learn from them that a function has failed which nothing awaits.
 * Without them, such a transaction would commit half of its work.
 */
import process from "node:process";

type Emit = (this: unknown, name: string | symbol, ...args: unknown[]) => boolean;
type Listener = (event: Event) => void;

/** The event about a rejected promise. */
export class PromiseRejectionEvent extends Event {
  constructor(type: string, readonly promise: unknown, readonly reason?: unknown) {
    super(type, { cancelable: true });
  }
}

class ErrorEvent extends Event {
  constructor(readonly error: unknown) {
    super("error", { cancelable: true });
  }
}

const target = new EventTarget();
let isForwarding = false;
/** The versions of `process.emit` that dispatch the events. */
const wrappers = new WeakSet<Emit>();
/** The listeners of `error`, the newest last. */
const errorListeners: Listener[] = [];
let unguardedNextTick = process.nextTick;

/** Takes the place of `globalThis` as the target of these events. */
const globalEvents = {
  addEventListener(type: string, listener: Listener): void {
    if (!isForwarding) forwardProcessEvents();
    target.addEventListener(type, listener);
    if (type !== "error") return;
    if (errorListeners.length === 0) unguardedNextTick = process.nextTick;
    errorListeners.push(listener);
    process.nextTick = guardedNextTick;
  },
  removeEventListener(type: string, listener: Listener): void {
    target.removeEventListener(type, listener);
    if (type !== "error" || !errorListeners.includes(listener)) return;
    errorListeners.splice(errorListeners.indexOf(listener), 1);
    if (errorListeners.length === 0) process.nextTick = unguardedNextTick;
  },
  dispatchEvent: (event: Event): boolean => target.dispatchEvent(event),
};

// The bundles look for it here (../platform_imports.ts). Of two copies of the runtime, the first sets it.
Reflect.defineProperty(globalThis, Symbol.for("mycnet.globalEvents"), { value: globalEvents });

/**
 * Dispatches each event of the process before its own listeners get it, and keeps a cancelled one
 * from them. A listener of the process would not do: its mere presence keeps Node.js from ending
 * for the program's own errors.
 */
function forwardProcessEvents(): void {
  isForwarding = true;
  let emit = forwarding(process.emit as Emit);
  // Libraries such as signal-exit assign `process.emit`, and later put back one that they have saved.
  Object.defineProperty(process, "emit", {
    configurable: true,
    get: () => emit,
    set: (next: Emit) => emit = wrappers.has(next) ? next : forwarding(next),
  });
}

function forwarding(emit: Emit): Emit {
  const wrapper: Emit = function (name, ...args) {
    const event = eventOf(name, args);
    if (event !== undefined && !globalEvents.dispatchEvent(event)) return true;
    return emit.call(this, name, ...args);
  };
  wrappers.add(wrapper);
  return wrapper;
}

function eventOf(name: string | symbol, [first, second]: unknown[]): Event | undefined {
  switch (name) {
    case "unhandledRejection":
      return new PromiseRejectionEvent("unhandledrejection", second, first);
    case "rejectionHandled":
      return new PromiseRejectionEvent("rejectionhandled", first);
    case "uncaughtException":
      return new ErrorEvent(first);
  }
}

/**
 * Node.js throws the error of an `abort` listener only in the next tick, when `abortSafely` has
 * stopped listening. So a tick's error goes to the listener that was there when it was scheduled.
 */
function guardedNextTick(callback: (...args: unknown[]) => void, ...args: unknown[]): void {
  const listener = errorListeners.at(-1);
  unguardedNextTick(() => {
    try {
      callback(...args);
    } catch (error) {
      const event = new ErrorEvent(error);
      listener?.(event);
      if (!event.defaultPrevented) throw error;
    }
  });
}
