/**
 * Deprecated names and behaviour of earlier releases of this package. The entry points re-export
 * the names from here. Deprecated members that need a class's private state stay in that class.
 * Some plain aliases are in their entry point's mod.ts, which then need not load this file.
 */
import type { MessageFields } from "./frame/prefix.ts";
import type { ResetCode } from "./frame/types.ts";
import type { HealthStatus } from "./health.ts";
import { StreamMap as InternalStreamMap } from "./link/exchanges.ts";
import type { Liveness } from "./link/liveness.ts";
import type { Streams } from "./link/streams.ts";
import type { LinkHandler, LinkLimits } from "./link/types.ts";

/**
 * The health of a link.
 * @deprecated Use `HealthStatus` of `@mycnet/protocols/health`.
 */
export type LinkHealth = HealthStatus;

/**
 * A map keyed by stream numbers above 0.
 * @deprecated Use a `Map`, or pass an `owner` to {@linkcode Streams.open}.
 */
export class StreamMap<T> extends InternalStreamMap<T> {}

/** @internal The members of `LinkMachine` that moved to `LinkMachine.streams`. */
export abstract class DeprecatedLinkMembers<Owner> {
  /** The link's messages and exchanges. */
  abstract readonly streams: Streams<Owner>;

  /** @deprecated Use `streams.referencedBytes`. */
  get referencedBytes(): number {
    return this.streams.referencedBytes;
  }

  /** @deprecated Use `streams.size`. */
  get exchanges(): number {
    return this.streams.size;
  }

  /** @deprecated Use `streams.full`. */
  get full(): boolean {
    return this.streams.full;
  }

  /** @deprecated Use `streams.send`. */
  send(type: number, fields: MessageFields, body: Uint8Array): void {
    this.streams.send(type, fields, body);
  }

  /** @deprecated Use `streams.open`. */
  open(
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
    nowMs: number,
    owner?: Owner,
  ): number {
    return this.streams.open(type, fields, body, upload, nowMs, owner);
  }

  /** @deprecated Use `streams.respond`. */
  respond(stream: number, fields: MessageFields, body: Uint8Array): void {
    this.streams.respond(stream, fields, body);
  }

  /** @deprecated Use `streams.fail`. */
  fail(stream: number, fields: MessageFields, body: Uint8Array): void {
    this.streams.fail(stream, fields, body);
  }

  /** @deprecated Use `streams.item`. */
  item(stream: number, body: Uint8Array): boolean {
    return this.streams.item(stream, body);
  }

  /** @deprecated Use `streams.end`. */
  end(stream: number): void {
    this.streams.end(stream);
  }

  /** @deprecated Use `streams.grant`. */
  grant(stream: number, bytes: number): void {
    this.streams.grant(stream, bytes);
  }

  /** @deprecated Use `streams.widen`. */
  widen(stream: number, bytes: number): void {
    this.streams.widen(stream, bytes);
  }

  /** @deprecated Use `streams.reset`. */
  reset(stream: number, code: ResetCode, message = ""): void {
    this.streams.reset(stream, code, message);
  }
}

/** A slow link is healthy again once its round trip is below this fraction of the limit. */
const recoveryFraction = 0.75;

/**
 * The link rules for a handler that has `roundTrip` and no `checked`. Such a driver cannot judge
 * the checks itself, so its link is degraded above `degradedRoundTripMs`, closes as soon as
 * `failureThreshold` checks have failed, and drains for at most `drainTimeoutMs`.
 */
export class LegacyLinkPolicy {
  readonly #limitMs: number;
  #slow = false;

  private constructor(limitMs: number) {
    this.#limitMs = limitMs;
  }

  /** Returns the policy for an old handler, and undefined for a current one. */
  static of<Owner>(
    handler: LinkHandler<Owner>,
    limits: Required<LinkLimits>,
  ): LegacyLinkPolicy | undefined {
    const isLegacy = handler.checked === undefined && handler.roundTrip !== undefined;
    return isLegacy ? new LegacyLinkPolicy(limits.degradedRoundTripMs) : undefined;
  }

  /** Returns the link's health, taking its smoothed round trip into account. */
  judge(live: Liveness): Pick<Liveness, "health" | "reason"> {
    const { roundTripMs = 0 } = live;
    this.#slow = roundTripMs > this.#limitMs * (this.#slow ? recoveryFraction : 1);
    if (!this.#slow || live.health !== "healthy") return live;
    return { health: "degraded", reason: `round trip of ${Math.round(roundTripMs)} ms` };
  }
}

/**
 * @internal The members that the `Swim` type has lost. Use the `SwimMachine` type for them.
 *
 * Older programs call them and newer implementations omit them. Only an optional `any` compiles
 * for both.
 */
export type DeprecatedSwimMembers = {
  readonly [
    Name in
      | "accept"
      | "counters"
      | "forget"
      | "handlePacket"
      | "healthScore"
      | "member"
      | "noteLag"
      | "ping"
      | "sendReliable"
      | "size"
      | "status"
      | "stop"
      | "suspect"
      | "sync"
    // deno-lint-ignore no-explicit-any -- no other optional type can be called without a check
  ]?: any;
};
