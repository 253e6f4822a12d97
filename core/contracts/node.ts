/** The node as its plugins see it: settings, status, lifecycle and maintenance. */
import type { NodeCapacity, NodeDescription, NodeType } from "@mycnet/protocols/identity";
import type { ProfileOverrides } from "@mycnet/protocols/negotiation";
import { type Topic, topic } from "../kernel/host.ts";
import { type Capability, capability, type Slot, slot } from "../kernel/plugin.ts";
import type { HealthStatus, NodeHealth } from "./telemetry.ts";

/** The runtime version. A test keeps it equal to the one in deno.json. */
export const runtimeVersion = "0.1.0";

/** The node-wide settings (`mycnet.node` and `mycnet.profiles`), parsed and with defaults. */
export interface Settings {
  /** The node id. Default: the only node in the state folder, otherwise the host name. */
  readonly id: string;
  /** The node type. Default `"sclerotia"`. */
  readonly type: NodeType;
  /** The cluster name. Default: the one in the state folder, otherwise `"local"`. */
  readonly cluster: string;
  /** The default listen address of transports. Default `"0.0.0.0:7000"`; none for hyphae. */
  readonly bindAddress: string | undefined;
  /** The address advertised to peers. Default: the listen address; see `Peers.addresses`. */
  readonly advertiseAddress: string | undefined;
  /** The node's datacenter, for locality-aware load balancing. */
  readonly datacenter: string | undefined;
  /** The node's rack, for locality-aware load balancing. */
  readonly rack: string | undefined;
  /** The configured or detected name of the node's machine. */
  readonly machine?: string | undefined;
  /** True if neither the node's id nor its state folder returns once it is gone. */
  readonly ephemeral?: boolean | undefined;
  /** The resources that the node advertises. */
  readonly capacity: NodeCapacity | undefined;
  /** The memory that the process may use, in bytes. Undefined if it is neither set nor measured. */
  readonly memoryLimitBytes?: number | undefined;
  /** Free-form labels. */
  readonly metadata: Readonly<Record<string, string>>;
  /** The maximum total number of links. Default 1000. */
  readonly maxConnections: number;
  /** The timeout for dialling and for the handshake, in ms. Default 5000. */
  readonly connectionTimeoutMs: number;
  /** The absolute path of the keys and state folder. Default: `.mycnet` by the configuration. */
  readonly stateDir: string;
  /** Whether a supervisor restarts this process when it exits. Undefined if not configured. */
  readonly supervised: boolean | undefined;
  /** The absolute path that relative paths are resolved against. */
  readonly baseDir: string;
  /** The link profile overrides from `mycnet.profiles`. */
  readonly profiles: ProfileOverrides;
}

/** Emitted when settings that need no restart were updated in place. */
export const settingsChanged: Topic<void> = topic("settings.changed");

/** The capability token of {@linkcode Settings}. Every node has a provider. */
export const settings: Capability<Settings> = capability("settings");

/**
 * The slot in which plugins list the node's private files and folders (keys, tokens, databases,
 * configuration) as absolute paths, including ones that do not exist yet. Plugins that share files
 * must exclude these.
 */
export const privatePaths: Slot<string> = slot("settings.private_paths");

/** The result of joining one seed. */
export type JoinOutcome =
  | { readonly address: string; readonly ok: true; readonly node: NodeDescription }
  | {
    readonly address: string;
    readonly ok: false;
    /** The error's code, e.g. `"unreachable"` or `"refused"`. */
    readonly code: string;
    /** The error message. */
    readonly message: string;
  };

/** The node's status, aggregated health and metrics, and lifecycle operations. */
export interface NodeControl {
  /** The version of the runtime, as in deno.json. */
  readonly runtimeVersion: string;
  /** The node's start time, in wall-clock ms. */
  readonly startedAt: number;
  /** True from the end of boot until draining, except while {@linkcode reloading}. */
  readonly ready: boolean;
  /**
   * Set while the application is starting, and resolves when it has (`readyAfter` of `createNode`).
   * Until then the node must not tell load balancers that it is ready.
   */
  readonly starting?: Promise<void> | undefined;
  /**
   * Like {@linkcode starting}, but resolves one turn of the event loop after the plugins have
   * started. By then most applications have registered their services.
   */
  readonly booting?: Promise<void> | undefined;
  /** True while the node accepts no new work but its plugins are still running. */
  readonly draining: boolean;
  /** True while a configuration reload restarts plugins that programs use. */
  readonly reloading: boolean;
  /** True if the node has found no keys and no configuration, and so belongs to no cluster. */
  readonly standalone: boolean;
  /** True once the node has been told to leave the cluster, rather than just stop. */
  readonly leaving: boolean;
  /** Returns the worst status that any plugin reports, with reasons. */
  health(): NodeHealth;
  /** Returns counters and gauges, by category and name. */
  metrics(): Readonly<Record<string, Readonly<Record<string, number>>>>;
  /** Lists the running plugin instances in start order, with their setup times in ms. */
  plugins(): readonly {
    readonly id: string;
    readonly plugin: string;
    readonly provides: string;
    readonly startMs: number;
    /** Why it runs. */
    readonly reason?: PluginReason;
  }[];
  /**
   * Dials seeds and keeps a link to each one that responds, as the admin `join` does.
   * @throws `invalid_argument` or `address_invalid`, naming the seed, before anything is dialled.
   */
  join(seeds: readonly string[]): Promise<readonly JoinOutcome[]>;
  /** Whether a supervisor restarts this process. See `Node.supervised`. */
  readonly supervised: boolean;
  /** Stops accepting work and finishes in-flight work. See `Node.drain`. */
  drain(options?: DrainOptions): Promise<void>;
  /** Drains and stops so that a supervisor can restart the node. See `Node.restart`. */
  restart(reason: string): Promise<void>;
  /** Leaves as `node.cluster.leave` does. With `force`, its data gets at most 90 s to move. */
  leave(reason: string, options?: { readonly force?: boolean }): Promise<void>;
}

