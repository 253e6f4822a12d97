/**
 * Decides whether a join token admits a node.
 *
 * An invitation admits a number of nodes until it expires. Each use is bound to the requesting
 * public key, and is persisted before a certificate is signed. The same key may then ask again and
 * gets the same identity, so a crash at any step or a lost response does not waste a use.
 */
import type { NodeType } from "../identity.ts";

/** The issuer's record of a join token. */
export interface Invitation {
  /** The node type that the token grants. */
  readonly type: NodeType;
  /** The node id that the token grants. If absent, the joining node chooses. */
  readonly node?: string | undefined;
  /** How many nodes may join with it. */
  readonly uses: number;
  /** The expiry, as wall-clock time in ms. */
  readonly expiresAt: number;
  /** True if the token was revoked. */
  readonly revoked: boolean;
}

/** A node that presents a join token. */
export interface Bearer {
  /** The requested node type. */
  readonly type: NodeType;
  /** The requested node id. */
  readonly id: string;
  /** True if only this exact id is acceptable. */
  readonly exact: boolean;
  /** The id with which its key already used this invitation, if any. */
  readonly joinedAs: string | undefined;
}

/** The id granted to a joining node, or the reason for refusal. */
export type Admission =
  | { readonly ok: true; readonly id: string }
  | { readonly ok: false; readonly message: string; readonly remedy: string };

const newTokenRemedy = "Create a new token with `mycnet invite` on a full node of the cluster.";

/**
 * Decides whether to admit a node whose secret and proof of possession are already verified.
 * @param used how many keys have used the invitation.
 */
export function admit(
  invitation: Invitation,
  used: number,
  bearer: Bearer,
  nowMs: number,
): Admission {
  const no = (message: string, remedy = newTokenRemedy): Admission => ({
    ok: false,
    message,
    remedy,
  });
  const { type, node, uses, expiresAt, revoked } = invitation;
  if (revoked) return no("the token was revoked");
  if (nowMs >= expiresAt) {
    return no("the token has expired, according to the clock of the node that issued it");
  }
  if (bearer.type !== type) {
    return no(`the token is for a node of type ${type}, not ${bearer.type}`);
  }
  const granted = bearer.joinedAs ?? node;
  if (granted !== undefined && bearer.exact && bearer.id !== granted) {
    const why = bearer.joinedAs === undefined
      ? `the token is for the node "${granted}", not "${bearer.id}"`
      : `this machine has already used the token to join as "${granted}"`;
    return no(why, `Omit --id, or pass --id ${granted}.`);
  }
  if (bearer.joinedAs === undefined && used >= uses) {
    return no(
      uses === 1
        ? "the token has already been used by another machine"
        : `the token has already been used by ${uses} machines, which is its limit`,
      `${newTokenRemedy} If that use was unexpected, revoke the token. \`mycnet invite --list\` ` +
        "shows who used it.",
    );
  }
  return { ok: true, id: granted ?? bearer.id };
}

/**
 * Derives an alternative to a taken id, unique to this key.
 * @param key the key's hash in hexadecimal.
 */
export function idBeside(id: string, key: string): string {
  return `${id.slice(0, 54)}-${key.slice(0, 8)}`;
}

/** The number of wrong secrets that an address may present within {@linkcode guessesMs}. */
export const maxGuesses = 10;
/** The window in which wrong secrets are counted, in ms. */
export const guessesMs = 60_000;
/** The maximum number of tracked addresses. */
const maxTrackedAddresses = 10_000;

/**
 * Rate-limits wrong secrets by address. After {@linkcode maxGuesses}, an address is blocked until
 * its last one is a minute old. A 128-bit secret cannot be guessed anyway; this makes attempts
 * cheap for the node and visible in the log.
 */
export class FailedAttemptLimiter {
  readonly #byAddress = new Map<string, { count: number; atMs: number }>();

  /** Returns how long an address is blocked, in ms; 0 if it is not. */
  waitMs(address: string, nowMs: number): number {
    const guesses = this.#byAddress.get(address);
    if (guesses === undefined) return 0;
    const leftMs = guesses.atMs + guessesMs - nowMs;
    if (leftMs <= 0) this.#byAddress.delete(address);
    return guesses.count >= maxGuesses ? Math.max(0, leftMs) : 0;
  }

  /** Records a wrong secret from an address. */
  wrong(address: string, nowMs: number): void {
    const count = (this.#byAddress.get(address)?.count ?? 0) + 1;
    this.#byAddress.delete(address);
    this.#byAddress.set(address, { count, atMs: nowMs });
    if (this.#byAddress.size > maxTrackedAddresses) {
      this.#byAddress.delete(this.#byAddress.keys().next().value!);
    }
  }
}
