/**
 * The plugin `partition`: cuts a cluster in two, as a pulled cable does, to see what becomes of it.
 *
 * Every node is told which nodes are apart. Between these and the others nothing passes from then on:
 * nobody's connection is closed and nobody is told anything, bytes just do not arrive. What a link has
 * under way waits on both sides, as TCP would keep it, and arrives if the link still stands when the
 * cut heals; packets of gossip are lost. Connections can still be made, since only by its certificate
 * is a node known, and nothing is heard on them.
 *
 *     GET /api/v1/network/partition   {"apart": []}
 *     PUT /api/v1/network/partition   {"apart": ["a", "b"]}: the same to every node; [] heals
 *
 * `"hosts": ["10.0.1.5"]` in the same request cuts every connection to or from those IP addresses, which
 * takes one network from a node that has several.
 *
 * It is for tests, needs no rights on the machine, and does nothing on a node that does not declare it.
 */
import { isNodeId } from "@mycnet/protocols/identity";
import { z } from "zod";
import { adminRoutes } from "../../core/contracts/admin.ts";
import { identity } from "../../core/contracts/identity.ts";
import { membership } from "../../core/contracts/membership.ts";
import { healthSources } from "../../core/contracts/telemetry.ts";
import {
  type Connection,
  type ConnectionHandlers,
  type NetworkFault,
  networkFault,
} from "../../core/contracts/transport.ts";
import { definePlugin, live, type Plugin } from "../../core/kernel/plugin.ts";
import { hostOf } from "../../core/kit/address.ts";
import { route, routeGroup } from "../shared/http/router.ts";

const path = "/api/v1/network/partition";
const order = z.strictObject({
  apart: z.array(z.string().refine(isNodeId, "must be a node id")).max(10_000),
  hosts: z.array(z.union([z.ipv4(), z.ipv6()], "must be an IP address")).max(1000).default([]),
});

/** The plugin. */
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
    const cables = new Set<Cable>();
    const isCutOff = (id: string) => apart.has(id) !== apart.has(identity.self.id);
    let hosts: readonly string[] = [];
    const isHostCut = (address: string) =>
      hosts.length > 0 && hosts.includes(hostOf(address).replace(/^\[|\]$/g, ""));
    const part = (nodes: readonly string[], cutHosts: readonly string[] = []) => {
      hosts = cutHosts;
      apart.clear();
      for (const id of nodes) apart.add(id);
      for (const cable of [...cables]) cable.changed();
    };
    own({ [Symbol.dispose]: () => part([]) });
    const cuts = () => ({ apart: [...apart], ...hosts.length > 0 && { hosts } });
    contribute(healthSources, () => {
      const cut = [...apart, ...hosts].join(", ");
      const reason = `simulated network partition: ${cut} separated from the other nodes`;
      return cut === "" ? { status: "healthy" } : { status: "degraded", reason };
    });
    const routes = [
      route("GET", path, {
        summary: "Shows the simulated network partition.",
        scope: "operate",
        handler: cuts,
      }),
      route("PUT", path, {
        summary: "Simulates a network partition. An empty list heals it.",
        body: order,
        handler({ body }) {
          part(body.apart, body.hosts);
          host.log.warn("Simulated network partition changed.", cuts());
          return cuts();
        },
      }),
    ];
    contribute(adminRoutes, routeGroup(path, routes));
    return {
      connection(connection) {
        const { authentication } = connection;
        if (authentication.kind !== "verified") return connection; // It might be anybody's.
        const { id } = authentication.principal;
        const ends = [connection.localAddress, connection.remoteAddress];
        return new Cable(connection, cables, () => isCutOff(id) || ends.some(isHostCut));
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

/** A connection on which nothing passes while it is cut. */
class Cable implements Connection {
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly via: string | undefined;
  readonly authentication: Connection["authentication"];
  readonly encryption: Connection["encryption"];
  readonly #inner: Connection;
  /** Those that are open. */
  readonly #all: Set<Cable>;
  readonly #isCut: () => boolean;
  #handlers: ConnectionHandlers | undefined;
  /** What had been read already when it was cut. */
  #arrived: Uint8Array[] = [];
  #unsent: Parameters<Connection["write"]> | undefined;
  /** The other end, or the network, has ended it. */
  #ended: { readonly error: Error | undefined } | undefined;
  #isPaused = false;
  /** This end has ended it, and need not be kept in the dark. */
  #isOver = false;

  constructor(inner: Connection, all: Set<Cable>, isCut: () => boolean) {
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
        if (this.#isOver || !this.#isCut()) this.#tellClosed();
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
    else queueMicrotask(() => this.#tellClosed());
  }

  /** It may have been cut, or healed. */
  changed(): void {
    if (this.#isCut()) return this.#inner.pause();
    while (this.#arrived.length > 0) this.#handlers?.data(this.#arrived.shift()!);
    if (this.#ended !== undefined) return this.#tellClosed();
    if (!this.#isPaused) this.#inner.resume();
    const unsent = this.#unsent;
    this.#unsent = undefined;
    if (unsent !== undefined) this.#inner.write(...unsent);
  }

  #tellClosed(): void {
    const handlers = this.#handlers;
    this.#handlers = undefined;
    this.#all.delete(this);
    handlers?.closed(this.#ended?.error);
  }
}
