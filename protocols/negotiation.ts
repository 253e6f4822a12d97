/**
 * Negotiates a link's profile from two hellos. The function is pure and symmetric, so both ends
 * compute the same result without another round trip.
 *
 * The wanted profile comes from the profile table and both sides' overrides:
 *
 * - Encryption, reliability and validation: each side asks for its override or the table's value,
 * and the stronger wins. Relaxing a profile takes both sides.
 * - Compression: a single override applies; of two, the cheaper wins.
 * - Lists are intersected in the order of the side with the lower id, which also decides values
 * that cannot be ranked.
 *
 * Between two datacenters the table's profile gets the WAN defaults, and each side's `wan` override
 * applies over its override of the pair.
 *
 * The effective profile is the best that both sides announce and the connection provides. Falling
 * short of the table is reported but allowed. Falling short of an encryption level that an override
 * demands refuses the link. Level `high` needs mutual TLS and two ends that offer signatures.
 * @module
 */
import { decode, defined, encode } from "./codec/mod.ts";
import { writeU32 } from "./frame/format.ts";
import {
  checkDescription,
  type CheckResult,
  isRecord,
  isText,
  type NodeDescription,
  type NodeType,
  nodeTypes,
} from "./identity.ts";
import { textOf } from "./text.ts";
import { encodeUtf8 } from "./utf8.ts";

/** The wire protocol version, major and minor. Majors are incompatible; minors only add. */
export const protocolVersion = 0x0100;
/** The oldest protocol version that this build supports. */
export const minProtocolVersion = 0x0100;

/** The link features that a build supports and announces in its hello. */
export interface LinkCapabilities {
  /** How typed messages may be encoded. */
  readonly codecs: readonly string[];
  /** Compression algorithms, `"none"` among them. */
  readonly compressions: readonly string[];
  /** Reliability levels. Unknown ones are ignored. */
  readonly reliabilities: readonly string[];
  /** The schemes of its transports, e.g. `"tls"`. */
  readonly transports?: readonly string[];
}

/**
 * The capabilities of every build of this version. zstd and guaranteed messages are added where the
 * runtime supports them.
 */
export const defaultCapabilities: LinkCapabilities = Object.freeze({
  codecs: Object.freeze(["msgpack"]),
  compressions: Object.freeze(["none"]),
  reliabilities: Object.freeze(["best-effort", "high"]),
});

/** The limits that a hello announces, which the peer must respect. */
export interface AnnouncedLimits {
  /** The largest frame, without its 12-byte header. 1 KiB to 2^32-1. */
  readonly maxFrameBytes: number;
  /** The initial flow control window of each stream, in bytes. 1 to 2^31-1. */
  readonly streamWindowBytes: number;
  /** Maximum requests that the peer may have in flight. 1 to 2^31-1. */
  readonly maxExchanges: number;
  /** Maximum concurrent streams (exchanges with items) that the peer may open. 1 to 2^31-1. */
  readonly maxStreams: number;
}

/** The first handshake message of each side of a link. */
export interface Hello {
  /** The newest supported protocol version: major << 8 | minor. */
  readonly version: number;
  /** The oldest supported protocol version. */
  readonly minVersion: number;
  /** The sender's claimed identity and description. */
  readonly node: NodeDescription;
  /** Where it listens, `scheme://host:port`. At most 16. */
  readonly addresses: readonly string[];
  /**
   * The advertised gossip address, `host:port`, at most 255 characters. It is only a hint for
   * joining. Absent if the node does not gossip, or not yet.
   */
  readonly gossip?: string;
  /** The ids of at most 16 nodes to which the sender always keeps a link. */
  readonly seeds?: readonly string[];
  /**
   * The peer's address as the sender sees it, `host:port` with an IP literal, at most 255
   * characters. A dialer reports the address it reached, an acceptor the connection's source. This
   * reveals NAT.
   */
  readonly seen?: string;
  /**
   * Credentials for the peer's plugins, by plugin name: at most 8 strings of up to 4096 characters,
   * with names of up to 63.
   */
  readonly proofs?: Readonly<Record<string, string>>;
  /**
   * Optional link features that the sender offers, each with its parameter: at most 8 strings of up
   * to 4096 characters. A receiver ignores the names that it does not know.
   */
  readonly extensions?: Readonly<Record<string, string>>;
  /** The sender's capabilities. */
  readonly capabilities: LinkCapabilities;
  /** The sender's limits. */
  readonly limits: AnnouncedLimits;
  /** The sender's profile overrides. */
  readonly profiles: ProfileOverrides;
  /**
   * This link's index among the links between the two nodes, 0 to 63. The dialer's value applies;
   * an acceptor sends 0.
   */
  readonly slot: number;
  /** 16 random bytes, so that no two handshakes have the same transcript. */
  readonly nonce: Uint8Array;
}

