/** Parses the list of a node's services from its spore of the kind `services`. */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Spore } from "@mycnet/protocols/spore";
import { hash } from "node:crypto";
import { z } from "zod";
import {
  boundedInt,
  type HealthReport,
  isFullAddress,
  type ServiceDescription,
  serviceName,
  type ServiceRecord,
  stringUpTo,
  withoutCodegen,
} from "../../../core/mod.ts";
import { LruCache } from "../collections/lru_cache.ts";
import { maxTopics, type RecordedTopics } from "./topic_record.ts";

/** The longest reason of a failed health check in a record, in characters. */
export const maxReason = 200;
/** The most broken calls that a record lists. */
export const maxBrokenCalls = 4;

/** A version of a service whose fields break a node's calls. */
export interface BrokenCall {
  readonly service: string;
  readonly version: number;
  /** Names the method and the field. */
  readonly reason: string;
}

/** A record with the parts that only the built-in plugins read. */
export interface DirectoryRecord extends ServiceRecord {
  readonly brokenCalls?: readonly BrokenCall[] | undefined;
  readonly topics?: RecordedTopics | undefined;
  /** See `Policy.digest`. */
  readonly policy?: string | undefined;
  /** In the first spore of a record that continues: the hashes of its parts. */
  readonly parts?: readonly string[] | undefined;
  /** True if that spore does not even name all services. */
  readonly isPartial?: boolean | undefined;
}

/** The kind of the spores in which a record continues. Their subjects are `<node>/<index>`. */
export const partKind = "servicepart";
/** The most parts of one record. */
export const maxRecordParts = 128;
/** The most services in a record's first spore. */
export const maxListedServices = 1024;
/** The most methods of one service. */
export const maxMethods = 1024;

const maxAddresses = 32;
/** The limit across all services. More well-formed methods than this do not fit in a spore. */
const maxAllMethods = 2400;

const count = boundedInt(0);
const jsonSchema = z.record(z.string(), z.unknown()).optional();
const flag = z.boolean().optional().catch(undefined);
const method = z.object({
  name: stringUpTo(63),
  kind: z.enum(["unary", "stream", "upload", "duplex"]),
  idempotent: z.boolean(),
  endless: flag,
  limited: flag,
  timeoutMs: z.number().positive().max(2 ** 31).optional().catch(undefined),
  input: jsonSchema,
  output: jsonSchema,
  uploadItem: jsonSchema,
  streamItem: jsonSchema,
  readOnly: flag,
  anyCopy: flag,
  stateVersion: count.optional().catch(undefined),
  wholeRecords: flag,
  optionalOutput: flag,
  documented: z.object({ input: jsonSchema, output: jsonSchema, streamItem: jsonSchema })
    .optional().catch(undefined),
  approximate: z.object({
    input: jsonSchema,
    output: jsonSchema,
    uploadItem: jsonSchema,
    streamItem: jsonSchema,
  }).optional().catch(undefined),
});
const service = z.object({
  name: z.string().regex(serviceName),
  version: count,
  // A newer node may have method kinds that this build does not know. Those methods are ignored.
  methods: z.array(method.nullable().catch(null)).max(maxMethods)
    .transform((all) => all.filter((it) => it !== null)),
  errors: z.record(stringUpTo(63), z.record(z.string(), z.unknown())).optional().catch(undefined),
  httpStatuses: z.record(stringUpTo(63), boundedInt(400, 499)).optional().catch(undefined),
  retiredFields: z.array(z.string()).optional().catch(undefined),
  session: flag,
  workflow: flag,
  authorizes: flag,
});
const trouble = z.object({
  status: z.enum(["degraded", "unhealthy"]),
  reason: stringUpTo(maxReason).optional(),
});
const brokenCall = z.object({
  service: stringUpTo(63),
  version: count,
  reason: stringUpTo(maxReason),
});
const serviceList = z.object({ services: z.array(service).max(maxListedServices) });
const topicHashes = z.array(z.number()).max(maxTopics);
const recordSchema = z.object({
  // Addresses that this build cannot dial are dropped, because others may still work.
  addresses: z.array(stringUpTo(255)).max(maxAddresses)
    .transform((all) => all.filter(isFullAddress)),
  brokenCalls: z.array(brokenCall).max(maxBrokenCalls).optional().catch(undefined),
  topics: z.object({
    subscribes: topicHashes,
    publishes: topicHashes,
    lost: topicHashes.optional(),
  }).optional().catch(undefined),
  policy: stringUpTo(64).optional().catch(undefined),
  parts: z.array(stringUpTo(64)).max(maxRecordParts).optional().catch(undefined),
  isPartial: flag,
  troubles: z.record(stringUpTo(63), trouble).optional().catch(undefined),
});

/**
 * Counts the methods before parsing: a malformed method takes one byte, but microseconds to skip on
 * every node.
 */
const outline = z.object({
  services: z.array(z.object({ methods: z.custom<unknown[]>(Array.isArray) })).max(
    maxListedServices,
  ),
}).refine(
  ({ services }) => services.reduce((sum, it) => sum + it.methods.length, 0) <= maxAllMethods,
  "the record lists too many methods",
);

/** Parsed service lists by their hash. Replicas serve the same list, and share one copy of it. */
const parsedLists = new LruCache<ServiceRecord["services"]>(64);

function readServices({ services }: { services: unknown }): ServiceRecord["services"] {
  const key = hash("sha256", encode(services));
  return parsedLists.get(key) ??
    parsedLists.set(key, serviceList.parse({ services }, withoutCodegen).services);
}

/** Parses the description of one service. Returns undefined if it is malformed. */
export function readService(value: unknown): ServiceDescription | undefined {
  return service.safeParse(value, withoutCodegen).data;
}

/** Parses the report of a service that is not healthy. Returns undefined if it is malformed. */
export function readTrouble(value: unknown): HealthReport | undefined {
  return trouble.safeParse(value, withoutCodegen).data;
}

/** Returns the hash by which a record names one of its parts. */
export function partHash(body: Uint8Array): string {
  return hash("sha256", body, "base64url").slice(0, 16);
}

/** Returns the {@linkcode partHash} of a part. @throws if it is malformed. */
export function readPart({ subject, bound, body }: Spore): string {
  if (!bound) throw new Error("a part of a service record must be bound to its node");
  const index = /^[^/]+\/(0|[1-9]\d*)$/.exec(subject)?.[1];
  if (Number(index) < maxRecordParts) return partHash(body);
  throw new Error("its subject is not a node id and an index");
}

/** Parses the service record in a spore. @throws if it is malformed. */
export function readRecord(
  { subject, type, clock, sequence, bound, body }: Spore,
): DirectoryRecord {
  if (!bound) throw new Error("a service record must be bound to its node");
  if (subject.includes("/")) throw new Error("its subject is not a node id");
  const record = decode(body);
  outline.parse(record, withoutCodegen);
  const services = readServices(record as { services: unknown });
  const generation = Math.floor(clock / 1000);
  return {
    node: subject,
    type,
    generation,
    version: sequence,
    services,
    ...recordSchema.parse(record, withoutCodegen),
  };
}
