/** Publishes this node's description and addresses, which every tier copies. */
import { defined, encode } from "@mycnet/protocols/codec";
import {
  addressesChanged,
  type Host,
  type Identity,
  type LiveList,
  type Peers,
  selfChanged,
  type Spores,
  type Transport,
} from "../../core/mod.ts";
import { isEnrolled } from "../shared/certificates/enrolled.ts";
import { ownNames } from "../shared/node/removed_nodes.ts";
import type { NodeEntry } from "./kinds.ts";

interface Dependencies {
  readonly host: Host;
  readonly node: Spores;
  readonly identity: Identity;
  readonly peers: Peers;
  readonly transports: LiveList<Transport>;
}

/** Keeps this node's entry current until the result is disposed of. */
export function followNodeEntry(
  { host, node, identity, peers, transports }: Dependencies,
): AsyncDisposable {
  const publish = (): void => publishNodeEntry(node, identity, peers.addresses);
  const owned = new AsyncDisposableStack();
  owned.use(host.on(addressesChanged, publish));
  owned.use(host.on(selfChanged, publish));
  owned.use(identity.onCredentials(publish));
  owned.use(transports.each(publish));
  return owned;
}

/**
 * Publishes this node's entry if it has changed. Clients and enrolled workers have none. Other
 * workers may come and go under new ids too, so their entries are bound.
 */
function publishNodeEntry(spores: Spores, identity: Identity, addresses: readonly string[]): void {
  const { id, type, generation, version, datacenter, rack, capacity, ephemeral } = identity.self;
  if (type === "hyphae" || addresses.length === 0) return;
  if (type !== "sclerotia" && isEnrolled(identity)) return;
  const [{ removals }] = ownNames(identity);
  const entry: NodeEntry = {
    type,
    trust: spores.trust,
    generation,
    removals,
    addresses: addresses.slice(0, 32),
    version,
    datacenter,
    rack,
    capacity,
    ephemeral,
  };
  const body = encode(defined(entry));
  const before = spores.table.tier("latent").get(`node/${id}`)?.spore.body;
  if (before?.toHex() === body.toHex()) return;
  // Without its entry, a node that reuses a removed id would count as removed while out of reach.
  const bound = type !== "sclerotia" && removals === 0;
  spores.publish({ kind: "node", subject: id, body, bound });
}
