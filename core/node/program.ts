/**
 * Keeps the program's registrations (services, handlers, middleware, seeds) across plugin reloads.
 *
 * When a reload restarts a plugin, they are registered again with the new instance. A registration
 * that the running plugins refuse, such as a duplicate handler, is not kept. Calls and messages
 * made during a reload wait for its end, within their own timeouts.
 */
import { z } from "zod";
import * as rules from "./option_rules.ts";
import {
  adopt,
  type Bulk,
  bulk,
  CallError,
  type Capability,
  capability,
  type ClientOptions,
  codeOf,
  definePlugin,
  type Disposer,
  disposerOf,
  holders,
  type Host,
  inCleanContext,
  type JoinOutcome,
  type Kernel,
  maybe,
  type Membership,
  membership,
  type Messenger,
  messenger,
  MycnetError,
  type Owner,
  parseAddress,
  parseDuration,
  type Peers,
  peers,
  type Plugin,
  programRestarting,
  RegistrationScope,
  type ReloadGuard,
  reloadGuards,
  type Services,
  services,
  textOf,
  validateOptions,
  withoutCallContext,
} from "../mod.ts";

/** The capabilities that programs use most. */
export interface ProgramLayers {
  /** Reading it throws `plugin_missing` on a node without services. */
  readonly services: Services;
  readonly messenger: Messenger;
  readonly peers: Peers;
  /** Undefined if it is switched off. */
  readonly bulk: Bulk | undefined;
}

/** Registers something with a capability's provider. Disposing of the result undoes it. */
export type Attach<T> = (provided: T) => Disposable | AsyncDisposable | void;

/** A registration with one provider. Repeated disposal returns the same promise. */
class Attachment implements AsyncDisposable {
  /** True if disposal is asynchronous, as for a service that drains. */
  readonly drains: boolean;
  readonly #undo: Disposer | undefined;
  #undone: Promise<void> | undefined;

  constructor(undo: Disposable | AsyncDisposable | void) {
    this.drains = undo !== undefined && Symbol.asyncDispose in undo;
    this.#undo = disposerOf(undo);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#undone ??= (async () => await this.#undo?.())();
  }
}

/** A registration with every provider of a capability. */
class Registration<T = unknown> implements AsyncDisposable {
  /** The attachments to the running providers, in order. */
  readonly attached = new Set<Attachment>();
  readonly #kernel: Pick<Kernel, "live">;
  readonly #capability: Capability<T>;
  readonly #attach: Attach<T>;
  readonly #owner: Owner;
  #following: AsyncDisposable | undefined;

  constructor(
    kernel: Pick<Kernel, "live">,
    capability: Capability<T>,
    attach: Attach<T>,
    owner: Owner,
  ) {
    this.#owner = owner;
    this.#kernel = kernel;
    this.#capability = capability;
    this.#attach = attach;
  }

  /** Attaches to current and future providers. @throws the error of attaching to a current one. */
  start(): void {
    let starting = true;
    const refusals: unknown[] = [];
    this.#following = this.#kernel.live(this.#capability).each((provided) => {
      try {
        return this.#attachTo(provided);
      } catch (error) {
        if (!starting) throw error; // The kernel logs it.
        refusals.push(error);
      }
    });
    starting = false;
    if (refusals.length === 0) return;
    void this[Symbol.asyncDispose]();
    throw refusals[0];
  }

  /** Detaches from all providers. */
  async [Symbol.asyncDispose](): Promise<void> {
    const following = this.#following;
    this.#following = undefined;
    const undone = [...this.attached].reverse().map((it) => it[Symbol.asyncDispose]());
    this.attached.clear();
    const [result] = await Promise.allSettled([
      Promise.all(undone),
      following?.[Symbol.asyncDispose](),
    ]);
    if (result.status === "rejected") throw result.reason;
  }

  #attachTo(provided: T): AsyncDisposable {
    // A job that a handler registers must not inherit that call's deadline, metadata or context.
    const attachment = inCleanContext(() => {
      const attached = withoutCallContext(() => this.#attach(provided));
      if (attached) adopt(attached, this.#owner);
      return new Attachment(attached);
    });
    this.attached.add(attachment);
    return {
      [Symbol.asyncDispose]: () => {
        this.attached.delete(attachment);
        return attachment[Symbol.asyncDispose]();
      },
    };
  }
}

