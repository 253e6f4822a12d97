/** What routing reads of the service directory. */
import type { MethodDescription } from "../../core/contracts/services.ts";
import type { HealthReport } from "../../core/contracts/telemetry.ts";

/** The directory as routing reads it. */
export interface Offers {
  /** Grows with every change. */
  readonly revision: number;
  /** How many nodes have a record. */
  readonly size: number;
  /** Every node that serves a service. */
  serving(service: string): readonly Offer[];
  /** Some of the nodes that offer a service and may not serve it, for error messages. */
  denied(service: string): readonly string[];
}

/** One node's offer of one service. */
export interface Offer {
  readonly node: string;
  /** The start that offers it. */
  readonly generation: number;
  readonly version: number;
  /** Of the service. */
  readonly methods: ReadonlySet<string>;
  /** The same with their schemas. */
  readonly described?: readonly MethodDescription[];
  /** False: nothing is known of how to reach it but the links it makes itself. */
  readonly dialable: boolean;
  /** Of the node, as certified. */
  readonly trust: number;
  /** It is this node, which serves it to itself alone, and not for long. */
  readonly leaving?: boolean;
  /** What the node itself says of the service there; undefined while it is healthy. */
  readonly trouble?: HealthReport | undefined;
  /** What routing rules need to know of the node. */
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
