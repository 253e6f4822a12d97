/**
 * Views: the cluster state behind REST, GraphQL, the command line and the dashboard. Every node
 * except hyphae (client nodes) reports to the others, so each can show the whole cluster.
 * All values are plain JSON. Times are wall-clock ms on the reporting node's clock.
 */
import type { NodeType } from "@mycnet/protocols/identity";
import type { LogFields, LogLevel } from "../kernel/host.ts";
import { type Capability, capability } from "../kernel/plugin.ts";
import type { NodeState } from "./peers.ts";
import type { HealthStatus } from "./telemetry.ts";

/** A health check that a node is failing. */
export interface FailingCheck {
  /** The id of a plugin, `service <name>`, `membership`, `links`, `reach` or `answer`. */
  readonly check: string;
  /** The severity. */
  readonly status: HealthStatus;
  /** The reason for the failure. */
  readonly reason: string;
  /** True if the failure makes the cluster refuse writes. */
  readonly refusesWrites?: boolean | undefined;
}

/** One node's statistics for one method. Rates are measured between its last two reports. */
export interface MethodView {
  /** The service name. */
  readonly service: string;
  /** The method name. */
  readonly method: string;
  /** The number of completed calls. */
  readonly calls: number;
  /** The number of failed or rejected calls. */
  readonly errors: number;
  /** True if a call has failed within about the last minute. Release 10 does not report it. */
  readonly hasFailedLately?: boolean | undefined;
  /** Calls per second. */
  readonly callRate: number;
  /** Errors per second. */
  readonly errorRate: number;
  /** The median duration over the last minute, in ms. */
  readonly p50Ms?: number | undefined;
  /** The 99th percentile duration over the last minute, in ms. */
  readonly p99Ms?: number | undefined;
}

/** One node of the cluster. */
export interface ClusterNode {
  /** The node id. */
  readonly id: string;
  /** The node type. */
  readonly type: NodeType;
  /** The membership state, or `draining` and then `drained` if the node reports that. */
  readonly state: NodeState | "draining" | "drained";
  /** The worst status in `failing`. */
  readonly health: HealthStatus;
  /** The failing checks, worst first. */
  readonly failing: readonly FailingCheck[];
  /** The address that the node is dialled at. */
  readonly address?: string | undefined;
  /** The node's datacenter. */
  readonly datacenter?: string | undefined;
  /** The node's rack. */
  readonly rack?: string | undefined;
  /** The node's runtime version. */
  readonly version: string;
  /** The number of the node's release. Absent if it is not known. */
  readonly release?: number | undefined;
  /** True if the node does not run the `views` plugin, so that it reports nothing. */
  readonly lacksViews?: true;
  /** Self-reported details. Absent for hyphae, and for unresponsive or not yet polled nodes. */
  readonly own?: {
    /** When the node reported this. */
    readonly at: number;
    /** When the node started. */
    readonly startedAt: number;
    /** Whether a supervisor restarts the node when it exits. */
    readonly supervised: boolean;
    /** The node's log level. */
    readonly logLevel: LogLevel;
    /** The process's CPU usage between its last two reports, in cores. */
    readonly cpu: number;
    /** Statistics of the methods that have been called. */
    readonly methods: readonly MethodView[];
  };
}

/** The links between two nodes, as reported by one of them. */
export interface ClusterLink {
  /** The reporting node. */
  readonly from: string;
  /** The other node. */
  readonly to: string;
  /** The transport of the best link. */
  readonly transport: string;
  /** The relay node. Absent for a direct link. */
  readonly via?: string | undefined;
  /** The link's health, based on pings. */
  readonly health: HealthStatus;
  /** The smoothed round-trip time in ms. */
  readonly roundTripMs?: number | undefined;
  /** The name of the link profile. */
  readonly profile: string;
  /** Bytes per second, summed over both directions and all links. */
  readonly byteRate: number;
}

/** Which nodes one node can reach. Links open on demand, so untried nodes are in no list. */
export interface Reach {
  /** Nodes reached over a responsive direct link. */
  readonly reaches: readonly string[];
  /** Nodes reached only through a relay. */
  readonly relayed: readonly string[];
  /** Nodes that could not be reached. */
  readonly misses: readonly string[];
}

/** A snapshot of the cluster. */
export interface ClusterView {
  /** The time of the snapshot. */
  readonly at: number;
  /** The cluster name. */
  readonly cluster: string;
  /** The node that assembled the snapshot. */
  readonly seenFrom: string;
  /** All nodes sorted by id, including those that left. */
  readonly nodes: readonly ClusterNode[];
  /** The links, with one entry per pair of nodes. */
  readonly links: readonly ClusterLink[];
  /** The reachability reported by each node that responded. */
  readonly reach: Readonly<Record<string, Reach>>;
  /** Running nodes that lack a direct path to other running nodes, each with those nodes. */
  readonly halfConnected: readonly { readonly id: string; readonly apart: readonly string[] }[];
}

