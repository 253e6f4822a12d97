/** How a plugin keeps a reload from stopping it while it holds something for the application. */
import { type Capability, type Slot, slot } from "./plugin.ts";

/**
 * Protects a plugin, and the plugins that it needs, from being stopped by a reload. A change that
 * would stop a protected plugin waits for a restart of the node.
 */
export interface ReloadGuard {
  /** Names what a stop of the plugin would lose now, such as `"3 open orders"`, if anything. */
  holds?(): string | undefined;
  /**
   * True if what `holds` names survives a restart of the plugin. The guard then applies only to a
   * reload that removes the plugin, or a capability that it uses.
   */
  readonly allowsRestart?: boolean;
  /** True if `holds` names running handlers. They get their time to finish before it is asked. */
  readonly isRunningWork?: boolean;
  /**
   * The `live` dependencies that must keep running too: while `holds` names something or, without
   * `holds`, whenever the plugin is protected.
   */
  readonly uses?: readonly (Capability<unknown> | Slot<unknown>)[];
  /**
   * Checks the plugin's next parsed configuration for errors that only `setup` would find. It runs
   * whenever that configuration changes, before anything stops, and refuses the reload by throwing.
   */
  check?(next: unknown): Promise<void> | void;
}

/** Where plugins register a {@linkcode ReloadGuard}. */
export const reloadGuards: Slot<ReloadGuard> = slot("mycnet.reload_guards");

/** A change that waits for a restart of the node. The previous value stays in effect. */
export interface PendingChange {
  /** The dotted key below `mycnet`, such as `node.bindAddress` or `plugins.raft`. */
  readonly key: string;
  /** The parts of `key`. A plugin's id may contain dots. */
  readonly path: readonly string[];
  /** What the change would have harmed, such as `"sessions" holds live queries`. */
  readonly reason: string;
}

/** Options of a reload. */
export interface ReloadOptions {
  /** Restarts plugins even if that loses what they hold, such as sessions in memory. */
  readonly force?: boolean | undefined;
}
