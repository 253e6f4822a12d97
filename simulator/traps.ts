/**
 * Replaces the globals that a seed does not determine while a simulation runs.
 *
 * Network, files and subprocesses are trapped: they throw, and name the alternative. Clocks, timers
 * and randomness answer for the running process (process.ts), and stay real for code that started
 * outside the simulation. Everything is restored afterwards.
 *
 * Not replaced: other references taken before the run (`const { now } = Date` at the top of a
 * module), the functions of `node:fs`, `node:dns` and `node:crypto`, and a first-time `import()`. The
 * double run finds those. The runtime's own code is held to its Host by the `host-only` lint rule.
 * The driver keeps one real function, {@linkcode nextTurn}: a barrier in virtual time would wait
 * for itself.
 */
import { Socket as DatagramSocket } from "node:dgram";
import { Server, Socket } from "node:net";
import { setImmediate, setTimeout as realSetTimeout } from "node:timers";
import { MycnetError } from "../core/mod.ts";
import { currentProcess, runAs, type SimProcess } from "./process.ts";
import type { Random } from "./random.ts";
import { maxDelayMs, TimerIds, toDelayMs, VirtualTimer } from "./timers.ts";

/** Marks a trap, so that a second simulation, even of another copy of the runtime, sees the first. */
const mark = Symbol.for("mycnet.simulation.trap");

const files = "access files outside of the run, or use the store capability";
const sockets = "use the transport or the datagrams capability";

/** Calls `run` in the next turn of the real event loop, after all ready promises. */
export function nextTurn(run: () => void): void {
  setImmediate(run);
}

/** The I/O functions of `Deno`, by the advice that their error gives. */
const denoTraps: Readonly<Record<string, readonly string[]>> = {
  [files]: [
    "chmod,chown,copyFile,create,link,lstat,makeTempDir,makeTempFile,mkdir,open,readDir,readFile",
    "readLink,readTextFile,realPath,remove,rename,stat,symlink,truncate,utime,writeFile,writeTextFile",
  ].join().split(",").flatMap((name) => [name, `${name}Sync`]),
  [sockets]: [
    ..."connect,connectTls,connectQuic,listen,listenTls,listenDatagram,resolveDns".split(","),
    ..."startTls,serve,QuicEndpoint,upgradeWebTransport".split(","),
  ],
  "start processes outside of the run": ["Command", "spawn", "watchFs", "cron"],
};

interface Replacement {
  readonly target: object;
  readonly key: PropertyKey;
  readonly descriptor: PropertyDescriptor;
}

/** Throws the error of a trap. */
type Trap = (what: string, instead: string) => never;

/**
 * Makes all nondeterministic APIs throw until disposed, including the clocks, timers and randomness
 * that `simulate` provides. @throws `simulation_failed` if already set.
 */
export function setTraps(onTrap: (what: string) => void = () => {}): Disposable {
  const spring = trapFor(onTrap);
  return install(() => [...ioTraps(spring), ...hostTraps(spring)]);
}

/** Traps I/O and simulates clocks, timers and randomness until disposed. */
export function simulateGlobals(onTrap: (what: string) => void): Disposable {
  const ids = new TimerIds();
  const stack = new DisposableStack();
  stack.use(install(() => [
    ...ioTraps(trapFor(onTrap)),
    ...virtualClocks(),
    ...virtualTimers(ids),
    ...virtualNodeTimers(ids, stack),
    ...seededRandomness(),
    ...boundAbortListeners(),
  ]));
  return stack;
}

function trapFor(onTrap: (what: string) => void): Trap {
  return (what, instead) => {
    onTrap(what);
    throw new MycnetError(
      "simulation_trap",
      `${what} is nondeterministic in a simulation; ${instead}`,
    );
  };
}

