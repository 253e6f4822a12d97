/**
 * One running plugin: starting it under a time limit, offering it a changed
 * configuration, and stopping it under a time limit. A set-up that fails, hangs
 * or is interrupted leaves nothing behind: what it owned until then is undone
 * at once, and what it tries to own later is disposed of by its ended scope.
 *
 * The scope, all that a plugin may touch, goes through four phases:
 *
 *   starting     `setup` runs; contributions are noted but nobody sees them yet
 *   running      what it provides and contributes stands on the lists
 *   withdrawing  its values leave the lists, and consumers are waited for
 *   ended        `signal` aborts, then what it owns is undone in reverse order
 *
 * A `setup` that fails or is abandoned goes from starting straight to ended.
 * In `ended`, `own` and `contribute` dispose of what they are given and throw,
 * so a late `setup` cannot leak: that is what makes abandoning one safe.
 */
import { textOf } from "@mycnet/protocols/text";
import { abortFor, type Disposer, disposerOf } from "./callback.ts";
import { sameRaw } from "./config.ts";
import { MycnetError, partsOf } from "./errors.ts";
import { atMost, errorFields, type Host } from "./host.ts";
import type { ContributionList } from "./live_list.ts";
import type { PreparedEntry } from "./plan.ts";
import type { ContractAdapter, LiveList, Need, Needs, Plugin, Scope, Slot } from "./plugin.ts";

/** What instances share: their kernel. */
export interface InstanceContext {
  readonly host: Host;
  /** See `KernelOptions.adapter`. */
  readonly adapter: ContractAdapter | undefined;
  /** How long a `setup` may take, in ms. */
  readonly setupTimeoutMs: number;
  /** How long each half of a stop (consumers letting go, undoing) may take, in ms. */
  readonly stopTimeoutMs: number;
  /** Aborts when the kernel stops: set-ups are then abandoned. Its reason is the error to throw. */
  readonly closing: AbortSignal;
  /** The list of a capability or slot. */
  readonly list: (id: string) => ContributionList;
  /** What outlives the instances of a plugin that are called `id`. */
  readonly lasting: (plugin: Plugin<unknown>, id: string) => Map<string, unknown>;
}

/** A plugin that runs. */
export class Instance {
  /** What `setup` returned. */
  readonly value: unknown;
  /** How long `setup` took, in ms. */
  readonly startMs: number;
  /** The instances that its `one` and `maybe` needs were resolved to. It restarts when one of them does. */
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
   * @throws `plugin_setup_failed` or `plugin_setup_timeout`, or the reason of `closing`.
   */
  static async start(
    entry: PreparedEntry,
    providers: readonly Instance[],
    context: InstanceContext,
  ): Promise<Instance> {
    const { host, list, closing, adapter } = context;
    const { id, config, plugin } = entry;
    const resolve = (need: Need<unknown>) =>
      providers.find((provider) => provider.plugin.provides.id === need.id)?.value;
    const lasting = context.lasting(plugin, id);
    const scope = new PluginScope(
      { id, config, host, list, lasting, closing, resolve, adapter },
      plugin.needs,
    );
    const began = host.now();
    try {
      const value = await runSetup(entry, scope, context);
      const startMs = host.now() - began;
      scope.publish(plugin.provides.id, value);
      return new Instance(entry, providers, scope, context, value, startMs);
    } catch (error) {
      for (const failure of await limited(id, "roll back its setup", scope.undo(), context)) {
        host.log.error("Failed to roll back a plugin's setup", {
          plugin: id,
          ...errorFields(failure),
        });
      }
      throw error;
    }
  }

  /** The instance id. */
  get id(): string {
    return this.#entry.id;
  }

  /** What it is an instance of. */
  get plugin(): Plugin<unknown> {
    return this.#entry.plugin;
  }

