/**
 * Validates spores with four checks. A refusal names the first that fails.
 *
 * - `temporal`: the spore has not expired, and its clock is not too far ahead.
 * - `cryptographic`: its origin signed it, with a currently valid certificate of this cluster.
 * - `consistency`: its fields agree with each other, with the certificate, and with its kind.
 * - `trust`: its origin may write it in that tier.
 *
 * No check depends on other spores, so arrival order does not matter. A refusal is a *fault* of the
 * sender only if no honest node would accept the spore. Refusals that depend on a clock, a removal,
 * configuration or a version are not faults.
 */
import type { Principal } from "../identity.ts";
import { trustOf } from "../policy.ts";
import { shorten, textOf } from "../text.ts";
import { ownerOf, type SignedSpore, type Spore, type SporeTier } from "./record.ts";

/** The checks by name. */
export type SporeCheck = "temporal" | "cryptographic" | "consistency" | "trust";

/** A tier's requirements for signers. */
export interface SporeValidation {
  /** The validation level. */
  readonly level: "strict" | "standard" | "basic";
  /** If true, only full nodes may sign, and for any subject. */
  readonly fullNode: boolean;
  /** The minimum certified trust level. */
  readonly minTrust: number;
}

/** The signer requirements of each tier. */
export const sporeValidation: Readonly<Record<SporeTier, SporeValidation>> = {
  primary: { level: "strict", fullNode: true, minTrust: 75 },
  seed: { level: "standard", fullNode: true, minTrust: 50 },
  latent: { level: "basic", fullNode: false, minTrust: 0 },
};

/** Why a spore was not merged. */
export interface SporeRefusal {
  /** The claimed `kind/subject`; empty if the spore is unreadable. */
  readonly key: string;
  /** The check that failed, or `room` if the table is full. */
  readonly check: SporeCheck | "room";
  /** A human-readable reason. */
  readonly reason: string;
  /** True if it counts as a fault of the sender. It never counts against the claimed origin. */
  readonly isFault: boolean;
}

/** A separate quota for some latent spores of a kind. */
export interface SporeQuota {
  /** Its name within the kind. */
  readonly name: string;
  /** Its size, as a multiple of the table's limits. */
  readonly scale: number;
}

/** The rules of one kind of spores. */
export interface SporeKind {
  /** The tiers in which the kind is allowed. */
  readonly tiers: readonly SporeTier[];
  /**
   * If true, the subject starts with a node, the only writer in the latent tier. The clock there is
   * the node's start time, and skew does not matter because there is no competing writer.
   */
  readonly owned: boolean;
  /** Decodes the body. Throws if it is invalid for this kind. */
  read(spore: Spore): unknown;
  /** Returns why this node rejects a well-formed spore, or undefined to accept it. */
  refusal?(spore: Spore, value: unknown): string | undefined;
  /** Returns the quota that a spore counts against, if not the kind's own. */
  quota?(spore: Spore): SporeQuota | undefined;
}

/** The result of verifying a signature. */
export type SporeSigner =
  | {
    readonly ok: true;
    /** The signer's identity; undefined if nodes are unauthenticated. */
    readonly principal: Principal | undefined;
    /** Labels of its certificate. */
    readonly tags?: Readonly<Record<string, string>> | undefined;
    /** When its certificates expire, in Unix ms. */
    readonly expiresAt?: number;
  }
  | {
    readonly ok: false;
    readonly reason: string;
    /**
     * True if it failed for its validity period or a removal, on which honest nodes may disagree.
     */
    readonly lapsed?: boolean;
  };

/** The context for validating spores. */
export interface SporeRules {
  /** This node's cluster. */
  readonly cluster: string;
  /** The kinds that are known, by name. */
  readonly kinds: ReadonlyMap<string, SporeKind>;
  /** Checks the signature and the certificates of a spore that names `origin`. */
  verify(signed: SignedSpore, origin: string): SporeSigner;
}

/** A validated spore. */
export interface ValidSpore {
  /** The spore. */
  readonly spore: Spore;
  /** Its body, as its kind reads it. */
  readonly value: unknown;
  /** Until when others can check its signature, in ms since 1970. */
  readonly provableUntil: number;
}

/**
 * Validates a spore, cheapest check first. Never throws.
 * @param maxSkewMs how far its clock may be ahead of `wallMs`.
 */
export function validateSpore(
  spore: Spore,
  rules: SporeRules,
  wallMs: number,
  maxSkewMs: number,
): ValidSpore | SporeRefusal {
  const { key, tier, origin, type, trust } = spore;
  const no = (check: SporeCheck, reason: string, isFault = false) => ({
    key,
    check,
    reason,
    isFault,
  });
  const kind = rules.kinds.get(spore.kind);
  if (kind === undefined) return no("consistency", "its kind is unknown to this version");
  const isOwned = kind.owned && tier === "latent";

  if (spore.expiresAt !== 0 && spore.expiresAt <= wallMs) return no("temporal", "it has expired");
  const aheadMs = spore.clock / 1000 - wallMs;
  if (!isOwned && aheadMs > maxSkewMs) {
    return no(
      "temporal",
      `its timestamp is ${Math.round(aheadMs / 1000)} s ahead of this node's clock`,
    );
  }

  const signer = rules.verify(spore.signed, origin);
  if (!signer.ok) return no("cryptographic", signer.reason, signer.lapsed !== true);
  const { principal, tags, expiresAt = Infinity } = signer;
  if (principal !== undefined && principal.id !== origin) {
    return no(
      "cryptographic",
      `its origin is ${origin}, but it is signed by ${principal.id}`,
      true,
    );
  }

  if (spore.cluster !== rules.cluster) {
    return no("consistency", `it belongs to the cluster "${spore.cluster}"`, true);
  }
  if (principal !== undefined && (principal.type !== type || trustOf(type, tags) !== trust)) {
    return no("consistency", "its type or trust does not match the certificate", true);
  }
  if (!kind.tiers.includes(tier)) {
    return no("consistency", `its kind is not allowed in the ${tier} tier`, true);
  }
  let value: unknown;
  try {
    value = kind.read(spore);
  } catch (error) {
    return no("consistency", `its body is invalid: ${shorten(textOf(error), 200)}`, true);
  }

  if (isOwned && ownerOf(spore.subject) !== origin) {
    return no("trust", `it is signed by ${origin}, and only its owner may write it`, true);
  }
  if (!maySignSpores(tier, spore)) {
    const { minTrust } = sporeValidation[tier];
    return no(
      "trust",
      `only a full node with a trust of at least ${minTrust} may sign ${tier} spores`,
      true,
    );
  }
  const refusal = kind.refusal?.(spore, value);
  return refusal === undefined ? { spore, value, provableUntil: expiresAt } : no("trust", refusal);
}

/** Whether a node may sign spores of a tier. */
export function maySignSpores(tier: SporeTier, node: Pick<Spore, "type" | "trust">): boolean {
  const { fullNode, minTrust } = sporeValidation[tier];
  return node.trust >= minTrust && (!fullNode || node.type === "sclerotia");
}