/** `minimal`: TLS 1.3, client known by a short-lived certificate. `standard`: mutual TLS 1.3. `high`: and signed messages. */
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

/** The names of the hello extensions for signed batches, renegotiation and the WAN profile. */
export const profileExtensions = {
  signatures: "sign",
  renegotiation: "adapt",
  wan: "wan",
} as const;

/** Returns true if a hello offers version 1 of one of {@linkcode profileExtensions}. */
export function offersExtension(hello: Hello, name: string): boolean {
  return hello.extensions?.[name]?.split(",").includes("1") ?? false;
}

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

/** The result of negotiating two hellos. */
export type Negotiation =
  | {
    readonly ok: true;
    readonly profile: NegotiatedProfile;
    /** The negotiated protocol version. */
    readonly version: number;
  }
  | { readonly ok: false; readonly code: "version" | "profile"; readonly message: string };

/**
 * Negotiates the profile of the link between two nodes.
 * @param encryption the encryption that the transport provides.
 */
export function negotiate(
  a: Hello,
  b: Hello,
  encryption: EncryptionLevel | "none",
): Negotiation {
  const version = commonVersion(a, b);
  if (typeof version === "string") return { ok: false, code: "version", message: version };
  const [lower, higher] = inOrder(a, b);
  const types = [a.node.type, b.node.type] as const;
  const first = overrideFor(lower.profiles, ...types);
  const second = overrideFor(higher.profiles, ...types);
  const demanded = strongest(encryptionLevels, "none", first.encryption, second.encryption);
  if (demanded === "high" && encryption === "standard") {
    const unable = [lower, higher].find((it) => !offersExtension(it, profileExtensions.signatures));
    if (unable === undefined) encryption = "high";
    else {
      const message = `profiles.${pairName(...types)}.encryption requires high, but ` +
        `${unable.node.id} cannot sign messages: upgrade it and give it a node certificate, ` +
        "or lower the setting to standard";
      return { ok: false, code: "profile", message };
    }
  }
  if (rank(encryptionLevels, encryption) < rank(encryptionLevels, demanded)) {
    return {
      ok: false,
      code: "profile",
      message:
        `profiles.${pairName(...types)}.encryption requires ${demanded}, but this connection ` +
        `provides ${encryption}: use another transport, or lower the setting`,
    };
  }
  const table = defaultProfile(...types);
  const wanted = isWan(a, b)
    ? merge(wanProfile(table), withWan(first, lower), withWan(second, higher))
    : merge(table, first, second);
  const inForce = inForceOf(wanted, lower, higher, encryption);
  return { ok: true, profile: { wanted, inForce }, version };
}

/** Returns the newest protocol version that both support, or an error message if there is none. */
export function commonVersion(a: Hello, b: Hello): number | string {
  const version = Math.min(a.version, b.version);
  if (version >= Math.max(a.minVersion, b.minVersion)) return version;
  const [newer, older] = a.minVersion > b.version ? [a, b] : [b, a];
  return `${newer.node.id} supports wire protocol versions ${versionText(newer.minVersion)} to ` +
    `${versionText(newer.version)}, ${older.node.id} only up to ${versionText(older.version)}: ` +
    `upgrade ${older.node.id}`;
}

/**
 * Returns the handshake transcript that both ends hash and compare: the hellos as sent, the
 * dialer's first, and each side's view of the encryption. Tampering or a man in the middle makes
 * the hashes differ.
 */
export function transcriptBytes(
  dialer: Uint8Array,
  acceptor: Uint8Array,
  encryption: EncryptionLevel | "none",
): Uint8Array<ArrayBuffer> {
  const label = encodeUtf8(`mycnet link transcript, encryption ${encryption}\0`);
  const bytes = new Uint8Array(label.length + 4 + dialer.length + acceptor.length);
  bytes.set(label);
  writeU32(bytes, label.length, dialer.length);
  bytes.set(dialer, label.length + 4);
  bytes.set(acceptor, label.length + 4 + dialer.length);
  return bytes;
}

/** Formats a protocol version, e.g. `1.0`. */
export function versionText(version: number): string {
  return `${version >> 8}.${version & 0xff}`;
}

