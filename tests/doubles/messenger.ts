/** Test fixture: a cluster of nodes with messengers. */
import type { NodeType } from "@mycnet/protocols/identity";
import { FakeNet, FakeNode } from "./network.ts";
import { NodeDelivery } from "../../plugins/communication/messaging/delivery/delivery.ts";
import { deliveryConfigOf, MemoryDatabases } from "./delivery.ts";
import type { Tracing } from "../../plugins/shared/calls/tracing.ts";
import { SuspectLimiter } from "../../plugins/cluster/suspects/limiter.ts";
import { NodeMessenger } from "../../plugins/communication/messaging/messenger/messenger.ts";

/** Nodes that all know each other's addresses, with their messengers. */
export class Cluster extends FakeNet implements AsyncDisposable {
  readonly nodes = new Map<string, FakeNode>();
  readonly deliveries = new Map<string, NodeDelivery>();
  readonly messengers = new Map<string, NodeMessenger>();

  constructor(...ids: string[]) {
    super();
    this.addAll(ids, () => undefined);
  }

  /** Creates a cluster in which `tracing` supplies each node's tracing, if any. */
  static traced(ids: string[], tracing: (id: string) => Tracing | undefined): Cluster {
    const cluster = new Cluster();
    cluster.addAll(ids, tracing);
    return cluster;
  }

  /** Creates a cluster of nodes with the given types. */
  static typed(types: Readonly<Record<string, NodeType>>): Cluster {
    const cluster = new Cluster();
    cluster.addAll(Object.keys(types), () => undefined, (id) => types[id]);
    return cluster;
  }

  private addAll(
    ids: string[],
    tracing: (id: string) => Tracing | undefined,
    type: (id: string) => NodeType | undefined = () => undefined,
  ): void {
    for (const id of ids) {
      const node = new FakeNode(this, id, { type: type(id) });
      for (const other of ids) if (other !== id) node.hint(other, other);
      this.nodes.set(id, node);
      const delivery = new NodeDelivery({
        host: node.host,
        self: id,
        peers: node.peers,
        policy: node.policy,
        databases: MemoryDatabases.none(),
        suspects: new SuspectLimiter(node.host),
        config: deliveryConfigOf(),
      });
      this.deliveries.set(id, delivery);
      this.messengers.set(id, new NodeMessenger(node.host, node.peers, delivery, tracing(id)));
    }
  }

  of(id: string): NodeMessenger {
    return this.messengers.get(id)!;
  }

  async [Symbol.asyncDispose]() {
    for (const messenger of this.messengers.values()) messenger[Symbol.dispose]();
    for (const delivery of this.deliveries.values()) delivery[Symbol.dispose]();
    for (const node of this.nodes.values()) await node.stop();
    this.checkNothingLeft();
  }
}
