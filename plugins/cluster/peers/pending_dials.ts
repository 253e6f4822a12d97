/**
 * Decides when to dial: on demand for senders, and persistently for seeds.
 *
 * An on-demand dial makes a bounded number of rounds over its target's addresses. Concurrent
 * callers for one target share the dial, and each has its own timeout. A dial to a node id also
 * ends if that node dials in first. Seeds are redialled indefinitely ({@linkcode SeedReconnector}).
 */
import {
  type BackoffConfig,
  backoffMs,
  codeOf,
  errorFields,
  hasTrait,
  type Host,
  MycnetError,
  slowdownOf,
  textOf,
} from "../../../core/mod.ts";
import type { Link } from "./links/link.ts";
import type { AddressBook, BookEntry } from "./book.ts";
import type { PeersConfig } from "./config.ts";
import { type Dialler, isPermanent, refusalOf } from "./dialler.ts";
import type { RemovedSeeds } from "./removed_seeds.ts";
import { isSlowHandshake } from "../../shared/network/handshake_timeout.ts";
import { smallClusterNodes } from "../../shared/node/cluster_size.ts";

interface PendingDialsSetup {
  readonly host: Host;
  readonly config: Pick<PeersConfig, "backoff" | "dialAttempts">;
  readonly dialler: Dialler;
  readonly waiting: Waiters;
  /** Returns a node's addresses. @throws `unknown_peer` or `unreachable` if there are none. */
  addresses(id: string): string[];
  /** Called when no address of a node answered in any round. */
  unanswered(id: string): void;
  /** Aborts when the node stops. */
  readonly signal: AbortSignal;
}

/** On-demand dials, shared by all callers for the same target. */
export class PendingDials {
  readonly #setup: PendingDialsSetup;
  readonly #dials = new Map<string, Promise<void>>();
  /** The latest refusal of each pending dial, for the callers that time out. */
  readonly #refusals = new Map<string, string>();

  constructor(setup: PendingDialsSetup) {
    this.#setup = setup;
  }

  /**
   * Resolves when a link to the target is up.
   * @param address True if the target is an address, false if it is a node id.
   * @param untilMs When this caller stops waiting, on the host's clock.
   */
  link(
    target: string,
    address: boolean,
    untilMs: number,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    return this.#until(this.#shared(target, address), target, untilMs, signal);
  }

  /** Returns the pending dial to the target, or starts one. */
  #shared(target: string, address: boolean): Promise<void> {
    const { signal, waiting } = this.#setup;
    let demand = this.#dials.get(target);
    if (demand === undefined) {
      const arrived = address ? undefined : new AbortController();
      demand = arrived === undefined ? this.#dial(target, true, signal) : Promise.race([
        this.#dial(target, false, AbortSignal.any([arrived.signal, signal])),
        waiting.forLinked(target, AbortSignal.any([arrived.signal, signal])),
      ]).finally(() => arrived.abort());
      this.#dials.set(target, demand);
      const done = (): void => {
        this.#dials.delete(target);
        this.#refusals.delete(target);
      };
      demand.then(done, done);
    }
    return demand;
  }

  /** Makes rounds over the addresses, with backoff in between. */
  async #dial(target: string, address: boolean, signal: AbortSignal): Promise<void> {
    const { host, config, dialler, addresses, unanswered } = this.#setup;
    const id = address ? undefined : target;
    const refused = (error: unknown): void => {
      if (this.#dials.has(target)) this.#refusals.set(target, textOf(error));
    };
    let dialled = false;
    for (let attempt = 1;; attempt++) {
      try {
        const round = dialler.round(address ? [target] : addresses(target), id, undefined, refused);
        dialled = true;
        await round;
        return;
      } catch (error) {
        const refusal = refusalOf(error);
        if (signal.aborted) throw error;
        if (attempt >= config.dialAttempts) {
          const silent = dialled && refusal === undefined && codeOf(error) !== "overloaded";
          if (silent && id !== undefined) unanswered(id);
          throw error;
        }
        if (refusal !== undefined && isPermanent(refusal)) throw error;
        if (["unknown_peer", "closed", "overloaded"].includes(codeOf(error) ?? "")) throw error;
      }
      const pauseMs = backoffMs(config.backoff, attempt - 1, host.random());
      await host.sleep(slowdownOf(host) * pauseMs, signal);
    }
  }

  /** Waits for a shared dial, until this caller's deadline or signal. */
  #until(
    work: Promise<void>,
    target: string,
    untilMs: number,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    if (signal?.aborted) return Promise.reject(signal.reason);
    const { host } = this.#setup;
    return new Promise((resolve, reject) => {
      const settle = () => {
        timer[Symbol.dispose]();
        signal?.removeEventListener("abort", abort);
      };
      const abort = () => (settle(), reject(signal!.reason));
      const timer = host.after(Math.max(0, untilMs - host.now()), () => {
        settle();
        const refusal = this.#refusals.get(target);
        const detail = refusal === undefined ? "" : `: ${refusal}`;
        reject(new MycnetError("timeout", `timed out connecting to ${target}${detail}`));
      });
      signal?.addEventListener("abort", abort, { once: true });
      work.then(() => (settle(), resolve()), (error) => (settle(), reject(error)));
    });
  }
}