/** An earlier release does not offer the extension, and computes the profile of the pair. */
function isWan(a: Hello, b: Hello): boolean {
  return a.node.datacenter !== b.node.datacenter &&
    [a, b].every((it) =>
      it.node.datacenter !== undefined && offersExtension(it, profileExtensions.wan)
    );
}

function wanProfile(table: Profile): Profile {
  return {
    ...table,
    name: "wan",
    compression: strongest(compressionLevels, table.compression, "medium"),
    adaptation: { base: "standard", strategy: "bandwidth-based", fallback: "minimal" },
  };
}

/** A node names its own datacenter, so `wan` sets nothing that security depends on. */
function withWan(pair: ProfileOverride, { profiles: { wan } }: Hello): ProfileOverride {
  const { compression, compressions, adaptation } = wan ?? {};
  return { ...pair, ...defined({ compression, compressions, adaptation }) };
}

function inOrder(a: Hello, b: Hello): [Hello, Hello] {
  if (a.node.id !== b.node.id) return a.node.id < b.node.id ? [a, b] : [b, a];
  // Two of one id are refused before they matter; until then any fixed order will do.
  if (a.node.generation !== b.node.generation) {
    return a.node.generation < b.node.generation ? [a, b] : [b, a];
  }
  return nonceText(a) <= nonceText(b) ? [a, b] : [b, a];
}

function nonceText({ nonce }: Hello): string {
  return Array.from(nonce, (byte) => String.fromCharCode(byte)).join("");
}

function merge(base: Profile, first: ProfileOverride, second: ProfileOverride): Profile {
  const adaptation = first.adaptation ?? second.adaptation ?? base.adaptation;
  return {
    name: base.name,
    encryption: strongest(
      encryptionLevels,
      first.encryption ?? base.encryption,
      second.encryption ?? base.encryption,
    ) as EncryptionLevel,
    compression: cheapest(first.compression, second.compression) ?? base.compression,
    compressions: common(
      first.compressions ?? base.compressions,
      second.compressions ?? base.compressions,
    ),
    reliability: strongest(
      reliabilityLevels,
      first.reliability ?? base.reliability,
      second.reliability ?? base.reliability,
    ),
    validation: strongest(
      validationLevels,
      first.validation ?? base.validation,
      second.validation ?? base.validation,
    ),
    ...(adaptation === undefined ? {} : { adaptation }),
    negotiationEnabled: (first.negotiationEnabled ?? base.negotiationEnabled) &&
      (second.negotiationEnabled ?? base.negotiationEnabled),
  };
}

function inForceOf(
  wanted: Profile,
  lower: Hello,
  higher: Hello,
  encryption: EncryptionLevel | "none",
): ProfileInForce {
  const [compression] = commonCompressions(wanted, lower, higher);
  let reliability: ReliabilityLevel = "best-effort";
  for (const level of reliabilityLevels) {
    if (rank(reliabilityLevels, level) > rank(reliabilityLevels, wanted.reliability)) break;
    if (
      lower.capabilities.reliabilities.includes(level) &&
      higher.capabilities.reliabilities.includes(level)
    ) reliability = level;
  }
  // A client is known by a certificate of days; nobody is promised more who did not ask for it.
  const isClients = [lower, higher].some(({ node }) => node.type === "hyphae");
  const isMinimal = isClients && wanted.encryption === "minimal" && encryption === "standard";
  return {
    encryption: isMinimal ? "minimal" : encryption,
    compression: compression ?? "none",
    reliability,
  };
}

/** Returns the algorithms that a profile wants and both ends support, in order of preference. */
export function commonCompressions(wanted: Profile, a: Hello, b: Hello): string[] {
  if (wanted.compression === "none") return [];
  return wanted.compressions.filter((name) =>
    name !== "none" && a.capabilities.compressions.includes(name) &&
    b.capabilities.compressions.includes(name)
  );
}

/** What both lists hold, in the order of the first; `none` always, and last. */
function common(first: readonly string[], second: readonly string[]): readonly string[] {
  const both = first.filter((name) => name !== "none" && second.includes(name));
  return [...new Set(both), "none"];
}

function strongest<T extends string>(levels: readonly T[], ...wishes: (T | undefined)[]): T {
  return levels[Math.max(...wishes.map((wish) => wish === undefined ? 0 : rank(levels, wish)))]!;
}

function cheapest(
  first: Profile["compression"] | undefined,
  second: Profile["compression"] | undefined,
): Profile["compression"] | undefined {
  if (first === undefined || second === undefined) return first ?? second;
  return rank(compressionLevels, first) <= rank(compressionLevels, second) ? first : second;
}