/** Options for draining a node. */
export interface DrainOptions {
  /**
   * The time allowed for in-flight work: `"30s"` or milliseconds. Default: each plugin's
   * `drainTimeout`, 5 s.
   */
  readonly timeout?: number | string;
}

/**
 * Emitted when this node accepts no new work and its in-flight work has finished. Its value says
 * whether the node has only drained, or goes on to stop (`restart`) or to leave.
 */
export const drained: Topic<"drain" | "restart" | "leave"> = topic("node.drained");

/** The capability token of {@linkcode NodeControl}; core itself provides it. */
export const nodeControl: Capability<NodeControl> = capability("node");

// Maintenance: draining and restarting nodes, locally or through another node.

/** A node's report of its own status. */
export interface NodeReport {
  /** The node id. */
  readonly id: string;
  /** The node type. */
  readonly type: NodeType;
  /** Identifies the node's incarnation. It increases with every process start. */
  readonly generation: number;
  /** `ready`: accepts work. `drained`: accepts none, and in-flight work has finished. */
  readonly state: "starting" | "ready" | "draining" | "drained";
  /** Whether a supervisor restarts the node when it exits. */
  readonly supervised: boolean;
  /** The node's health status. */
  readonly status: HealthStatus;
  /** The reasons of all health reports that are not healthy. */
  readonly reasons: readonly string[];
  /** True if the node is not healthy, but none of its problems stops a rolling restart. */
  readonly allowsDeploy?: true | undefined;
  /** True if one of its problems stops a rolling restart even if it was no healthier before. */
  readonly blocksDeploy?: true | undefined;
  /** True if each of its problems allows a deploy, or ends with a restart. */
  readonly endsWithRestart?: true | undefined;
  /** True if nothing stops a deploy except that the node's methods break running callers. */
  readonly onlyBreaksCallers?: true | undefined;
  /** See `Services.called`. */
  readonly calls?: readonly string[] | undefined;
  /** The names of the services that the node serves. */
  readonly services: readonly string[];
  /** The application's methods that have had calls since the node started. */
  readonly methods?:
    | readonly {
      /** The method, as `service/method`. */
      readonly name: string;
      /** The number of calls that are queued or running. */
      readonly active: number;
      /** The number of calls that have ended. */
      readonly calls: number;
      /** How many have thrown, timed out or lacked something. */
      readonly failures: number;
      /** True if the latest call was one of those. */
      readonly isFailing: boolean;
    }[]
    | undefined;
  /** What a restart of the node waits for, if anything. See `Holding.waitingFor`. */
  readonly owes?: string | undefined;
  /** True if the node has caught up, and `owes` only waits for other nodes. */
  readonly awaitsRedundancy?: true | undefined;
  /** What has no redundancy to wait for, so that a restart may interrupt it. */
  readonly withoutRedundancy?: string | undefined;
  /** Why the node cannot go for good, if it cannot. See `Holding.blocker`. */
  readonly stopBlocker?: string | undefined;
  /** What the node holds for the cluster, such as `3 shards of "cart"`. */
  readonly holdings?: string | undefined;
  /** What the node is doing in order to leave, such as `handing over 3 shards of "cart"`. */
  readonly leaveProgress?: string | undefined;
  /** In the answer to `Maintenance.quiesce`: the work that still runs, such as `2 jobs of "a"`. */
  readonly runningWork?: string | undefined;
  /** Why the node is still here after it was last asked to leave. */
  readonly leaveRefusal?: string | undefined;
}

/**
 * The slot for keeping a draining node in service while work in the cluster needs it. Each function
 * gets the time that work has to finish in ms, and a promise of the end of the data's handover.
 * It is called before that begins, and must limit its own wait.
 */
export const stayHooks: Slot<(workMs: number, moved: Promise<unknown>) => Promise<void>> = slot(
  "mycnet.stay",
);

