/**
 * Node identities and descriptions.
 *
 * A certificate names a node as `spiffe://<cluster>/<node type>/<node id>` (SPIFFE ID,
 * https://spiffe.io), so neither id nor type can be spoofed.
 * @module
 */

/** The node types: full (sclerotia), worker (rhizomorph) and client (hyphae). */
export type NodeType = "sclerotia" | "rhizomorph" | "hyphae";

/** All node types, the most capable first. */
export const nodeTypes: readonly NodeType[] = ["sclerotia", "rhizomorph", "hyphae"];

/** A node's identity, as proved by its certificate. */
export interface Principal {
  /** The cluster id: `[a-z0-9._-]{1,63}`. */
  readonly cluster: string;
  /** The node type. */
  readonly type: NodeType;
  /** The node id: `[a-z0-9._-]{1,63}`, unique within the cluster. */
  readonly id: string;
}

/** A node's self-reported resources. Absent means unknown. */
export interface NodeCapacity {
  /** Logical processors. */
  readonly cpus?: number;
  /** Main memory. */
  readonly memoryBytes?: number;
  /** Storage. */
  readonly diskBytes?: number;
}

/** A node as it describes itself in hello and in the directory. */
export interface NodeDescription extends Principal {
  /** Identifies the process run: a wall-clock time in ms that increases with each start. */
  readonly generation: number;
  /** The version of its runtime, e.g. `"0.1.0"`. */
  readonly version: string;
  /** The node's datacenter, for locality-aware balancing. */
  readonly datacenter?: string;
  /** The node's rack within the datacenter. */
  readonly rack?: string;
  /** The name of the node's machine. Only a hello carries it. */
  readonly machine?: string;
  /** True if no other process will take the node's id once it is gone. Only a hello carries it. */
  readonly ephemeral?: true;
  /** The node's configured resources. Balancers weight by its `cpus`. */
  readonly capacity?: NodeCapacity;
  /** The node's measured CPUs and memory. Only a hello carries them. */
  readonly resources?: NodeCapacity;
  /** Up to 32 free-form labels, with names of at most 63 characters and values of at most 255. */
  readonly metadata?: Readonly<Record<string, string>>;
}

// The SPIFFE ID is one of the certificate's subject alternative names. Parsing is strict: it
// follows section 2 of the SPIFFE ID specification, narrowed to the alphabet of node ids.

// Section 2.2 forbids "." and "..", which would also be unsafe as directory names.
const idPattern = /^(?!\.{1,2}$)[a-z0-9._-]{1,63}$/;
const spiffePattern = /^spiffe:\/\/([^/]+)\/([a-z]+)\/([^/]+)$/;

/** True for a valid node or cluster id: 1 to 63 of `a-z 0-9 . _ -`, but not `.` or `..`. */
export function isNodeId(text: unknown): text is string {
  return typeof text === "string" && idPattern.test(text);
}

/** True for one of the three node types. */
export function isNodeType(text: unknown): text is NodeType {
  return (nodeTypes as readonly unknown[]).includes(text);
}

/**
 * Returns a node's SPIFFE ID, e.g. `spiffe://prod/sclerotia/node-1`.
 * @throws {TypeError} naming the invalid part.
 */
export function formatSpiffeId({ cluster, type, id }: Principal): string {
  if (!isNodeId(cluster)) throw new TypeError(idProblem("cluster", cluster));
  if (!isNodeType(type)) throw new TypeError(`type: one of ${nodeTypes.join(", ")} expected`);
  if (!isNodeId(id)) throw new TypeError(idProblem("id", id));
  return `spiffe://${cluster}/${type}/${id}`;
}

/** Parses a mycnet SPIFFE ID; undefined for any other string. */
export function parseSpiffeId(uri: string): Principal | undefined {
  const match = spiffePattern.exec(uri);
  if (match === null) return undefined;
  const [, cluster, type, id] = match;
  return isNodeId(cluster) && isNodeType(type) && isNodeId(id) ? { cluster, type, id } : undefined;
}

/** True if both name the same node of the same type in the same cluster. */
export function samePrincipal(a: Principal, b: Principal): boolean {
  return a.id === b.id && a.type === b.type && a.cluster === b.cluster;
}

/** Returns the error message for an invalid id, including the expected format. */
export function idProblem(field: string, value: unknown): string {
  const shown = typeof value === "string" ? JSON.stringify(value.slice(0, 80)) : typeof value;
  return `${field}: 1 to 63 characters of a-z, 0-9, ".", "_" and "-" expected, found ${shown}`;
}

// Descriptions arrive in other nodes' hellos, so every known field is validated. Unknown fields are
// dropped, since a newer node may send more.

