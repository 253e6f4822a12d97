/**
 * One running plugin instance: its start, reconfiguration and stop, with timeouts.
 *
 * Its scope goes through four phases:
 *
 * - starting: `setup` runs. Contributions are recorded, but not yet visible.
 * - running: its provided value and contributions are in the live lists.
 * - withdrawing: they are removed from the lists, and the kernel waits for their consumers.
 * - ended: `signal` aborts, then owned resources are disposed of in reverse order.
 *
 * A `setup` that fails, hangs or is interrupted goes straight to ended. From then on, `own` and
 * `contribute` dispose of their argument and throw, so an abandoned `setup` cannot leak resources.
 */
import type { AbandonedSetups } from "./abandoned_setups.ts";
import { abortSafely, type Disposer, disposerOf } from "./callback.ts";
import { cleanUp } from "./cleanup.ts";
import { sameRaw } from "./config.ts";
import { MycnetError, partsOf } from "./errors.ts";
import { errorFields, type Host, raceTimeout } from "./host.ts";
import type { ContributionList } from "./live_list.ts";
import type { PreparedEntry } from "./plan.ts";
import type { ContractAdapter, LiveList, Need, Needs, Plugin, Scope, Slot } from "./plugin.ts";
import { slowdownOf } from "./starvation.ts";
import { orAborted } from "./or_aborted.ts";
import { adopt } from "./owner.ts";
import { type ReloadGuard, reloadGuards } from "./reload_guard.ts";
import { reasonOf } from "./reason.ts";
import { throwSiteOf } from "./throw_site.ts";

/** A start or a stop that takes longer is reported, in ms. */
export const slowMs = 5000;

/** The parts of the kernel that all instances share. */
export interface InstanceContext {
  readonly host: Host;
  /** See `KernelOptions.adapter`. */
  readonly adapter: ContractAdapter | undefined;
  /** How long a `setup` may take, in ms. */
  readonly setupTimeoutMs: number;
  /** The timeout in ms for each half of a stop: withdrawing, and disposing. */
  readonly stopTimeoutMs: number;
  /** Aborts when the kernel stops. */
  readonly closing: AbortSignal;
  readonly abandoned: AbandonedSetups;
  /** The list of a capability or slot. */
  readonly list: (id: string) => ContributionList;
  /** Returns the state that survives restarts of the instance `id`. */
  readonly lasting: (plugin: Plugin<unknown>, id: string) => Map<string, unknown>;
}

/** A running plugin. */
export class Instance {
  /** The value that `setup` returned. */
  readonly value: unknown;
  /** How long `setup` took, in ms. */
  readonly startMs: number;
  /** The providers of its `one` and `maybe` needs. It restarts when one of them does. */
  readonly providers: readonly Instance[];
  readonly #scope: PluginScope;
  readonly #context: InstanceContext;
  #entry: PreparedEntry;

  private constructor(
    entry: PreparedEntry,
    providers: readonly Instance[],
    scope: PluginScope,
    context: InstanceContext,
    value: unknown,
    startMs: number,
  ) {
    this.#entry = entry;
    this.providers = providers;
    this.#scope = scope;
    this.#context = context;
    this.value = value;
    this.startMs = startMs;
  }

  /**
   * Starts a plugin.
   * @param signal abandons its `setup`.
   * @throws `plugin_setup_failed` or `plugin_setup_timeout`, or the signal's reason.
   */
  static async start(
    entry: PreparedEntry,
    providers: readonly Instance[],
    context: InstanceContext,
    signal: AbortSignal,
  ): Promise<Instance> {
    const { host, list, closing, stopTimeoutMs } = context;
    const { id, config, plugin } = entry;
    const earlierSetup = context.abandoned.endOf(id, signal);
    if (earlierSetup !== undefined) await earlierSetup;
    const resolve = (need: Need<unknown>) =>
      providers.find((provider) => provider.plugin.provides.id === need.id)?.value;
    const lasting = context.lasting(plugin, id);
    const scope = new PluginScope(
      { id, config, host, list, lasting, closing, resolve },
      plugin.needs,
    );
    const began = host.now();
    try {
      const value = await runSetup(entry, scope, context, signal);
      const startMs = host.now() - began;
      scope.publish(plugin.provides.id, value);
      return new Instance(entry, providers, scope, context, value, startMs);
    } catch (error) {
      const cleanup = { id, task: "roll back its setup", steps: scope.end() };
      for (const failure of await cleanUp(host, stopTimeoutMs, cleanup)) {
        host.log.error("Failed to roll back a plugin's setup", {
          plugin: id,
          ...errorFields(failure),
        });
      }
      throw error;
    }
  }

