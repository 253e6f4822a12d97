/**
 * Deduplicates requests by idempotency key in one node's memory. key_claims.ts does it for the cluster.
 *
 * The first request with a key runs its handler, and its response is cached. The handler continues
 * if its caller is gone, so a caller that retries gets the result. A repeated request never reaches
 * the handler.
 *
 * A key is scoped to the calling node (its id from the handshake) and to the subject, so two
 * callers may use the same key. Keys are remembered, within limits, for the life of the process,
 * and survive reloads. The limits are per caller while there is space for all: a caller's keys and
 * responses evict only its own.
 */
import { createHash } from "node:crypto";
import { encode } from "@mycnet/protocols/codec";
import {
  copyOf,
  decodeFailure,
  encodeFailure,
  type ErrorCode,
  type Failure,
  fairShare,
} from "../../../core/mod.ts";

/** The default bounds. */
export const defaultResultLimits: ResultLimits = Object.freeze({
  maxEntries: 10_000,
  maxBytes: 16 * 1024 * 1024,
  maxAgeMs: 10 * 60_000,
});

/** Why a request with a key is refused. */
export interface Refusal {
  readonly code: ErrorCode;
  readonly message: string;
  readonly mayHaveRun: boolean;
  readonly remedy?: string;
}

/**
 * The least time that the handler of a key gets, in ms. Its caller may give up sooner, but a repeat
 * will come for the answer, and a handler that is cut off would leave none.
 */
export const keyedHandlerMs = 60_000;

/**
 * Returns what the repeats of a request get, or undefined if its key is free again. A handler that
 * has failed may have had its effect, so it runs again only if that is known to be harmless.
 * @param body the answer, which is copied.
 */
export function lastingOutcome(
  ok: boolean,
  body: Uint8Array,
  isIdempotent = false,
): Outcome | undefined {
  if (ok) return { ok, body: copyOf(body) };
  const { code, message, mayHaveRun } = decodeFailure(body);
  if (code === "application") return { ok, body: copyOf(body) };
  if (!mayHaveRun || isIdempotent) return undefined;
  const gone: Failure = {
    code: "answer_gone",
    message: `the first request with this idempotency key has failed with ${code}: ${message}`,
    mayHaveRun: true,
    details: { cause: { code, message } },
  };
  return { ok, body: encodeFailure(gone) };
}

/** Returns the digest of what a repeat must share with the first request. */
export function inputDigest(body: Uint8Array, claims = ""): string {
  return createHash("sha256").update(body).digest("base64") + claims;
}

/** The idempotency cache of one layer of a node. */
export class KeyedRequests {
  /** By caller, least recently swept first. */
  readonly #callers = new Map<string, ResultCache>();
  readonly #totals: Totals = { entries: 0, bytes: 0 };
  /** Read at each use. A layer that inherits the cache after a reload replaces it with its own. */
  limits: () => ResultLimits;
  readonly #now: () => number;

  /** @param now monotonic milliseconds. */
  constructor(
    deps: {
      readonly now: () => number;
      readonly limits?: () => ResultLimits;
    },
  ) {
    this.#now = () => deps.now();
    this.limits = deps.limits ?? (() => defaultResultLimits);
  }

  /** Keys remembered. */
  get size(): number {
    return this.#totals.entries;
  }

  /** Bytes of results that are kept. */
  get bytes(): number {
    return this.#totals.bytes;
  }

