/**
 * Sends the repeats of an idempotency key to a server that recognizes it.
 *
 * Any server does, if the first one has claimed the key in the cluster. One that has only remembered
 * it, for the lack of a plugin, must get the repeats itself, in the same incarnation.
 */
import type { NodeRef } from "@mycnet/protocols/frame";
import { keyDigest } from "../../../shared/calls/idempotency_key.ts";
import { availableClaims, type KeyClaims } from "../../../shared/calls/key_claims.ts";
import type { LruCache } from "../../../shared/collections/lru_cache.ts";

/** What this node knows of its calls with one key. */
export interface PinnedNode {
  /** The node of the last call; undefined while no call can have run. */
  node: NodeRef | undefined;
  /** True if the cluster had claims when the key was first sent. */
  hasClaims: boolean;
}

/** The keys that this node has sent to methods that are not idempotent. */
export class KeyPins {
  readonly #pins: LruCache<PinnedNode>;
  readonly #claims: Iterable<KeyClaims>;

  /** @param pins by method and key. They survive reloads. */
  constructor(pins: LruCache<PinnedNode>, claims: Iterable<KeyClaims>) {
    this.#pins = pins;
    this.#claims = claims;
  }

  /** Returns the pin that the calls with a key share. */
  pinOf(route: string, key: string, nowMs: number): PinnedNode {
    const id = `${route}\n${keyDigest(key)}`;
    return this.#pins.get(id, nowMs) ?? this.#pins.set(id, this.#newPin(), nowMs);
  }

  #newPin(): PinnedNode {
    const isUsed = availableClaims(this.#claims)?.isUsedByAll();
    const pin = { node: undefined, hasClaims: isUsed === true };
    // Without an answer the key stays with its first server, which is safe.
    if (isUsed instanceof Promise) isUsed.then((it) => pin.hasClaims = it, () => {});
    return pin;
  }
}
