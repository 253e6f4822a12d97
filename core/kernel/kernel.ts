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
 * 5. If the rollback fails too, as while a plugin's database is down, some declared plugins do not
 *    run. Retry them until they do. A retry stops nothing, and a reload or a stop interrupts it.
 *
 * Two instances of a plugin never run at once, except that a `setup` or cleanup counts as ended at
 * its timeout. A failed stop is logged and reported, but does not fail `apply`. Calls of `apply`
 * run one at a time, in order.
 */
import { textOf } from "@mycnet/protocols/text";
import { AbandonedSetups } from "./abandoned_setups.ts";
import { errorFields, type Host } from "./host.ts";
import type { Capability, ContractAdapter, LiveList, Plugin, Slot } from "./plugin.ts";
import {
  type Entry,
  hardProviders,
  isSameEntry,
  isSamePlan,
  prepare,
  type PreparedEntry,
  soleProvider,
} from "./plan.ts";
import { codeOf, type ErrorCode, MycnetError } from "./errors.ts";
import { Instance, type InstanceContext, slowMs } from "./instance.ts";
import { ContributionList } from "./live_list.ts";
import { SerialQueue } from "./serial_queue.ts";
import { findProtected, type Protection, reducePlan } from "./protection.ts";
import { reloadGuards, type ReloadOptions } from "./reload_guard.ts";
import { RetryLoop } from "./retry_loop.ts";
import { type BootReport, describe, type RunningPlugin, Transition } from "./transition.ts";

export type { BootReport, RunningPlugin, StoppedPlugin } from "./transition.ts";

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

/** Options of {@linkcode Kernel.apply}. */
export interface ApplyOptions extends ReloadOptions {
  /**
   * Called with their ids before any plugins stop. If it returns a promise, they wait for it. Its result is
   * disposed of when the change or its rollback is over.
   * @param signal aborts when the kernel stops.
   */
  readonly beforeStop?: (
    ids: readonly string[],
    signal: AbortSignal,
  ) => Promise<Disposable> | undefined;
}

/** How to start the plugins of a plan that do not run. */
interface StartOptions {
  readonly transition: Transition;
  /** Abandons a running `setup`, and starts no more. */
  readonly signal: AbortSignal;
  /** The entries that are left to the retry. */
  readonly skipped: readonly PreparedEntry[];
  /** Called for each plugin that fails. The others are started unless it throws. */
  failed(error: unknown, id: string): void;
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
  /** The declared plugins that did not run at the end of the last `apply` or retry. */
  #missing: readonly PreparedEntry[] = [];
  /** The plan that an `apply` is working on, and when that began. */
  #applying: { readonly plan: readonly PreparedEntry[]; readonly sinceMs: number } | undefined;
  readonly #retries: RetryLoop;
  readonly #queue = new SerialQueue(16, "configuration changes are already queued");
  #stopped: Promise<void> | undefined;

