/** Tells from their certificates which spores other nodes will soon be unable to verify. */
import type { HeldSpore, Spore } from "@mycnet/protocols/spore";
import { X509Certificate } from "node:crypto";
import type { Credentials } from "../../core/mod.ts";
import { checkChain, validFrom, validUntil } from "../shared/certificates/chain.ts";
import { authorityHash, parsePem } from "../shared/certificates/credentials.ts";
import { LruCache } from "../shared/collections/lru_cache.ts";
import { hasher } from "./kinds.ts";

/** How long before its certificate expires a spore is re-signed by other nodes, at most. */
export const adoptionMs = 48 * 3_600_000;
/** How long the value of a removed writer waits to be adopted, in ms. */
export const orphanMs = 60_000;

const lifetimesByLeaf = new LruCache<number>(4096);
const lifetimesBySpore = new WeakMap<Spore, number>();

/**
 * True if a spore's certificate is about to expire. A short-lived one must be in its last quarter.
 * A running writer has renewed it by then, so its values stay its own and count against its quota.
 */
export function expiresSoon({ spore, provableUntil }: HeldSpore, wallMs: number): boolean {
  const leftMs = provableUntil - wallMs;
  if (leftMs <= orphanMs) return true;
  if (leftMs >= adoptionMs) return false;
  return leftMs < lifetimesBySpore.getOrInsertComputed(spore, lifetimeMs) / 4;
}

function lifetimeMs({ signed: [, , [leaf]] }: Spore): number {
  if (leaf === undefined) return Infinity;
  const key = hasher(leaf);
  const known = lifetimesByLeaf.get(key);
  if (known !== undefined) return known;
  const certificate = new X509Certificate(leaf);
  return lifetimesByLeaf.set(key, validUntil(certificate) - validFrom(certificate));
}

/** Returns a function that calls `read` once for each signer, since one may have many spores. */
export function oncePerSigner<T>(read: (spore: Spore) => T): (spore: Spore) => T {
  const results = new Map<string, T>();
  return (spore) => {
    const signer = `${spore.origin} ${spore.signed[2].map(hasher)}`;
    return results.getOrInsertComputed(signer, () => read(spore));
  };
}

/** The credentials of a user's identity plugin may have another form. */
function certificatesOf(pem: string): X509Certificate[] {
  try {
    return parsePem(pem, "the credentials");
  } catch {
    return [];
  }
}

/** The root CAs of a node's credentials, by the hashes of their keys. */
export class Roots {
  /** The root of the node's own certificate, unless that is invalid or no X.509 certificate. */
  readonly own: string | undefined;
  readonly #authorities: readonly X509Certificate[];
  readonly #wallMs: number;

  constructor({ certificate, authorities }: Credentials, wallMs: number) {
    this.#authorities = certificatesOf(authorities);
    this.#wallMs = wallMs;
    this.own = this.of(certificatesOf(certificate).map((it) => it.raw));
  }

  /** Returns the root of a chain, or undefined if the chain is not valid. */
  of(chain: readonly Uint8Array[]): string | undefined {
    const verdict = checkChain(chain, this.#authorities, this.#wallMs);
    return verdict.ok ? authorityHash(verdict.issuers.at(-1)!) : undefined;
  }
}
