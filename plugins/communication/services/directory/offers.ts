/** The view of the service directory that routing uses. */
import type { HealthReport, MethodDescription } from "../../../../core/mod.ts";

/** The directory as routing sees it. */
export interface Offers {
  /** Increases with every change. */
  readonly revision: number;
  /** The number of nodes that have a record. */
  readonly size: number;
  /** Every node that serves a service. */
  serving(service: string): readonly Offer[];
  /**
   * Returns some of the nodes that offer a service but are denied by policy, for error messages.
   */
  denied(service: string): readonly string[];
}

/** What can have a name in the directory. */
export type ServiceKind = "service" | "session type" | "workflow";

/** One node's offer of one service. */
export interface Offer {
  readonly node: string;
  /** The incarnation that offers the service. */
  readonly generation: number;
  readonly version: number;
  readonly kind?: ServiceKind;
  /** True if the node has an `authorize` function for it. */
  readonly authorizes?: boolean | undefined;
  /** The names of the service's methods. */
  readonly methods: ReadonlySet<string>;
  /** The methods with their schemas. */
  readonly described?: readonly MethodDescription[];
  /** See `ServiceDefinition.retiredFields`. */
  readonly retiredFields?: readonly string[] | undefined;
  /** False if the node has no address, and is reachable only over links that it dials. */
  readonly dialable: boolean;
  /** The node's certified trust level. */
  readonly trust: number;
  /** True for a service that this node has withdrawn, and serves only to itself while it drains. */
  readonly leaving?: boolean;
  /** The result of the service's health check on that node; undefined while it is healthy. */
  readonly trouble?: HealthReport | undefined;
  /** Returns the node's properties that routing rules match on. */
  details(): NodeDetails;
}

/** The part of a node's record that concerns routing rules. */
export interface NodeDetails {
  /** From the certificate that signed the record. */
  readonly tags: Readonly<Record<string, string>>;
  /** `node.metadata`, as the node reports it. */
  readonly metadata: Readonly<Record<string, string>>;
  /** Those of its services for which the node holds rules of the cluster. */
  readonly ruled: readonly string[];
}
