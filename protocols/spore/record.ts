/**
 * A spore: what one node says about one subject, signed.
 *
 * Its origin encodes and signs it once. Everybody else keeps those very bytes and passes them on with
 * the signature and the certificates, so nobody between can alter them. Of two spores about one
 * subject the greater wins, by one lexicographic key of signed fields: tier, clock, sequence, trust,
 * hash. That is a total order, so taking the greater is commutative, associative and idempotent, and
 * nothing that a node has learnt by itself plays in.
 *
 * The clock is hybrid (Kulkarni et al., "Logical Physical Clocks", 2014), in one number, and kept for
 * each subject apart: a machine whose clock is ahead drags along only what it has written.
 */
import { decode, encode } from "../codec/mod.ts";
import { isCount, isNodeId, isNodeType, type NodeType } from "../identity.ts";

/** How much a spore counts: `primary` was committed, `seed` stands in a file, `latent` is gossiped. */
export type SporeTier = "primary" | "seed" | "latent";

/** The tiers, the one that counts most first. */
export const sporeTiers: readonly SporeTier[] = ["primary", "seed", "latent"];

/** Bounds of one spore, the same on every node. */
export const sporeLimits = {
  /** Bytes of its body. */
  bodyBytes: 65_536,
  /** Characters of its subject. */
  subjectLength: 320,
  /** Certificates that come with it. */
  chainLength: 8,
  /** Bytes of each. */
  certificateBytes: 16_384,
} as const;

/** What is signed. */
export interface SporeFields {
  /** The cluster in which it counts. */
  readonly cluster: string;
  /** What sort of thing it is about: 1 to 32 small letters. */
  readonly kind: string;
  /** Which of them. */
  readonly subject: string;
  /** How much it counts. */
  readonly tier: SporeTier;
  /** The node that signed it. */
  readonly origin: string;
  /** The type of that node. */
  readonly type: NodeType;
  /** The trust of that node, 0 to 100, as its certificate has it. */
  readonly trust: number;
  /** Microseconds since 1970, or more: see {@linkcode nextSporeClock}. */
  readonly clock: number;
  /** Counts what was signed about the subject under that clock. */
  readonly sequence: number;
  /** True: it ends a while after the last link to its origin. */
  readonly bound: boolean;
  /** When it ends at the latest, in ms since 1970; 0: never. */
  readonly expiresAt: number;
  /** What it says, as its kind has it. */
  readonly body: Uint8Array;
}

/** A spore as it travels, nothing believed yet: the signed bytes, the signature, the certificates (DER, leaf first). */
export type SignedSpore = readonly [
  bytes: Uint8Array,
  signature: Uint8Array,
  chain: readonly Uint8Array[],
];

/** A spore that could be read. */
export interface Spore extends SporeFields {
  /** `kind/subject`. */
  readonly key: string;
  /** The first 128 bits of SHA-256 of the signed bytes, hexadecimal. */
  readonly hash: string;
  /** As it is passed on. */
  readonly signed: SignedSpore;
}

/** SHA-256 in hexadecimal; of a text, that of its UTF-8. */
export type SporeHasher = (data: Uint8Array | string) => string;

/** What decides between two spores. */
export type SporeRank = Pick<Spore, "tier" | "clock" | "sequence" | "trust" | "hash">;

/** Keeps a signature that was made for anything else from counting as a spore's. */
const purpose = "spore/1";
/** More than all fields but the body take. */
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
 * What the signature is made over. It covers the certificates, or whoever passes a spore on could add
 * to them, and so use up the room of its origin.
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
    list = decode(bytes);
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

/** About how many bytes a spore takes on its way. */
export function sporeBytes({ signed: [bytes, , chain] }: Spore): number {
  return chain.reduce((sum, it) => sum + it.length, bytes.length + 96);
}

/** The first part of the key in which two spores differ; undefined: they are the same. */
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
