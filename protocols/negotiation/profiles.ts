/** Link profiles: their levels, the default for each pair of node types, and overrides. */
import { type NodeType, nodeTypes } from "../identity.ts";

/**
 * An encryption level. `minimal`: TLS 1.3 with a short-lived client certificate. `standard`: mutual
 * TLS 1.3. `high`: also signed messages.
 */
export type EncryptionLevel = "minimal" | "standard" | "high";
/** The compression level: none, or zstd level 1, 3 or 9. */
export type CompressionLevel = "none" | "low" | "medium" | "high";
/**
 * A delivery guarantee. `best-effort`: at most once. `high`: acknowledged, retried and
 * deduplicated. `guaranteed`: also persisted until acknowledged.
 */
export type ReliabilityLevel = "best-effort" | "high" | "guaranteed";
/**
 * How strictly a link validates input. `basic`: framing, sizes and flow control. `standard`: also
 * that each frame matches its request. `strict`: also a message's class, source and target.
 */
export type ValidationLevel = "basic" | "standard" | "strict";
/** The signal that an adaptive profile adapts to. */
export type AdaptationStrategy = "capability-based" | "latency-based" | "bandwidth-based";

/** A mode of an adaptive link: as configured, or with as few bytes as its strategy allows. */
export type AdaptationMode = "standard" | "minimal";

/** The profile of one pair of node types. */
export interface Profile {
  /** The name of the pair's profile in the table, or `wan` between two datacenters. */
  readonly name: "high-performance" | "adaptive" | "standard" | "lightweight" | "wan";
  /** The encryption level requested of the transport. */
  readonly encryption: EncryptionLevel;
  /** The compression level. */
  readonly compression: CompressionLevel;
  /** Algorithms in order of preference, `"none"` last. */
  readonly compressions: readonly string[];
  /** The delivery guarantee. */
  readonly reliability: ReliabilityLevel;
  /** The validation level. */
  readonly validation: ValidationLevel;
  /** Present on the adaptive profile, and where an override names it. */
  readonly adaptation?: {
    readonly base: "standard" | "minimal";
    readonly strategy: AdaptationStrategy;
    readonly fallback: "standard" | "minimal";
  };
  /** True where both peers may propose (rhizomorph–rhizomorph). */
  readonly negotiationEnabled: boolean;
}

/** The effective settings of a link, given what both builds support. */
export interface ProfileInForce {
  /** The encryption level; `none` for a plaintext transport. */
  readonly encryption: EncryptionLevel | "none";
  /** The algorithm chosen, `"none"` if there is none in common. */
  readonly compression: string;
  /** The reliability level, limited to what both sides support. */
  readonly reliability: ReliabilityLevel;
}

/** The current state of a link that renegotiates its settings. */
export interface AdaptedProfile {
  /** The profile's base mode, or its fallback mode under sustained pressure. */
  readonly mode: AdaptationMode;
  /** The number of renegotiations so far. */
  readonly epoch: number;
  /** The compression level. The algorithm is in {@linkcode ProfileInForce.compression}. */
  readonly compression: CompressionLevel;
  /** The minimum time that a non-critical message waits to be batched, in ms. */
  readonly batchDelayMs: number;
}

/** The wanted and the effective profile of a link. */
export interface NegotiatedProfile {
  /** The profile that the table and the overrides request. */
  readonly wanted: Profile;
  /** The effective settings. */
  readonly inForce: ProfileInForce;
  /** Present if the profile adapts and both ends can renegotiate. */
  readonly adapted?: AdaptedProfile;
}

/** A pair of node types as written in the configuration. The order does not matter. */
export type PairName = `${NodeType}-${NodeType}`;

/** The overridable fields of a profile. */
export type ProfileOverride = Partial<Omit<Profile, "name">> & {
  /** Transport schemes in order of preference. Those that are not listed come last. */
  readonly transports?: readonly string[];
};

/** `mycnet.profiles`: changes to the table of profiles, by pair and between datacenters. */
export type ProfileOverrides = Readonly<{ [Name in PairName | "wan"]?: ProfileOverride }>;

/** Encryption levels, weakest first; `none` is plaintext. */
export const encryptionLevels: readonly (EncryptionLevel | "none")[] = [
  "none",
  "minimal",
  "standard",
  "high",
];

/** Levels of compression, the cheapest first. */
export const compressionLevels: readonly CompressionLevel[] = ["none", "low", "medium", "high"];
/** Levels of reliability, the weakest first. */
export const reliabilityLevels: readonly ReliabilityLevel[] = [
  "best-effort",
  "high",
  "guaranteed",
];

/** Levels of validation, the weakest first. */
export const validationLevels: readonly ValidationLevel[] = ["basic", "standard", "strict"];

const highPerformance: Profile = Object.freeze({
  name: "high-performance",
  encryption: "standard",
  compression: "low",
  compressions: Object.freeze(["zstd", "none"]),
  reliability: "high",
  validation: "standard",
  negotiationEnabled: false,
});

const adaptive: Profile = Object.freeze({
  name: "adaptive",
  encryption: "standard",
  compression: "low",
  compressions: Object.freeze(["zstd", "none"]),
  reliability: "high",
  validation: "standard",
  adaptation: Object.freeze({
    base: "standard",
    strategy: "capability-based",
    fallback: "minimal",
  }),
  negotiationEnabled: false,
});

const standard: Profile = Object.freeze({
  name: "standard",
  encryption: "standard",
  compression: "medium",
  compressions: Object.freeze(["zstd", "none"]),
  reliability: "high",
  validation: "standard",
  negotiationEnabled: true,
});

const lightweight: Profile = Object.freeze({
  name: "lightweight",
  encryption: "minimal",
  compression: "high",
  compressions: Object.freeze(["zstd", "none"]),
  reliability: "best-effort",
  validation: "basic",
  negotiationEnabled: false,
});

/**
 * The profiles by pair, each pair once, its more capable type first.
 *
 * | pair                    | profile          |
 * |-------------------------|------------------|
 * | sclerotia–sclerotia     | high-performance |
 * | sclerotia–rhizomorph    | adaptive         |
 * | rhizomorph–rhizomorph   | standard         |
 * | any–hyphae              | lightweight      |
 */
export const profileTable: Readonly<Partial<Record<PairName, Profile>>> = Object.freeze({
  "sclerotia-sclerotia": highPerformance,
  "sclerotia-rhizomorph": adaptive,
  "sclerotia-hyphae": lightweight,
  "rhizomorph-rhizomorph": standard,
  "rhizomorph-hyphae": lightweight,
  "hyphae-hyphae": lightweight,
});

/** Returns the canonical name of a pair of node types, in either order. */
export function pairName(a: NodeType, b: NodeType): PairName {
  return nodeTypes.indexOf(a) <= nodeTypes.indexOf(b) ? `${a}-${b}` : `${b}-${a}`;
}

/** The profile that the table gives a pair. */
export function defaultProfile(a: NodeType, b: NodeType): Profile {
  return profileTable[pairName(a, b)]!;
}

/**
 * Returns the override for a pair, under either order of its types. If both exist, the table's
 * order wins field by field.
 */
export function overrideFor(
  overrides: ProfileOverrides,
  a: NodeType,
  b: NodeType,
): ProfileOverride {
  const name = pairName(a, b);
  const [first, second] = name.split("-") as [NodeType, NodeType];
  return { ...overrides[`${second}-${first}`], ...overrides[name] };
}
