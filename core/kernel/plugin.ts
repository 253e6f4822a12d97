/**
 * The plugin API. A plugin has a name, a capability that it provides, capabilities that it needs, a
 * configuration schema, and a `setup` function.
 */
import type { Host } from "./host.ts";
import {
  type ConfigIssue,
  jsonSchemaOf,
  type ParsedConfig,
  parseWith,
  type Schema,
} from "./schema.ts";

/** A plugin's dependency on a contract, with the number of providers that it accepts. */
export interface Need<T> {
  /** The name of the capability or slot. */
  readonly id: string;
  /**
   * `one`: exactly one provider. `maybe`: zero or one. `live`: any number, changing at run time.
   */
  readonly arity: "one" | "maybe" | "live";
  /** Phantom: never set, carries the type of the contract. */
  readonly contract?: T;
}

/** The token of a named contract. Used as a dependency, it requires exactly one provider. */
export interface Capability<T> extends Need<T> {
  /** Always `"one"`: the bare token requires exactly one provider. */
  readonly arity: "one";
}

/** Creates a capability token. Tokens are identified by name, so they survive a hot reload. */
export function capability<T>(id: string): Capability<T> {
  return { id, arity: "one" };
}

/** An extension point: a named list, kept by the kernel, that any plugin may contribute to. */
export interface Slot<T> {
  /** The slot's unique name, e.g. `"admin.routes"`. */
  readonly id: string;
  /** Phantom: never set, carries the type of a contribution. */
  readonly contribution?: T;
}

/** Creates a slot token. */
export function slot<T>(id: string): Slot<T> {
  return { id };
}

/** Adapts the values that plugins supply before their consumers see them. */
export interface ContractAdapter {
  /** Adapts the result of `setup`. `id` names the capability, and `scope` is the provider's. */
  provided(id: string, value: unknown, scope: Scope<unknown, Needs>): Promise<unknown>;
}

/** Declares an optional dependency, which is undefined if there is no provider. */
export function maybe<T>({ id }: Capability<T>): Need<T | undefined> {
  return { id, arity: "maybe" };
}

/**
 * Declares a dependency on all providers of a capability, or all contributions to a slot, as a live
 * list. It is a weak dependency: providers start first unless that creates a cycle, and restarting
 * a provider does not restart the consumer.
 */
export function live<T>({ id }: Capability<T> | Slot<T>): Need<LiveList<T>> {
  return { id, arity: "live" };
}

/** One value in a live list. */
export interface LiveEntry<T> {
  /** The instance id of the plugin that contributed it. */
  readonly plugin: string;
  /** The contributed value. */
  readonly value: T;
}

/** A list that the kernel keeps up to date as plugins start and stop. */
export interface LiveList<T> extends Iterable<T> {
  /** The current number of values. */
  readonly size: number;
  /** Returns the values with their contributors, in the order in which they were added. */
  entries(): readonly LiveEntry<T>[];
  /**
   * Runs `attach` for each current and future value. Its result is disposed of, and awaited, when
   * the value is removed (before its provider stops) or the subscription ends. The subscription
   * ends automatically when the subscriber stops. Errors thrown by `attach` are logged.
   */
  each(attach: (value: T, plugin: string) => Disposable | AsyncDisposable | void): AsyncDisposable;
}

/** A plugin's dependencies, by the names that they get in `scope.needs`. */
export type Needs = Readonly<Record<string, Need<unknown>>>;

/** The type of `scope.needs`: the resolved dependencies. */
export type Providers<N extends Needs> = {
  readonly [K in keyof N]: N[K] extends Need<infer T> ? T : never;
};

/** The environment passed to a plugin's `setup`. Resources it owns are disposed of on stop. */
export interface Scope<C, N extends Needs> {
  /** The instance id: the key under `mycnet.plugins`. */
  readonly id: string;
  /** The parsed configuration. It is updated after an accepted reconfiguration. */
  readonly config: C;
  /** The resolved dependencies. */
  readonly needs: Providers<N>;
  /** Time, timers, randomness and events, with a logger that names this plugin. */
  readonly host: Host;
  /** Aborts as the first step of stopping the plugin. */
  readonly signal: AbortSignal;
  /** Aborts before `signal` if the whole node is stopping. It does not abort for a reload. */
  readonly closing: AbortSignal;
  /**
   * Registers a resource for disposal, in reverse order, when the plugin stops. If the scope has
   * already ended, it disposes of the resource at once and throws.
   */
  own<R extends Disposable | AsyncDisposable>(resource: R): R;
  /**
   * Adds a value to a slot until the plugin stops or the result is disposed of. Contributions made
   * during `setup` become visible when `setup` returns.
   */
  contribute<T>(
    slot: Slot<T>,
    value: NoInfer<T>,
  ): AsyncDisposable;
  /**
   * Returns state that survives reloads of the plugin, creating it on first use. It lives as long
   * as the kernel and is never disposed of, so use it only for in-memory data.
   */
  lasting<T>(name: string, make: () => T): T;
  /**
   * Registers a callback for configuration changes. Return true to apply one without a restart.
   *
   * A plugin that declines while a `ReloadGuard` protects it is offered the changed fields one by
   * one. `wanted` is then the configuration with all changes.
   */
  onReconfigure(accept: (next: C, wanted?: C) => boolean): void;
}