interface Waiter {
  resolve(): void;
  reject(reason: unknown): void;
}

/** Waiters by node id. */
export class Waiters {
  readonly #known = new Map<string, Set<Waiter>>();
  readonly #linked = new Map<string, Set<Waiter>>();
  readonly #unlinked = new Map<string, Set<Waiter>>();

  /**
   * Resolves the next time that the node is discovered or linked. Rejects with the signal's reason.
   */
  forKnown(id: string, signal: AbortSignal): Promise<void> {
    return wait(this.#known, id, signal);
  }

  /** Resolves the next time that the node gets a usable link. Rejects with the signal's reason. */
  forLinked(id: string, signal: AbortSignal): Promise<void> {
    return wait(this.#linked, id, signal);
  }

  /** Resolves the next time that the node loses its last usable link. Rejects with the signal's reason. */
  forUnlinked(id: string, signal: AbortSignal): Promise<void> {
    return wait(this.#unlinked, id, signal);
  }

  /** Reports that the node was discovered. */
  known(id: string): void {
    release(this.#known, id);
  }

  /** Reports that the node has a usable link. */
  linked(id: string): void {
    release(this.#known, id);
    release(this.#linked, id);
  }

  /** Reports that the node lost its last usable link. */
  unlinked(id: string): void {
    release(this.#unlinked, id);
  }

  /** Rejects all waiters. */
  close(reason: unknown): void {
    for (const map of [this.#known, this.#linked, this.#unlinked]) {
      for (const waiters of [...map.values()]) {
        for (const waiter of [...waiters]) waiter.reject(reason);
      }
    }
  }
}

function wait(map: Map<string, Set<Waiter>>, id: string, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.reject(signal.reason);
  return new Promise((resolve, reject) => {
    const waiters = map.get(id) ?? new Set();
    map.set(id, waiters);
    const settle = () => {
      signal.removeEventListener("abort", abort);
      waiters.delete(waiter);
      if (waiters.size === 0 && map.get(id) === waiters) map.delete(id);
    };
    const waiter: Waiter = {
      resolve: () => (settle(), resolve()),
      reject: (reason) => (settle(), reject(reason)),
    };
    const abort = () => waiter.reject(signal.reason);
    signal.addEventListener("abort", abort, { once: true });
    waiters.add(waiter);
  });
}

function release(map: Map<string, Set<Waiter>>, id: string): void {
  for (const waiter of [...map.get(id) ?? []]) waiter.resolve();
}

interface SeedReconnectorSetup {
  readonly host: Host;
  readonly book: AddressBook;
  readonly dialler: Dialler;
  readonly backoff: BackoffConfig;
  /** The maximum number of seeds with a persistent link. */
  readonly maxKept: number;
  /** Aborts when the node stops. */
  readonly signal: AbortSignal;
  /** The usable link to a node. */
  link(id: string): Link | undefined;
  /** True while a node has links that are open, but too slow to be usable. */
  isStalled(id: string): boolean;
  /** Called when a seed does not answer a dial. */
  unreachable(id: string): void;
  /** Called when a seed is reached or lost, or a dial to one fails. */
  changed(): void;
  /** True for a node that has left the cluster, or was removed from it. */
  isGone(id: string): boolean;
  /** True if a full node is linked, and coordination would report a split of the cluster. */
  hasJoined(): boolean;
  /** True once this node has begun to stop. Its seeds often stop at the same time. */
  isDraining(): boolean;
  readonly removedSeeds: RemovedSeeds;
  /** True on a full node, which can work without any other node. */
  readonly isFull: boolean;
  /** True if this node can only dial out. */
  dialsOut?(): boolean;
  /** True while no node at all is linked. */
  alone(): boolean;
  /** Resolves when the node has no usable link; rejects when the signal aborts. */
  unlinked(id: string, signal: AbortSignal): Promise<void>;
}

interface Seed {
  readonly hint: BookEntry;
  readonly abort: AbortController;
  /** The number of backoff waits since the last long-lived link. */
  waits: number;
  /** Why the seed is unreachable; undefined while it is reachable, or before the first dial. */
  trouble: string | undefined;
  /** True if the last dial got no answer at all. */
  isSilent: boolean;
  /** True if the last dial reached only this node itself. */
  leadsHere: boolean;
  /** True if the last dial was accepted, but its handshake timed out. */
  isSlow: boolean;
}

/**
 * The maximum delay before a seed that led to this node is redialled. The minimum is half of it.
 */
const askSelfMs = 10_000;
/** How often the name of a linked seed is searched for further nodes. */
const exploreMs = 60_000;
/** Under overload a stalled seed is not redialled. Time between checks of its link, in ms. */
const stalledCheckMs = 500;

/**
 * Keeps a persistent link to each seed, with one reconnect loop per seed.
 *
 * A seed is an address, and different nodes may answer there.
 * - While the node that last answered has a usable link in either direction, the loop waits. It
 *   periodically looks for other nodes behind the same name, because links may be all that joins
 *   two halves of a cluster.
 * - Otherwise it dials all addresses of the hint, with exponential backoff and full jitter. After a
 *   permanent refusal it waits for the maximum delay.
 * - A seed that accepts a connection but is too slow for the handshake gets more time for the next.
 * - The backoff is reset only after a link has lasted as long as that maximum, so a seed that
 *   accepts and then disconnects is not flooded.
 * - A name that leads to this node itself is redialled at a steady rate, because it may resolve
 *   differently next time.
 */
export class SeedReconnector {
  readonly #setup: SeedReconnectorSetup;
  readonly #kept = new Set<Seed>();
  #loggedFull = false;

  constructor(setup: SeedReconnectorSetup) {
    this.#setup = setup;
  }

  /** Keeps a link to the hint's node until the result is disposed. */
  keep(hint: BookEntry): Disposable {
    const { maxKept, host, signal } = this.#setup;
    if (this.#kept.size >= maxKept) {
      if (!this.#loggedFull) {
        host.log.warn("Too many seeds; the rest are dialled only on demand.", {
          maxKept,
          source: hint.source,
        });
      }
      this.#loggedFull = true;
      return { [Symbol.dispose]: () => {} };
    }
    const kept: Seed = {
      hint,
      abort: new AbortController(),
      waits: 0,
      trouble: undefined,
      isSilent: false,
      leadsHere: false,
      isSlow: false,
    };
    this.#kept.add(kept);
    const stop = () => {
      this.#kept.delete(kept);
      signal.removeEventListener("abort", stop);
      kept.abort.abort(new MycnetError("closed", "the seed was removed, or the node is stopping"));
    };
    signal.addEventListener("abort", stop, { once: true });
    this.#run(kept).catch((error) => {
      if (!kept.abort.signal.aborted) {
        host.log.error("Failed to maintain the link to a seed.", errorFields(error));
      }
    });
    return { [Symbol.dispose]: stop };
  }

  /** Returns true if this node keeps a persistent link to node `id`. */
  keeps(id: string): boolean {
    for (const { hint } of this.#kept) if (this.#setup.book.idOf(hint) === id) return true;
    return false;
  }

  /** The ids of the seeds, where known. Nodes from the source `except` do not count as seeds. */
  seedIds(except: string): string[] {
    return [...this.#kept].filter(({ hint }) => hint.source !== except)
      .flatMap(({ hint }) => this.#setup.book.idOf(hint) ?? []);
  }

  /** True if the last dial to some seed has failed. */
  hasFailedDial(except: string): boolean {
    return this.#kept.values().some((it) => it.hint.source !== except && it.trouble !== undefined);
  }

  /**
   * Returns one sentence per seed problem. A seed that is gone is still dialled, because its address
   * may be reused, but is a problem only for a worker or client that has no link.
   */
  troubles(): string[] {
    const { book, isFull, alone, hasJoined } = this.#setup;
    const troubles: string[] = [];
    for (const { trouble, hint, isSilent } of this.#kept) {
      if (trouble === undefined) continue;
      // It may have left before this node came.
      if (isSilent && book.idOf(hint) === undefined && hasJoined()) continue;
      if (!this.#isGone(hint) || !isFull && alone()) troubles.push(trouble);
    }
    if (troubles.length > 0 || !this.#setup.alone()) return troubles;
    for (const { leadsHere, hint } of this.#kept) {
      if (!leadsHere) continue;
      troubles.push(
        `not connected to any other node: seed ${hint.addresses[0]} is this node itself; it ` +
          "will be retried, or configure another seed",
      );
    }
    return troubles;
  }

  #isGone(hint: BookEntry): boolean {
    const { book, isGone, removedSeeds } = this.#setup;
    const id = book.idOf(hint);
    return removedSeeds.has(hint.addresses[0]) || id !== undefined && isGone(id);
  }

  async #run(kept: Seed): Promise<void> {
    const { host, book, backoff: config } = this.#setup;
    const { signal } = kept.abort;
    while (!signal.aborted) {
      const id = book.idOf(kept.hint);
      const linked = id !== undefined && this.#setup.link(id) !== undefined ||
        await this.#dial(kept, id);
      if (!linked) continue;
      const node = book.idOf(kept.hint);
      if (node === undefined) continue;
      this.#reached(kept);
      this.#setup.changed();
      const sinceMs = host.now();
      using _exploring = host.every(exploreMs, () => this.#explore(kept));
      await this.#setup.unlinked(node, signal);
      this.#setup.changed();
      if (host.now() - sinceMs >= config.cap) kept.waits = 0;
      // Always wait: all of the seed's peers lost their links at the same moment.
      await host.sleep(this.#nextWaitMs(kept), signal);
      // An overloaded seed must not get a handshake from every node. A dead link closes by itself.
      while (this.#mayBeOverloaded && this.#setup.isStalled(node)) {
        await host.sleep(stalledCheckMs, signal);
      }
    }
  }

  /** True in a large cluster, and while this node is starved of CPU itself. */
  get #mayBeOverloaded(): boolean {
    const { book, host, dialsOut } = this.#setup;
    // Behind NAT, silence mostly means a new address, and nobody else can restore the link.
    if (dialsOut?.()) return slowdownOf(host) > 1;
    return book.size > smallClusterNodes || slowdownOf(host) > 1;
  }

  #nextWaitMs(kept: Seed): number {
    const { host, backoff } = this.#setup;
    return slowdownOf(host) * backoffMs(backoff, kept.waits++, host.random());
  }

  /** Dials one round. On failure, waits for the backoff and returns false. */
  async #dial(kept: Seed, id: string | undefined): Promise<boolean> {
    const { host, dialler, backoff: config } = this.#setup;
    const { signal } = kept.abort;
    const addresses = kept.hint.addresses.filter((address) => !dialler.isSelf(address));
    if (addresses.length === 0) {
      // Nodes often share one list of seeds, which then includes this node.
      kept.trouble = undefined;
      await host.sleep(exploreMs, signal);
      return false;
    }
    try {
      const { isSlow, hint } = kept;
      await (isSlow ? dialler.slowRound(addresses, hint.id) : dialler.round(addresses, hint.id));
      return true;
    } catch (error) {
      if (signal.aborted) return false;
      const refusal = refusalOf(error);
      // If the seed's own timeout came first, the dial just sees the connection end.
      kept.isSlow = isSlowHandshake(error) || refusal === "timeout" ||
        kept.isSlow && codeOf(error) !== "timeout";
      kept.leadsHere = refusal === "self";
      if (kept.leadsHere) {
        kept.trouble = undefined;
        await host.sleep(askSelfMs * (1 + host.random()) / 2, signal);
        return false;
      }
      kept.isSilent = hasTrait(error, "silent");
      if (id !== undefined && kept.isSilent) this.#setup.unreachable(id);
      this.#failed(kept, id, error);
      this.#setup.changed();
      await host.sleep(
        refusal !== undefined && isPermanent(refusal) ? config.cap : this.#nextWaitMs(kept),
        signal,
      );
      return false;
    }
  }

  /** Looks for further nodes behind a seed's name. */
  #explore({ hint }: Seed): void {
    if (hint.id !== undefined) return;
    const { dialler, link } = this.#setup;
    for (const address of hint.addresses) {
      // A failure is harmless, because the seed is linked.
      dialler.explore(address, (id) => link(id) !== undefined).catch(() => {});
    }
  }

  #reached(kept: Seed): void {
    kept.leadsHere = kept.isSlow = false;
    this.#setup.removedSeeds.set(kept.hint.addresses[0], false);
    if (kept.trouble === undefined) return;
    kept.trouble = undefined;
    const { addresses, source } = kept.hint;
    this.#setup.host.log.info("Seed is reachable again.", { addresses, source });
  }

  #failed(kept: Seed, id: string | undefined, error: unknown): void {
    const { addresses, source } = kept.hint;
    const known = kept.trouble !== undefined;
    const message = textOf(error);
    const name = id === undefined ? addresses[0] : `"${id}" (${addresses[0]})`;
    kept.trouble = `seed ${name} is unreachable: ${message}`;
    const isGone = this.#isGone(kept.hint);
    if (isGone) this.#setup.removedSeeds.set(addresses[0], true);
    // A refusal is logged elsewhere, with its remedy.
    if (known || isGone || refusalOf(error) !== undefined) return;
    if (this.#setup.isDraining()) return;
    this.#setup.host.log.warn("Seed is unreachable; retrying indefinitely.", {
      addresses,
      source,
      reason: message,
    });
  }
}