/** A valid value, or a message that names the invalid field. */
export type CheckResult<T> =
  | { readonly ok: true; readonly value: T }
  | { readonly ok: false; readonly message: string };

/** Limits of a node description. Lengths are in UTF-16 code units. */
export const descriptionLimits = {
  /** Maximum length of the version. */
  versionLength: 64,
  /** Maximum length of datacenter, rack and machine. */
  placeLength: 63,
  /** Maximum number of labels. */
  metadataKeys: 32,
  /** Maximum length of a label's name. */
  metadataKeyLength: 63,
  /** Maximum length of a label's value. */
  metadataValueLength: 255,
} as const;

/** Validates a node description. `path` prefixes field names in errors, e.g. `"node."`. */
export function checkDescription(value: unknown, path = ""): CheckResult<NodeDescription> {
  const fail = (message: string): CheckResult<never> => ({ ok: false, message: path + message });
  if (!isRecord(value)) return fail("an object expected");
  const { cluster, type, id, generation, version, datacenter, rack, machine } = value;
  if (!isNodeId(cluster)) return fail(idProblem("cluster", cluster));
  if (!isNodeType(type)) return fail("type: sclerotia, rhizomorph or hyphae expected");
  if (!isNodeId(id)) return fail(idProblem("id", id));
  if (!isCount(generation)) return fail("generation: an integer from 0 to 2^53-1 expected");
  if (!isText(version, descriptionLimits.versionLength) || version === "") {
    return fail(`version: 1 to ${descriptionLimits.versionLength} characters expected`);
  }
  for (const [field, place] of Object.entries({ datacenter, rack, machine })) {
    if (place !== undefined && !isText(place, descriptionLimits.placeLength)) {
      return fail(`${field}: at most ${descriptionLimits.placeLength} characters expected`);
    }
  }
  const capacity = checkCapacity("capacity", value.capacity);
  if (!capacity.ok) return fail(capacity.message);
  const resources = checkCapacity("resources", value.resources);
  if (!resources.ok) return fail(resources.message);
  const metadata = checkMetadata(value.metadata);
  if (!metadata.ok) return fail(metadata.message);
  return {
    ok: true,
    value: {
      cluster,
      type,
      id,
      generation,
      version,
      ...(datacenter === undefined ? {} : { datacenter: datacenter as string }),
      ...(rack === undefined ? {} : { rack: rack as string }),
      ...(machine === undefined ? {} : { machine: machine as string }),
      ...(value.ephemeral === true ? { ephemeral: true } : {}),
      ...(capacity.value === undefined ? {} : { capacity: capacity.value }),
      ...(resources.value === undefined ? {} : { resources: resources.value }),
      ...(metadata.value === undefined ? {} : { metadata: metadata.value }),
    },
  };
}

function checkCapacity(name: string, value: unknown): CheckResult<NodeCapacity | undefined> {
  if (value === undefined) return { ok: true, value };
  if (!isRecord(value)) return { ok: false, message: `${name}: an object expected` };
  const capacity: { -readonly [K in keyof NodeCapacity]: number } = {};
  for (const field of ["cpus", "memoryBytes", "diskBytes"] as const) {
    const amount = value[field];
    if (amount === undefined) continue;
    if (typeof amount !== "number" || !(amount >= 0) || amount === Infinity) {
      return { ok: false, message: `${name}.${field}: a number of at least 0 expected` };
    }
    capacity[field] = amount;
  }
  return { ok: true, value: capacity };
}

function checkMetadata(value: unknown): CheckResult<Readonly<Record<string, string>> | undefined> {
  if (value === undefined) return { ok: true, value };
  if (!isRecord(value)) return { ok: false, message: "metadata: an object expected" };
  const entries = Object.entries(value);
  const { metadataKeys, metadataKeyLength, metadataValueLength } = descriptionLimits;
  if (entries.length > metadataKeys) {
    return { ok: false, message: `metadata: at most ${metadataKeys} labels expected` };
  }
  for (const [key, label] of entries) {
    if (key.length > metadataKeyLength || !isText(label, metadataValueLength)) {
      return {
        ok: false,
        message:
          `metadata.${key.slice(0, metadataKeyLength)}: a name of at most ${metadataKeyLength} ` +
          `and a string of at most ${metadataValueLength} characters expected`,
      };
    }
  }
  return { ok: true, value: Object.fromEntries(entries) as Record<string, string> };
}

/** True for a plain object (what a decoded map is). */
export function isRecord(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null;
}

/** True for an integer from 0 to 2^53-1. */
export function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

/** True for a string of at most `length` UTF-16 code units. */
export function isText(value: unknown, length: number): value is string {
  return typeof value === "string" && value.length <= length;
}
