/** `node.cluster`: joining, leaving, removing and restarting nodes. */
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  anySignal,
  type Capability,
  invalidOption,
  MycnetError,
  nodeRemoval,
  option,
  peers,
  type RemovalResult,
  type RemoveOptions,
  type RollingRestartOptions,
  type RollingRestartResult,
  rollingRestarts,
  validateOptions,
  validateStrictly,
} from "../mod.ts";
import * as rules from "./option_rules.ts";
import type { Joiner, KnownNode } from "./program.ts";

/** Cluster membership operations, available as `node.cluster`. */
export interface ClusterControl {
  /**
   * Connects to seed nodes and keeps a link to each one reached, as for configured seeds.
   * @param seeds 1 to 64 addresses, each `host:port` or `scheme://host:port`.
   * @returns the nodes that were reached.
   * @throws `unreachable` if no seed was reached, with the reason for each; `address_invalid` or
   * `invalid_argument`, naming the seed.
   */
  join(seeds: readonly string[]): Promise<readonly NodeDescription[]>;
  /**
   * Registers a node's addresses until disposed. The link is opened on demand, e.g. by a send.
   * @throws `address_invalid`, `invalid_argument`; `overloaded` above `peers.maxHints`.
   */
  add(node: KnownNode): AsyncDisposable;
  /**
   * Closes all links to a node and forgets the addresses that `join` and `add` gave for it. This is
   * not a ban: the node may reconnect, and a configured seed is dialled again.
   * @throws `unknown_peer`.
   */
  disconnect(id: string, reason?: string): Promise<void>;
  /**
   * Permanently removes a node from the cluster: every node rejects it from then on. A newly
   * invited machine may reuse its id. Only full nodes can call this.
   * @throws `permission_denied` if this is not a full node; `invalid_argument` for this node's own
   * id; `unknown_peer`.
   */
  remove(id: string, options?: RemoveOptions): Promise<RemovalResult>;
  /**
   * Restarts nodes one at a time, waiting for each to come back. This node goes last if it is
   * included, and the promise resolves when its restart begins. Only full nodes can call this.
   * @throws `unsupervised`, `restart_running`, `unavailable` or `usage` before any node is
   * restarted; `timeout` if a node does not come back.
   */
  rollingRestart(options?: RollingRestartOptions): Promise<RollingRestartResult>;
  /**
   * Leaves the cluster, as `mycnet leave` does: hands over its data and its vote, drains and stops.
   * For a restart, or to end the wait, use {@linkcode Node.stop}.
   * @param options with `force`, the node logs what cannot move, and leaves without it.
   * @throws `unavailable` if the cluster would lose data; `no_quorum` if it would lose its quorum;
   * `aborted` if the leave is cancelled. The node then keeps running.
   */
  leave(reason?: string, options?: { readonly force?: boolean }): Promise<void>;
}

/** The node that a {@linkcode ClusterControl} belongs to. */
interface ControlledNode {
  readonly id: string;
  readonly closed: Promise<void>;
  get<T>(capability: Capability<T>): T;
}

/** Creates `node.cluster`. @param leave stops the node and takes it out of the cluster. */
export function clusterControl(
  node: ControlledNode,
  joiner: Joiner,
  leave: (reason: string, force: boolean) => Promise<void>,
): ClusterControl {
  const disconnect = async (id: string, reason = "not needed"): Promise<void> => {
    await joiner.forget(id);
    await node.get(peers).disconnect(id, reason);
  };
  return {
    async join(seeds) {
      const outcomes = await joiner.join(seeds);
      const reached = outcomes.flatMap((it) => it.ok ? [it.node] : []);
      if (reached.length > 0) return reached;
      const reasons = outcomes.flatMap((it) => it.ok ? [] : `${it.address}: ${it.message}`);
      throw new MycnetError("unreachable", `No seed could be reached: ${reasons.join("; ")}`);
    },
    add(known) {
      validateOptions("node.cluster.add", known, rules.knownNode);
      return joiner.add(known);
    },
    disconnect,
    async remove(id, options) {
      validateOptions("node.cluster.remove", options ?? undefined, rules.remove);
      return await node.get(nodeRemoval).remove(id, options);
    },
    async rollingRestart(options = {}) {
      validateStrictly("rollingRestart", options ?? {}, rules.rollingRestart);
      const stopped = new AbortController();
      void node.closed.then(() =>
        stopped.abort(new MycnetError("closed", "this node has stopped"))
      );
      const signal = anySignal(options.signal ?? undefined, stopped.signal);
      return await node.get(rollingRestarts).run(node, { ...options, signal });
    },
    async leave(reason = "leaving", options = {}) {
      validateStrictly("node.cluster.leave", options, { force: option.boolean });
      if (typeof reason !== "string") {
        throw invalidOption("node.cluster.leave", "expected a reason, and then the options");
      }
      await leave(reason, options.force === true);
    },
  };
}
