/** Recognizes a node whose certificate is no longer valid. */
import type { CertifiedName } from "@mycnet/protocols/removals";
import { isDeepStrictEqual } from "node:util";
import { type PeerLink, type Slot, slot } from "../../../core/mod.ts";

/**
 * Tells whether the other end of a link holds a valid certificate with the rights of `before`, the
 * name in the link's handshake. It never rejects.
 */
export type RenewalCheck = (before: CertifiedName, link: PeerLink) => boolean | Promise<boolean>;

/** A link outlives the certificate of its handshake if one of these checks passes. */
export const renewalChecks: Slot<RenewalCheck> = slot("mycnet.renewal-checks");

/** True if two certificates have the same id, type and tags. */
export function hasSameRights(a: CertifiedName, b: CertifiedName): boolean {
  return a.id === b.id && a.type === b.type && isDeepStrictEqual(a.tags, b.tags);
}
