/** Deprecated exports of `@mycnet/runtime/plugin`. */
import type { TableChanges } from "../../core/contracts/coordination.ts";
import type { PathStatus } from "../../core/contracts/memory.ts";
import { type Maintenance, maintenance } from "../../core/contracts/node.ts";
import type { HealthStatistics } from "../../core/contracts/peers.ts";
import type { MethodStatistics } from "../../core/contracts/services.ts";
import type { Capability, Needs, Providers, Slot } from "../../core/kernel/plugin.ts";
import type { PluginsConfig, PluginsConfigOptions } from "../../core/kernel/plugins_config.ts";
import { restartBlockers } from "../../core/node/deprecated_slots.ts";

export {
  drainHooks,
  handoverHooks,
  restartBlockers,
  stopBlockers,
} from "../../core/node/deprecated_slots.ts";

/**
 * The type of `scope.needs`.
 * @deprecated Use {@linkcode Providers}.
 */
export type Resolved<N extends Needs> = Providers<N>;

/**
 * The outcome of handing a received message to its handler.
 * @deprecated Use `MessageVerdict`, which adds `"refused"` and `"invalid"`.
 */
export type Taken = "taken" | "unhandled" | "busy" | Promise<void>;

/** @deprecated Use {@linkcode HealthStatistics}. */
export type Vitals = HealthStatistics;

/** @deprecated Use {@linkcode PathStatus}. */
export type WayStatus = PathStatus;

/** @deprecated Use {@linkcode MethodStatistics}. */
export type MethodFigures = MethodStatistics;

/** @deprecated Use {@linkcode TableChanges}. */
export type TableNews = TableChanges;

/** @deprecated Use `holders`. */
export const duties: Slot<() => string | undefined> = restartBlockers;

/** @deprecated Use {@linkcode Maintenance}. */
export type Upkeep = Maintenance;

/** @deprecated Use {@linkcode maintenance}. */
export const upkeep: Capability<Maintenance> = maintenance;

/** @deprecated Use {@linkcode PluginsConfig}. */
export type Declaration = PluginsConfig;

/** @deprecated Use {@linkcode PluginsConfigOptions}. */
export type DeclarationOptions = PluginsConfigOptions;