/** Maintenance operations on any node. Other nodes accept them only from full nodes. */
export interface Maintenance {
  /**
   * Returns reports of the nodes that respond, including this one, and the ids of those that do
   * not. Unresponsive hyphae (client nodes) are left out.
   * @throws `permission_denied` if this is not a full node.
   */
  nodes(): Promise<{
    readonly nodes: readonly NodeReport[];
    readonly silent: readonly string[];
    /** Those of `silent` that do not run this plugin. Absent if there are none. */
    readonly withoutUpkeep?: readonly Pick<NodeReport, "id" | "type">[];
  }>;
  /** Returns one node's report. Rejects if the request to that node fails. */
  report(id: string): Promise<NodeReport>;
  /** Tells a node to drain, without waiting for it to finish. */
  drain(id: string, options?: DrainOptions): Promise<void>;
  /**
   * Tells a node to restart, without waiting for it.
   * @throws `unsupervised` if it has no supervisor; `restart_running` during a rolling restart
   * other than `turn`.
   */
  restart(id: string, turn?: string): Promise<void>;
  /**
   * Has a node start no long work, and returns its report.
   * @param ms for how long, at most a minute; renew it as needed. 0 ends it.
   * @param waitMs how much longer the restart waits for running work. Default 0.
   * @throws `restart_running` as `restart` does.
   */
  quiesce?(id: string, turn: string, ms: number, waitMs?: number): Promise<NodeReport>;
  /**
   * Hands over all that this node holds, and then starts its leave. See `node.cluster.leave`.
   * @throws `unavailable`, `no_quorum` or `aborted` if the node stays.
   */
  depart?(reason: string): Promise<void>;
  /**
   * Takes a lease that blocks other rolling restarts in the cluster.
   * @param turn a secret id of this rolling restart.
   * @param ms the lease time, at most a minute; renew it as needed. 0 releases the lease.
   * @throws `restart_running` if another rolling restart is in progress.
   */
  hold(turn: string, ms: number): Promise<void>;
}

/** Options of a rolling restart. Durations are `"5s"` or milliseconds. */
export interface RollingRestartOptions {
  /** The ids of the nodes to restart. Default: all but hyphae. */
  readonly only?: readonly string[] | undefined;
  /** Restart only nodes of this type. */
  readonly type?: NodeType | undefined;
  /** The services and session types that the deploy removes. A node is back without them. */
  readonly retired?: readonly string[] | undefined;
  /** How long a node has to stay healthy before the next one restarts. Default `"5s"`. */
  readonly delay?: string | number | undefined;
  /** How long to wait until a node can be spared, and then until it is back. Default `"2m"`. */
  readonly timeout?: string | number | undefined;
  /**
   * How long each node may finish its running work before it drains. Default `"15m"`,
   * or 0 with `force`.
   */
  readonly wait?: string | number | undefined;
  /** Restarts nodes that cannot be spared, to repair a broken cluster. Calls may fail. */
  readonly force?: boolean | undefined;
  /** Called when the restart goes on although calls may fail. Default: the node logs a warning. */
  readonly onWarning?: ((message: string) => void) | undefined;
  /** Once it aborts, no further node is restarted. */
  readonly signal?: AbortSignal | undefined;
  /** Called when the restart starts waiting for a new condition, and when a node is back. */
  readonly onProgress?: (progress: RollingRestartProgress) => void;
}

/** The progress of one node in a rolling restart. */
export interface RollingRestartProgress {
  /** The node's id. */
  readonly id: string;
  /** What the restart waits for the node to do, e.g. `"to be ready"`. Undefined once it is back. */
  readonly waitingFor: string | undefined;
  /** The time since its restart began, in ms. */
  readonly tookMs: number;
}

/** The outcome of a rolling restart. */
export interface RollingRestartResult {
  /** The nodes that have restarted and are back. */
  readonly restarted: readonly string[];
  /** True if the node that ran the restart is the last one, and is restarting now. */
  readonly restartsSelf: boolean;
  /** The nodes that were not restarted, because they do not run `upkeep`. Absent if none. */
  readonly skipped?: readonly string[];
}

/** The capability token of {@linkcode Maintenance}. Every node has a provider. */
export const maintenance: Capability<Maintenance> = capability("upkeep");

/** Implements `node.cluster.rollingRestart`. */
export interface RollingRestarts {
  /**
   * Restarts the nodes one at a time, and resolves when the last one is back.
   *
   * @param node the full node through which the restart works.
   */
  run(
    node: { readonly id: string; get<T>(capability: Capability<T>): T },
    options: RollingRestartOptions,
  ): Promise<RollingRestartResult>;
}

/** The capability token of {@linkcode RollingRestarts}. */
export const rollingRestarts: Capability<RollingRestarts> = capability("mycnet.rolling_restarts");

/** Why a plugin runs. */
export interface PluginReason {
  /**
   * - `declared`: the configuration or the program names it.
   * - `default`: it runs unless it is switched off, or `defaults` is false.
   * - `required`: every node runs it.
   * - `needed`: another plugin needs it, or brings it along.
   */
  readonly kind: "declared" | "default" | "required" | "needed";
  /** For `needed`: the id of that other plugin. */
  readonly by?: string;
}
