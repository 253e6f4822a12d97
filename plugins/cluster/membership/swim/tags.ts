/**
 * Describes a node in gossip, as Serf tags.
 *
 * - `type`: sclerotia or rhizomorph.
 * - `cluster`: the cluster's id.
 * - `dc`, `rack`: the datacenter and the rack, if known.
 * - `cap`: the capacity as `cpus:memoryBytes:diskBytes`, with unknown values left empty.
 * - `link`: the link addresses as `scheme://host:port`, separated by spaces.
 * - `ver`: the version of the runtime.
 * - `svc`: a hash of the node's service record; absent if it serves nothing.
 * - `gen`: the generation of this process run, in base 36.
 * - `mycnet.rel`: the release. A user's tag of that name replaces it.
 * - `mycnet.eph`: `1` if the node is ephemeral, and otherwise absent.
 *
 * These and the user's tags must fit into memberlist's 512 bytes of metadata. If they do not, tags
 * are dropped in this order: extra link addresses, capacity, release, version, service hash, rack,
 * datacenter, generation, ephemeral. Received tags are only hints, since anyone with the key may
 * have written them. Values that do not parse are ignored.
 */
import { isNodeId, isNodeType, type NodeCapacity, type NodeType } from "@mycnet/protocols/identity";
import { type Host, MycnetError, parseHostPort, type Timer } from "../../../../core/mod.ts";
import { ephemeralTag } from "../../../shared/node/joining.ts";
import { currentRelease, releaseTag } from "../../../shared/node/release.ts";

/** Tags by name. */
export type Tags = Readonly<Record<string, string>>;

/** The properties of a node that its tags carry. */
export interface NodeFacts {
  readonly type: NodeType;
  readonly cluster: string;
  readonly datacenter?: string | undefined;
  readonly rack?: string | undefined;
  readonly capacity?: NodeCapacity | undefined;
  /** `scheme://host:port`. */
  readonly linkAddresses: readonly string[];
  /** The version of the runtime. */
  readonly version: string;
  /** The hash of the node's service record. */
  readonly services?: string | undefined;
  /** The generation of this run. `readTags` omits it: see {@linkcode supersedes}. */
  readonly generation?: number | undefined;
  /** See `node.ephemeral`. `readTags` omits it. */
  readonly ephemeral?: boolean | undefined;
}

/** Maximum size of a member's metadata. */
export const maxMetaBytes = 512;
/** Maximum link addresses per member. */
const maxAddresses = 8;
/** The tag names that the runtime reserves. */
const ownTags: readonly string[] = [
  "type",
  "cluster",
  "dc",
  "rack",
  "cap",
  "link",
  "ver",
  "svc",
  "gen",
];

/**
 * An upper bound on the encoded size of tags: a magic byte, the map header, and each string with
 * its header.
 */
export function tagsBytes(tags: Tags): number {
  const encoder = new TextEncoder();
  const stringBytes = (text: string) => {
    const { length } = encoder.encode(text);
    return length + (length < 32 ? 1 : 3);
  };
  let bytes = 4;
  for (const [key, value] of Object.entries(tags)) bytes += stringBytes(key) + stringBytes(value);
  return bytes;
}

/**
 * Builds this node's tags.
 * @throws {MycnetError} `config_invalid` if the user's tags use a reserved name or do not fit.
 */
export function nodeTags(facts: NodeFacts, users: Tags): Tags {
  for (const name of Object.keys(users)) {
    if (ownTags.includes(name)) {
      throw new MycnetError(
        "config_invalid",
        `tags.${name}: this tag is reserved by the runtime; rename it`,
      );
    }
  }
  const { type, cluster, datacenter, rack, capacity, linkAddresses, version, services } = facts;
  const { generation } = facts;
  const links = linkAddresses.slice(0, maxAddresses);
  const own: Record<string, string> = { type, cluster };
  if (datacenter !== undefined) own.dc = datacenter;
  if (rack !== undefined) own.rack = rack;
  if (capacity !== undefined) own.cap = formatCapacity(capacity);
  own.ver = version;
  own[releaseTag] = `${currentRelease}`;
  if (services !== undefined) own.svc = services;
  if (generation !== undefined) own.gen = generation.toString(36);
  if (facts.ephemeral) own[ephemeralTag] = "1";
  if (links.length > 0) own.link = links.join(" ");
  const all = () => ({ ...own, ...users });
  while (links.length > 1 && tagsBytes(all()) > maxMetaBytes) {
    links.pop();
    own.link = links.join(" ");
  }
  for (const name of ["cap", releaseTag, "ver", "svc", "rack", "dc", "gen", ephemeralTag]) {
    if (tagsBytes(all()) > maxMetaBytes) delete own[name];
  }
  if (tagsBytes(all()) > maxMetaBytes) {
    throw new MycnetError(
      "config_invalid",
      `tags: ${tagsBytes(all())} bytes including the runtime's own tags exceed the gossip ` +
        `limit of ${maxMetaBytes}; use fewer or shorter tags`,
    );
  }
  return all();
}

