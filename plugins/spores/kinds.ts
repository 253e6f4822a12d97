/**
 * What spores are about.
 *
 *     services/<node>      what a node serves now                      latent
 *     node/<node>          what a node is, and where it was last       all tiers
 *     network/<history>    the cluster since its founding or recovery  primary, seed
 *     store/<name>/<key>   a value of `node.store`; empty: deleted     latent
 */
import { decode } from "@mycnet/protocols/codec";
import { isNodeId } from "@mycnet/protocols/identity";
import type { Spore, SporeKind } from "@mycnet/protocols/spore";
import { hash, X509Certificate } from "node:crypto";
import { z } from "zod";
import type { Identity, Policy } from "../../core/contracts/identity.ts";
import type { Host } from "../../core/kernel/host.ts";
import { isFullAddress } from "../../core/kit/address.ts";
import { namesIn } from "../shared/certificates/chain.ts";
import { readRecord } from "../shared/service_record.ts";
import { deletionMs } from "../shared/coordination/latent_tables.ts";

/** How far ahead a deletion may end, in ms, with a day for clocks. No list shows one that takes room for ever. */
const longestDeletionMs = deletionMs.lasting + 86_400_000;

const count = z.int().min(0);
const label = z.string().max(255).optional();
const amount = z.number().optional();

const nodeEntry = z.object({
  type: z.enum(["sclerotia", "rhizomorph"]),
  trust: count,
  /** The start of the node that said so. */
  generation: count,
  /** How many removals of its id its certificate knows of. */
  removals: count,
  addresses: z.array(z.string().max(255)).max(32).transform((all) => all.filter(isFullAddress)),
  version: label,
  datacenter: label,
  rack: label,
  capacity: z.object({ cpus: amount, memoryBytes: amount, diskBytes: amount }).optional(),
});
/** The body of a spore of the kind `node`. */
export type NodeEntry = z.output<typeof nodeEntry>;

const networkEntry = z.object({
  /** How many recoveries led to this history. */
  epoch: count,
  /** In a seed file: the how-manieth it is, how far coordination had got, and the hash of its other spores. */
  file: z.object({ serial: count, revision: count, contents: z.string().max(64) }).optional(),
});
/** The body of a spore of the kind `network`. */
export type NetworkEntry = z.output<typeof networkEntry>;

/** SHA-256, hexadecimal. */
export function hasher(data: Uint8Array | string): string {
  return hash("sha256", data);
}

function readNode({ body, tier, subject, type, trust, signed: [, , chain] }: Spore): NodeEntry {
  const entry = nodeEntry.parse(decode(body));
  if (!isNodeId(subject)) throw new Error("its subject is not a node id");
  if (tier === "latent" && (entry.type !== type || entry.trust !== trust)) {
    throw new Error("its type or trust level does not match the certificate");
  }
  if (tier === "latent" && entry.removals > 0) {
    const [signer] = namesIn(chain.map((it) => new X509Certificate(it)));
    if (entry.removals > (signer?.removals ?? 0)) {
      throw new Error("its removal count is higher than the certificate's");
    }
  }
  return entry;
}

/** The kinds, as one node judges them. */
export function sporeKinds(
  { removals }: Identity,
  policy: Policy,
  host: Host,
): ReadonlyMap<string, SporeKind> {
  return new Map(Object.entries<SporeKind>({
    services: { tiers: ["latent"], owned: true, read: readRecord },
    node: {
      tiers: ["primary", "seed", "latent"],
      owned: true,
      read: readNode,
      refusal: ({ subject }, entry) =>
        removals.count(subject) > (entry as NodeEntry).removals
          ? "its node was removed"
          : undefined,
    },
    network: {
      tiers: ["primary", "seed"],
      owned: false,
      read: ({ body }) => networkEntry.parse(decode(body)),
    },
    store: {
      tiers: ["latent"],
      owned: false,
      read: () => undefined, // Whoever reads a value brings its schema.
      refusal: ({ cluster, type, origin: id, body, expiresAt }) =>
        body.length === 0 && (expiresAt || Infinity) > host.wallTime() + longestDeletionMs
          ? "it is a tombstone that would last longer than a week"
          : policy.refusal({ cluster, type, id }, "send", "spore"),
    },
  }));
}
