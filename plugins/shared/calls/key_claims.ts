/** Makes the idempotency keys of service calls hold in the whole cluster. */
import { type Slot, slot } from "../../../core/mod.ts";
import type { Outcome, Replay } from "./keyed.ts";

/** A call that has a key. */
export interface ClaimRequest {
  readonly service: string;
  readonly method: string;
  /** The digest of the key, and of the scope in which it holds. */
  readonly key: string;
  /** The digest of what a repeat must share: the input, and a gateway client's claims. */
  readonly input: string;
  /** The gateway's client on whose behalf a handler has made the call. */
  readonly client: string | undefined;
}

/** The right to run the handler of a key. */
export interface HeldKey {
  /**
   * Stores the call's outcome, or without one frees the key. It never rejects, and after a short
   * wait it goes on in the background.
   */
  settle(outcome: Outcome | undefined): Promise<void> | undefined;
}

/** The part of a handler's context that bounds a wait. */
export interface WaitingCall {
  readonly signal: AbortSignal;
  deadline(): number;
}

/** The cluster's record of keys. */
export interface KeyClaims {
  /** False if this node lacks a plugin that claims need. */
  readonly isAvailable: boolean;
  /**
   * True once the servers of release 10 claim keys too, which they do from format 10 on. Only that
   * answer is cached. Release 12 deletes this method.
   * @throws `no_quorum`.
   */
  isUsedByAll(): true | Promise<boolean>;
  /**
   * Takes a key, or returns what its first call has answered, after waiting for that.
   * @throws if the record cannot be reached. The key is then left as it was.
   */
  claim(request: ClaimRequest, call: WaitingCall): Promise<HeldKey | Replay>;
  /** True if a call has taken a key. It changes nothing. */
  isClaimed(request: ClaimRequest): Promise<boolean>;
}

/** The slot to which the `transactions` plugin contributes. */
export const keyClaims: Slot<KeyClaims> = slot("mycnet.key-claims");

/** Returns the record of keys, if this node can use it. */
export function availableClaims([claims]: Iterable<KeyClaims>): KeyClaims | undefined {
  return claims?.isAvailable ? claims : undefined;
}
