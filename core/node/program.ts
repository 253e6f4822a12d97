/**
 * What the program that embeds the node registered with its plugins: services it
 * serves, handlers of messages, middleware, nodes that it made known, and whatever
 * else `node.with` attached.
 *
 * The registrations belong to the program, not to the plugins that hold them:
 * when a reload restarts those, everything is registered anew, so that a changed
 * port silences nobody. A registration that the running plugins refuse (a second
 * handler of one name) is not kept. What the program calls or sends during a reload
 * waits for its end, within its own time.
 */
import { textOf } from "@mycnet/protocols/text";
import { z } from "zod";
import { type Bulk, bulk } from "../contracts/bulk.ts";
import { type Membership, membership } from "../contracts/membership.ts";
import { type Messenger, messenger } from "../contracts/messenger.ts";
import type { JoinOutcome } from "../contracts/node.ts";
import { type Peers, peers } from "../contracts/peers.ts";
import { type ClientOptions, type Services, services } from "../contracts/services.ts";
import { metricsSources } from "../contracts/telemetry.ts";
import { type Disposer, disposerOf } from "../kernel/callback.ts";
import { parseDuration } from "../kernel/config.ts";
import { codeOf, MycnetError } from "../kernel/errors.ts";
import type { Host } from "../kernel/host.ts";
import type { Kernel } from "../kernel/kernel.ts";
import { type Capability, capability, definePlugin, type Plugin } from "../kernel/plugin.ts";
import { parseAddress } from "../kit/address.ts";
import { CallError } from "../kit/failure.ts";
import { outsideCalls } from "../kit/call_context.ts";
import { validateOptions } from "../kit/options.ts";
import * as rules from "./option_rules.ts";
import { type Locks, locks } from "../contracts/locks.ts";

/** What a node always has, and a program uses most. */
export interface ProgramLayers {
  readonly services: Services;
  readonly messenger: Messenger;
  readonly peers: Peers;
  readonly bulk: Bulk;
}

/** Registers something with a capability's provider. Disposing of the result undoes it. */
export type Attach<T> = (provided: T) => Disposable | AsyncDisposable | void;

/** What was registered with one provider. Disposing of it again waits for the first time. */
class Attachment implements AsyncDisposable {
  /** True for what takes its time, as a service does. */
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

/** One thing registered, with every provider of a capability. */
class Registration<T = unknown> implements AsyncDisposable {
  /** With the providers that run, in their order. */
  readonly attached = new Set<Attachment>();
  readonly #kernel: Pick<Kernel, "live">;
  readonly #capability: Capability<T>;
  readonly #attach: Attach<T>;
  #following: AsyncDisposable | undefined;

  constructor(kernel: Pick<Kernel, "live">, capability: Capability<T>, attach: Attach<T>) {
    this.#kernel = kernel;
    this.#capability = capability;
    this.#attach = attach;
  }

  /** Registers with the providers that run, and with those that come. @throws what one that runs does. */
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

