/**
 * The continuation of a directory record that is larger than a spore.
 *
 * The services follow each other, each after its length, and those bytes are cut into parts. Each
 * part is a spore, which the record's first spore names by its hash. A service is compressed by
 * itself, so adding one changes only the last part, and no node parses the others again.
 */
import { Buffer } from "node:buffer";
import { hash } from "node:crypto";
import { zstdCompressSync, zstdDecompressSync } from "node:zlib";
import {
  codecLimits,
  countObjects,
  decode,
  decodeViews,
  defined,
  encode,
} from "@mycnet/protocols/codec";
import { sporeLimits } from "@mycnet/protocols/spore";
import {
  type HealthReport,
  MycnetError,
  type ServiceDescription,
  textOf,
} from "../../../../core/mod.ts";
import {
  maxMethods,
  maxRecordParts,
  readService,
  readTrouble,
} from "../../../shared/calls/service_record.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";

/** The limits of all services of one node. They bound what its record costs every other node. */
export const directoryLimits = {
  services: 4096,
  methods: 65_536,
  /** Of their descriptions, before compression. */
  bytes: 32 * 1024 * 1024,
  /** The objects and lists in their descriptions. */
  objects: 2_000_000,
} as const;

/** A node's services, with what its record says about each. */
export interface ServiceList {
  readonly services: readonly ServiceDescription[];
  readonly troubles?: Readonly<Record<string, HealthReport>> | undefined;
  /** See `NodeDetails.ruled`. */
  readonly ruled?: readonly string[] | undefined;
}

type Size = Record<keyof typeof directoryLimits, number>;
/** A service as it is sent. */
type Item = readonly [compressed: Uint8Array, trouble: HealthReport | null, isRuled: boolean];

interface Packed {
  readonly compressed: Uint8Array;
  readonly size: Size;
}

interface Unpacked {
  readonly service: ServiceDescription;
  readonly size: Size;
}

/** The most that an item adds to its compressed service: a failed check's reason, in UTF-8. */
const itemBytes = 650;
const lengthBytes = 4;
export const maxCompressedBytes = maxRecordParts * sporeLimits.bodyBytes;

const packed = new WeakMap<ServiceDescription, Packed>();
/** By the hash of the compressed form. The replicas of a service share one description. */
const unpacked = new LruCache<WeakRef<ServiceDescription>>(4 * directoryLimits.services);
const unpackedSizes = new WeakMap<ServiceDescription, Size>();

/** Adds up the sizes of a node's services. */
class SizeTotal {
  readonly #total: Size = { services: 0, methods: 0, bytes: 0, objects: 0 };

  /** @throws `too_large` once a limit is exceeded. */
  add({ services = 0, methods = 0, bytes = 0, objects = 0 }: Partial<Size>): void {
    const total = this.#total;
    total.services += services;
    total.methods += methods;
    total.bytes += bytes;
    total.objects += objects;
    if (total.services > directoryLimits.services) {
      throw tooLarge(directoryLimits.services, "services");
    }
    if (total.methods > directoryLimits.methods) throw tooLarge(directoryLimits.methods, "methods");
    if (total.bytes > directoryLimits.bytes) throw tooLarge(directoryLimits.bytes, "bytes");
    if (total.objects > directoryLimits.objects) throw tooLarge(directoryLimits.objects, "objects");
  }
}

function tooLarge(limit: number, unit: string): MycnetError {
  const message = `this node's services exceed the directory's limit of ${limit} ${unit} per node`;
  return new MycnetError("too_large", message, {
    remedy: "Spread the services, tables and session types over several programs.",
  });
}

/** @throws `too_large`, or `invalid_argument` for a service that other nodes would reject. */
export function checkServices(services: readonly ServiceDescription[]): void {
  const total = new SizeTotal();
  let compressedBytes = 0;
  for (const service of services) {
    const { compressed, size } = packed.getOrInsertComputed(service, pack);
    total.add(size);
    compressedBytes += compressed.length + itemBytes;
  }
  if (compressedBytes > maxCompressedBytes) throw tooLarge(maxCompressedBytes, "compressed bytes");
}

