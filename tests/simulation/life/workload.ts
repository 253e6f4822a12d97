/** What a file in workloads/ implements. */
import type { Node } from "../../../mod.ts";

/** One feature's part of the application, with its load and its checks. */
export interface Workload {
  /** Runs at each start of a full node. `release` is 1 at first, and rises with each deploy. */
  host?(node: Node, release: number): void;
  /** Runs at each start of any node, including the worker. */
  start?(node: Node): void;
  /** Makes one request through a node. It is never retried, and `id` is unique. */
  request?(node: Node, id: string): Promise<void>;
  /** Makes one request of a flood. It may be refused, so it changes nothing that `check` expects. */
  excessRequest?(node: Node, options: { readonly timeout: string }): Promise<unknown>;
  /** Returns what is wrong. After each event the load pauses, and this must soon return nothing. */
  check(node: Node): Promise<string[]> | string[];
}