/**
 * Retries a call that a reload interrupted before anything was sent.
 * @param args the arguments of the client's method.
 * @returns undefined if the node is not reloading.
 */
export type TakeOver = (
  method: string,
  args: unknown[],
  spentMs: number,
) => Promise<unknown> | undefined;

/** Options of a client that a program keeps over reloads of its node. */
export interface ProgramClientOptions extends ClientOptions {
  readonly takeOver?: TakeOver;
  /** For a session type: creates a `KeyedClient`, whose functions also take the session. */
  readonly keyed?: boolean;
}

/** The other steps of a drain, for which the services stay. None of them rejects. */
interface DrainSteps {
  /** The end of the `work` stage. */
  readonly worked: Promise<void>;
  /** The end of the `data` stage. */
  readonly moved: Promise<void>;
  /** See `Services.drain`. */
  readonly needed: Promise<void>;
  /** Runs the `last` stage. */
  finishLast(): Promise<void>;
}

/** The built-in services run the `last` stage once their calls have ended. Others ignore it. */
interface DrainingServices extends Pick<Services, "drainTimeoutMs"> {
  /** The longest drain timeout of a service, in ms. */
  readonly longestDrainMs?: number;
  drain(
    limitMs?: number,
    busy?: Promise<unknown>,
    needed?: Promise<unknown>,
    finishLast?: () => Promise<void>,
  ): Promise<void>;
}

const program: Capability<Program> = capability("program");

const notRunning = "The node is stopping, has stopped, or is reloading";
/** The maximum number of calls and messages that wait for a reload. */
const maxWaiting = 10_000;