function install(replacements: () => readonly Replacement[]): Disposable {
  if (mark in globalThis) {
    throw new MycnetError(
      "simulation_failed",
      "another simulation is running in this process; run one at a time",
    );
  }
  const saved = replacements().map(({ target, key, descriptor }) => {
    const before = Object.getOwnPropertyDescriptor(target, key);
    Object.defineProperty(target, key, { ...descriptor, configurable: true });
    return { target, key, before };
  });
  Object.defineProperty(globalThis, mark, { value: true, configurable: true });
  return {
    [Symbol.dispose]: () => {
      for (const { target, key, before } of saved) {
        if (before === undefined) Reflect.deleteProperty(target, key);
        else Object.defineProperty(target, key, before);
      }
      Reflect.deleteProperty(globalThis, mark);
    },
  };
}

function replace(target: object, key: PropertyKey, value: unknown): Replacement {
  return { target, key, descriptor: { value, writable: true } };
}

/** Returns the traps for some functions of the global object, or of its member `owner`. */
function traps(spring: Trap, owner: string, advice: Record<string, string>): Replacement[] {
  const path = owner === "" ? [] : owner.split(".");
  const target = path.reduce<object>((it, key) => Reflect.get(it, key), globalThis);
  return Object.keys(advice).filter((key) => key in target).map((key) =>
    // Not an arrow function, so that `new` triggers it as well.
    replace(target, key, function () {
      spring([...path, key].join("."), advice[key]);
    })
  );
}

function ioTraps(spring: Trap): Replacement[] {
  const subtle = new Proxy({}, {
    get: (_target, key) => () =>
      spring(`crypto.subtle.${String(key)}()`, "use the synchronous functions of node:crypto"),
  });
  return [
    ...traps(spring, "", {
      fetch: sockets,
      WebSocket: sockets,
      EventSource: sockets,
      Worker: "start workers outside of the run",
      BroadcastChannel: "use host.emit() and host.on()",
    }),
    ...Object.entries(denoTraps).flatMap(([instead, names]) =>
      traps(spring, "Deno", sameAdvice(names, instead))
    ),
    ...nodeSocketTraps(spring),
    replace(crypto, "subtle", subtle),
  ];
}

/** A module's exports cannot be replaced, but `node:tls` and `node:http` also end in these methods. */
function nodeSocketTraps(spring: Trap): Replacement[] {
  const trap = (module: string, type: { name: string; prototype: object }, key: string) =>
    replace(type.prototype, key, () => spring(`${type.name}.${key} of ${module}`, sockets));
  return [
    trap("node:net", Socket, "connect"),
    trap("node:net", Server, "listen"),
    ...["bind", "connect", "send"].map((key) => trap("node:dgram", DatagramSocket, key)),
  ];
}

function hostTraps(spring: Trap): Replacement[] {
  const temporalNames = Object.getOwnPropertyNames(Temporal.Now);
  return [
    ...traps(spring, "", {
      setTimeout: "use host.after() or host.sleep()",
      setInterval: "use host.every()",
      setImmediate: "use host.barrier()",
    }),
    ...traps(spring, "AbortSignal", { timeout: "use host.after() and an AbortController" }),
    ...traps(spring, "Math", { random: "use host.random()" }),
    ...traps(spring, "performance", { now: "use host.now()" }),
    ...traps(spring, "crypto", {
      getRandomValues: "use host.randomBytes()",
      randomUUID: "use host.id()",
    }),
    ...traps(spring, "Temporal.Now", sameAdvice(temporalNames, "use host.wallTime()")),
    replace(globalThis, "Date", trappedDate(spring)),
  ];
}

function sameAdvice(names: readonly string[], instead: string): Record<string, string> {
  return Object.fromEntries(names.map((name) => [name, instead]));
}

/** Returns a `Date` that parses and formats, but throws when asked for the current time. */
function trappedDate(spring: Trap): DateConstructor {
  const now = () => spring("Date.now", "use host.wallTime()");
  return new Proxy(Date, {
    get: (target, key, receiver) => key === "now" ? now : Reflect.get(target, key, receiver),
    construct: (target, args, newTarget) =>
      args.length > 0
        ? Reflect.construct(target, args, newTarget)
        : spring("new Date()", "use new Date(host.wallTime())"),
    apply: () => spring("Date()", "use new Date(host.wallTime())"),
  });
}