  get id(): string {
    return this.#entry.id;
  }

  get plugin(): Plugin<unknown> {
    return this.#entry.plugin;
  }

  /** The entry that is in effect. */
  get entry(): PreparedEntry {
    return this.#entry;
  }

  /** True if the entry has this instance's id and plugin, with any configuration. */
  isInstanceOf({ id, plugin }: PreparedEntry): boolean {
    return id === this.id && plugin === this.plugin;
  }

  /** True if the instance already has the entry's configuration. */
  runs(entry: PreparedEntry): boolean {
    return sameRaw(this.#entry.raw, entry.raw);
  }

  /** Offers a changed configuration. Returns true if the plugin accepts it without a restart. */
  reconfigure(entry: PreparedEntry): boolean {
    try {
      if (!this.#scope.offer(entry.config, entry.config)) return false;
    } catch (error) {
      const { log } = this.#scope.scope.host;
      log.warn("Plugin reconfiguration threw; restarting the plugin", errorFields(error));
      return false;
    }
    this.#entry = entry;
    return true;
  }

  /**
   * Offers all or a part of the `wanted` change to a plugin that will keep running either way.
   * @throws `plugin_setup_failed` if the plugin throws.
   */
  offer(entry: PreparedEntry, wanted: PreparedEntry): boolean {
    // A default that is written out changes nothing.
    const isSame = sameRaw(entry.config, this.#entry.config);
    try {
      if (!isSame && !this.#scope.offer(entry.config, wanted.config)) return false;
    } catch (error) {
      throw setupError(this.id, error, "refused its configuration");
    }
    this.#entry = entry;
    return true;
  }

  /** Runs a guard's check of a changed entry. @throws `plugin_setup_failed`, or `closed` in a stop. */
  async check(guard: ReloadGuard, entry: PreparedEntry): Promise<void> {
    const { host, setupTimeoutMs, closing } = this.#context;
    try {
      const checked = orAborted(Promise.resolve(guard.check?.(entry.config)), closing);
      await raceTimeout(host, setupTimeoutMs, checked, () => {
        throw new Error(`the check took more than ${setupTimeoutMs} ms`);
      });
    } catch (error) {
      closing.throwIfAborted();
      throw setupError(this.id, error, "refused its configuration");
    }
  }

  /**
   * Withdraws the plugin's values, then disposes of its resources. Returns the errors; never
   * throws.
   */
  async stop(): Promise<unknown[]> {
    const { id } = this;
    const { host, stopTimeoutMs } = this.#context;
    const run = (task: string, steps: Disposer[]) =>
      cleanUp(host, stopTimeoutMs, { id, task, steps });
    using _notice = noteIfSlow(host, id, "stop", stopTimeoutMs);
    return [
      ...await run("wait for its consumers to release it", this.#scope.withdraw()),
      ...await run("dispose of its resources", this.#scope.end()),
    ];
  }
}

/** Names the plugin in the log, unless the result is disposed of soon. */
function noteIfSlow(
  host: Host,
  plugin: string,
  step: "start" | "stop",
  timeoutMs: number,
): Disposable {
  const note = () => host.log.info(`Still waiting for a plugin to ${step}`, { plugin, timeoutMs });
  return host.after(slowMs, note);
}

/** Runs `setup` until it finishes, times out, or the signal aborts. */
async function runSetup(
  { id, plugin }: PreparedEntry,
  scope: PluginScope,
  { host, setupTimeoutMs, adapter, abandoned }: InstanceContext,
  signal: AbortSignal,
): Promise<unknown> {
  using _notice = noteIfSlow(host, id, "start", setupTimeoutMs);
  const untilMs = host.now() + setupTimeoutMs;
  let pending = true;
  const setup = (async () => {
    try {
      const value = await plugin.setup(scope.scope);
      return adapter ? await adapter.provided(plugin.provides.id, value, scope.scope) : value;
    } catch (error) {
      throw setupError(id, error);
    } finally {
      pending = false;
    }
  })();
  const interruption = Promise.withResolvers<never>();
  const interrupt = () => interruption.reject(signal.reason);
  signal.addEventListener("abort", interrupt, { once: true });
  try {
    return await raceTimeout(
      host,
      setupTimeoutMs,
      Promise.race([setup, interruption.promise]),
      () => {
        throw new MycnetError(
          "plugin_setup_timeout",
          `"${id}" did not start within ${setupTimeoutMs} ms`,
        );
      },
    );
  } catch (error) {
    if (pending) {
      logAbandoned(id, setup, host);
      if (signal.aborted) abandoned.add(id, setup, untilMs);
    }
    throw error;
  } finally {
    signal.removeEventListener("abort", interrupt);
  }
}

function logAbandoned(id: string, setup: Promise<unknown>, host: Host): void {
  host.log.warn("Abandoned a plugin's setup", { plugin: id });
  setup.then(
    () => host.log.warn("An abandoned plugin setup completed late", { plugin: id }),
    (error) =>
      host.log.debug("An abandoned plugin setup failed", {
        plugin: id,
        ...errorFields(error.cause),
      }),
  );
}

/** Wraps a setup error with the plugin's id and the place of the throw, keeping the cause's remedy. */
function setupError(id: string, cause: unknown, what = "failed to start"): MycnetError {
  const site = throwSiteOf(cause);
  const why = site === undefined ? reasonOf(cause) : `${reasonOf(cause)} (at ${site})`;
  const { remedy } = partsOf(cause, "remedy");
  return new MycnetError("plugin_setup_failed", `"${id}" ${what}: ${why}`, {
    cause,
    ...(typeof remedy === "string" ? { remedy } : {}),
  });
}

interface ScopeOptions {
  readonly id: string;
  /** The parsed configuration. */
  readonly config: unknown;
  /** The kernel's host; the scope adds the plugin's name to its logger. */
  readonly host: Host;
  /** Aborts when the kernel stops. */
  readonly closing: AbortSignal;
  /** The list of a capability or slot. */
  readonly list: (id: string) => ContributionList;
  /** State that survives restarts of the plugin, by name. */
  readonly lasting: Map<string, unknown>;
  /** The value of a `one` or `maybe` need. */
  readonly resolve: (need: Need<unknown>) => unknown;
}

/** A value that the plugin adds to a live list. */
interface Contribution {
  readonly list: ContributionList;
  readonly value: unknown;
  /** Set once the value is in the list. */
  remove?: () => Promise<void>;
}

type Phase = "starting" | "running" | "withdrawing" | "ended";

/** One plugin instance's scope, with the operations that the kernel uses to start and stop it. */
class PluginScope {
  /** The scope passed to the plugin. Its methods do not use `this`, so they can be destructured. */
  readonly scope: Scope<unknown, Needs>;
  readonly #id: string;
  readonly #host: Host;
  readonly #list: (id: string) => ContributionList;
  readonly #abort = new AbortController();
  readonly #contributions = new Set<Contribution>();
  readonly #undos = new Set<Disposer>();
  readonly #acceptors: ((next: unknown, wanted: unknown) => boolean)[] = [];
  #config: unknown;
  #phase: Phase = "starting";

  constructor(options: ScopeOptions, needs: Needs) {
    this.#id = options.id;
    this.#config = options.config;
    this.#list = options.list;
    this.#host = hostFor(options.id, options.host);
    const config = () => this.#config;
    this.scope = {
      id: options.id,
      get config() {
        return config();
      },
      needs: this.#resolve(needs, options.resolve),
      host: this.#host,
      signal: this.#abort.signal,
      closing: options.closing,
      own: (resource) => this.#own(resource),
      contribute: (slot, value) => this.#contribute(slot, value),
      lasting: <T>(name: string, make: () => T): T => {
        if (!options.lasting.has(name)) options.lasting.set(name, make());
        return options.lasting.get(name) as T;
      },
      onReconfigure: (accept) => void this.#acceptors.push(accept),
    };
  }

  /** Adds the provided value and the contributions to their lists, after `setup` has returned. */
  publish(provides: string, value: unknown): void {
    this.#phase = "running";
    this.#contributions.add({ list: this.#list(provides), value });
    for (const contribution of this.#contributions) this.#put(contribution);
  }

  /** Offers a changed configuration. Returns true if the plugin accepts it without a restart. */
  offer(next: unknown, wanted: unknown): boolean {
    if (this.#acceptors.length === 0) return false;
    // The plugin may keep running, so callbacks that have accepted are reverted if one declines.
    using reverts = new DisposableStack();
    for (const accept of this.#acceptors) {
      if (accept(next, wanted) !== true) return false;
      reverts.defer(() => void accept(this.#config, this.#config));
    }
    reverts.move();
    this.#config = next;
    return true;
  }

  /** Returns the steps that remove the plugin's values from the lists, and wait for their consumers. */
  withdraw(): Disposer[] {
    this.#phase = "withdrawing";
    return Array.from(this.#contributions, (contribution) => () => contribution.remove?.());
  }

  /** Returns the steps that dispose of the owned resources, and the one that aborts the signal first. */
  end(): Disposer[] {
    this.#phase = "ended";
    const steps = [...this.#undos, () => this.#abortSignal()];
    this.#contributions.clear();
    this.#undos.clear();
    return steps;
  }

  #abortSignal(): void {
    abortSafely(this.#abort, this.#ended(), (error) => {
      this.#host.log.error("A plugin's abort listener threw", errorFields(error));
    });
  }

  #own<R extends Disposable | AsyncDisposable>(resource: R): R {
    const dispose = disposerOf(resource);
    if (dispose === undefined) {
      throw new TypeError(
        "own() requires an object with [Symbol.dispose] or [Symbol.asyncDispose]",
      );
    }
    if (this.#phase === "ended") {
      this.#disposeLate(dispose);
      throw this.#ended();
    }
    this.#undos.add(dispose);
    adopt(resource, {
      id: this.#id,
      guard: (it) => this.#phase === "withdrawing" ? undefined : this.#contribute(reloadGuards, it),
    });
    return resource;
  }

  #contribute({ id }: Slot<unknown>, value: unknown): AsyncDisposable {
    if (this.#phase === "withdrawing" || this.#phase === "ended") throw this.#ended();
    const contribution: Contribution = { list: this.#list(id), value };
    this.#contributions.add(contribution);
    if (this.#phase === "running") this.#put(contribution);
    return {
      [Symbol.asyncDispose]: async () => {
        // Keep it registered until it is removed, so that a concurrent stop waits for it.
        try {
          await contribution.remove?.();
        } finally {
          this.#contributions.delete(contribution);
        }
      },
    };
  }

  #put(contribution: Contribution): void {
    contribution.remove ??= contribution.list.add(this.#id, contribution.value);
  }

  /**
   * Returns a live list whose subscriptions the scope owns, so that they end when the plugin stops.
   */
  #view(id: string): LiveList<unknown> {
    return this.#list(id).view(this.#id, (subscription) => {
      if (this.#phase === "ended") throw this.#ended();
      const undo = () => subscription[Symbol.asyncDispose]();
      this.#undos.add(undo);
      return () => void this.#undos.delete(undo);
    });
  }

  #resolve(needs: Needs, resolve: (need: Need<unknown>) => unknown): Record<string, unknown> {
    return Object.fromEntries(
      Object.entries(needs).map((
        [key, need],
      ) => [key, need.arity === "live" ? this.#view(need.id) : resolve(need)]),
    );
  }

  #disposeLate(dispose: Disposer): void {
    (async () => await dispose())().catch((error) => {
      this.#host.log.warn("Failed to dispose of a resource registered after the plugin stopped", {
        ...errorFields(error),
      });
    });
  }

  #ended(): MycnetError {
    return new MycnetError("scope_ended", `The plugin "${this.#id}" has stopped`);
  }
}

/** Wraps the host with a logger that adds the plugin's id. */
function hostFor(id: string, host: Host): Host {
  return {
    now: () => host.now(),
    wallTime: () => host.wallTime(),
    processorTime: () => host.processorTime(),
    resources: (folder) => host.resources?.(folder),
    machineName: () => host.machineName?.(),
    memory: host.memory,
    slowdown: () => slowdownOf(host),
    random: () => host.random(),
    randomBytes: (length) => host.randomBytes(length),
    id: () => host.id(),
    after: (delayMs, run, slackMs) => host.after(delayMs, run, slackMs),
    every: (periodMs, run) => host.every(periodMs, run),
    sleep: (ms, signal) => host.sleep(ms, signal),
    barrier: () => host.barrier(),
    mark: host.mark?.bind(host),
    lookUpName: host.lookUpName?.bind(host),
    log: host.log.with({ plugin: id }),
    emit: (topic, payload) => host.emit(topic, payload),
    on: (topic, handler) => host.on(topic, handler),
  };
}