function pack(service: ServiceDescription): Packed {
  const { name, methods: { length: methods } } = service;
  if (methods > maxMethods) {
    throw new MycnetError(
      "too_large",
      `"${name}" has ${methods} methods; the limit is ${maxMethods}`,
    );
  }
  const encoded = encode(defined(service), name);
  if (encoded.length > codecLimits.bytes) throw tooLarge(codecLimits.bytes, "bytes in one service");
  if (readService(service) === undefined) {
    throw new MycnetError("invalid_argument", `other nodes would reject the service "${name}"`);
  }
  const size = { services: 1, methods, bytes: encoded.length, objects: countObjects(encoded) };
  return { compressed: new Uint8Array(zstdCompressSync(encoded)), size };
}

/** Returns the bodies of a list's parts. @throws as {@linkcode checkServices}. */
export function partsOf({ services, troubles = {}, ruled }: ServiceList): Uint8Array[] {
  checkServices(services);
  const ruledNames = new Set(ruled);
  const items = services.flatMap((service) => {
    const { name } = service;
    const trouble = Object.hasOwn(troubles, name) ? defined(troubles[name]) : null;
    const item: Item = [packed.get(service)!.compressed, trouble, ruledNames.has(name)];
    const encoded = encode(item);
    const length = Buffer.alloc(lengthBytes);
    length.writeUInt32BE(encoded.length);
    return [length, encoded];
  });
  const whole = new Uint8Array(Buffer.concat(items));
  const parts: Uint8Array[] = [];
  for (let at = 0; at < whole.length; at += sporeLimits.bodyBytes) {
    parts.push(whole.subarray(at, at + sporeLimits.bodyBytes));
  }
  return parts;
}

/** Reverses {@linkcode partsOf}. Returns what is wrong if the parts are malformed or too large. */
export function listOf(parts: readonly Uint8Array[]): ServiceList | string {
  try {
    return readItems(Buffer.concat(parts));
  } catch (error) {
    return textOf(error);
  }
}

function* itemsIn(whole: Buffer): Generator<Item> {
  for (let at = 0; at < whole.length;) {
    const start = at + lengthBytes;
    at = start + whole.readUInt32BE(at);
    const encoded = whole.subarray(start, at);
    // The item itself, its compressed service and its trouble.
    if (countObjects(encoded) > 3) throw new Error("an item is malformed");
    yield decodeViews(encoded) as Item;
  }
}

function readItems(whole: Buffer): ServiceList {
  const total = new SizeTotal();
  const services: ServiceDescription[] = [];
  const troubles: [string, HealthReport][] = [];
  const ruled: string[] = [];
  for (const [compressed, report, isRuled] of itemsIn(whole)) {
    const service = sharedService(compressed, total);
    services.push(service);
    const trouble = report === null ? undefined : readTrouble(report);
    if (trouble !== undefined) troubles.push([service.name, trouble]);
    if (isRuled) ruled.push(service.name);
  }
  return {
    services,
    troubles: troubles.length > 0 ? Object.fromEntries(troubles) : undefined,
    ruled,
  };
}

function sharedService(compressed: Uint8Array, total: SizeTotal): ServiceDescription {
  const key = hash("sha256", compressed);
  const known = unpacked.get(key)?.deref();
  if (known !== undefined) {
    total.add(unpackedSizes.get(known)!);
    return known;
  }
  const { service, size } = unpack(compressed, total);
  unpacked.set(key, new WeakRef(service));
  unpackedSizes.set(service, size);
  return service;
}

/** Adds each size to the total before the step whose cost it bounds. */
function unpack(compressed: Uint8Array, total: SizeTotal): Unpacked {
  const encoded = zstdDecompressSync(compressed, { maxOutputLength: codecLimits.bytes });
  const ofBytes = { services: 1, bytes: encoded.length, objects: countObjects(encoded) };
  total.add(ofBytes);
  const value = decode(encoded) as { methods?: unknown };
  const methods = Array.isArray(value.methods) ? value.methods.length : 0;
  total.add({ methods });
  const service = readService(value);
  if (service === undefined) throw new Error("a service is malformed");
  return { service, size: { ...ofBytes, methods } };
}
