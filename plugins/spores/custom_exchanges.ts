/**
 * Drives users' exchanges of the latent tier on a node without the built-in gossip.
 *
 * The gossip expires spores, ends the wait for the first exchange and delivers values before a stop
 * as part of its protocol. Any other exchange offers only sessions, so this file does those with them.
 */
import {
  type Absence,
  anySignal,
  type Handover,
  type Holder,
  type Holding,
  type Host,
  orAborted,
  repeatEvery,
  type Slot,
  slot,
  sporeChanged,
  type SporeExchange,
  textOf,
  withTimeout,
} from "../../core/mod.ts";
import { outlivesWriter } from "./continuity.ts";
import type { NodeSpores } from "./spores.ts";

/** Holds the built-in gossip while it runs. */
export const linkGossip: Slot<SporeExchange> = slot("mycnet.spores.gossip");

/** The longest time between two sweeps of the table, in ms. */
const sweepMs = 10_000;
/** The timeout of a session that nothing waits for, in ms. */
const sessionMs = 30_000;
/** How long a stop waits for a session, unless this node's own writes are at stake, in ms. */
const stopMs = 1000;
/** The pause between two attempts, in ms. */
const retryMs = 200;
/** The most attempts at a first session. The exchange may have to wait for a link. */
const maxFirstAttempts = 10;
const name = "values of latent stores";

interface Dependencies {
  readonly host: Host;
  /** This node's id. */
  readonly self: string;
  readonly isFullNode: boolean;
  readonly spores: NodeSpores;
  readonly hasGossip: () => boolean;
  /** Whether a node is known to be running. */
  readonly isThere: (node: string) => boolean;
  readonly ttlMs: () => number;
}

/** The running exchanges of the latent tier, other than the gossip, as one holder. */
export class CustomExchanges implements Holder {
  readonly stage = "output";
  readonly #dependencies: Dependencies;
  readonly #all = new Set<CustomExchange>();

  constructor(dependencies: Dependencies) {
    this.#dependencies = dependencies;
  }

  /** Drives an exchange until the result is disposed of. */
  add(exchange: SporeExchange): Disposable {
    const owned = new DisposableStack();
    const driven = owned.use(new CustomExchange(this.#dependencies, exchange));
    this.#all.add(driven);
    owned.defer(() => this.#all.delete(driven));
    return owned;
  }

  holdings(absence: Absence): Holding[] {
    return [...this.#all].flatMap((it) => it.holdings(absence));
  }

  async handOver(handover: Handover): Promise<void> {
    await Promise.all([...this.#all].map((it) => it.handOver(handover)));
  }
}

/** Looks after the table for one exchange. It is idle beside the gossip. */
class CustomExchange implements Disposable {
  readonly #dependencies: Dependencies;
  readonly #exchange: SporeExchange;
  readonly #owned = new DisposableStack();
  readonly #ended = this.#owned.adopt(new AbortController(), (it) => it.abort()).signal;
  /** The table's revision at this node's last lasting write. */
  #written = 0;
  /** The table's revision at the start of the last complete session. */
  #delivered = 0;
  #isConfirming = false;
  /** A session that starts before the disk was read delivers nothing from there. */
  #isLoaded = false;
  /** Set while a handover waits for a session. */
  #pending: Holding | undefined;

  constructor(dependencies: Dependencies, exchange: SporeExchange) {
    const { host, self, spores, hasGossip, ttlMs } = this.#dependencies = dependencies;
    this.#exchange = exchange;
    void spores.loaded.then(() => this.#isLoaded = true);
    this.#owned.use(host.on(sporeChanged, ({ held: { spore, revision }, gone }) => {
      if (!gone && spore.origin === self && outlivesWriter(spore)) this.#written = revision;
    }));
    this.#owned.use(repeatEvery(host, () => Math.min(sweepMs, ttlMs() / 3), () => this.#tick()));
    if (hasGossip()) return;
    // The gossip may only have started later.
    spores.firstExchange.follow(this.#firstSession().then(() => !hasGossip()));
  }

  holdings(absence: Absence): Holding[] {
    return absence === "permanent" && this.#pending !== undefined ? [this.#pending] : [];
  }

  async handOver({ operation, timeoutMs, signal: cancelled }: Handover): Promise<void> {
    const { host, isFullNode, hasGossip } = this.#dependencies;
    if (hasGossip() || !this.#hasValues()) return;
    const signal = anySignal(cancelled, this.#ended);
    if (operation === "leave") return await this.#deliver(signal);
    const limit = { host, ms: timeoutMs, what: `the exchange "${this.#exchange.id}"`, signal };
    // A full node may be its cluster's last one, and keeps its values on disk.
    if (!isFullNode && this.#written > this.#delivered) {
      return await withTimeout(limit, (late) => this.#deliver(late));
    }
    await this.#attempt(Math.min(stopMs, timeoutMs), signal);
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  #tick(): void {
    const { spores, hasGossip, isThere } = this.#dependencies;
    if (hasGossip()) return;
    spores.renew("custom");
    spores.table.sweep(spores.now, isThere);
    // Background sessions report nothing. Without this one, a stop would wait for old writes too.
    if (this.#isConfirming || this.#written <= this.#delivered) return;
    this.#isConfirming = true;
    void this.#attempt(sessionMs, this.#ended).finally(() => this.#isConfirming = false);
  }

  /** Resolves when a session has succeeded, or the attempts are used up. */
  async #firstSession(): Promise<void> {
    for (let attempts = 0; attempts < maxFirstAttempts && !this.#ended.aborted; attempts++) {
      const failure = await this.#attempt(sessionMs, this.#ended);
      if (failure === undefined) return;
      await this.#dependencies.host.sleep(retryMs, this.#ended).catch(() => {});
    }
  }

  /** Tries until a session succeeds. */
  async #deliver(signal: AbortSignal): Promise<void> {
    this.#pending = { name };
    try {
      while (true) {
        const obstacle = await this.#attempt(sessionMs, signal);
        if (obstacle === undefined) return;
        this.#pending = { name, obstacle };
        await this.#dependencies.host.sleep(retryMs, signal);
      }
    } finally {
      this.#pending = undefined;
    }
  }

  /** Runs a session. @returns the reason if that fails. */
  async #attempt(ms: number, signal: AbortSignal): Promise<string | undefined> {
    const { host, spores } = this.#dependencies;
    spores.renew("custom");
    const { revision } = spores.table;
    const startedAt = host.wallTime();
    const wasLoaded = this.#isLoaded;
    const what = `the exchange "${this.#exchange.id}"`;
    try {
      await withTimeout(
        { host, ms, what, signal },
        (late) => orAborted(this.#exchange.exchange(late), late),
      );
      this.#delivered = Math.max(this.#delivered, revision);
      const hasAll = wasLoaded && this.#written <= revision;
      if (hasAll) spores.continuity.change({ deliveredAt: startedAt });
      return undefined;
    } catch (error) {
      return `${what} has not taken its latent values: ${textOf(error)}`;
    }
  }

  #hasValues(): boolean {
    const held = this.#dependencies.spores.table.tier("latent").values();
    return Iterator.from(held).some((it) => outlivesWriter(it.spore));
  }
}
