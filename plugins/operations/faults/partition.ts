/**
 * The `partition` plugin, which simulates a network partition for tests.
 *
 * Every node is given the same list of isolated nodes. Traffic between them and the others stops
 * silently: no connection is closed. Data in flight is held, as TCP would hold it, and arrives if
 * the link is still open when the partition heals. Gossip packets are lost. New connections still
 * open, because a peer is identified only by its certificate, but they carry no data.
 *
 * - `GET /api/v1/network/partition` returns `{"apart": []}`.
 * - `PUT /api/v1/network/partition` with `{"apart": ["a", "b"]}` isolates these nodes. Send it to
 *   every node. An empty list heals the partition.
 *
 * `"hosts": ["10.0.1.5"]` in the same request cuts every connection to or from those IP addresses,
 * which removes one network from a node that has several.
 *
 * The plugin needs no system privileges, and has no effect on a node that does not configure it.
 */
import { isNodeId } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  adminRoutes,
  type Connection,
  type ConnectionHandlers,
  definePlugin,
  healthSources,
  hostOf,
  identity,
  live,
  type Logger,
  membership,
  type NetworkFault,
  networkFault,
  type Plugin,
} from "../../../core/mod.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";

const path = "/api/v1/network/partition";
const partitionSchema = z.strictObject({
  apart: z.array(z.string().refine(isNodeId, "must be a node id")).max(10_000),
  hosts: z.array(z.union([z.ipv4(), z.ipv6()], "must be an IP address")).max(1000).default([]),
});

/** Simulates a network partition, for testing. */
const plugin: Plugin<NetworkFault> = definePlugin({
  name: "partition",
  summary: "Simulates a network partition, for testing.",
  provides: networkFault,
  needs: { identity, memberships: live(membership) },
  config: z.strictObject({
    insecure: z.literal(true, "must be true: this plugin lets administrators isolate the node")
      .describe("Must be true, to confirm that administrators may isolate this node."),
  }).meta({ "x-remote": [] }),
  setup({ needs: { identity, memberships }, host, own, contribute }) {
    const apart = new Set<string>();
    const connections = new Set<PartitionedConnection>();
    const isCutOff = (id: string) => apart.has(id) !== apart.has(identity.self.id);
    let hosts: readonly string[] = [];
    const isHostCut = (address: string) =>
      hosts.length > 0 && hosts.includes(hostOf(address).replace(/^\[|\]$/g, ""));
    const part = (nodes: readonly string[], cutHosts: readonly string[] = []) => {
      hosts = cutHosts;
      apart.clear();
      for (const id of nodes) apart.add(id);
      for (const connection of [...connections]) connection.changed();
    };
    own({ [Symbol.dispose]: () => part([]) });
    const cuts = () => ({ apart: [...apart], ...hosts.length > 0 && { hosts } });
    contribute(healthSources, () => {
      const cut = [...apart, ...hosts].join(", ");
      const reason = `simulated network partition: ${cut} separated from the other nodes`;
      return cut === "" ? { status: "healthy" } : { status: "degraded", reason };
    });
    contribute(adminRoutes, partitionRoutes(host.log, cuts, part));
    return {
      connection(connection) {
        const { authentication } = connection;
        if (authentication.kind !== "verified") return connection; // The peer is unknown.
        const { id } = authentication.principal;
        const ends = [connection.localAddress, connection.remoteAddress];
        return new PartitionedConnection(
          connection,
          connections,
          () => isCutOff(id) || ends.some(isHostCut),
        );
      },
      isCut(address) {
        if (isHostCut(address)) return true;
        if (apart.size === 0) return false;
        const [known] = memberships;
        return known?.members().some((it) => it.address === address && isCutOff(it.id)) ?? false;
      },
    };
  },
});
export default plugin;

/** Wraps a connection, and holds back its traffic during a partition. */
class PartitionedConnection implements Connection {
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly via: string | undefined;
  readonly authentication: Connection["authentication"];
  readonly encryption: Connection["encryption"];
  readonly #inner: Connection;
  /** All open connections. */
  readonly #all: Set<PartitionedConnection>;
  readonly #isCut: () => boolean;
  #handlers: ConnectionHandlers | undefined;
  /** Data that had already been read when the partition started. */
  #arrived: Uint8Array[] = [];
  #unsent: Parameters<Connection["write"]> | undefined;
  /** Set when the underlying connection has closed. */
  #ended: { readonly error: Error | undefined } | undefined;
  #isPaused = false;
  /** Closed locally, so the close is reported even during a partition. */
  #isOver = false;

  constructor(inner: Connection, all: Set<PartitionedConnection>, isCut: () => boolean) {
    this.transport = inner.transport;
    this.localAddress = inner.localAddress;
    this.remoteAddress = inner.remoteAddress;
    this.via = inner.via;
    this.authentication = inner.authentication;
    this.encryption = inner.encryption;
    this.#inner = inner;
    this.#all = all;
    this.#isCut = isCut;
  }

  distrust(): string | undefined {
    return this.#inner.distrust?.();
  }

  open(handlers: ConnectionHandlers): void {
    this.#handlers = handlers;
    this.#all.add(this);
    this.#inner.open({
      data: (bytes) => {
        if (this.#isCut()) this.#arrived.push(bytes.slice());
        else handlers.data(bytes);
      },
      closed: (error) => {
        this.#ended = { error };
        if (this.#isOver || !this.#isCut()) this.#reportClosed();
      },
    });
    if (this.#isCut()) this.#inner.pause();
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#isCut()) this.#unsent = [bytes, written];
    else this.#inner.write(bytes, written);
  }

  pause(): void {
    this.#isPaused = true;
    this.#inner.pause();
  }

  resume(): void {
    this.#isPaused = false;
    if (!this.#isCut()) this.#inner.resume();
  }

  close(): void {
    if (this.#isCut()) return this.destroy(); // Nothing more can be sent.
    this.#isOver = true;
    this.#inner.close();
  }

  destroy(): void {
    this.#isOver = true;
    this.#arrived = [];
    this.#unsent = undefined;
    if (this.#ended === undefined) this.#inner.destroy();
    else queueMicrotask(() => this.#reportClosed());
  }

  /** Applies a change of the partition. */
  changed(): void {
    if (this.#isCut()) return this.#inner.pause();
    while (this.#arrived.length > 0) this.#handlers?.data(this.#arrived.shift()!);
    if (this.#ended !== undefined) return this.#reportClosed();
    if (!this.#isPaused) this.#inner.resume();
    const unsent = this.#unsent;
    this.#unsent = undefined;
    if (unsent !== undefined) this.#inner.write(...unsent);
  }

  #reportClosed(): void {
    const handlers = this.#handlers;
    this.#handlers = undefined;
    this.#all.delete(this);
    handlers?.closed(this.#ended?.error);
  }
}

/** Returns the plugin's admin routes. */
export function partitionRoutes(
  log: Logger,
  cuts: () => { apart: string[]; hosts?: readonly string[] },
  part: (nodes: readonly string[], hosts: readonly string[]) => void,
) {
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Shows the simulated network partition.",
      scope: "operate",
      handler: cuts,
    }),
    typedRoute("PUT", path, {
      summary: "Simulates a network partition. An empty list heals it.",
      body: partitionSchema,
      handler({ body }) {
        part(body.apart, body.hosts);
        log.warn("Simulated network partition changed.", cuts());
        return cuts();
      },
    }),
  ]);
}
