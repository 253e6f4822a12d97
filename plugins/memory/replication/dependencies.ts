/** What the classes of the `replication` plugin use of their node. */
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { Host, MemoryExchange, Peers, Policy } from "../../../core/mod.ts";
import type { Ask } from "./control_messages.ts";
import type { Records } from "./records.ts";

/** The dependencies shared by the classes of this plugin. */
export interface ReplicationDependencies {
  /** True if a node that this one cannot reach may be running, as far as others have said. */
  seemsToRun(node: string): boolean;
  readonly host: Host;
  readonly self: NodeDescription;
  readonly peers: Peers;
  readonly policy: Policy;
  readonly exchange: MemoryExchange;
  readonly records: Records;
  readonly ask: Ask;
  /** False if this node has no store, to which a stop could write a memory. */
  readonly hasStore?: boolean;
  /** True if a backup must be in another datacenter. */
  needsRemoteBackup?(): boolean;
  /** True if an operator has removed the node from the cluster. */
  isRemoved(node: string): boolean;
}