/** A `NodeEvent`, or `node_started`, `node_drained`, `config_changed` or `operator_action`. */
export interface ClusterEvent {
  /** The event's cursor on the queried node, for use as `after`. */
  readonly id: string;
  /** The node that observed the event. */
  readonly seenBy: string;
  /** The time of the event. */
  readonly at: number;
  /** The event type. `lagged` means that `dropped` events are missing at this point. */
  readonly type: string;
  /** The id of the node that the event is about. */
  readonly node?: string;
  /** Further fields, depending on the event type. */
  readonly [field: string]: unknown;
}

/** One line of a node's log. */
export interface LogLine {
  /** The node that logged the line. */
  readonly node: string;
  /** When the line was logged. */
  readonly at: number;
  /** The log level. */
  readonly level: LogLevel;
  /** The log message. */
  readonly message: string;
  /** The structured fields. */
  readonly fields: LogFields;
}

/** The `config` view. Secrets are shown as `"(hidden)"`. */
export interface ConfigView {
  /** The `mycnet` configuration from the file and the program. */
  readonly declared: Readonly<Record<string, unknown>>;
  /** The effective configuration, including operator overrides. */
  readonly running: Readonly<Record<string, unknown>>;
  /** The changes that wait for a restart. `running` has their previous values. */
  readonly pending?: readonly {
    /** The dotted key. */
    readonly key: string;
    /** What the change would have harmed. */
    readonly reason: string;
    /** True for an operator's override, which a restart discards unless the file has it too. */
    readonly isOverride: boolean;
  }[];
  /** The last 100 changes, oldest first. `key` is dotted; `by` is `declaration` or the operator. */
  readonly changes: readonly {
    readonly at: number;
    readonly by: string;
    readonly key: string;
    readonly from?: unknown;
    readonly to?: unknown;
  }[];
}

/**
 * An operator action on a node. `strategy`, `logLevel` and `config` last until the process exits.
 * `config` takes a dotted key below `mycnet`; omit the value to restore the configured one.
 */
export type NodeAction =
  | { readonly do: "drain" | "restart" | "remove" }
  | { readonly do: "strategy"; readonly balancer?: string; readonly service?: string }
  | { readonly do: "logLevel"; readonly level: LogLevel }
  | { readonly do: "config"; readonly key: string; readonly value?: unknown };

/** Options for reading events or logs. */
export interface HistoryOptions {
  /** The number of past entries to start with. Default 0. */
  readonly tail?: number | undefined;
  /** Follows new entries until this signal aborts. If absent, only past entries are returned. */
  readonly follow?: AbortSignal | undefined;
}

/** The cluster-wide state and operator actions behind the admin APIs, CLI and dashboard. */
export interface Views {
  /** Returns a cluster snapshot, rebuilt at most once a second. Unresponsive nodes are marked. */
  cluster(): Promise<ClusterView>;
  /** Yields a snapshot now and every second until the signal aborts. A slow reader skips some. */
  watch(signal: AbortSignal): AsyncIterable<ClusterView>;
  /**
   * Reads a view from a node, uncached. The view `views` lists the available ones.
   * @throws `not_found`, or the error of the request to that node.
   */
  read(node: string, view: string): Promise<unknown>;
  /**
   * Runs an action on a node. Other nodes accept actions only from full nodes.
   * @param by the operator's name, for the event timeline.
   */
  act(node: string, action: NodeAction, by: string): Promise<void>;
  /**
   * Streams the events of all nodes. Pass the last seen id as `after` to resume, instead of `tail`.
   */
  events(
    options?: HistoryOptions & { readonly after?: string | undefined },
  ): AsyncIterable<ClusterEvent>;
  /** Streams the log of one node, or of all nodes (the first 64), at or above a level. */
  logs(
    options?: HistoryOptions & {
      readonly node?: string | undefined;
      readonly level?: LogLevel | undefined;
      /** Only the lines of the gateway's request with this id. */
      readonly request?: string | undefined;
      /** Only the lines that contain all these words, in any case. */
      readonly search?: string | undefined;
    },
  ): AsyncIterable<LogLine>;
  /**
   * Returns these views as a token with the scope `read` sees them: without logs, users' keys and
   * errors, or the settings of users' plugins.
   */
  withoutUserData(): Views;
}

/** The capability token of {@linkcode Views}. Every node has a provider. */
export const views: Capability<Views> = capability("views");