/** Replaces a function for simulated processes. The proxy keeps its properties, as for `promisify`. */
function virtual<Args extends unknown[]>(
  target: object,
  key: string,
  simulated: (process: SimProcess, ...args: Args) => unknown,
): Replacement {
  const apply = (real: () => unknown, _self: unknown, args: Args): unknown => {
    const process = currentProcess();
    return process === undefined ? Reflect.apply(real, target, args) : simulated(process, ...args);
  };
  return replace(target, key, new Proxy(Reflect.get(target, key), { apply }));
}

function virtualClocks(): Replacement[] {
  const RealDate = Date;
  const { timeOrigin } = performance;
  const VirtualDate = new Proxy(RealDate, {
    construct: (target, args, newTarget) =>
      Reflect.construct(target, args.length > 0 ? args : [RealDate.now()], newTarget),
    apply: () => new RealDate(RealDate.now()).toString(),
  });
  const instant = ({ host }: SimProcess): Temporal.Instant =>
    Temporal.Instant.fromEpochMilliseconds(host.wallTime());
  const inZone = (key: string, convert: (now: Temporal.ZonedDateTime) => unknown): Replacement =>
    virtual(
      Temporal.Now,
      key,
      (process, zone: Temporal.TimeZoneLike = Temporal.Now.timeZoneId()) =>
        convert(instant(process).toZonedDateTimeISO(zone)),
    );
  return [
    replace(globalThis, "Date", VirtualDate),
    replace(RealDate.prototype, "constructor", VirtualDate),
    virtual(RealDate, "now", ({ host }) => host.wallTime()),
    virtual(performance, "now", ({ host }) => host.now()),
    {
      target: performance,
      key: "timeOrigin",
      descriptor: { get: () => currentProcess()?.timeOrigin ?? timeOrigin },
    },
    virtual(Temporal.Now, "instant", instant),
    inZone("zonedDateTimeISO", (now) => now),
    inZone("plainDateTimeISO", (now) => now.toPlainDateTime()),
    inZone("plainDateISO", (now) => now.toPlainDate()),
    inZone("plainTimeISO", (now) => now.toPlainTime()),
  ];
}

function virtualTimers(ids: TimerIds): Replacement[] {
  const start = (process: SimProcess, delayMs: number, repeats: boolean, call: unknown[]) => {
    const [callback, ...args] = call;
    if (typeof callback !== "function") {
      throw new TypeError(`a timer's callback must be a function, not ${typeof callback}`);
    }
    const settings = { process, ids, delayMs, repeats };
    const timer: VirtualTimer = new VirtualTimer(settings, () => callback.apply(timer, args));
    return timer;
  };
  const setter = (key: string, repeats: boolean): Replacement =>
    virtual(
      globalThis,
      key,
      (process, callback: unknown, delay: unknown, ...args: unknown[]) =>
        start(process, toDelayMs(delay), repeats, [callback, ...args]),
    );
  const clearer = (key: string): Replacement => {
    const real = Reflect.get(globalThis, key);
    return replace(globalThis, key, (handle: unknown): void => {
      const timer = handle instanceof VirtualTimer ? handle : ids.active.get(Number(handle));
      if (timer === undefined) real(handle);
      else timer.close();
    });
  };
  return [
    setter("setTimeout", false),
    setter("setInterval", true),
    virtual(globalThis, "setImmediate", (process, ...call) => start(process, 0, false, call)),
    ...["clearTimeout", "clearInterval", "clearImmediate"].map(clearer),
    virtual(AbortSignal, "timeout", (process, delay: unknown) => {
      const delayMs = Math.trunc(Number(delay));
      if (!Number.isSafeInteger(delayMs) || delayMs < 0) {
        throw new TypeError(`AbortSignal.timeout needs a delay of at least 0 ms, not ${delay}`);
      }
      const controller = new AbortController();
      const reason = () =>
        new DOMException("The operation was aborted due to timeout", "TimeoutError");
      start(process, delayMs, false, [() => controller.abort(reason())]);
      return controller.signal;
    }),
  ];
}

