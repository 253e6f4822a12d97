/**
 * Encodes and decodes a hello as one MessagePack map.
 *
 * Anyone who can connect can send a hello, so decoding checks every field and names the invalid
 * one. Unknown keys are skipped. Unknown levels are an error, because two sides that read them
 * differently would compute different profiles.
 */
import { decode, defined, encode } from "../codec/mod.ts";
import { checkDescription, type CheckResult, isRecord, isText, nodeTypes } from "../identity.ts";
import { textOf } from "../text.ts";
import {
  compressionLevels,
  encryptionLevels,
  type PairName,
  type ProfileOverride,
  type ProfileOverrides,
  reliabilityLevels,
  validationLevels,
} from "./profiles.ts";
import type { AnnouncedLimits, Hello, LinkCapabilities } from "./hello.ts";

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

/** True if a hello may contain this address: `host:port` or `[v6]:port`, without a zone. */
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
