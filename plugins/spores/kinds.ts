/**
 * The kinds of spores, with their keys and tiers.
 *
 * - `services/<node>` (latent): the services that a node currently serves.
 * - `servicepart/<node>/<index>` (latent): the rest of that record, if it is larger than a spore.
 * - `node/<node>` (all tiers): a node's description and last addresses.
 * - `network/<history>` (primary, seed): the cluster since its bootstrap or last recovery.
 * - `store/<name>/<key>` (latent): a value of `node.store`. An empty body is a tombstone.
 */
import { decode } from "@mycnet/protocols/codec";
import { isNodeId } from "@mycnet/protocols/identity";
import type { Actor } from "@mycnet/protocols/policy";
import type { Spore, SporeKind, SporeQuota } from "@mycnet/protocols/spore";
import { hash, X509Certificate } from "node:crypto";
import { z } from "zod";
import {
  boundedInt,
  type Host,
  type Identity,
  isFullAddress,
  type Policy,
  stringUpTo,
  withoutCodegen,
} from "../../core/mod.ts";
import { namesIn } from "../shared/certificates/chain.ts";
import { partKind, readPart, readRecord } from "../shared/calls/service_record.ts";
import { deletionMs, isPresencePage, tombstoneQuota } from "../shared/stores/latent_tables.ts";

/**
 * The longest tombstone lifetime, plus a day for clock skew. Tombstones are not listed, so a
 * permanent one would take space unnoticed.
 */
const maxDeletionMs = deletionMs.lasting + 86_400_000;

const presenceQuota: SporeQuota = { name: "presence", scale: 1 };

const count = boundedInt(0);
const label = stringUpTo(255).optional();
const amount = z.number().optional();

const nodeEntry = z.object({
  type: z.enum(["sclerotia", "rhizomorph"]),
  trust: count,
  /** The generation of the process that published the entry. */
  generation: count,
  /** The removal count in the node's certificate. */
  removals: count,
  addresses: z.array(stringUpTo(255)).max(32).transform((all) => all.filter(isFullAddress)),
  version: label,
  datacenter: label,
  rack: label,
  capacity: z.object({ cpus: amount, memoryBytes: amount, diskBytes: amount }).optional(),
  ephemeral: z.boolean().optional(),
  /** Set by a full node that leaves, so that no node waits to hear from it again. */
  hasLeft: z.boolean().optional(),
});
/** The body of a spore of the kind `node`. */
export type NodeEntry = z.output<typeof nodeEntry>;

const networkEntry = z.lazy(() =>
  z.object({
    /** How many recoveries led to this history. */
    epoch: count,
    /**
     * In a seed file: its serial number, the coordination store's revision, and the hash of its other
     * spores.
     */
    file: z.object({ serial: count, revision: count, contents: stringUpTo(64) }).optional(),
  })
);
/** The body of a spore of the kind `network`. */
export type NetworkEntry = z.output<typeof networkEntry>;

/** SHA-256, hexadecimal. */
export function hasher(data: Uint8Array | string): string {
  return hash("sha256", data);
}

function readNode({ body, tier, subject, type, trust, signed: [, , chain] }: Spore): NodeEntry {
  const entry = nodeEntry.parse(decode(body), withoutCodegen);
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

/** Returns why the policy does not let the signer of a store's value write it. */
export function storeWriteRefusal(policy: Policy, writer: Actor, spore: Spore): string | undefined {
  const [, escaped = "", key] = /^([^/]*)\/(.*)$/s.exec(spore.subject) ?? [];
  const name = escaped.replace(/%25|%2F/g, decodeURIComponent);
  return policy.refusal(writer, "send", "spore.exchange", { messageClass: "spore" }) ??
    policy.refusal(writer, "store", name, { method: "write", key, isLatent: true });
}

/** Defines the kinds, with this node's rules for accepting them. */
export function sporeKinds(
  { removals }: Identity,
  writeRefusal: (spore: Spore) => string | undefined,
  host: Host,
): ReadonlyMap<string, SporeKind> {
  return new Map(Object.entries<SporeKind>({
    services: { tiers: ["latent"], owned: true, read: readRecord },
    [partKind]: { tiers: ["latent"], owned: true, read: readPart },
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
      read: ({ body }) => networkEntry.parse(decode(body), withoutCodegen),
    },
    store: {
      tiers: ["latent"],
      owned: false,
      read: () => undefined, // The reader of a value supplies its schema.
      refusal(spore) {
        const { origin: id, subject, body, expiresAt } = spore;
        if (body.length === 0 && (expiresAt || Infinity) > host.wallTime() + maxDeletionMs) {
          return "it is a tombstone that would last longer than a week";
        }
        if (isPresencePage(spore) && subject.split("/")[1] !== id) {
          return "it is the presence of another node";
        }
        return writeRefusal(spore);
      },
      quota(spore) {
        if (spore.body.length === 0) return tombstoneQuota;
        return isPresencePage(spore) ? presenceQuota : undefined;
      },
    },
  }));
}
