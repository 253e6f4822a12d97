/**
 * The format and ranking of spores, the signed records that nodes replicate.
 *
 * The origin encodes and signs a spore once. Other nodes keep and forward those exact bytes with
 * the signature and certificates, so a relay cannot alter them.
 *
 * Of two spores with one key, the higher-ranked wins. The rank compares signed data
 * lexicographically: tier, clock, sequence, trust, hash. This is a total order that uses no local
 * state, so merging is commutative, associative and idempotent.
 *
 * The clock is a hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014) in one
 * number. It is kept per subject, so a node whose clock is ahead affects only the subjects that it
 * writes.
 */
import { decodeViews, encode } from "../codec/mod.ts";
import { isCount, isNodeId, isNodeType, type NodeType } from "../identity.ts";

/**
 * A spore's precedence: `primary` is committed by consensus, `seed` comes from a file, `latent` is
 * gossiped.
 */
export type SporeTier = "primary" | "seed" | "latent";

/** The tiers, highest precedence first. */
export const sporeTiers: readonly SporeTier[] = ["primary", "seed", "latent"];

/** Bounds of one spore, the same on every node. */
export const sporeLimits = {
  /** Bytes of its body. */
  bodyBytes: 65_536,
  /** Characters of its subject. */
  subjectLength: 320,
  /** Maximum certificates in its chain. */
  chainLength: 8,
  /** Maximum bytes per certificate. */
  certificateBytes: 16_384,
} as const;

/** The signed fields of a spore. */
export interface SporeFields {
  /** The cluster in which it is valid. */
  readonly cluster: string;
  /** The record type: 1 to 32 lowercase letters. */
  readonly kind: string;
  /** The record's name within its kind. */
  readonly subject: string;
  /** The tier, which sets its precedence. */
  readonly tier: SporeTier;
  /** The node that signed it. */
  readonly origin: string;
  /** The type of that node. */
  readonly type: NodeType;
  /** The signer's certified trust level, 0 to 100. */
  readonly trust: number;
  /** A timestamp in Unix microseconds, or later: see {@linkcode nextSporeClock}. */
  readonly clock: number;
  /** Orders writes to the subject that have the same clock. */
  readonly sequence: number;
  /** If true, it expires some time after the last link to its origin is lost. */
  readonly bound: boolean;
  /** The expiry in Unix ms; 0 for never. */
  readonly expiresAt: number;
  /** The body, encoded according to its kind. */
  readonly body: Uint8Array;
}

/**
 * An unverified spore in wire form: the signed bytes, the signature and the certificates (DER, leaf
 * first).
 */
export type SignedSpore = readonly [
  bytes: Uint8Array,
  signature: Uint8Array,
  chain: readonly Uint8Array[],
];

/** A parsed spore. */
export interface Spore extends SporeFields {
  /** `kind/subject`. */
  readonly key: string;
  /** The first 128 bits of SHA-256 of the signed bytes, hexadecimal. */
  readonly hash: string;
  /** The wire form, for forwarding. */
  readonly signed: SignedSpore;
}

/** Returns SHA-256 in hexadecimal. Strings are hashed as UTF-8. */
export type SporeHasher = (data: Uint8Array | string) => string;

/** The fields that resolve a conflict between two spores. */
export type SporeRank = Pick<Spore, "tier" | "clock" | "sequence" | "trust" | "hash">;

/** Domain separation: a signature made for another purpose is not valid for a spore. */
const purpose = "spore/1";
/** An upper bound on the size of all fields except the body. */
const headBytes = 2048;
const criteria = ["tier", "clock", "sequence", "trust", "hash"] as const;

/** The bytes that are signed: a MessagePack list, to which later versions may add. */
export function encodeSpore(it: SporeFields): Uint8Array {
  return encode([
    ...[purpose, it.cluster, it.kind, it.subject, sporeTiers.indexOf(it.tier)],
    ...[it.origin, it.type, it.trust, it.clock, it.sequence, it.bound, it.expiresAt, it.body],
  ]);
}

/**
 * Returns the data to sign. It includes the certificates, so a relay cannot add to them and exhaust
 * the origin's quota.
 */
export function sporeStatement(bytes: Uint8Array, chain: readonly Uint8Array[]): Uint8Array {
  return encode([bytes, chain]);
}

const isBytes = (it: unknown, most: number): it is Uint8Array =>
  it instanceof Uint8Array && it.length <= most;

/** Reads a {@linkcode SignedSpore}; undefined for anything else, or one beyond its bounds. Never throws. */
export function readSpore(value: unknown, hasher: SporeHasher): Spore | undefined {
  if (!Array.isArray(value)) return undefined;
  const [bytes, signature, chain] = value;
  const isSigned = isBytes(bytes, sporeLimits.bodyBytes + headBytes) && isBytes(signature, 64) &&
    Array.isArray(chain) && chain.length <= sporeLimits.chainLength &&
    chain.every((it) => isBytes(it, sporeLimits.certificateBytes));
  if (!isSigned) return undefined;
  let list: unknown;
  try {
    list = decodeViews(bytes);
  } catch {
    return undefined;
  }
  if (!Array.isArray(list) || list[0] !== purpose) return undefined;
  const [, cluster, kind, subject, rank, origin, type, trust, clock, sequence] = list;
  const [bound, expiresAt, body] = list.slice(10);
  const isWhole = isNodeId(cluster) && isNodeId(origin) && isNodeType(type) &&
    typeof kind === "string" && /^[a-z]{1,32}$/.test(kind) &&
    typeof subject === "string" && subject.length <= sporeLimits.subjectLength &&
    [rank, trust, clock, sequence, expiresAt].every(isCount) && rank < sporeTiers.length &&
    trust <= 100 && typeof bound === "boolean" && isBytes(body, sporeLimits.bodyBytes);
  if (!isWhole) return undefined;
  return {
    cluster,
    kind,
    subject,
    tier: sporeTiers[rank],
    origin,
    type,
    trust,
    clock,
    sequence,
    bound,
    expiresAt,
    body,
    key: `${kind}/${subject}`,
    hash: hasher(bytes).slice(0, 32),
    signed: [bytes, signature, chain],
  };
}

/** Returns the node to which a spore of an owned kind belongs: its subject, up to a slash. */
export function ownerOf(subject: string): string {
  return subject.split("/", 1)[0]!;
}

/** Returns a spore's approximate wire size in bytes. */
export function sporeBytes({ signed: [bytes, , chain] }: Spore): number {
  return chain.reduce((sum, it) => sum + it.length, bytes.length + 96);
}

/** Returns the first ranking field in which two spores differ; undefined if they are equal. */
export function decidedBy(a: SporeRank, b: SporeRank): keyof SporeRank | undefined {
  return criteria.find((it) => a[it] !== b[it]);
}

/** True when `a` wins over `b`. */
export function outranks(a: SporeRank, b: SporeRank): boolean {
  const by = decidedBy(a, b);
  if (by === "tier") return sporeTiers.indexOf(a.tier) < sporeTiers.indexOf(b.tier);
  return by !== undefined && a[by] > b[by];
}

/** The clock of a write: the wall clock, or just above what it replaces if that is later. */
export function nextSporeClock(wallMs: number, replaced = 0): number {
  return Math.max(Math.floor(wallMs * 1000), replaced + 1);
}
