/** Publishes this node's description and addresses, which every tier copies. */
import { defined, encode } from "@mycnet/protocols/codec";
import {
  addressesChanged,
  type Handover,
  type Holder,
  type Holding,
  type Host,
  type Identity,
  type LiveList,
  onAbort,
  type Peers,
  selfChanged,
  type Spores,
  type Topic,
  topic,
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
  readonly leave: LeaveNotice;
}

const leaveChanged: Topic<void> = topic("spores.leave_changed");

/** Learns that this node leaves for good, which a full node then states in its entry. */
export class LeaveNotice implements Holder {
  readonly stage = "output";
  readonly #host: Host;
  #leave: AbortSignal | undefined;

  constructor(host: Host) {
    this.#host = host;
  }

  get isLeaving(): boolean {
    return this.#leave?.aborted === false;
  }

  holdings(): Holding[] {
    return [];
  }

  handOver({ operation, signal }: Handover): void {
    if (operation !== "leave") return;
    const announce = (): void => this.#host.emit(leaveChanged, undefined);
    this.#leave = signal;
    onAbort(signal, announce);
    announce();
  }
}

/** Keeps this node's entry current until the result is disposed of. */
export function followNodeEntry(
  { host, node, identity, peers, transports, leave }: Dependencies,
): AsyncDisposable {
  const publish = (): void => publishNodeEntry(node, identity, peers.addresses, leave.isLeaving);
  const owned = new AsyncDisposableStack();
  owned.use(host.on(addressesChanged, publish));
  owned.use(host.on(selfChanged, publish));
  owned.use(host.on(leaveChanged, publish));
  owned.use(identity.onCredentials(publish));
  owned.use(transports.each(publish));
  return owned;
}

/**
 * Publishes this node's entry if it has changed. Clients and enrolled workers have none. Other
 * workers may come and go under new ids too, so their entries are bound.
 */
function publishNodeEntry(
  spores: Spores,
  identity: Identity,
  addresses: readonly string[],
  isLeaving: boolean,
): void {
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
    hasLeft: type === "sclerotia" && isLeaving ? true : undefined,
  };
  const body = encode(defined(entry));
  const before = spores.table.tier("latent").get(`node/${id}`)?.spore.body;
  if (before?.toHex() === body.toHex()) return;
  // Without its entry, a node that reuses a removed id would count as removed while out of reach.
  const bound = type !== "sclerotia" && removals === 0;
  spores.publish({ kind: "node", subject: id, body, bound });
}
