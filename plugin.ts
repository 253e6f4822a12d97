/**
 * The API for plugin authors: `definePlugin`, the contract and capability token of each kind of
 * plugin, and `defineService`.
 *
 * @example A balancer that always takes the first candidate.
 * ```ts
 * import { z } from "zod";
 * import { type Balancer, balancer, definePlugin, type Plugin } from "@mycnet/runtime/plugin";
 *
 * const plugin: Plugin<Balancer> = definePlugin({
 *   name: "first",
 *   summary: "Takes the first candidate.",
 *   provides: balancer,
 *   needs: {},
 *   config: z.strictObject({}),
 *   setup: ({ id }) => ({ id, select: () => 0 }),
 * });
 * export default plugin;
 * ```
 * @module
 */
export {
  type BuiltIns,
  composeSchema,
  type DeclaredPlugin,
  type PluginsConfig,
  type PluginsConfigOptions,
  resolveDeclaration,
  type SchemaParts,
  type UsedPlugin,
} from "./core/kernel/plugins_config.ts";
export { duration, type DurationBounds, durationMs, parseDuration } from "./core/kernel/config.ts";
export * from "./core/kernel/errors.ts";
export {
  createLogger,
  errorFields,
  EventHub,
  type Host,
  type LogFields,
  type Logger,
  type LogLevel,
  type LogSink,
  type MemoryUsage,
  type ProcessMemory,
  type Timer,
  type Topic,
  topic,
} from "./core/kernel/host.ts";
export {
  type BootReport,
  Kernel,
  type KernelOptions,
  type RunningPlugin,
  type StoppedPlugin,
} from "./core/kernel/kernel.ts";
export { didYouMean, nearest } from "./core/kernel/nearest.ts";
export { declaredPermissions, type Entry, mergePermissions } from "./core/kernel/plan.ts";
export * from "./core/kernel/plugin.ts";
export * from "./core/kernel/reload_guard.ts";
export { createHost, type HostOptions, importModule } from "./core/kernel/real_host.ts";
export {
  type ConfigIssue,
  formatIssue,
  formatPath,
  type JsonSchema,
  type ParsedConfig,
  parseWith,
  type Path,
  type Schema,
  type SchemaInput,
  type SchemaIssue,
  type SchemaOutput,
  type SchemaResult,
} from "./core/kernel/schema.ts";
export { detached } from "./core/kit/call_context.ts";
export { defineQueue, NonRetryableError } from "./core/kit/define_queue.ts";
export { RetryLaterError, type RetryLaterOptions } from "./core/kit/retry_later.ts";
export { defineService } from "./core/kit/define_service.ts";
export { anyOf } from "./core/kit/any_of.ts";
export { defineSession } from "./core/kit/define_session.ts";
export { defineTable } from "./core/tables/define_table.ts";
export {
  CallError,
  type CallFailure,
  isServiceError,
  type ServiceError,
  serviceError,
} from "./core/kit/failure.ts";
export {
  type AdminRoute,
  type AdminRouteInput,
  type AdminRouteOptions,
  route,
  routeGroup,
} from "./plugins/shared/http/router.ts";
export * from "./plugins/transports/secure.ts";
export * from "./core/contracts/admin.ts";
export * from "./core/contracts/authorize.ts";
export * from "./core/contracts/backups.ts";
export * from "./core/contracts/bulk.ts";
export * from "./core/contracts/coordination.ts";
export * from "./core/contracts/cron.ts";
export * from "./core/contracts/discovery.ts";
export * from "./core/contracts/failover.ts";
export * from "./core/contracts/gateway.ts";
export * from "./core/contracts/identity.ts";
export * from "./core/contracts/locks.ts";
export * from "./core/contracts/membership.ts";
export * from "./core/contracts/memory.ts";
export * from "./core/contracts/messenger.ts";
export * from "./core/contracts/holders.ts";
export * from "./core/contracts/node.ts";
export * from "./core/contracts/peers.ts";
export * from "./core/contracts/queues.ts";
export * from "./core/contracts/workflows.ts";
export * from "./core/contracts/replication_log.ts";
export * from "./core/contracts/services.ts";
export * from "./core/contracts/session_indexes.ts";
export * from "./core/contracts/sessions.ts";
export type * from "./core/contracts/resharding.ts";
export type * from "./core/contracts/tables.ts";
export * from "./core/contracts/shared_stores.ts";
export * from "./core/contracts/spores.ts";
export * from "./core/contracts/store.ts";
export * from "./core/contracts/telemetry.ts";
export * from "./core/contracts/transactions.ts";
export * from "./core/contracts/transport.ts";
export * from "./core/contracts/views.ts";
