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
 */
import { defined } from "../codec/mod.ts";
import { writeU32 } from "../frame/format.ts";
import { encodeUtf8 } from "../utf8.ts";
import {
  compressionLevels,
  defaultProfile,
  type EncryptionLevel,
  encryptionLevels,
  type NegotiatedProfile,
  overrideFor,
  pairName,
  type Profile,
  type ProfileInForce,
  type ProfileOverride,
  type ReliabilityLevel,
  reliabilityLevels,
  validationLevels,
} from "./profiles.ts";
import { type Hello, offersExtension, profileExtensions } from "./hello.ts";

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

/** Whether the two nodes name different datacenters. */
function isWan(a: Hello, b: Hello): boolean {
  const datacenters = [a.node.datacenter, b.node.datacenter];
  return !datacenters.includes(undefined) && datacenters[0] !== datacenters[1];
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
  // A link between equal ids is refused later. Until then any deterministic order will do.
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
  // Client certificates last only days, so a client's link reports `minimal` unless more is wanted.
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

/** Returns the intersection in the order of the first list, always ending with `none`. */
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