/** A member's announcement of its tags at one incarnation. */
export interface TagAnnouncement {
  readonly name?: string;
  readonly tags: Tags;
  readonly incarnation: number;
}

/** The generation of the announcing process, if its tags have one. */
export function generationOf({ tags: { gen = "" } }: TagAnnouncement): number | undefined {
  return /^[0-9a-z]{1,11}$/.test(gen) ? parseInt(gen, 36) : undefined;
}

/**
 * Whether one announcement is later than another: by generation, and then by incarnation. Undefined
 * if either has no generation.
 */
export function supersedes(one: TagAnnouncement, other: TagAnnouncement): boolean | undefined {
  const [generation, otherGeneration] = [one, other].map(generationOf);
  if (generation === undefined || otherGeneration === undefined) return undefined;
  return generation === otherGeneration
    ? one.incarnation > other.incarnation
    : generation > otherGeneration;
}

/** Parses a member's tags. Returns undefined if it is not a mycnet node. */
export function readTags(id: string, tags: Tags): NodeFacts | undefined {
  const { type, cluster, dc, rack, cap, link = "", ver = "" } = tags;
  if (!isNodeId(id) || !isNodeType(type) || !isNodeId(cluster)) return undefined;
  const linkAddresses = link.split(" ").slice(0, maxAddresses).filter(isLinkAddress);
  const capacity = cap === undefined ? undefined : parseCapacity(cap);
  return {
    type,
    cluster,
    linkAddresses,
    version: ver,
    ...(dc === undefined ? {} : { datacenter: dc }),
    ...(rack === undefined ? {} : { rack }),
    ...(capacity === undefined ? {} : { capacity }),
  };
}

function isLinkAddress(text: string): boolean {
  const match = /^[a-z][a-z0-9+.-]{0,31}:\/\/(.+)$/.exec(text);
  if (match === null) return false;
  try {
    const { host, port } = parseHostPort(match[1]!);
    return host !== "" && port > 0;
  } catch {
    return false;
  }
}

function formatCapacity({ cpus, memoryBytes, diskBytes }: NodeCapacity): string {
  return [cpus, memoryBytes, diskBytes].map((it) => it ?? "").join(":");
}

function parseCapacity(text: string): NodeCapacity | undefined {
  const parts = text.split(":");
  if (parts.length !== 3 || !parts.every((it) => /^(\d{1,16}(\.\d{1,3})?)?$/.test(it))) {
    return undefined;
  }
  const [cpus, memoryBytes, diskBytes] = parts.map((it) => it === "" ? undefined : Number(it));
  return {
    ...(cpus === undefined ? {} : { cpus }),
    ...(memoryBytes === undefined ? {} : { memoryBytes }),
    ...(diskBytes === undefined ? {} : { diskBytes }),
  };
}

/** Minimum time between tag broadcasts. */
const everyMs = 1000;

/**
 * Throttles broadcasts of this node's tags to one at once and then at most one a second, since each
 * reaches every member.
 */
export class TagUpdates implements Disposable {
  readonly #host: Host;
  readonly #announce: () => boolean;
  #timer: Timer | undefined;
  #again = false;
  #ended = false;

  /** @param announce gossips the tags, and returns false if they are unchanged. Must not throw. */
  constructor(host: Host, announce: () => boolean) {
    this.#host = host;
    this.#announce = announce;
  }

  /** Reports that the tags may have changed. */
  changed(): void {
    if (this.#ended) return;
    if (this.#timer !== undefined) {
      this.#again = true;
      return;
    }
    // The services that a node registers as it starts then share the broadcast of its join.
    if (!this.#announce()) return;
    this.#timer = this.#host.after(everyMs, () => {
      this.#timer = undefined;
      if (!this.#again) return;
      this.#again = false;
      this.changed();
    });
  }

  [Symbol.dispose](): void {
    this.#ended = true;
    this.#timer?.[Symbol.dispose]();
  }
}
