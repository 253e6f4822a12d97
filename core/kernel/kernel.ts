/**
 * The kernel, which starts and stops plugins to match a configuration.
 *
 * Boot, reload and shutdown all use `apply`:
 *
 * 1. Parse every configuration and sort the dependency graph. An error changes nothing.
 *
 * 2. Keep the plugins that are unchanged and whose providers are kept. A plugin whose configuration
 *    alone changed may accept it without a restart. A change that would stop a plugin which holds
 *    application state is left out, and reported as pending (protection.ts).
 *
 * 3. Stop the others, consumers first. Then start the missing ones, providers first.
 *
 * 4. If a start fails, roll back to the previous configuration in the same way.
 *
 * A failed stop is logged and reported, but does not fail `apply`. Calls of `apply` run one at a
 * time, in order.
 */
import { textOf } from "@mycnet/protocols/text";
import { completeHost, errorFields, type Host, type MinimalHost } from "./host.ts";
import type { Capability, ContractAdapter, LiveList, Plugin, Slot } from "./plugin.ts";
import { type Entry, hardProviders, prepare, type PreparedEntry, soleProvider } from "./plan.ts";
import { codeOf, type ErrorCode, MycnetError } from "./errors.ts";
import { Instance, type InstanceContext } from "./instance.ts";
import { ContributionList } from "./live_list.ts";
import { SerialQueue } from "./serial_queue.ts";
import { findProtected, type Protection, reducePlan } from "./protection.ts";
import { type PendingChange, reloadGuards, type ReloadOptions } from "./reload_guard.ts";

/** Options of a {@linkcode Kernel}. */
export interface KernelOptions {
  /** How long a plugin's `setup` may take, in ms. Default 30,000. */
  readonly setupTimeoutMs?: number;
  /**
   * The timeout in ms for consumers to release a plugin, and again for its cleanup. Default 30,000.
   */
  readonly stopTimeoutMs?: number;
  /** Adapts the values that plugins supply. Default: consumers get them unchanged. */
  readonly adapter?: ContractAdapter;
}

/** A running plugin instance. */
export interface RunningPlugin {
  /** The instance id. */
  readonly id: string;
  /** The plugin's name. */
  readonly plugin: string;
  /** The id of the capability that it provides. */
  readonly provides: string;
  /** How long its `setup` took, in ms. */
  readonly startMs: number;
}

/** A plugin that was stopped. */
export interface StoppedPlugin {
  /** The instance id. */
  readonly id: string;
  /** The plugin's name. */
  readonly plugin: string;
  /** How long it took to stop, in ms. */
  readonly stopMs: number;
}

/** The changes made by applying a configuration. */
export interface BootReport {
  /** The plugins that started, in order. */
  readonly started: readonly RunningPlugin[];
  /** The plugins that stopped, in order. */
  readonly stopped: readonly StoppedPlugin[];
  /** The ids of the plugins that kept running unchanged. */
  readonly kept: readonly string[];
  /** The ids of the plugins that kept running with a new configuration. */
  readonly reconfigured: readonly string[];
  /** The changes that wait for a restart of the node, including those of earlier reloads. */
  readonly pending: readonly PendingChange[];
  /** The total duration in ms. */
  readonly totalMs: number;
  /** A `plugin_stop_failed` error if any stop failed. Its cause is an AggregateError. */
  readonly stopFailure: MycnetError | undefined;
}

/** Starts, reloads and stops plugins in dependency order. */
export class Kernel implements AsyncDisposable {
  readonly #host: Host;
  readonly #context: InstanceContext;
  readonly #views = new Map<string, LiveList<unknown>>();
  readonly #lists = new Map<string, ContributionList>();
  /** State that survives plugin restarts, by plugin and instance id. */
  readonly #lasting = new Map<Plugin<unknown>, Map<string, Map<string, unknown>>>();
  readonly #closing = new AbortController();
  /** Providers before consumers. */
  #running: Instance[] = [];
  /** Caches the results of `get`, because a store looks up its engine for each write. */
  readonly #found = new Map<string, unknown>();
  /** The configuration that the last successful `apply` put into effect. */
  #declared: readonly PreparedEntry[] = [];
  readonly #queue = new SerialQueue(16, "configuration changes are already queued");
  #stopped: Promise<void> | undefined;

