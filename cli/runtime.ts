/** The command line's interface to the rest of the runtime, implemented in main.ts. */
import type { Connection, Host, LogLevel, LogSink, NodeControl } from "../core/mod.ts";
import type { NodeConfig } from "../core/node/config/options.ts";
import type { Invocation, ProgramOptions } from "./program.ts";

/** Options for starting a node. */
export interface StartOptions {
  /**
   * The absolute path of a configuration file, which is reloaded on change; undefined for defaults.
   */
  readonly config: string | undefined;
  /** Overrides of `mycnet.node`, applied at start-up and at every reload. */
  readonly node?: {
    readonly id?: string;
    readonly bindAddress?: string;
    readonly stateDir?: string;
    readonly memoryLimit?: string;
    readonly type?: "rhizomorph";
  };
  /** True for a worker of `--workers`, which leaves the public ports to its node. */
  readonly isLocalWorker?: boolean;
  /** Overrides the admin endpoint's bind address. */
  readonly adminAddress?: string;
  /** Is added to every port that the node listens on, except those of the overrides above. */
  readonly portOffset?: number;
  /** Seeds in addition to the configured ones. */
  readonly seeds?: readonly string[];
  /** The working directory, absolute. */
  readonly cwd: string;
  readonly log: LogSink;
  /** The minimum log level. */
  readonly logLevel?: LogLevel;
  /** Whether the process is restarted after exit code 75. The configuration takes precedence. */
  readonly supervised?: boolean;
  /** Resolves when the application has started. Absent without an application. */
  readonly readyAfter?: Promise<void>;
  /** Cancels a wait for keys. */
  readonly signal?: AbortSignal;
}

/** A node that the command line has started. */
export interface RunningNode {
  readonly id: string;
  /** Where it can be dialled, `scheme://host:port`. */
  readonly addresses: readonly string[];
  /** `http://host:port`; undefined without the admin plugin. */
  readonly adminAddress: string | undefined;
  /** `host:port`; undefined without gossip. */
  readonly gossipAddress: string | undefined;
  /** The public gateway's URL; undefined without one. */
  readonly gatewayAddress?: string | undefined;
  /** The running plugins, in start order. */
  plugins(): ReturnType<NodeControl["plugins"]>;
  /** Drains and stops the node, and resolves when it has stopped. Idempotent. */
  stop(reason: string): Promise<void>;
  /** See `Node.beforeStop`. */
  beforeStop(close: () => unknown): Disposable;
  /** True once a restart has been requested. */
  readonly restarting: boolean;
  /** Resolves when the node has stopped, for whatever reason. */
  readonly closed: Promise<void>;
}

/** An application: it is given the running node, and may return something to dispose of after the node has stopped. */
export type App = (node: RunningNode) => unknown;

/** Connects a machine that has no certificate yet to a node, in order to join. */
export type DialToJoin = (options: {
  readonly host: Host;
  /** `host:port`. */
  readonly address: string;
  readonly signal: AbortSignal;
  readonly timeoutMs: number;
  /**
   * The PEM CA certificates that verify the peer. Without them, its authentication is `rejected`.
   */
  readonly authorities?: string;
}) => Promise<Connection>;

/** A plugin that runs, or that a configuration would run. */
export type ListedPlugin = Omit<ReturnType<NodeControl["plugins"]>[number], "startMs">;

/** The runtime that the commands use. */
export interface CliRuntime {
  /** The version of the runtime, as in deno.json. */
  readonly version: string;
  /** Time and randomness for the commands themselves. */
  readonly host: Host;
  /** Starts a node. Rejects if it cannot start, leaving nothing running. */
  startNode(options: StartOptions): Promise<RunningNode>;
  /**
   * The JSON Schema of the `mycnet` key, composed from every built-in plugin and those that a
   * configuration file uses.
   * @param config a file, absolute.
   */
  schema(config?: string): Promise<Readonly<Record<string, unknown>>>;
  /**
   * Returns the permissions that a node needs, as an entry of deno.json's `permissions`.
   * @param config the absolute path of a configuration file; undefined for defaults.
   * @param module the specifier of the application module.
   */
  permissions(
    config: string | undefined,
    module?: string,
  ): Promise<Readonly<Record<string, unknown>>>;
  /**
   * Returns the plugins that a configuration would run, in start order.
   * @param config the absolute path of a configuration file; undefined for defaults.
   * @param node overrides its `node` settings.
   */
  plugins(config: string | undefined, node: NodeConfig): Promise<readonly ListedPlugin[]>;
  /** Connects to a node in order to join it. Rejects as `Transport.dial`. */
  readonly dialToJoin: DialToJoin;
  /** Returns the command line that starts this program for a node, up to the command's name. */
  program(options?: ProgramOptions): Promise<readonly string[]>;
  /** How this program was started. */
  readonly invocation: Invocation;
  /** The application that is built into this program, if there is one. */
  readonly app?: App | undefined;
}