  /**
   * Registers a request that has a key.
   * @param subject what it calls, e.g. `service/method`.
   * @param body its input; valid during the call only.
   * @param claims the digest of a gateway client's claims, which a repeat must share too.
   * @param client the gateway's client for whom a handler has sent it. Another one is refused.
   */
  enter(
    caller: string,
    subject: string,
    key: string,
    body: Uint8Array,
    claims = "",
    client?: string,
  ): KeyedRequest {
    const results = this.#resultsOf(caller);
    const digest = inputDigest(body, claims);
    const claim = results.claim(`${subject}\n${key}`, digest, this.#now(), client);
    const request = new KeyedRequest(subject, claim, results, this.#now);
    if (claim.kind === "gone") {
      const message = `${subject} already ran with this idempotency key, but its response is no ` +
        "longer cached";
      request.refusal = { code: "answer_gone", message, mayHaveRun: true };
    } else if (claim.kind === "foreign") {
      const message = `this idempotencyKey was already used for ${subject} by another client`;
      const remedy = "Put the user's name into the key.";
      request.refusal = { code: "conflict", message, mayHaveRun: false, remedy };
    } else if (claim.kind === "differs") {
      const message = `this idempotencyKey was already used for ${subject} ` +
        `with a different input${claims && " or different claims"}`;
      // The first one may have run: a new key could do its work twice.
      request.refusal = { code: "invalid_argument", message, mayHaveRun: true };
    } else if (claim.kind === "full") {
      const message = `"${caller}" has reached the limit of ${results.size} in-flight ` +
        "idempotency keys; wait for responses";
      request.refusal = { code: "overloaded", message, mayHaveRun: false };
    }
    return request;
  }

  /** True if a caller has a request with this key that is running or remembered. */
  has(caller: string, subject: string, key: string): boolean {
    return this.#callers.get(caller)?.has(`${subject}\n${key}`) ?? false;
  }

  #resultsOf(caller: string): ResultCache {
    this.#sweepCallers();
    let results = this.#callers.get(caller);
    if (results === undefined) {
      const made: ResultCache = results = new ResultCache(() => {
        const { maxEntries, maxBytes, maxAgeMs } = this.limits();
        return {
          maxEntries: Math.floor(fairShare(2 * maxEntries, this.#totals.entries - made.size)),
          maxBytes: Math.floor(fairShare(2 * maxBytes, this.#totals.bytes - made.bytes)),
          maxAgeMs,
        };
      }, this.#totals);
      this.#callers.set(caller, results);
    }
    return results;
  }

  /**
   * Expires the entries of up to two callers, round robin, so that departed callers leave nothing
   * behind.
   */
  #sweepCallers(): void {
    const now = this.#now();
    for (const [caller, results] of [...this.#callers.entries().take(2)]) {
      results.forgetOld(now);
      this.#callers.delete(caller);
      if (results.size > 0) this.#callers.set(caller, results);
    }
  }
}

/** What a request gets in place of running its handler. */
export type Replay = Outcome | Refusal;

/**
 * One request with a key. The first runs its handler and calls `record`. Every other one, repeated
 * or refused, answers with the result of `replay`.
 */
export class KeyedRequest {
  readonly subject: string;
  /** Set if the key cannot be accepted. */
  refusal: Refusal | undefined;
  readonly #claim: Claim;
  readonly #results: ResultCache;
  readonly #now: () => number;
  /** Present on a repeat that arrived while the first request was running. */
  readonly #pending: PromiseWithResolvers<Outcome | undefined> | undefined;

  /** Created by {@linkcode KeyedRequests.enter}. */
  constructor(
    subject: string,
    claim: Claim,
    results: ResultCache,
    now: () => number,
  ) {
    this.subject = subject;
    this.#claim = claim;
    this.#results = results;
    this.#now = now;
    if (claim.kind !== "running") return;
    this.#pending = Promise.withResolvers();
    claim.entry.waiting.add(this.#pending.resolve);
  }

  get isFirst(): boolean {
    return this.#claim.kind === "first";
  }

  /** Settles the key with the first request's response or failure. See {@linkcode lastingOutcome}. */
  record(ok: boolean, body: Uint8Array): void {
    if (this.isFirst) this.settle(lastingOutcome(ok, body));
  }

  /** See `HeldKey.settle`. */
  settle(outcome: Outcome | undefined): undefined {
    if (this.#claim.kind !== "first" || outcome === undefined) this.release();
    else this.#results.keep(this.#claim.entry, outcome, this.#now());
  }

  /** Returns the first request's result, or waits for it until the context's signal aborts. */
  replay(context: { readonly signal: AbortSignal }): Replay | Promise<Replay> {
    if (this.#claim.kind === "done") return this.#claim.outcome;
    if (this.#pending === undefined) return this.refusal!;
    context.signal.addEventListener("abort", () => this.release());
    return this.#pending.promise.then((outcome) => outcome ?? abandonedRefusal(this.subject));
  }

  /** Ends the request. A first one that recorded nothing frees its key; a repeat stops waiting. */
  release(): void {
    const claim = this.#claim;
    if (claim.kind === "first") this.#results.drop(claim.entry);
    if (claim.kind !== "running") return;
    claim.entry.waiting.delete(this.#pending!.resolve);
    this.#pending!.resolve(undefined);
  }
}

/** Returns the refusal for a repeated request whose first request was abandoned. */
export function abandonedRefusal(subject: string): Refusal {
  return {
    code: "unavailable",
    message: `the first request to ${subject} with this idempotency key was abandoned; retry`,
    mayHaveRun: true,
  };
}

/** Bounds of {@linkcode ResultCache}. */
export interface ResultLimits {
  /** The maximum number of keys, including those in flight. */
  readonly maxEntries: number;
  /** The maximum total size of cached results, in bytes. A single larger result is not cached. */
  readonly maxBytes: number;
  /** How long a result is kept after it was last asked for, in milliseconds. */
  readonly maxAgeMs: number;
}

/** Totals over the caches of all callers. */
interface Totals {
  entries: number;
  bytes: number;
}

/** The answer to a request, or with `ok` false its encoded failure. */
export interface Outcome {
  readonly ok: boolean;
  readonly body: Uint8Array;
}

/** A key that is remembered. */
export class KeyedEntry {
  /** Caller, subject and key. */
  readonly id: string;
  /** The digest of the first request's input. */
  readonly digest: string;
  /** The gateway's client for whom the first request was sent. */
  client: string | undefined;
  /** The result, while it is kept. */
  outcome: Outcome | undefined;
  usedAtMs = 0;
  /** Callbacks of repeated requests that wait for the outcome. */
  readonly waiting: Set<(outcome: Outcome | undefined) => void> = new Set();

  constructor(id: string, digest: string) {
    this.id = id;
    this.digest = digest;
  }
}

/** The result of claiming a key. */
type Claim =
  /** The first request: run it, and `keep` or `drop` the entry. */
  | { readonly kind: "first"; readonly entry: KeyedEntry }
  /** The first request is in flight: add a callback to its `waiting`. */
  | { readonly kind: "running"; readonly entry: KeyedEntry }
  /** The first request has completed. */
  | { readonly kind: "done"; readonly outcome: Outcome }
  /** The first request has completed, but its result is no longer cached. */
  | { readonly kind: "gone" }
  /** The key was used for another client. */
  | { readonly kind: "foreign" }
  /** The key was used with another input. */
  | { readonly kind: "differs" }
  /** The cache is full of in-flight keys. */
  | { readonly kind: "full" };

/**
 * Caches the results of requests by idempotency key, for at-most-once execution.
 *
 * The caller chooses the key. The first request with a key runs. A repeat gets that result,
 * immediately or when it arrives. An entry has these transitions:
 * - absent to running, by `claim`.
 * - running to done, by `keep`.
 * - running to absent, by `drop`. This is for a request that may run again.
 * - done to gone, when its result is evicted or too large. The entry still records that the request
 *   ran, so that it is not run again.
 * - done or gone to absent, by age or by count. A repeat is then a new request.
 *
 * The cache is bounded in entries, bytes and time since last use, and evicts the least recently
 * used entries first. Running entries are never evicted: if they alone fill the cache, new keys are
 * refused.
 *
 * Times are monotonic milliseconds.
 */
export class ResultCache {
  readonly #limits: () => ResultLimits;
  readonly #running = new Map<string, KeyedEntry>();
  /** Done or gone; the least recently used first. */
  readonly #settled = new Map<string, KeyedEntry>();
  /** The settled entries that still have their result, least recently used first. */
  readonly #kept = new Set<KeyedEntry>();
  readonly #totals: Totals;
  #bytes = 0;

  /**
   * @param limits read at each use, so that they may be changed.
   * @param totals shared totals that this cache updates.
   */
  constructor(limits: () => ResultLimits, totals: Totals = { entries: 0, bytes: 0 }) {
    this.#limits = limits;
    this.#totals = totals;
  }

  /** Keys remembered. */
  get size(): number {
    return this.#running.size + this.#settled.size;
  }

  /** Bytes of the results that are kept. */
  get bytes(): number {
    return this.#bytes;
  }

  has(id: string): boolean {
    return this.#running.has(id) || this.#settled.has(id);
  }

  /**
   * Looks up a key, and registers it if it is new.
   * @param id caller, subject and key, in one string.
   * @param digest of the request's input.
   */
  claim(id: string, digest: string, nowMs: number, client?: string): Claim {
    this.forgetOld(nowMs);
    const running = this.#running.get(id);
    const settled = this.#settled.get(id);
    const first = (running ?? settled)?.client;
    if (first !== undefined && client !== undefined && first !== client) return { kind: "foreign" };
    if (running !== undefined) {
      return running.digest === digest ? { kind: "running", entry: running } : { kind: "differs" };
    }
    if (settled !== undefined) {
      if (settled.digest !== digest) return { kind: "differs" };
      this.#use(settled, nowMs);
      const { outcome } = settled;
      return outcome === undefined ? { kind: "gone" } : { kind: "done", outcome };
    }
    while (this.size >= this.#limits().maxEntries) {
      const [oldest] = this.#settled.values();
      if (oldest === undefined) return { kind: "full" };
      this.#forget(oldest);
    }
    const entry = new KeyedEntry(id, digest);
    entry.client = client;
    this.#running.set(id, entry);
    this.#totals.entries++;
    return { kind: "first", entry };
  }

  /** Caches a result and notifies the waiting requests. The body is not copied. */
  keep(entry: KeyedEntry, outcome: Outcome, nowMs: number): void {
    if (!this.#running.delete(entry.id)) return;
    this.#settled.set(entry.id, entry);
    const { maxBytes } = this.#limits();
    if (outcome.body.length <= maxBytes) {
      entry.outcome = outcome;
      this.#bytes += outcome.body.length;
      this.#totals.bytes += outcome.body.length;
    }
    this.#use(entry, nowMs);
    for (const oldest of this.#kept) {
      if (this.#bytes <= maxBytes) break;
      this.#evictResult(oldest);
    }
    this.#notify(entry, outcome);
  }

  /** Removes a running entry without a result, so that a repeat is a new request. */
  drop(entry: KeyedEntry): void {
    if (!this.#running.delete(entry.id)) return;
    this.#totals.entries--;
    this.#notify(entry, undefined);
  }

  /** Removes the expired entries. */
  forgetOld(nowMs: number): void {
    const untilMs = nowMs - this.#limits().maxAgeMs;
    for (const entry of this.#settled.values()) {
      if (entry.usedAtMs > untilMs) return;
      this.#forget(entry);
    }
  }

  #notify(entry: KeyedEntry, outcome: Outcome | undefined): void {
    for (const told of entry.waiting) told(outcome);
    entry.waiting.clear();
  }

  #use(entry: KeyedEntry, nowMs: number): void {
    entry.usedAtMs = nowMs;
    this.#settled.delete(entry.id);
    this.#settled.set(entry.id, entry);
    if (entry.outcome === undefined) return;
    this.#kept.delete(entry);
    this.#kept.add(entry);
  }

  #evictResult(entry: KeyedEntry): void {
    if (!this.#kept.delete(entry)) return;
    this.#bytes -= entry.outcome!.body.length;
    this.#totals.bytes -= entry.outcome!.body.length;
    entry.outcome = undefined;
  }

  #forget(entry: KeyedEntry): void {
    this.#evictResult(entry);
    if (this.#settled.delete(entry.id)) this.#totals.entries--;
  }
}

/**
 * Encodes a value canonically, with object keys sorted, to compare the inputs of requests with the
 * same idempotency key. A client in another language, or a later version of it, may order the keys
 * differently.
 */
export function inputBytes(value: unknown): Uint8Array {
  return encode(sorted(value));
}

function sorted(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(sorted);
  if (value === null || typeof value !== "object") return value;
  const prototype = Object.getPrototypeOf(value);
  if (prototype !== Object.prototype && prototype !== null) return value;
  const keys = Object.keys(value).sort();
  return Object.fromEntries(keys.map((key) => [key, sorted(Reflect.get(value, key))]));
}
