/**
 * The types of the `mycnet` configuration key, and how two configurations are merged.
 *
 * The program's options override the file: `node` and `profiles` key by key, `plugins` instance by
 * instance.
 */
import type { NodeCapacity, NodeType } from "@mycnet/protocols/identity";
import {
  type BootReport,
  type DeclaredPlugin,
  type Entry,
  type Host,
  isRecord,
  type LogLevel,
  type LogSink,
  MycnetError,
  unknownKey,
} from "../../mod.ts";

/** The `mycnet.node` section of the configuration. Durations are `"5s"` or milliseconds. */
export interface NodeConfig {
  /** The node id. Default: the only node in the state folder, otherwise the host name. */
  readonly id?: string;
  /** The node type. Default: the type issued by `mycnet init`, otherwise `"sclerotia"`. */
  readonly type?: NodeType;
  /** The cluster name. Default: the one in the state folder, otherwise `"local"`. */
  readonly cluster?: string;
  /**
   * The `host:port` that transports listen on, or false to not listen. Gossip uses this port + 946.
   * Default `"0.0.0.0:7000"`; false for hyphae (client nodes).
   */
  readonly bindAddress?: string | false;
  /** The `host:port` that other nodes use to reach this one. */
  readonly advertiseAddress?: string;
  /** The node's datacenter, advertised to other nodes. */
  readonly datacenter?: string;
  /** The node's rack within its datacenter. */
  readonly rack?: string;
  /** The name of the node's machine, which is a failure domain. Default: detected. */
  readonly machine?: string;
  /** The resources that the node advertises. */
  readonly capacity?: NodeCapacity;
  /**
   * The memory that the process may use: `"512Mi"`, or bytes. The node sizes its caches from it,
   * and refuses new work close to it. Default: the container's limit, or the machine's memory.
   */
  readonly memoryLimit?: string | number;
  /** Key-value labels for the node; at most 32. */
  readonly metadata?: Readonly<Record<string, string>>;
  /** The maximum total number of links. Default 1000. */
  readonly maxConnections?: number;
  /** The timeout for dialling and for the handshake. Default `"5s"`. */
  readonly connectionTimeout?: string | number;
  /** The state folder. Default `".mycnet"`, next to the configuration file. */
  readonly stateDir?: string;
  /**
   * Set it if the node is replaced under a new id, as a pod of a Deployment is. The cluster then keeps
   * no durable data on it, and does not wait for its return. Default false.
   */
  readonly ephemeral?: boolean;
  /**
   * Whether a supervisor restarts the process on exit code 75. Default: `mycnet node` detects it.
   */
  readonly supervised?: boolean;
}

/** Overrides of the default link settings between two node types. */
export interface ProfileConfig {
  /** The minimum encryption level; `"high"` also signs messages. Links below it are rejected. */
  readonly encryption?: "minimal" | "standard" | "high";
  /** The compression level. */
  readonly compression?: "none" | "low" | "medium" | "high";
  /** Transports in order of preference. The others remain as fallbacks. Default: quic, tls, tcp. */
  readonly transports?: readonly string[];
  /** The minimum delivery guarantee for messages. */
  readonly reliability?: "best-effort" | "high" | "guaranteed";
  /** Algorithms in order of preference: `"zstd"`, `"lz4"`, `"snappy"`. */
  readonly compressions?: readonly ("zstd" | "lz4" | "snappy" | "none")[];
  /** How strictly a link validates incoming messages. A violation closes the link. */
  readonly validation?: "basic" | "standard" | "strict";
  /** Whether the link adapts with proposals from both ends, instead of from one. */
  readonly negotiationEnabled?: boolean;
  /** Renegotiates compression and batching on the live link. */
  readonly adaptation?: {
    readonly strategy: "capability-based" | "latency-based" | "bandwidth-based";
    readonly base?: "standard" | "minimal";
    readonly fallback?: "standard" | "minimal";
  };
}

/** Link profiles by pair of node types. The order within a pair does not matter. */
export type ProfilesConfig = Readonly<{ [Pair in `${NodeType}-${NodeType}`]?: ProfileConfig }> & {
  /** Overrides for links between two datacenters. */
  readonly wan?: Pick<ProfileConfig, "compression" | "compressions" | "adaptation">;
};