function rank<T extends string>(levels: readonly T[], level: T): number {
  return levels.indexOf(level);
}

// How a hello is written and read: one MessagePack map.
//
// A hello comes from anybody who can connect, so reading checks every field
// and says which is wrong. Keys that this version does not know are skipped;
// levels it does not know are an error, because two sides that read them
// differently would compute different profiles.

/** Limits of a hello. */
export const helloLimits = {
  addresses: 16,
  addressLength: 255,
  /** Entries of a list of capabilities, and of compressions in an override. */
  names: 16,
  nameLength: 32,
  proofs: 8,
  proofNameLength: 63,
  proofLength: 4096,
  nonceBytes: 16,
  minFrameBytes: 1024,
  /** The highest slot. */
  slot: 63,
} as const;

/** Encodes a hello. */
export function encodeHello(hello: Hello): Uint8Array<ArrayBuffer> {
  return encode(defined(hello));
}

/** Decodes a hello, or reports the invalid field. Never throws. */
export function decodeHello(bytes: Uint8Array): CheckResult<Hello> {
  let value: unknown;
  try {
    value = decode(bytes);
  } catch (error) {
    return { ok: false, message: `hello: ${textOf(error)}` };
  }
  try {
    return { ok: true, value: readHello(value) };
  } catch (error) {
    if (error instanceof FieldProblem) return { ok: false, message: `hello.${error.message}` };
    throw error;
  }
}

class FieldProblem extends Error {}

function readHello(value: unknown): Hello {
  const hello = record(value, "value");
  const node = checkDescription(hello.node, "node.");
  if (!node.ok) throw new FieldProblem(node.message);
  const { nonce } = hello;
  if (!(nonce instanceof Uint8Array) || nonce.length !== helloLimits.nonceBytes) {
    throw new FieldProblem(`nonce: ${helloLimits.nonceBytes} bytes expected`);
  }
  const version = integer(hello.version, "version", 0x0100, 0xffff);
  return {
    version,
    minVersion: integer(hello.minVersion, "minVersion", 0x0100, version),
    node: node.value,
    addresses: texts(
      hello.addresses,
      "addresses",
      helloLimits.addresses,
      helloLimits.addressLength,
    ),
    ...(hello.gossip === undefined ? {} : { gossip: hostPort(hello.gossip, "gossip") }),
    ...(hello.seeds === undefined
      ? {}
      : { seeds: texts(hello.seeds, "seeds", helloLimits.addresses, helloLimits.addressLength) }),
    ...(hello.seen === undefined ? {} : { seen: hostPort(hello.seen, "seen") }),
    ...(hello.proofs === undefined ? {} : { proofs: namedStrings(hello.proofs, "proofs") }),
    ...(hello.extensions === undefined
      ? {}
      : { extensions: namedStrings(hello.extensions, "extensions") }),
    capabilities: readCapabilities(hello.capabilities),
    limits: readLimits(hello.limits),
    profiles: readProfiles(hello.profiles),
    slot: integer(hello.slot, "slot", 0, helloLimits.slot),
    nonce,
  };
}

function namedStrings(value: unknown, path: string): Readonly<Record<string, string>> {
  const entries = Object.entries(record(value, path));
  const { proofs, proofNameLength, proofLength } = helloLimits;
  if (
    entries.length > proofs ||
    !entries.every(([name, text]) => name.length <= proofNameLength && isText(text, proofLength))
  ) {
    throw new FieldProblem(
      `${path}: at most ${proofs} strings of at most ${proofLength} characters expected`,
    );
  }
  return Object.fromEntries(entries) as Record<string, string>;
}

function readCapabilities(value: unknown): LinkCapabilities {
  const capabilities = record(value, "capabilities");
  const list = (field: string) => names(capabilities[field], `capabilities.${field}`);
  return {
    codecs: list("codecs"),
    compressions: list("compressions"),
    reliabilities: list("reliabilities"),
    ...(capabilities.transports === undefined ? {} : { transports: list("transports") }),
  };
}

function readLimits(value: unknown): AnnouncedLimits {
  const limits = record(value, "limits");
  return {
    maxFrameBytes: integer(
      limits.maxFrameBytes,
      "limits.maxFrameBytes",
      helloLimits.minFrameBytes,
      0xffff_ffff,
    ),
    streamWindowBytes: integer(
      limits.streamWindowBytes,
      "limits.streamWindowBytes",
      1,
      0x7fff_ffff,
    ),
    maxExchanges: integer(limits.maxExchanges, "limits.maxExchanges", 1, 0x7fff_ffff),
    maxStreams: integer(limits.maxStreams, "limits.maxStreams", 1, 0x7fff_ffff),
  };
}

