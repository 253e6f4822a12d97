/** What a file in workloads/ implements. */
import type { Node } from "../../../mod.ts";

/** The failover times of docs/reference/failures.md, in ms. */
export const failovers = {
  /** Until even an idle link to a silent node gets no more calls. */
  link: 7500,
  /** Until a lost node's lease has expired, if Raft has to elect a leader first. */
  lease: 15_000,
};

/** One feature's part of the application, with its load and its checks. */
export interface Workload {
  /** Its number of requests in a burst, and its share of those between bursts. Default 1. */
  readonly weight?: number;
  /**
   * For how long after the loss of a machine the manual lets new requests fail, in ms. By default
   * the feature hides a failover, and not even requests in flight may fail.
   */
  readonly failoverMs?: number;
  /** True if its requests cannot do without the worker. */
  readonly needsWorker?: boolean;
  /** The services that a deploy or a rollback removes on purpose. */
  readonly retired?: readonly string[];
  /** Runs at each start of a host. `release` is 1 at first, and rises with each deploy. */
  host?(node: Node, release: number): void;
  /** Runs at each start of any node, including the worker. */
  start?(node: Node): void;
  /** Makes one request through a node, and checks its answers. It is never retried, and `id` is unique. */
  request?(node: Node, id: string): Promise<void>;
  /** Makes one request of a flood. It may be refused, so it changes nothing that `check` expects. */
  excessRequest?(node: Node, options: { readonly timeout: string }): Promise<unknown>;
  /** Returns what is wrong. After each event the load pauses, and this must soon return nothing. */
  check(node: Node): Promise<string[]> | string[];
}