  /** Creates a kernel with no plugins. */
  constructor(host: MinimalHost, options: KernelOptions = {}) {
    this.#host = completeHost(host);
    this.#context = {
      host: this.#host,
      adapter: options.adapter,
      setupTimeoutMs: options.setupTimeoutMs ?? 30_000,
      stopTimeoutMs: options.stopTimeoutMs ?? 30_000,
      closing: this.#closing.signal,
      list: (id) => this.#list(id),
      lasting: (plugin, id) =>
        getOrCreate(getOrCreate(this.#lasting, plugin, () => new Map()), id, () => new Map()),
    };
  }

  /**
   * Starts, reconfigures and stops plugins to match a configuration. Do not await it inside a
   * `setup`, which would deadlock.
   *
   * @throws `config_invalid`, `plugin_invalid`, `plugin_missing`, `plugin_ambiguous` or
   * `plugin_cycle` before anything changes; `plugin_setup_failed` or `plugin_setup_timeout` after
   * rolling back (the message says if the rollback failed); `overloaded` if 16 calls are already
   * queued; `closed` after {@linkcode stop}.
   */
  async apply(
    wanted: readonly Entry[],
    { force = false }: ReloadOptions = {},
  ): Promise<BootReport> {
    this.#closing.signal.throwIfAborted();
    const plan = prepare(wanted); // Copy it now, because the caller may change it later.
    return await this.#queue.take(() => this.#apply(plan, force));
  }

  /**
   * Permanently stops all plugins. A setup in progress is abandoned, and queued configurations are
   * rejected. Repeated calls return the same promise.
   * @throws `plugin_stop_failed` with all failures, after everything has stopped.
   */
  stop(): Promise<void> {
    return this.#stopped ??= this.#stopAll();
  }

  /** Calls {@linkcode stop}. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  /** Returns a capability's only provider. @throws `plugin_missing` or `plugin_ambiguous`. */
  get<T>(capability: Capability<T>): T {
    const { id } = capability;
    if (!this.#found.has(id)) {
      const provider = soleProvider(this.#running, id, "the caller");
      if (provider === undefined) {
        throw new MycnetError("plugin_missing", `No running plugin provides "${id}"`);
      }
      this.#found.set(id, provider.value);
    }
    return this.#found.get(id) as T;
  }

  /** Returns a live list of providers or slot contributions. Dispose of the result of `each`. */
  live<T>({ id }: Capability<T> | Slot<T>): LiveList<T> {
    // A view is slow to create, and `node.workflow` asks for one for each run.
    const view = () => this.#list(id).view("kernel", () => () => {});
    return this.#views.getOrInsertComputed(id, view) as LiveList<T>;
  }

  /** Lists the running plugins, providers before consumers. */
  running(): readonly RunningPlugin[] {
    return this.#running.map(describe);
  }

  async #apply(wanted: readonly PreparedEntry[], force: boolean): Promise<BootReport> {
    this.#closing.signal.throwIfAborted();
    if (!force && this.#running.length > 0) await this.#check(wanted);
    const transition = new Transition(this.#host);
    const protection: Protection = force ? new Map() : this.#protection(wanted);
    try {
      const { plan, pending } = reducePlan(wanted, this.#running, protection);
      await this.#transition(plan, transition, (error) => {
        throw error;
      });
      this.#declared = plan;
      return transition.report(pending);
    } catch (error) {
      if (this.#closing.signal.aborted) throw error; // stop() cleans up.
      throw await this.#restore(error, protection);
    }
  }

  #protection(wanted: readonly PreparedEntry[]): Protection {
    return findProtected(wanted, this.#running, (token) => this.live(token));
  }

  /** Lets the protected plugins check their changes, which no `setup` will see before a restart. */
  async #check(wanted: readonly PreparedEntry[]): Promise<void> {
    for (const instance of this.#protection(wanted).keys()) {
      const entry = wanted.find((it) => instance.isInstanceOf(it));
      if (entry === undefined || instance.runs(entry)) continue;
      for (const { plugin, value: guard } of this.live(reloadGuards).entries()) {
        if (plugin === instance.id && guard.check) await instance.check(guard, entry);
      }
    }
  }

  /**
   * Rolls back to the previous configuration as far as possible, and returns the error to throw.
   */
  async #restore(error: unknown, protection: Protection): Promise<unknown> {
    // At boot there is nothing to roll back to, and the caller gets the error.
    if (this.#declared.length > 0) {
      this.#host.log.warn("Failed to apply the configuration; rolling back", {
        ...errorFields(error),
      });
    }
    const failures: MycnetError[] = [];
    const plan = this.#declared.map((entry) => {
      const instance = protection.keys().find((it) => it.isInstanceOf(entry));
      if (instance === undefined) return entry;
      try {
        if (instance.runs(entry) || instance.offer(entry, entry)) return entry;
        throw new MycnetError("plugin_setup_failed", `"${entry.id}" keeps its new configuration`);
      } catch (failure) {
        failures.push(failure as MycnetError);
        return instance.entry;
      }
    });
    await this.#transition(plan, new Transition(this.#host), (failure) => {
      failures.push(failure as MycnetError);
    });
    if (failures.length === 0 || this.#closing.signal.aborted) return error;
    const code = (codeOf(error) ?? "internal") as ErrorCode;
    const also = failures.map((failure) => failure.message).join("; ");
    return new MycnetError(code, `${textOf(error)}; the rollback also failed: ${also}`, {
      cause: new AggregateError([error, ...failures]),
    });
  }

  async #transition(
    plan: readonly PreparedEntry[],
    transition: Transition,
    startFailed: (error: unknown) => void,
  ): Promise<void> {
    const kept = this.#survivors(plan, transition);
    for (const instance of this.#running.toReversed()) {
      if (kept.get(instance.id) === instance) continue;
      this.#running = this.#running.filter((other) => other !== instance);
      this.#found.clear();
      await transition.stop(instance);
    }
    for (const entry of plan) {
      if (kept.has(entry.id)) continue;
      this.#closing.signal.throwIfAborted();
      try {
        const instance = await Instance.start(entry, this.#providers(entry, plan), this.#context);
        this.#running.push(instance);
        this.#found.clear();
        transition.started.push(describe(instance));
        const { id, plugin, startMs } = describe(instance);
        this.#host.log.debug("Plugin started", { plugin: id, name: plugin, startMs });
      } catch (error) {
        startFailed(error);
      }
    }
    // A kept plugin may use a newly started one through a live need. Restore the plan's order, so
    // that consumers stop before providers.
    const rank = new Map(plan.map(({ id }, at) => [id, at]));
    this.#running.sort((a, b) => rank.get(a.id)! - rank.get(b.id)!);
  }

  /**
   * Returns the instances that keep running under a plan, and offers them changed configurations.
   */
  #survivors(plan: readonly PreparedEntry[], transition: Transition): Map<string, Instance> {
    const kept = new Map<string, Instance>();
    for (const entry of plan) {
      const instance = this.#running.find(({ id }) => id === entry.id);
      if (instance === undefined || instance.plugin !== entry.plugin) continue;
      const providers = hardProviders(entry, plan);
      const hasSameProviders = providers.length === instance.providers.length &&
        instance.providers.every((provider) =>
          providers.includes(provider.id) && kept.get(provider.id) === provider
        );
      if (!hasSameProviders) continue;
      if (!instance.runs(entry) && !instance.reconfigure(entry)) continue;
      const isUnchanged = this.#declared.some((it) => it.id === entry.id && instance.runs(it));
      if (isUnchanged) transition.kept.push(entry.id);
      else transition.reconfigured.push(entry.id);
      kept.set(entry.id, instance);
    }
    return kept;
  }

  /** Returns the running instances that an entry depends on. */
  #providers(entry: PreparedEntry, plan: readonly PreparedEntry[]): Instance[] {
    return hardProviders(entry, plan).map((id) => {
      const provider = this.#running.find((instance) => instance.id === id);
      if (provider !== undefined) return provider;
      // This happens only in a rollback, when a provider fails to start again.
      throw new MycnetError("plugin_missing", `"${entry.id}" needs "${id}", which did not start`);
    });
  }

  async #stopAll(): Promise<void> {
    this.#closing.abort(new MycnetError("closed", "The kernel is stopping or has stopped"));
    await this.#queue.idle;
    const transition = new Transition(this.#host);
    await this.#transition([], transition, () => {});
    const { stopFailure } = transition.report();
    if (stopFailure !== undefined) throw stopFailure;
  }

  #list(id: string): ContributionList {
    let list = this.#lists.get(id);
    if (list === undefined) {
      list = new ContributionList((error, consumer, contributor) => {
        this.#host.log.error("A plugin failed to attach another plugin's contribution", {
          plugin: consumer,
          list: id,
          contributor,
          ...errorFields(error),
        });
      });
      this.#lists.set(id, list);
    }
    return list;
  }
}