/** The options that limit a wait. */
interface WaitOptions {
  readonly timeout?: number | string | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** The registrations of one node. */
export class Program {
  readonly #kernel: Pick<Kernel, "live">;
  readonly #registrations = new Set<Registration>();
  /** The guards that its registrations have brought. */
  readonly #guards = new Set<ReloadGuard>();
  readonly #owner: Owner = {
    id: "program",
    guard: (guard) => {
      this.#guards.add(guard);
      return { [Symbol.asyncDispose]: () => Promise.resolve(void this.#guards.delete(guard)) };
    },
  };
  /** Ends the pause that the latest stop of that plugin has begun. */
  #resume: (() => void) | undefined;
  readonly #lacks: (capability: string) => MycnetError;
  #layers: ProgramLayers | undefined;
  /** Undefined while there are no layers, and on a node without services. */
  #services: DrainingServices | undefined;
  /** Resolves when the reload ends, and rejects if the node stops first. */
  #reload: PromiseWithResolvers<void> | undefined;
  #host: Host | undefined;
  #waiting = 0;
  /** True once the node accepts no new work. */
  #isDraining = false;
  /** True while a drain waits for its `work` stage. */
  #isFinishingWork = false;

  /** @param lacks returns the error for a capability that no running plugin provides. */
  constructor(
    kernel: Pick<Kernel, "live">,
    lacks: (capability: string) => MycnetError = (it) => new MycnetError("plugin_missing", it),
  ) {
    this.#kernel = kernel;
    this.#lacks = lacks;
  }

  /** The plugin that restarts with the layers, and registers everything again. */
  readonly plugin: Plugin<Program> = definePlugin({
    name: "program",
    summary: "The services and handlers of the embedding program.",
    provides: program,
    needs: { services: maybe(services), messenger, peers, bulk: maybe(bulk) },
    config: z.strictObject({}),
    setup: ({ needs, host, closing, own, contribute }): Program => {
      this.#host = host;
      own({
        [Symbol.asyncDispose]: () => {
          if (!closing.aborted) this.#reload ??= reloadUntil(closing);
          return this.#detachAll();
        },
      });
      this.#services = needs.services;
      this.#layers = layersOf(needs, () => this.#lacks(services.id));
      contribute(reloadGuards, {
        holds: () => this.#guards.values().map((it) => it.holds?.()).find(Boolean),
      });
      contribute(holders, { holdings: () => [], isBusy: () => this.#isFinishingWork });
      for (const registration of this.#registrations) registration.start();
      if (this.#isDraining) void needs.services?.drain(0);
      else this.#resume?.();
      this.#reload?.resolve();
      this.#reload = undefined;
      return this;
    },
  });

  /** The current layers, or undefined while the node is stopping or reloading. */
  get running(): ProgramLayers | undefined {
    return this.#layers;
  }

  /** How long a drain waits for calls, in ms, if the node runs services. */
  get drainTimeoutMs(): number | undefined {
    return this.#services?.drainTimeoutMs;
  }

  /** How long a drain waits for the calls of its slowest service, in ms. */
  get longestDrainMs(): number | undefined {
    return this.#services?.longestDrainMs ?? this.drainTimeoutMs;
  }

  /** Drains the services, now and after every reload. They stay until the other steps have ended. */
  async drain(
    limitMs: number | undefined,
    { worked, moved, needed, finishLast }: DrainSteps,
  ): Promise<void> {
    this.#isDraining = true;
    void this.#watchWork(worked);
    await this.#services?.drain(limitMs, Promise.all([worked, moved]), needed, finishLast);
  }

  /** Makes the node count as busy during the `work` stage, even for holders without `isBusy`. */
  async #watchWork(worked: Promise<void>): Promise<void> {
    // On an idle node the stage ends within this turn, and must not look like work.
    await this.#host?.barrier();
    this.#isFinishingWork = true;
    await worked;
    this.#isFinishingWork = false;
  }

  /** True while a reload restarts plugins that the program uses. */
  get reloading(): boolean {
    return this.#reload !== undefined;
  }

  /**
   * Waits for a reload to end, within the timeout of the waiting operation.
   * @returns the options, with the remaining timeout.
   * @throws `closed` if there is no reload or the node stops; `deadline_exceeded`; `aborted`;
   * `overloaded` if too many are waiting.
   */
  async reloaded<O extends WaitOptions>(options: O): Promise<O> {
    const reload = this.#reload;
    const host = this.#host;
    if (reload === undefined || host === undefined) throw new CallError("closed", notRunning);
    if (this.#waiting >= maxWaiting) {
      const message =
        `${maxWaiting} calls and messages are already waiting for this node to reload`;
      throw new CallError("overloaded", message);
    }
    const { timeout, signal } = options;
    const limitMs = timeout === undefined ? Infinity : parseDuration(timeout, "timeout");
    const sinceMs = host.now();
    const end = Promise.withResolvers<never>();
    const aborted = () =>
      end.reject(
        new CallError("aborted", "aborted by the caller's signal", { cause: signal?.reason }),
      );
    if (signal?.aborted) aborted();
    signal?.addEventListener("abort", aborted, { once: true });
    using _timer = limitMs === Infinity ? undefined : host.after(limitMs, () => {
      end.reject(new CallError("deadline_exceeded", "timed out waiting for this node to reload"));
    });
    this.#waiting++;
    try {
      await Promise.race([end.promise, reload.promise]);
    } finally {
      this.#waiting--;
      signal?.removeEventListener("abort", aborted);
    }
    if (limitMs === Infinity) return options;
    return { ...options, timeout: Math.max(1, limitMs - (host.now() - sinceMs)) };
  }

  /** The current layers. @throws `closed` while the node is stopping or reloading. */
  get layers(): ProgramLayers {
    if (this.#layers === undefined) {
      throw new MycnetError("closed", notRunning);
    }
    return this.#layers;
  }

  /**
   * Registers with every provider of a capability, now and after every reload, until disposed.
   * @throws what `attach` throws for a provider that runs now; `closed` as {@linkcode layers} does.
   */
  with<T>(capability: Capability<T>, attach: Attach<T>): AsyncDisposable {
    const scope = RegistrationScope.current();
    const registration = new Registration(this.#kernel, capability, attach, this.#owner);
    // During a reload, it is started with the others when the reload ends.
    if (this.#layers !== undefined || !this.reloading) {
      void this.layers;
      registration.start();
    }
    this.#registrations.add(registration as Registration);
    const handle: AsyncDisposable = {
      [Symbol.asyncDispose]: async () => {
        if (!this.#registrations.delete(registration as Registration)) return;
        scope?.registrations.delete(handle);
        await registration[Symbol.asyncDispose]();
      },
    };
    scope?.registrations.add(handle);
    return handle;
  }

  /** Detaches all registrations, newest first, and keeps them for the next start. */
  async #detachAll(): Promise<void> {
    // Finish running message handlers first, while they can still send and call local services.
    const pauses: Promise<void>[] = [];
    this.#host?.emit(programRestarting, {
      ended: new Promise<void>((resolve) => this.#resume = resolve),
      waitUntil: (work) => void pauses.push(work),
    });
    const results = await Promise.allSettled(pauses);
    const latestFirst = [...this.#registrations].reverse();
    // Then drain all services in parallel. They still need their middleware, and may make calls.
    results.push(
      ...await Promise.allSettled(
        latestFirst.flatMap(({ attached }) =>
          [...attached].filter(({ drains }) => drains).reverse()
        )
          .map((it) => it[Symbol.asyncDispose]()),
      ),
    );
    this.#layers = undefined;
    this.#services = undefined;
    for (const registration of latestFirst) {
      results.push(...await Promise.allSettled([registration[Symbol.asyncDispose]()]));
    }
    for (const it of results) if (it.status === "rejected") throw it.reason;
  }
}

function layersOf(
  needs: Omit<ProgramLayers, "services"> & { readonly services: Services | undefined },
  lacksServices: () => Error,
): ProgramLayers {
  const { services, messenger, peers, bulk } = needs;
  if (services !== undefined) return { services, messenger, peers, bulk };
  return {
    messenger,
    peers,
    bulk,
    get services(): Services {
      throw lacksServices();
    },
  };
}

/** Returns a promise for the end of a reload, which rejects if the node stops first. */
function reloadUntil(closing: AbortSignal): PromiseWithResolvers<void> {
  const reload = Promise.withResolvers<void>();
  const stopped = () => reload.reject(new CallError("closed", notRunning));
  closing.addEventListener("abort", stopped, { once: true });
  reload.promise.then(() => closing.removeEventListener("abort", stopped), () => {});
  return reload;
}

/** The maximum number of joined seeds. */
const maxJoinedSeeds = 256;
/** The maximum number of seeds in one `join`. */
const maxSeeds = 64;
/** The maximum number of addresses of one node, as in the address book. */
const maxAddresses = 16;

/** A node's id and addresses, as passed to `node.cluster.add`. */
export interface KnownNode {
  /** The node id, if known. Otherwise it is learned in the handshake. */
  readonly id?: string;
  /** 1 to 16 addresses, each `host:port` or `scheme://host:port`. */
  readonly addresses: readonly string[];
}

/** A registered peer hint. */
interface KnownSeed extends AsyncDisposable {
  readonly id: string | undefined;
}

/** Validates addresses. @throws `invalid_argument` or `address_invalid`. */
function checkAddresses(field: string, addresses: readonly string[], most: number): void {
  if (addresses.length < 1 || addresses.length > most) {
    throw new MycnetError("invalid_argument", `${field}: must list 1 to ${most} addresses`);
  }
  for (const address of addresses) parseAddress(address);
}

/**
 * The seeds and nodes that the program added with `join` and `add`. They survive reloads.
 *
 * An unreachable seed is not kept, so that a typo is not dialled forever. Above 256 seeds, the
 * oldest is dropped.
 */
export class Joiner {
  readonly #program: Pick<Program, "with" | "layers">;
  /** Seeds that were joined, by address, the oldest first. */
  readonly #joined = new Map<string, KnownSeed>();
  /** The nodes from `add`, which their callers dispose of. */
  readonly #added = new Set<KnownSeed>();

  constructor(program: Pick<Program, "with" | "layers">) {
    this.#program = program;
  }

  /**
   * Dials every seed, and keeps a link to each one that responds.
   * @throws `invalid_argument` or `address_invalid` before anything is dialled.
   */
  async join(seeds: readonly string[]): Promise<readonly JoinOutcome[]> {
    checkAddresses("seeds", seeds, maxSeeds);
    return await Promise.all([...new Set(seeds)].map((it) => this.#joinOne(it)));
  }

  /**
   * Registers a node's addresses until disposed. It is dialled on demand.
   * @throws `invalid_argument` or `address_invalid`; `overloaded` above `peers.maxHints`.
   */
  add({ id, addresses }: KnownNode): AsyncDisposable {
    checkAddresses("addresses", addresses, maxAddresses);
    const kept = this.#keep(id, addresses, false);
    this.#added.add(kept);
    return {
      [Symbol.asyncDispose]: () => {
        this.#added.delete(kept);
        return kept[Symbol.asyncDispose]();
      },
    };
  }

  /** Removes the addresses that `join` and `add` registered for a node. */
  async forget(id: string): Promise<void> {
    const joined = [...this.#joined].filter(([, kept]) => kept.id === id);
    const added = [...this.#added].filter((kept) => kept.id === id);
    for (const [address] of joined) this.#joined.delete(address);
    for (const kept of added) this.#added.delete(kept);
    await Promise.all([...joined.map(([, kept]) => kept), ...added].map(dispose));
  }

  async #joinOne(address: string): Promise<JoinOutcome> {
    try {
      const { peer } = await this.#program.layers.peers.connect(address);
      const before = this.#joined.get(address);
      this.#joined.delete(address);
      this.#joined.set(address, this.#keep(peer.id, [address], true));
      await before?.[Symbol.asyncDispose]();
      if (this.#joined.size > maxJoinedSeeds) {
        const [[oldest, stale]] = this.#joined;
        this.#joined.delete(oldest);
        await stale[Symbol.asyncDispose]();
      }
      return { address, ok: true, node: peer };
    } catch (error) {
      const message = textOf(error);
      return { address, ok: false, code: codeOf(error) ?? "internal", message };
    }
  }

  #keep(id: string | undefined, addresses: readonly string[], keep: boolean): KnownSeed {
    const hint = { ...(id === undefined ? {} : { id }), addresses, source: "program", keep };
    // The node stays joined after the term of a callback that has joined it.
    const registration = inCleanContext(() => this.#program.with(peers, (it) => it.learn(hint)));
    return { id, [Symbol.asyncDispose]: () => registration[Symbol.asyncDispose]() };
  }
}

const dispose = (kept: KnownSeed): PromiseLike<void> => kept[Symbol.asyncDispose]();

/** Creates `node.membership`, whose handlers survive reloads. */
export function programMembership(
  program: Pick<Program, "with">,
  current: () => Membership,
): Membership {
  const stays = (attach: Attach<Membership>): Disposable => {
    const registration = program.with(membership, attach);
    return { [Symbol.dispose]: () => void registration[Symbol.asyncDispose]() };
  };
  return {
    members: () => current().members(),
    member: (id) => current().member(id),
    join: async (addresses) => await current().join(addresses),
    leave: async () => await current().leave(),
    forceLeave: async (id, prune) => await current().forceLeave(id, prune),
    setTags: (tags) => current().setTags(tags),
    event: (name, payload, coalesce) => current().event(name, payload, coalesce),
    query: (name, payload, options) => {
      validateOptions("node.membership.query", options, rules.query);
      return current().query(name, payload, options);
    },
    keyring: async (operation, key) => await current().keyring(operation, key),
    distanceMs: (a, b) => current().distanceMs(a, b),
    onMember: (handler) => stays((it) => it.onMember(handler)),
    onMembers: (handler, times) => {
      validateOptions("node.membership.onMembers", times ?? undefined, rules.coalesce);
      return stays((it) => it.onMembers(handler, times));
    },
    onEvent: (name, handler) => stays((it) => it.onEvent(name, handler)),
    onQuery: (name, handler) => stays((it) => it.onQuery(name, handler)),
  };
}