/** The `mycnet` section of the configuration file. */
export interface MycnetConfig {
  /**
   * With false, the node runs only the plugins under `plugins`, what they need, and what keeps it
   * secure. Default true.
   */
  readonly defaults?: boolean;
  /** Node-wide settings. */
  readonly node?: NodeConfig;
  /**
   * Plugin instances by id. A value is the configuration of a built-in plugin, false to disable a
   * default one, or `{ use, config }`, where `use` is a built-in name, a path, a module specifier
   * or a plugin object.
   */
  readonly plugins?: Readonly<Record<string, DeclaredPlugin>>;
  /** Overrides of the link profiles, by pair of node types. */
  readonly profiles?: ProfilesConfig;
}

/** Options of `createNode`: the configuration, and where to load more of it from. */
export interface NodeOptions extends MycnetConfig {
  /** The path of the configuration file, or false to read none. Default: search for it. */
  readonly config?: string | false;
  /**
   * Where the search for the configuration file starts, and the base of relative paths if there is
   * no file. Default: the working directory.
   */
  readonly cwd?: string;
  /** Receives log lines. Default: warnings and errors go to the console. */
  readonly log?: LogSink;
  /** The minimum level passed to `log`, until an operator changes it. Default: all levels. */
  readonly logLevel?: LogLevel;
  /** The source of time, timers and randomness. Default: the real one. Used by the simulator. */
  readonly host?: Host;
  /**
   * Allows the node to run standalone, listening on no port, if it has no keys, no `mycnet`
   * configuration and no settings that need a network. Default true. With false, missing keys are an error,
   * as in `mycnet node`, so starting in the wrong folder cannot create an isolated node.
   */
  readonly standalone?: boolean;
  /**
   * Whether a supervisor restarts the process on exit code 75. Applies only if `node.supervised` is
   * not configured. Default false.
   */
  readonly supervised?: boolean;
  /**
   * Resolves when the application has started. Until then `/readyz` answers 503, the public gateway's
   * port stays closed, and a rolling restart waits. If it rejects, the node never becomes ready.
   * Default: the node is ready when it has booted.
   */
  readonly readyAfter?: Promise<unknown>;
  /**
   * Ends a start that waits: for keys, as in a pod, or for plugins that take over 5 s to start.
   * `createNode` rejects with its reason.
   */
  readonly signal?: AbortSignal;
  /** Reloads the configuration file when it changes. Default true. */
  readonly watch?: boolean;
  /** Transforms the resolved plugin entries, e.g. to substitute fake transports. */
  readonly adapt?: (entries: Entry[]) => Entry[];
  /** Called after each reload of the configuration file, with its report or error. */
  readonly onReload?: (outcome: BootReport | Error) => void;
}

/** Options of `connect`. */
export interface ConnectOptions extends Pick<NodeOptions, "cwd" | "log"> {
  /** The path of the project's configuration file. Default: search for it. */
  readonly config?: string;
  /** Asks for the right to list, query and change all sessions. Each use is audited. Default false. */
  readonly operator?: boolean;
  /** More plugins for the client, such as the project's own transport or authenticator. */
  readonly plugins?: MycnetConfig["plugins"];
}

const keys = ["defaults", "node", "plugins", "profiles"] as const;

/** Checks the top-level keys of a `mycnet` configuration. @throws `config_invalid`. */
export function checkShape(value: unknown, where: string): MycnetConfig {
  if (!isRecord(value)) {
    throw new MycnetError("config_invalid", `${where}: must be an object`);
  }
  for (const key of Object.keys(value)) {
    if (!(keys as readonly string[]).includes(key)) {
      throw new MycnetError("config_invalid", `${where}: ${unknownKey(key, keys)}`);
    }
    if (key === "defaults") {
      if (typeof value[key] === "boolean") continue;
      throw new MycnetError("config_invalid", `${where}.defaults: must be true or false`);
    }
    if (!isRecord(value[key])) {
      throw new MycnetError("config_invalid", `${where}.${key}: must be an object`);
    }
  }
  return value as MycnetConfig;
}

/** Merges `over` into `under`. Undefined values in `over` are ignored. */
export function mergeConfig(under: MycnetConfig, over: MycnetConfig): MycnetConfig {
  return {
    ...defined({ defaults: over.defaults ?? under.defaults }),
    node: { ...under.node, ...defined(over.node) },
    profiles: { ...under.profiles, ...defined(over.profiles) },
    plugins: { ...under.plugins, ...defined(over.plugins) },
  };
}

function defined<T extends object>(object: T | undefined): T {
  const entries = Object.entries(object ?? {}).filter(([, value]) => value !== undefined);
  return Object.fromEntries(entries) as T;
}