/** Records the starts and stops of one `apply`. */
class Transition {
  readonly started: RunningPlugin[] = [];
  readonly stopped: StoppedPlugin[] = [];
  readonly kept: string[] = [];
  readonly reconfigured: string[] = [];
  readonly #failures: Error[] = [];
  readonly #host: Host;
  readonly #began: number;

  constructor(host: Host) {
    this.#host = host;
    this.#began = host.now();
  }

  /** Stops an instance, and records and logs its errors. */
  async stop(instance: Instance): Promise<void> {
    const began = this.#host.now();
    for (const cause of await instance.stop()) {
      const why = textOf(cause);
      this.#failures.push(new Error(`"${instance.id}": ${why}`, { cause }));
      this.#host.log.error("A plugin failed to stop", {
        plugin: instance.id,
        ...errorFields(cause),
      });
    }
    const stopMs = this.#host.now() - began;
    this.stopped.push({ id: instance.id, plugin: instance.plugin.name, stopMs });
    this.#host.log.debug("Plugin stopped", { plugin: instance.id, stopMs });
  }

  report(pending: readonly PendingChange[] = []): BootReport {
    const { started, stopped, kept, reconfigured } = this;
    const stopFailure = this.#failures.length === 0 ? undefined : new MycnetError(
      "plugin_stop_failed",
      `Failed to stop: ${this.#failures.map(({ message }) => message).join("; ")}`,
      { cause: new AggregateError(this.#failures) },
    );
    const totalMs = this.#host.now() - this.#began;
    return { started, stopped, kept, reconfigured, pending, totalMs, stopFailure };
  }
}

function getOrCreate<K, V>(map: Map<K, V>, key: K, make: () => V): V {
  let value = map.get(key);
  if (value === undefined) map.set(key, value = make());
  return value;
}

function describe({ id, plugin, startMs }: Instance): RunningPlugin {
  return { id, plugin: plugin.name, provides: plugin.provides.id, startMs };
}
