/** The identities about which the policy is asked: of a link's peer, and of a spore's signer. */
import { decode } from "@mycnet/protocols/codec";
import { messageClassOf, messageTypeName, messageTypes } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import type { Actor } from "@mycnet/protocols/policy";
import type { Spore } from "@mycnet/protocols/spore";
import { hash, X509Certificate } from "node:crypto";
import type { PeerLink, Peers, Policy, Spores } from "../../../core/mod.ts";
import { tagsOf } from "../certificates/chain.ts";
import { LruCache } from "../collections/lru_cache.ts";

type Tags = NonNullable<Actor["tags"]>;

/** By the hash of a certificate. A node signs many spores with one. */
const certifiedTags = new LruCache<Tags>(4096);

/**
 * Puts a peer's tags on its description, so that they reach every check together with its id. They
 * are not enumerable, so that no view or record repeats them.
 */
export function attachTags(peer: Principal, tags: Tags | undefined): void {
  Object.defineProperty(peer, "tags", { value: tags, configurable: true });
}

/** Returns a link's peer with its tags. The links of a user's `peers` plugin attach none. */
export function actorOf({ peer, tags }: Pick<PeerLink, "peer" | "tags">): Principal & Actor {
  if ("tags" in peer) return peer as Principal;
  const actor = Object.isExtensible(peer) ? peer : { ...peer };
  attachTags(actor, tags);
  return actor;
}

/** Returns a listed node with the tags of its link, which the list lacks. */
export function linkedActor(peers: Pick<Peers, "link">, node: Actor): Actor {
  const link = peers.link(node.id);
  return link === undefined ? node : actorOf(link);
}

/**
 * Returns the signer of a valid spore. Its tags are read only if a rule asks for them.
 * @param table has the directory record of an unauthenticated node, whose metadata are its tags.
 */
export function signerOf(spore: Spore, table: Spores["table"]): Actor {
  const { cluster, origin: id, type, signed: [, , [leaf]] } = spore;
  const read = (): Tags => {
    if (leaf !== undefined) {
      const key = hash("sha256", leaf);
      return certifiedTags.get(key) ?? certifiedTags.set(key, tagsOf(new X509Certificate(leaf)));
    }
    const record = table.tier("latent").get(`services/${id}`)?.spore;
    return Object(record && (decode(record.body) as { metadata?: Tags }).metadata);
  };
  let tags: Tags | undefined;
  return {
    cluster,
    id,
    type,
    get tags() {
      return tags ??= read();
    },
  };
}

/** Returns why a node may not send a frame, and logs that. */
export function checkFrame(
  policy: Policy,
  sender: Actor,
  type: number,
  route: string | undefined,
): string | undefined {
  const messageClass = messageClassOf(type) ?? "unknown";
  const refusal = policy.check(sender, "send", messageTypeName(type), { messageClass, route });
  if (refusal !== undefined || type !== messageTypes["relay.dial"]) return refusal;
  return policy.check(sender, "relay", route ?? "");
}
