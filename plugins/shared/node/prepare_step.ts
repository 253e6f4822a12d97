/** The interface of a step in plugins/catalog/prepare.ts. */
import type { Host } from "../../../core/mod.ts";
import type { MycnetConfig, NodeConfig } from "../../../core/node/config/options.ts";

/** What a {@linkcode PrepareStep} is called with. */
export interface PrepareContext {
  /** The node's whole configuration. Only its outermost shape has been checked. */
  readonly config: MycnetConfig;
  /** The configuration of the step's plugin, not yet validated. */
  readonly pluginConfig: unknown;
  /** The base of relative paths. */
  readonly baseDir: string;
  readonly host: Host;
  /** Aborts when the node is no longer wanted. A step that waits for long rejects with its reason. */
  readonly signal?: AbortSignal | undefined;
}

/** Work that must be done before any plugin starts. Returns defaults for `mycnet.node`. */
export type PrepareStep = (context: PrepareContext) => Promise<NodeConfig>;