  /** True if it already runs as an entry asks. */
  runs(entry: PreparedEntry): boolean {
    return sameRaw(this.#entry.raw, entry.raw);
  }

  /** Offers it a changed configuration; true if it carries on with that one. */
  reconfigure(entry: PreparedEntry): boolean {
    if (!this.#scope.offer(entry.config)) return false;
    this.#entry = entry;
    return true;
  }

  /** Stops it: consumers let go, the signal aborts, what it owns is undone. Gives what failed; never throws. */
  async stop(): Promise<unknown[]> {
    return [
      ...await limited(
        this.id,
        "wait for its consumers to release it",
        this.#scope.withdraw(),
        this.#context,
      ),
      ...await limited(this.id, "dispose of its resources", this.#scope.undo(), this.#context),
    ];
  }
}

/** Runs `setup` until it is done, its time is over, or the kernel stops. */
async function runSetup(
  { id, plugin }: PreparedEntry,
  scope: PluginScope,
  { host, setupTimeoutMs, closing, adapter }: InstanceContext,
): Promise<unknown> {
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
  const interrupt = () => interruption.reject(closing.reason);
  closing.addEventListener("abort", interrupt, { once: true });
  try {
    return await atMost(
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
    if (pending) logAbandoned(id, setup, host);
    throw error;
  } finally {
    closing.removeEventListener("abort", interrupt);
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

/** Says which plugin failed and why; what helps is what the cause says helps. */
function setupError(id: string, cause: unknown): MycnetError {
  const why = textOf(cause);
  const { remedy } = partsOf(cause, "remedy");
  return new MycnetError("plugin_setup_failed", `"${id}" failed to start: ${why}`, {
    cause,
    ...(typeof remedy === "string" ? { remedy } : {}),
  });
}

/** What failed in one half of a stop; running out of time is a failure like another. */
async function limited(
  id: string,
  what: string,
  work: Promise<unknown[]>,
  { host, stopTimeoutMs }: InstanceContext,
): Promise<unknown[]> {
  let late = false;
  work.then((errors) => {
    for (const error of late ? errors : []) {
      host.log.error("A plugin stop failed after its timeout", {
        plugin: id,
        ...errorFields(error),
      });
    }
  });
  return await atMost(host, stopTimeoutMs, work, () => {
    late = true;
    return [new Error(`took more than ${stopTimeoutMs} ms to ${what}`)];
  });
}

/** What a scope is made from. */
interface ScopeOptions {
  /** The instance id. */
  readonly id: string;
  /** The parsed configuration. */
  readonly config: unknown;
  /** The kernel's host; the scope adds the plugin's name to its logger. */
  readonly host: Host;
  /** Aborts when the kernel stops. */
  readonly closing: AbortSignal;
  /** The list of a capability or slot. */
  readonly list: (id: string) => ContributionList;
  /** Adapts contributions. */
  readonly adapter: ContractAdapter | undefined;
  /** What outlives the plugin, by name. */
  readonly lasting: Map<string, unknown>;
  /** The value of a `one` or `maybe` need. */
  readonly resolve: (need: Need<unknown>) => unknown;
}

/** A value on its way to a list, on it, or gone. */
interface Contribution {
  readonly list: ContributionList;
  readonly value: unknown;
  /** Set once it stands on the list. */
  remove?: () => Promise<void>;
}

type Phase = "starting" | "running" | "withdrawing" | "ended";

/** One plugin instance's scope, with the operations that the kernel uses to start and stop it. */
class PluginScope {
  /** What the plugin sees. Its methods may be taken off it: they do not use `this`. */
  readonly scope: Scope<unknown, Needs>;
  readonly #id: string;
  readonly #host: Host;
  readonly #list: (id: string) => ContributionList;
  readonly #abort = new AbortController();
  readonly #contributions = new Set<Contribution>();
  readonly #undos = new Set<Disposer>();
  readonly #acceptors: ((next: unknown) => boolean)[] = [];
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
      contribute: (slot, value) =>
        this.#contribute(
          slot,
          options.adapter ? options.adapter.contributed(slot.id, value) : value,
        ),
      lasting: <T>(name: string, make: () => T): T => {
        if (!options.lasting.has(name)) options.lasting.set(name, make());
        return options.lasting.get(name) as T;
      },
      onReconfigure: (accept) => void this.#acceptors.push(accept),
    };
  }

  /** `setup` has returned: puts what it provides, and what it contributed, on the lists. */
  publish(provides: string, value: unknown): void {
    this.#phase = "running";
    this.#contributions.add({ list: this.#list(provides), value });
    for (const contribution of this.#contributions) this.#put(contribution);
  }

  /** Offers a changed configuration. True if the plugin carries on with it. */
  offer(next: unknown): boolean {
    if (this.#acceptors.length === 0) return false;
    try {
      if (!this.#acceptors.every((accept) => accept(next) === true)) return false;
    } catch (error) {
      this.#host.log.warn("Plugin reconfiguration threw; restarting the plugin", {
        ...errorFields(error),
      });
      return false;
    }
    this.#config = next;
    return true;
  }

  /** Takes its values off the lists, the latest first, and waits for their consumers. Gives what failed. */
  async withdraw(): Promise<unknown[]> {
    this.#phase = "withdrawing";
    const errors: unknown[] = [];
    for (const contribution of [...this.#contributions].reverse()) {
      this.#contributions.delete(contribution);
      await contribution.remove?.().catch((error) => errors.push(error));
    }
    return errors;
  }

  /** Aborts the signal and undoes what it owns, the latest first. Gives what failed. */
  async undo(): Promise<unknown[]> {
    this.#phase = "ended";
    this.#contributions.clear();
    abortFor(this.#abort, this.#ended(), (error) => {
      this.#host.log.error("A plugin's abort listener threw", errorFields(error));
    });
    const errors: unknown[] = [];
    for (const undo of [...this.#undos].reverse()) {
      try {
        await undo();
      } catch (error) {
        errors.push(error);
      }
    }
    this.#undos.clear();
    return errors;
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
    return resource;
  }

  #contribute({ id }: Slot<unknown>, value: unknown): AsyncDisposable {
    if (this.#phase === "withdrawing" || this.#phase === "ended") throw this.#ended();
    const contribution: Contribution = { list: this.#list(id), value };
    this.#contributions.add(contribution);
    if (this.#phase === "running") this.#put(contribution);
    return {
      [Symbol.asyncDispose]: async () => {
        // It stays noted until it is gone, so that a stop in between waits for it.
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

  /** Subscriptions to live lists are owned without being told, so that a stopped plugin hears nothing. */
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

/** The host as a plugin sees it: the same, with a logger that names the plugin. */
function hostFor(id: string, host: Host): Host {
  return {
    now: () => host.now(),
    wallTime: () => host.wallTime(),
    processorTime: () => host.processorTime(),
    random: () => host.random(),
    randomBytes: (length) => host.randomBytes(length),
    id: () => host.id(),
    after: (delayMs, run, slackMs) => host.after(delayMs, run, slackMs),
    every: (periodMs, run) => host.every(periodMs, run),
    sleep: (ms, signal) => host.sleep(ms, signal),
    barrier: () => host.barrier(),
    log: host.log.with({ plugin: id }),
    emit: (topic, payload) => host.emit(topic, payload),
    on: (topic, handler) => host.on(topic, handler),
  };
}