/** The internal fields of Deno's `Timeout`. */
interface NativeTimeout {
  _idleTimeout: number;
  readonly _onTimeout: (...args: unknown[]) => void;
  readonly _timerArgs?: unknown[];
  readonly _repeat: boolean;
  readonly _destroyed: boolean;
  refresh(): unknown;
  close(): unknown;
}

/**
 * Simulates the timers of `node:timers` and `node:timers/promises`. Their exports cannot be
 * replaced, so this hooks the internal method that arms a `Timeout`; the global timers do not rely
 * on it. The real timer is still armed, too far ahead to fire, because the module's `clearTimeout`
 * only finds armed ones.
 */
function virtualNodeTimers(ids: TimerIds, cleanup: DisposableStack): Replacement[] {
  const prototype = Object.getPrototypeOf(realSetTimeout(() => {}).close());
  const key = Object.getOwnPropertySymbols(prototype).find((it) =>
    it.description === "createTimer"
  );
  if (key === undefined) return [];
  const arm: (this: NativeTimeout) => number = prototype[key];
  return [replace(prototype, key, function (this: NativeTimeout): number {
    const process = currentProcess();
    if (process === undefined) return arm.call(this);
    const settings = { process, ids, delayMs: toDelayMs(this._idleTimeout), repeats: this._repeat };
    const timer: VirtualTimer = new VirtualTimer(settings, () => {
      if (this._destroyed) timer.close();
      else this._onTimeout(...this._timerArgs ?? []);
    });
    this.refresh = () => (timer.refresh(), this);
    this._idleTimeout = maxDelayMs;
    cleanup.defer(() => void this.close());
    return arm.call(this);
  })];
}

/**
 * Runs an abort listener in the process that added it. Otherwise a scenario that cancels a call
 * would run the node's reaction, such as the next queued handler, as its own code.
 */
function boundAbortListeners(): Replacement[] {
  type Args = [type: string, listener: EventListenerOrEventListenerObject, options?: never];
  const { prototype } = AbortSignal;
  // Not those of EventTarget: these also protect a signal of `AbortSignal.any` from collection.
  const { addEventListener: add, removeEventListener: remove } = prototype;
  const wrappers = new WeakMap<AbortSignal, WeakMap<object, EventListener>>();
  return [
    replace(prototype, "addEventListener", function (this: AbortSignal, ...args: Args): void {
      const [type, listener, options] = args;
      const process = currentProcess();
      if (process === undefined || typeof listener !== "function") return add.apply(this, args);
      const wrapper = wrappers.getOrInsertComputed(this, () => new WeakMap())
        .getOrInsert(listener, (event) => runAs(process, () => listener.call(this, event)));
      add.call(this, type, wrapper, options);
    }),
    replace(prototype, "removeEventListener", function (this: AbortSignal, ...args: Args): void {
      const [type, listener, options] = args;
      remove.call(this, type, wrappers.get(this)?.get(listener) ?? listener, options);
    }),
  ];
}

function seededRandomness(): Replacement[] {
  const validate = crypto.getRandomValues.bind(crypto);
  return [
    virtual(Math, "random", ({ random }) => random.float()),
    virtual(crypto, "randomUUID", ({ random }) => uuid(random)),
    virtual(crypto, "getRandomValues", ({ random }, array: Uint8Array<ArrayBuffer>) => {
      const { buffer, byteOffset, byteLength } = validate(array);
      new Uint8Array(buffer, byteOffset, byteLength).set(random.bytes(byteLength));
      return array;
    }),
  ];
}

/** Returns a version 4 UUID. */
function uuid({ hex, pick }: Random): string {
  return `${hex(8)}-${hex(4)}-4${hex(3)}-${pick([..."89ab"])}${hex(3)}-${hex(12)}`;
}
