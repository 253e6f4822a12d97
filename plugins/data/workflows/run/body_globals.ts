/**
 * Wraps the globals through which a replay could differ from the body's first execution.
 *
 * A body is an ordinary function, without a sandbox. So the wrappers look at the async context.
 * While a body itself is running (in a turn, outside its steps and `detached`), the clock shows the
 * run's recorded time, a random number ends the body, and `Promise.race` tells the run which
 * promises have lost. All other code gets the original behaviour.
 *
 * The wrappers are never removed, since a library may have wrapped them in turn.
 * recorded_globals.ts has their behaviour in a body.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import { isDetached } from "../../../../core/mod.ts";
import { type BodyRejections, currentBody } from "./rejections.ts";

const combinators = ["race", "any", "all", "allSettled"] as const;
/** The name of a function of `Promise` that waits for several promises. */
export type Combinator = typeof combinators[number];

/** What the globals do in one execution of a body. */
export interface BodyGlobals {
  /** Returns the time that every replay sees at this place. */
  now(): number;
  /** The body has called this source of randomness. */
  drewRandom(source: string): void;
  /** Returns the result of a combinator. @param original combines plain promises. */
  combine(name: Combinator, members: unknown[], original: Combine): Promise<unknown>;
}

/** A combinator of `Promise`. */
export type Combine = (members: unknown[]) => Promise<unknown>;
type Method = (this: unknown, ...args: unknown[]) => unknown;
type BodyMethod = (globals: BodyGlobals, original: Method, args: unknown[]) => unknown;

/**
 * The bodies that are in a turn. A body is identified by its `BodyRejections`, which its async
 * context holds. While there is none, a wrapper does nothing but test this.
 */
const inTurn = new ChurnMap<BodyRejections, BodyGlobals>();
/** The functions that this file has installed, so that none is wrapped twice. */
const wrappers = new WeakSet<object>();

const temporalViews: Record<string, (now: Temporal.ZonedDateTime) => unknown> = {
  instant: (now) => now.toInstant(),
  zonedDateTimeISO: (now) => now,
  plainDateTimeISO: (now) => now.toPlainDateTime(),
  plainDateISO: (now) => now.toPlainDate(),
  plainTimeISO: (now) => now.toPlainTime(),
};

/** Gives a body its globals until `leaveTurn`. */
export function enterTurn(body: BodyRejections, globals: BodyGlobals): void {
  inTurn.set(body, globals);
}

/**
 * Ends a turn. A timer that the body has started, such as a logger's, then gets the real globals.
 */
export function leaveTurn(body: BodyRejections): void {
  inTurn.delete(body);
}

function currentGlobals(): BodyGlobals | undefined {
  if (inTurn.size === 0) return undefined;
  const body = currentBody();
  return body === undefined || isDetached() ? undefined : inTurn.get(body);
}

/** Wraps each global that is not wrapped yet. A simulation replaces some, and restores them later. */
export function wrapGlobals(): void {
  wrapDate();
  wrapTemporal();
  wrapRandom("Math", "random");
  wrapRandom("crypto", "randomUUID");
  wrapRandom("crypto", "getRandomValues");
  for (const name of combinators) {
    wrap(Promise, name, (globals, original, [members]) => {
      if (!(Symbol.iterator in Object(members))) return original(members);
      return globals.combine(name, [...members as unknown[]], original as Combine);
    });
  }
}

function wrap(target: object, key: string, inBody: BodyMethod): void {
  const original: Method = Reflect.get(target, key);
  if (wrappers.has(original)) return;
  function wrapper(this: unknown, ...args: unknown[]): unknown {
    const globals = currentGlobals();
    if (globals === undefined) return original.apply(this, args);
    return inBody(globals, original.bind(this), args);
  }
  wrappers.add(wrapper);
  Object.defineProperty(wrapper, "name", { value: key });
  Object.defineProperty(target, key, { value: wrapper, writable: true, configurable: true });
}

/**
 * The call still returns a real random value, because a library may keep it in a pool for others.
 */
function wrapRandom(owner: "Math" | "crypto", key: string): void {
  wrap(globalThis[owner], key, (globals, original, args) => {
    globals.drewRandom(`${owner}.${key}()`);
    return original(...args);
  });
}

function wrapTemporal(): void {
  if (!("Temporal" in globalThis)) return; // Node.js 24 lacks it.
  const clock: typeof Temporal.Now = Reflect.get(Temporal, "Now");
  for (const [key, view] of Object.entries(temporalViews)) {
    wrap(clock, key, (globals, _original, [zone = clock.timeZoneId()]) => {
      const now = Temporal.Instant.fromEpochMilliseconds(globals.now());
      return view(now.toZonedDateTimeISO(zone as Temporal.TimeZoneLike));
    });
  }
}

/**
 * Replaces `Date` with a proxy, but only in bodies. Libraries compare `value.constructor` with
 * `Date`, so both are replaced there, and both stay the original elsewhere.
 */
function wrapDate(): void {
  const getter = Object.getOwnPropertyDescriptor(globalThis, "Date")?.get;
  if (getter !== undefined && wrappers.has(getter)) return;
  const recorded = recordedDate(Date);
  replaceInBodies(Date.prototype, "constructor", recorded);
  replaceInBodies(globalThis, "Date", recorded);
}

/**
 * Makes a property read as `inBody` in a body. Others may still assign it, which changes what the
 * rest of the program reads.
 */
function replaceInBodies(target: object, key: string, inBody: unknown): void {
  let usual: unknown = Reflect.get(target, key);
  const get = (): unknown => currentGlobals() === undefined ? usual : inBody;
  function set(this: object, value: unknown): void {
    if (this === target) usual = value;
    else Object.defineProperty(this, key, { value, writable: true, configurable: true });
  }
  wrappers.add(get);
  Object.defineProperty(target, key, { get, set, configurable: true });
}

function recordedDate(original: DateConstructor): DateConstructor {
  const now = (): number => currentGlobals()?.now() ?? original.now();
  const recorded: DateConstructor = new Proxy(original, {
    get: (target, key) => key === "now" ? now : Reflect.get(target, key),
    apply: () => new original(now()).toString(),
    construct: (target, args, subclass) =>
      Reflect.construct(
        target,
        args.length > 0 ? args : [now()],
        subclass === recorded ? target : subclass,
      ),
  });
  return recorded;
}