function readProfiles(value: unknown): ProfileOverrides {
  const profiles = record(value, "profiles");
  const overrides: { [Name in PairName | "wan"]?: ProfileOverride } = {};
  if (profiles.wan !== undefined) overrides.wan = readOverride(profiles.wan, "profiles.wan");
  for (const a of nodeTypes) {
    for (const b of nodeTypes) {
      const pair: PairName = `${a}-${b}`;
      if (profiles[pair] !== undefined) {
        overrides[pair] = readOverride(profiles[pair], `profiles.${pair}`);
      }
    }
  }
  return overrides;
}

function readOverride(value: unknown, path: string): ProfileOverride {
  const given = record(value, path);
  const override: { -readonly [K in keyof ProfileOverride]: ProfileOverride[K] } = {};
  const level = <T extends string>(field: string, levels: readonly T[]): T =>
    oneOf(given[field], `${path}.${field}`, levels);
  if (given.encryption !== undefined) {
    const encryption = level("encryption", encryptionLevels);
    if (encryption === "none") {
      throw new FieldProblem(`${path}.encryption: minimal, standard or high expected`);
    }
    override.encryption = encryption;
  }
  if (given.compression !== undefined) {
    override.compression = level("compression", compressionLevels);
  }
  if (given.compressions !== undefined) {
    override.compressions = names(given.compressions, `${path}.compressions`);
  }
  if (given.transports !== undefined) {
    override.transports = names(given.transports, `${path}.transports`);
  }
  if (given.reliability !== undefined) {
    override.reliability = level("reliability", reliabilityLevels);
  }
  if (given.validation !== undefined) override.validation = level("validation", validationLevels);
  if (given.adaptation !== undefined) {
    const adaptation = record(given.adaptation, `${path}.adaptation`);
    const bases = ["standard", "minimal"] as const;
    override.adaptation = {
      base: oneOf(adaptation.base, `${path}.adaptation.base`, bases),
      strategy: oneOf(
        adaptation.strategy,
        `${path}.adaptation.strategy`,
        ["capability-based", "latency-based", "bandwidth-based"] as const,
      ),
      fallback: oneOf(adaptation.fallback, `${path}.adaptation.fallback`, bases),
    };
  }
  if (given.negotiationEnabled !== undefined) {
    if (typeof given.negotiationEnabled !== "boolean") {
      throw new FieldProblem(`${path}.negotiationEnabled: true or false expected`);
    }
    override.negotiationEnabled = given.negotiationEnabled;
  }
  return override;
}

function record(value: unknown, path: string): Record<string, unknown> {
  if (!isRecord(value)) throw new FieldProblem(`${path}: an object expected`);
  return value;
}

function integer(value: unknown, path: string, least: number, most: number): number {
  if (!Number.isInteger(value) || (value as number) < least || (value as number) > most) {
    throw new FieldProblem(`${path}: an integer from ${least} to ${most} expected`);
  }
  return value as number;
}

/** Whether a hello may name this address: `host:port` or `[v6]:port`, with a port and without a zone. */
export function isHostPort(text: string): boolean {
  const match = /^(?:\[[0-9a-fA-F:.]+\]|[^\s:/[\]]+):(\d{1,5})$/.exec(text);
  const port = Number(match?.[1]);
  return match !== null && port >= 1 && port <= 65_535;
}

function hostPort(value: unknown, path: string): string {
  if (isText(value, helloLimits.addressLength) && isHostPort(value as string)) {
    return value as string;
  }
  throw new FieldProblem(
    `${path}: host:port of at most ${helloLimits.addressLength} characters expected`,
  );
}

function names(value: unknown, path: string): readonly string[] {
  return texts(value, path, helloLimits.names, helloLimits.nameLength);
}

function texts(value: unknown, path: string, count: number, length: number): readonly string[] {
  if (
    !Array.isArray(value) || value.length > count || !value.every((item) => isText(item, length))
  ) {
    throw new FieldProblem(
      `${path}: a list of at most ${count} strings of at most ${length} characters expected`,
    );
  }
  return value as string[];
}

function oneOf<T extends string>(value: unknown, path: string, levels: readonly T[]): T {
  if (!(levels as readonly unknown[]).includes(value)) {
    throw new FieldProblem(`${path}: one of ${levels.join(", ")} expected`);
  }
  return value as T;
}