/** The Deno permissions that a plugin needs. A node needs the union over all its plugins. */
export interface Permissions {
  /** Hosts (`host:port`, or `host`) to listen on or connect to; `true` for any. */
  readonly net?: readonly string[] | true;
  /** Files and folders to read; `true` for any. */
  readonly read?: readonly string[] | true;
  /** Files and folders to write. */
  readonly write?: readonly string[] | true;
  /** Environment variables to read. */
  readonly env?: readonly string[] | true;
  /** System information APIs to use, such as `Deno.systemMemoryInfo`. */
  readonly sys?: readonly string[] | true;
  /** Programs to start. */
  readonly run?: readonly string[] | true;
  /** Native libraries to load. */
  readonly ffi?: readonly string[] | true;
}

/**
 * A plugin, as returned by {@linkcode definePlugin}.
 * The type parameter is the contract that it provides.
 */
export interface Plugin<P> {
  /** The plugin name, unique among the built-ins, e.g. `"tls"`. */
  readonly name: string;
  /** A one-line description for `mycnet schema` and the documentation. */
  readonly summary: string;
  /** The capability that the plugin provides. */
  readonly provides: Capability<P>;
  /** The plugin's dependencies. */
  readonly needs: Needs;
  /** Validates and parses a configuration. Never throws. */
  parse(config: unknown): ParsedConfig;
  /** The JSON Schema (draft 2020-12) of the configuration as a user writes it. */
  schema(): Readonly<Record<string, unknown>>;
  /** Returns the Deno permissions that the plugin needs for a parsed configuration. */
  permissions(config: unknown): Permissions;
  /** Starts the plugin and returns what it provides. `scope.config` is already parsed. */
  setup(scope: Scope<unknown, Needs>): P | Promise<P>;
}

/**
 * The argument of {@linkcode definePlugin}. `config` is any synchronous Standard Schema that can be
 * converted to JSON Schema, such as a zod schema.
 */
export interface PluginDefinition<P, C, N extends Needs> {
  /** The plugin name, e.g. `"tls"`. */
  readonly name: string;
  /** A one-line description for `mycnet schema` and the documentation. */
  readonly summary: string;
  /** The capability that the plugin provides. */
  readonly provides: Capability<P>;
  /** The plugin's dependencies, which `setup` gets as `scope.needs`. */
  readonly needs: N;
  /**
   * The schema of the configuration. It must be strict: an unknown key is an error.
   * `.meta({ "x-remote": ["timeout"] })` lists the only fields that may be set remotely.
   */
  // deno-lint-ignore no-explicit-any -- only the output type matters here; In is what a user writes in JSON.
  readonly config: Schema<any, C>;
  /** Returns the Deno permissions that the plugin needs. Default: none. */
  readonly permissions?: (config: C) => Permissions;
  /** Starts the plugin and returns the value that it provides. */
  setup(scope: Scope<C, N>): NoInfer<P> | Promise<NoInfer<P>>;
}

/**
 * Defines a plugin. Use the result as the module's default export.
 *
 * It type-checks the configuration against the schema, the dependencies against their contracts,
 * and the result of `setup` against the provided capability. It then erases these types to
 * `Plugin<P>`, so that consumers do not depend on a schema library's types.
 *
 * @example
 * ```ts
 * import { balancer, definePlugin } from "@mycnet/runtime/plugin";
 * import { z } from "zod";
 *
 * export default definePlugin({
 *   name: "first",
 *   summary: "Takes the first candidate.",
 *   provides: balancer,
 *   needs: {},
 *   config: z.strictObject({}),
 *   setup: ({ id }) => ({ id, select: () => 0 }),
 * });
 * ```
 */
export function definePlugin<P, C, N extends Needs>(
  definition: PluginDefinition<P, C, N>,
): Plugin<P> {
  let schema: Readonly<Record<string, unknown>> | undefined;
  const schemaOnce = () => schema ??= jsonSchemaOf(definition.config);
  return {
    name: definition.name,
    summary: definition.summary,
    provides: definition.provides,
    needs: definition.needs,
    parse: (config) => parseWith(definition.config, config, schemaOnce),
    schema: schemaOnce,
    permissions: (config) => definition.permissions?.(config as C) ?? {},
    // Called on the definition, so that a setup written as a method keeps its `this`.
    setup: (scope) => definition.setup(scope as unknown as Scope<C, N>) as P | Promise<P>,
  };
}

/**
 * Wraps an existing value as a plugin, so that a program can provide it to other plugins. Reuse the
 * result: a second call creates a different plugin, which restarts its dependents.
 */
export function providePlugin<P>(
  name: string,
  provides: Capability<P>,
  value: NoInfer<P>,
): Plugin<P> {
  return {
    name,
    summary: `Provides "${provides.id}".`,
    provides,
    needs: {},
    parse: (config) => {
      const keys = typeof config === "object" && config !== null ? Object.keys(config) : [];
      if (keys.length === 0) return { ok: true, value: {} };
      const issue: ConfigIssue = { path: [keys[0]!], message: `"${name}" takes no configuration` };
      return { ok: false, issues: [issue] };
    },
    schema: () => ({ type: "object", additionalProperties: false }),
    permissions: () => ({}),
    setup: () => value as P,
  };
}

/** Checks whether a value has the shape of a plugin. Works across copies of the runtime. */
export function isPlugin(value: unknown): value is Plugin<unknown> {
  if (typeof value !== "object" || value === null) return false;
  const it = value as Partial<Record<keyof Plugin<unknown>, unknown>>;
  return typeof it.name === "string" && typeof it.needs === "object" && it.needs !== null &&
    typeof it.provides === "object" && it.provides !== null &&
    typeof (it.provides as { id?: unknown }).id === "string" &&
    typeof it.parse === "function" && typeof it.schema === "function" &&
    typeof it.permissions === "function" && typeof it.setup === "function";
}
