/** Deprecated exports of `@mycnet/runtime/plugin`. */
import {
  type Capability,
  type HealthStatistics,
  type Maintenance,
  maintenance,
  type MethodStatistics,
  type Needs,
  type PathStatus,
  type PluginsConfig,
  type PluginsConfigOptions,
  type Providers,
  type Slot,
  type TableChanges,
} from "../../../core/mod.ts";
import { restartBlockers } from "../../../core/node/deprecated_slots.ts";

export {
  drainHooks,
  handoverHooks,
  restartBlockers,
  stopBlockers,
} from "../../../core/node/deprecated_slots.ts";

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