  /** Creates a kernel with no plugins. */
  constructor(host: Host, options: KernelOptions = {}) {
    this.#host = host;
    this.#retries = new RetryLoop(this.#host, (it) => this.#queue.take(() => this.#retry(it)));
    this.#context = {
      host: this.#host,
      adapter: options.adapter,
      setupTimeoutMs: options.setupTimeoutMs ?? 30_000,
      stopTimeoutMs: options.stopTimeoutMs ?? 30_000,
      closing: this.#closing.signal,
      abandoned: new AbandonedSetups(this.#host),
      list: (id) => this.#list(id),
      lasting: (plugin, id) =>
        getOrCreate(getOrCreate(this.#lasting, plugin, () => new Map()), id, () => new Map()),
    };
  }

  /**
   * Starts, reconfigures and stops plugins to match a configuration. Do not await it inside a
   * `setup`, which would deadlock. A change to other plugins does not wait for those that are
   * {@linkcode missing}. A configuration without any change retries them at once.
   *
   * @throws `config_invalid`, `plugin_invalid`, `plugin_missing`, `plugin_ambiguous` or
   * `plugin_cycle` before anything changes; `plugin_setup_failed` or `plugin_setup_timeout` after
   * rolling back (the message says if the rollback failed); `overloaded` if 16 calls are already
   * queued; `closed` after {@linkcode stop}.
   */
  async apply(
    wanted: readonly Entry[],
    options: ApplyOptions = {},
  ): Promise<BootReport> {
    this.#closing.signal.throwIfAborted();
    const plan = prepare(wanted); // Copy it now, because the caller may change it later.
    this.#retries.interrupt();
    return await this.#queue.take(() => this.#apply(plan, options).finally(() => this.#endApply()));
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
      if (provider === undefined) throw this.#noProvider(id);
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

  /**
   * Lists the ids of the declared plugins that do not run: those that the kernel retries, and those
   * that a reload has not started within a few seconds.
   */
  missing(): readonly string[] {
    const applying = this.#applying;
    const isSlow = applying !== undefined && this.#host.now() - applying.sinceMs >= slowMs;
    return this.#notRunning(isSlow ? applying.plan : this.#missing).map(({ id }) => id);
  }

  #noProvider(capability: string): MycnetError {
    const message = `No running plugin provides "${capability}"`;
    const retried = this.#missing.find(({ plugin }) => plugin.provides.id === capability);
    if (retried === undefined) return new MycnetError("plugin_missing", message);
    return new MycnetError("plugin_missing", `${message}: "${retried.id}" failed to start`, {
      remedy: "The node retries it until it runs. Its log has the cause.",
    });
  }

  #notRunning(plan: readonly PreparedEntry[]): PreparedEntry[] {
    return plan.filter(({ id }) => !this.#running.some((it) => it.id === id));
  }

  async #apply(
    wanted: readonly PreparedEntry[],
    { force = false, beforeStop }: ApplyOptions,
  ): Promise<BootReport> {
    this.#closing.signal.throwIfAborted();
    if (!force && this.#running.length > 0) await this.#check(wanted);
    const transition = new Transition(this.#host);
    const mayPause = beforeStop !== undefined;
    let protection: Protection = force ? new Map() : this.#protection(wanted, mayPause);
    using preparations = new DisposableStack();
    try {
      let { plan, pending } = reducePlan(wanted, this.#inEffect(), protection);
      let kept = this.#survivors(plan);
      const stopping = this.#running.filter((it) => !kept.has(it));
      const preparing = beforeStop?.(stopping.map((it) => it.id), this.#closing.signal);
      if (preparing !== undefined) preparations.use(await preparing);
      if (mayPause && !force) {
        // A handler may still run, or may have given a plugin something to hold meanwhile.
        const latest = this.#protection(wanted, false);
        if (stopping.some((it) => latest.has(it))) {
          protection = latest;
          ({ plan, pending } = reducePlan(wanted, this.#inEffect(), protection));
          kept = this.#survivors(plan);
        }
      }
      await this.#transition(plan, kept, transition, (error) => {
        throw error;
      });
      this.#closing.signal.throwIfAborted();
      const isUnchanged = isSamePlan(plan, this.#declared);
      this.#declared = plan;
      if (isUnchanged) await this.#retry(this.#retries.takeOver(), transition);
      return transition.report(pending);
    } catch (error) {
      if (this.#closing.signal.aborted) throw error; // stop() cleans up.
      throw await this.#restore(error, protection);
    }
  }

  #endApply(): void {
    this.#applying = undefined;
    if (this.#closing.signal.aborted) return;
    this.#missing = this.#notRunning(this.#declared);
    if (this.#missing.length > 0) this.#retries.start();
  }

  /** Tries once to start the missing plugins. Returns true if all of them run. */
  async #retry(
    signal: AbortSignal,
    transition: Transition = new Transition(this.#host),
  ): Promise<boolean> {
    const { log } = this.#host;
    const failed = (error: unknown, plugin: string): void => {
      if (signal.aborted) return;
      log.warn("A plugin still fails to start; retrying", { plugin, error: textOf(error) });
    };
    await this.#start(this.#declared, { transition, signal, skipped: [], failed });
    const missing = this.#notRunning(this.#missing);
    for (const { id } of this.#missing.filter((it) => !missing.includes(it))) {
      log.info("A plugin runs again", { plugin: id });
    }
    this.#missing = missing;
    return missing.length === 0;
  }

  /** Returns the entries of the running plugins, and of those that are retried. */
  #inEffect(): PreparedEntry[] {
    return [...this.#running.map(({ entry }) => entry), ...this.#missing];
  }

  #protection(wanted: readonly PreparedEntry[], expectsWorkToEnd: boolean): Protection {
    return findProtected(wanted, this.#running, (token) => this.live(token), expectsWorkToEnd);
  }

  /** Lets each running plugin refuse its change, before anything stops. */
  async #check(wanted: readonly PreparedEntry[]): Promise<void> {
    for (const instance of this.#running) {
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
    await this.#transition(plan, this.#survivors(plan), new Transition(this.#host), (failure) => {
      failures.push(failure as MycnetError);
    });
    if (failures.length === 0 || this.#closing.signal.aborted) return error;
    const code = (codeOf(error) ?? "internal") as ErrorCode;
    const also = failures.map((failure) => failure.message).join("; ");
    return new MycnetError(code, `${textOf(error)}; the rollback also failed: ${also}`, {
      cause: new AggregateError([error, ...failures]),
      remedy: "The node retries the plugins of the previous configuration until they run. " +
        "Then apply the change again.",
    });
  }

  async #transition(
    plan: readonly PreparedEntry[],
    kept: ReadonlySet<Instance>,
    transition: Transition,
    failed: (error: unknown) => void,
  ): Promise<void> {
    this.#applying = { plan, sinceMs: this.#applying?.sinceMs ?? this.#host.now() };
    for (const instance of kept) {
      const isUnchanged = this.#declared.some((it) => it.id === instance.id && instance.runs(it));
      if (isUnchanged) transition.kept.push(instance.id);
      else transition.reconfigured.push(instance.id);
    }
    for (const instance of this.#running.toReversed()) {
      if (kept.has(instance)) continue;
      this.#running = this.#running.filter((other) => other !== instance);
      this.#found.clear();
      await transition.stop(instance);
    }
    const skipped = this.#leftToRetry(plan);
    await this.#start(plan, { transition, signal: this.#closing.signal, skipped, failed });
  }

  /**
   * Returns the missing plugins for which a plan changes nothing: neither them, nor a missing one
   * that they wait for. They must neither refuse nor delay a change to another plugin.
   */
  #leftToRetry(plan: readonly PreparedEntry[]): PreparedEntry[] {
    const missing = new Set(this.#missing.map(({ id }) => id));
    const left = new Map<string, PreparedEntry>();
    for (const entry of plan) {
      if (!this.#missing.some((it) => isSameEntry(it, entry))) continue;
      const awaited = hardProviders(entry, plan).filter((id) => missing.has(id));
      if (awaited.every((id) => left.has(id))) left.set(entry.id, entry);
    }
    return [...left.values()];
  }

  /** Starts the plugins of a plan that do not run, except those whose providers do not. */
  async #start(plan: readonly PreparedEntry[], options: StartOptions): Promise<void> {
    const { transition, signal, skipped, failed } = options;
    const rank = new Map(plan.map(({ id }, at) => [id, at]));
    try {
      for (const entry of this.#notRunning(plan)) {
        if (signal.aborted) break;
        const providers = this.#providers(entry, plan);
        if (providers === undefined || skipped.includes(entry)) continue;
        try {
          const instance = await Instance.start(entry, providers, this.#context, signal);
          this.#running.push(instance);
          this.#found.clear();
          transition.noteStart(instance);
        } catch (error) {
          failed(error, entry.id);
        }
      }
    } finally {
      // A kept plugin may use a newly started one through a live need. Restore the plan's order, so
      // that consumers stop before providers.
      this.#running.sort((a, b) => rank.get(a.id)! - rank.get(b.id)!);
    }
  }

  /**
   * Returns the instances that keep running under a plan, and offers them changed configurations.
   */
  #survivors(plan: readonly PreparedEntry[]): Set<Instance> {
    const kept = new Set<Instance>();
    for (const entry of plan) {
      const instance = this.#running.find(({ id }) => id === entry.id);
      if (instance === undefined || instance.plugin !== entry.plugin) continue;
      const providers = hardProviders(entry, plan);
      const hasSameProviders = providers.length === instance.providers.length &&
        instance.providers.every((provider) =>
          providers.includes(provider.id) && kept.has(provider)
        );
      if (!hasSameProviders) continue;
      if (!instance.runs(entry) && !instance.reconfigure(entry)) continue;
      kept.add(instance);
    }
    return kept;
  }

  /** Returns the instances that an entry depends on, or undefined if one of them does not run. */
  #providers(entry: PreparedEntry, plan: readonly PreparedEntry[]): Instance[] | undefined {
    const ids = hardProviders(entry, plan);
    const providers = this.#running.filter(({ id }) => ids.includes(id));
    return providers.length === ids.length ? providers : undefined;
  }

  async #stopAll(): Promise<void> {
    this.#closing.abort(new MycnetError("closed", "The kernel is stopping or has stopped"));
    this.#retries.interrupt();
    await this.#queue.idle;
    const transition = new Transition(this.#host);
    await this.#transition([], new Set(), transition, () => {});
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

function getOrCreate<K, V>(map: Map<K, V>, key: K, make: () => V): V {
  let value = map.get(key);
  if (value === undefined) map.set(key, value = make());
  return value;
}