  /** Lets go of all providers. */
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
    // What a handler registers, a job say, has neither the deadline nor the metadata of its call.
    const attachment = new Attachment(outsideCalls(() => this.#attach(provided)));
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
 * Takes over a call that ends because its node reloads, before anything was sent.
 * @param args as the method was called.
 * @returns undefined: it does not.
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

const program: Capability<Program> = capability("program");

/** Why something asked of the node cannot be done. */
const notRunning = "The node is stopping, has stopped, or is reloading";
/** How much may wait for the end of a reload. */
const maxWaiting = 10_000;

/** How long something that the program asked for may take. */
interface Patience {
  readonly timeout?: number | string | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** The registrations of one node. */
export class Program {
  /** Messages that a definition's schema refused. */
  invalidMessages = 0;
  /** Checks the fencing tokens of incoming calls and messages. */
  readonly fences: Pick<Locks, "admit">;
  readonly #kernel: Pick<Kernel, "live">;
  readonly #registrations = new Set<Registration>();
  #layers: ProgramLayers | undefined;
  /** Settles with the end of a reload, or with that of the node. */
  #reload: PromiseWithResolvers<void> | undefined;
  #host: Host | undefined;
  #waiting = 0;
  /** This node takes no new work. */
  #drains = false;

  /** Registers with what this kernel runs. */
  constructor(kernel: Pick<Kernel, "live">) {
    this.#kernel = kernel;
    this.fences = { admit: (fields) => [...kernel.live(locks)][0].admit(fields) };
  }

  /** The plugin that keeps them registered. */
  readonly plugin: Plugin<Program> = definePlugin({
    name: "program",
    summary: "The services and handlers of the embedding program.",
    provides: program,
    needs: { services, messenger, peers, bulk },
    config: z.strictObject({}),
    setup: ({ needs, host, closing, own, contribute }): Program => {
      this.#host = host;
      own({
        [Symbol.asyncDispose]: () => {
          if (!closing.aborted) this.#reload ??= reloadUntil(closing);
          return this.#letGo();
        },
      });
      contribute(metricsSources, {
        category: "communication",
        read: () => ({ messages_invalid: this.invalidMessages }),
      });
      this.#layers = needs;
      for (const registration of this.#registrations) registration.start();
      if (!this.#drains) {
        needs.messenger.resume();
        needs.bulk.resume();
      }
      this.#reload?.resolve();
      this.#reload = undefined;
      return this;
    },
  });

  /** The layers as they run now; undefined while the node is stopping or reloading. */
  get running(): ProgramLayers | undefined {
    return this.#layers;
  }

  /** See `Node.drain`. @param busy other work that still needs this node's services. */
  async drain(limitMs?: number, busy?: Promise<unknown>): Promise<void> {
    this.#drains = true;
    if (this.#layers === undefined) return;
    const { services, messenger, bulk } = this.#layers;
    const handled = Promise.allSettled([messenger.pause(limitMs), bulk.pause(limitMs), busy]);
    await Promise.all([services.drain(limitMs, handled), handled]);
  }

  /** True while a changed declaration restarts what programs use. */
  get reloading(): boolean {
    return this.#reload !== undefined;
  }

  /**
   * Waits for a reload to end, for as long as what is to be done then may take.
   * @returns the options of that, with what is left of its time.
   * @throws `closed` where there is no reload, or the node stops in it; `deadline_exceeded`, `aborted`;
   * `overloaded` when too much waits already. Nothing was done in any case.
   */
  async reloaded<O extends Patience>(options: O): Promise<O> {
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

  /** The layers as they run now. @throws `closed` while the node is stopping or reloading. */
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
    const registration = new Registration(this.#kernel, capability, attach);
    // During a reload it waits for the end with the others.
    if (this.#layers !== undefined || !this.reloading) {
      void this.layers;
      registration.start();
    }
    this.#registrations.add(registration as Registration);
    return {
      [Symbol.asyncDispose]: async () => {
        if (!this.#registrations.delete(registration as Registration)) return;
        await registration[Symbol.asyncDispose]();
      },
    };
  }

  /** @deprecated Use {@linkcode with}. */
  add(attach: Attach<ProgramLayers>): AsyncDisposable {
    return this.with(services, () => attach(this.layers));
  }

  /** Lets go of everything, the latest first; it stays registered for the next start. */
  async #letGo(): Promise<void> {
    // What is being handled is finished first, while it can send, and call what is served here.
    const results = await Promise.allSettled(
      [this.#layers?.messenger.pause(), this.#layers?.bulk.pause()],
    );
    const latestFirst = [...this.#registrations].reverse();
    // Then services, and all at once: they drain, and what they serve meanwhile needs the
    // middleware that it has had all along, and may make calls itself.
    results.push(
      ...await Promise.allSettled(
        latestFirst.flatMap(({ attached }) =>
          [...attached].filter(({ drains }) => drains).reverse()
        )
          .map((it) => it[Symbol.asyncDispose]()),
      ),
    );
    this.#layers = undefined;
    for (const registration of latestFirst) {
      results.push(...await Promise.allSettled([registration[Symbol.asyncDispose]()]));
    }
    for (const it of results) if (it.status === "rejected") throw it.reason;
  }
}

/** Resolved when a reload has ended; rejects when the node stops in the middle of it. */
function reloadUntil(closing: AbortSignal): PromiseWithResolvers<void> {
  const reload = Promise.withResolvers<void>();
  const stopped = () => reload.reject(new CallError("closed", notRunning));
  closing.addEventListener("abort", stopped, { once: true });
  reload.promise.then(() => closing.removeEventListener("abort", stopped), () => {});
  return reload;
}

/** Seeds that are kept at a time. */
const maxKept = 256;
/** Seeds that one `join` may name. */
const maxSeeds = 64;
/** Addresses that one node may have; the address book takes no more. */
const maxAddresses = 16;

/** A node's id and addresses, as passed to `node.cluster.add`. */
export interface KnownNode {
  /** The node id, if known. Otherwise it is learned in the handshake. */
  readonly id?: string;
  /** 1 to 16 addresses, each `host:port` or `scheme://host:port`. */
  readonly addresses: readonly string[];
}

/** A node that was made known, until disposed. */
interface KnownSeed extends AsyncDisposable {
  readonly id: string | undefined;
}

/** Checks addresses. @throws `invalid_argument` or `address_invalid`, naming the one. */
function checkAddresses(field: string, addresses: readonly string[], most: number): void {
  if (addresses.length < 1 || addresses.length > most) {
    throw new MycnetError("invalid_argument", `${field}: must list 1 to ${most} addresses`);
  }
  for (const address of addresses) parseAddress(address);
}

/**
 * Nodes made known by hand: the seeds that `join` reached, and what `add` said.
 *
 * They are registrations of the program, so they outlive a reload of the plugins
 * that hold them. A seed that cannot be reached is forgotten at once, so that a
 * slip of the pen is not dialled for ever. At most 256 seeds are kept; the oldest
 * goes first.
 */
export class Joiner {
  readonly #program: Pick<Program, "with" | "layers">;
  /** Seeds that were joined, by address, the oldest first. */
  readonly #joined = new Map<string, KnownSeed>();
  /** What was added and belongs to whoever added it. */
  readonly #added = new Set<KnownSeed>();

  /** Knows of nobody yet. */
  constructor(program: Pick<Program, "with" | "layers">) {
    this.#program = program;
  }

  /**
   * Dials every seed and keeps a link to those that answer, from now on.
   * @throws `invalid_argument` or `address_invalid` before anything is dialled.
   */
  async join(seeds: readonly string[]): Promise<readonly JoinOutcome[]> {
    checkAddresses("seeds", seeds, maxSeeds);
    return await Promise.all([...new Set(seeds)].map((it) => this.#joinOne(it)));
  }

  /**
   * Makes a node known until disposed; it is linked when needed.
   * @throws `invalid_argument` or `address_invalid`; `overloaded` when more than `peers.maxHints` are known.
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

  /** Forgets what was said of a node. */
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
      if (this.#joined.size > maxKept) {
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
    const registration = this.#program.with(peers, (it) => it.learn(hint));
    return { id, [Symbol.asyncDispose]: () => registration[Symbol.asyncDispose]() };
  }
}

const dispose = (kept: KnownSeed): PromiseLike<void> => kept[Symbol.asyncDispose]();

/**
 * Gossip as the program that embeds a node uses it: one object over all reloads, in which whatever was
 * registered stays registered until it is disposed of.
 */
export function programMembership(
  program: Pick<Program, "with">,
  host: Pick<Host, "log">,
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
      validateOptions(host, "node.membership.query", options, rules.query);
      return current().query(name, payload, options);
    },
    keyring: async (operation, key) => await current().keyring(operation, key),
    distanceMs: (a, b) => current().distanceMs(a, b),
    onMember: (handler) => stays((it) => it.onMember(handler)),
    onMembers: (handler, times) => {
      validateOptions(host, "node.membership.onMembers", times ?? undefined, rules.coalesce);
      return stays((it) => it.onMembers(handler, times));
    },
    onEvent: (name, handler) => stays((it) => it.onEvent(name, handler)),
    onQuery: (name, handler) => stays((it) => it.onQuery(name, handler)),
  };
}
