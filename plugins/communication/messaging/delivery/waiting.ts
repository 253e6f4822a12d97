/**
 * The two waits before a guaranteed message is written: for its receiver to become known, and for
 * space in the outbox.
 *
 * Each destination has a share of the outbox, so a node that is down for long does not block
 * messages to the others. Senders to one destination are served in FIFO order, and each takes its
 * space before the next is considered.
 */
import {
  abortedError,
  didYouMean,
  type FairShareQuota,
  type Host,
  MycnetError,
  type Peers,
} from "../../../../core/mod.ts";
import { asUnsent } from "../../../shared/calls/unsent.ts";
import type { DeliveryConfig } from "./config.ts";
import type { DeliveryStore } from "./store.ts";

/**
 * The memory charged for a waiting message in addition to its body: its object, promise and queue
 * entry.
 */
export const waiterBytes = 512;

/** The outbox usage, by destination. */
interface OutboxSize {
  readonly rows: FairShareQuota;
  readonly bytes: FairShareQuota;
}

interface Waiter {
  readonly bytes: number;
  go(): void;
  reject(error: MycnetError): void;
}

/** Queues senders until the outbox has space for their messages. */
export class OutboxCapacity {
  readonly #config: Pick<DeliveryConfig, "waitingBytes">;
  /** By destination. */
  readonly #waiters = new Map<string, Set<Waiter>>();
  #waitingBytes = 0;

  constructor(config: Pick<DeliveryConfig, "waitingBytes">) {
    this.#config = config;
  }

  /** Returns true if a message of this size fits and no other sender to `node` is waiting. */
  has(size: OutboxSize, node: string, bytes: number): boolean {
    return !this.#waiters.has(node) && fits(size, node, bytes);
  }

  /** Returns true if a sender with a message of this size may wait. The first sender always may. */
  mayWait(bytes: number): boolean {
    return this.#waiters.size === 0 ||
      this.#waitingBytes + bytes + waiterBytes <= this.#config.waitingBytes;
  }

  /**
   * Runs `take` when there is space, and returns its result. Rejects with the error passed to
   * `close`, or with `aborted`.
   */
  wait(
    node: string,
    bytes: number,
    signal: AbortSignal | undefined,
    take: () => Promise<void>,
  ): Promise<void> {
    let waiters = this.#waiters.get(node);
    if (waiters === undefined) this.#waiters.set(node, waiters = new Set());
    return new Promise((resolve, reject) => {
      const leave = () => {
        waiters.delete(waiter);
        if (waiters.size === 0) this.#waiters.delete(node);
        this.#waitingBytes -= bytes + waiterBytes;
        signal?.removeEventListener("abort", abort);
      };
      const abort = () => {
        leave();
        reject(abortedError(signal!));
      };
      const waiter: Waiter = {
        bytes,
        go: () => {
          leave();
          resolve(take());
        },
        reject: (error) => {
          leave();
          reject(error);
        },
      };
      waiters.add(waiter);
      this.#waitingBytes += bytes + waiterBytes;
      signal?.addEventListener("abort", abort, { once: true });
    });
  }

  /** Resumes the waiting senders whose messages fit. */
  made(size: OutboxSize): void {
    for (const [node, waiters] of this.#waiters) {
      for (const waiter of waiters) {
        if (!fits(size, node, waiter.bytes)) break;
        waiter.go();
      }
    }
  }

  /** Resumes all senders of each destination for which `isReady` returns true. */
  resume(isReady: (destination: string) => boolean): void {
    for (const [destination, waiters] of this.#waiters) {
      if (!isReady(destination)) continue;
      for (const waiter of waiters) waiter.go();
    }
  }

  /** Fails all waiting senders. */
  close(error: MycnetError): void {
    for (const waiters of this.#waiters.values()) {
      for (const waiter of waiters) waiter.reject(error);
    }
  }
}

/** An empty outbox accepts a message of any size. */
function fits({ rows, bytes }: OutboxSize, node: string, more: number): boolean {
  return rows.total === 0 || rows.fits(node) && bytes.fits(node, more);
}

/** How long a sender waits for an unknown node id to become known. */
const unknownNodeTimeoutMs = 3000;
const pollIntervalMs = 100;
/** The maximum number of messages that wait for unknown nodes. */
const maxWaiting = 1000;

/**
 * Holds guaranteed messages to unknown node ids.
 *
 * A message to a misspelt id would stay on disk for days. But the id may also be correct and not
 * known yet, because members become known only shortly after the first link is up. So the sender
 * waits briefly, and then gets an error. A node without any link cannot check, and accepts every
 * id.
 */
export class UnknownNodeWaiters {
  readonly #host: Host;
  readonly #peers: Peers;
  readonly #stop: AbortSignal;
  /** One promise per id, which keeps its senders in order. */
  readonly #waits = new Map<string, Promise<void>>();
  #waiting = 0;

  /** @param stop Aborts when delivery stops. */
  constructor(host: Host, peers: Peers, stop: AbortSignal) {
    this.#host = host;
    this.#peers = peers;
    this.#stop = stop;
  }

  /**
   * Returns undefined if the node is known. Otherwise returns a promise that resolves when it is,
   * or rejects with `unknown_peer` after the timeout.
   */
  of(node: string, store: DeliveryStore): Promise<void> | undefined {
    let wait = this.#waits.get(node);
    if (wait === undefined) {
      if (this.#heardOf(node, store)) return undefined;
      wait = this.#poll(node, store).finally(() => this.#waits.delete(node));
      this.#waits.set(node, wait);
    }
    if (this.#waiting >= maxWaiting) {
      const message = `${maxWaiting} messages are already waiting for unknown nodes`;
      return Promise.reject(new MycnetError("overloaded", message));
    }
    this.#waiting++;
    return wait.finally(() => this.#waiting--);
  }

  #heardOf(node: string, store: DeliveryStore): boolean {
    return this.#peers.link(node) !== undefined || this.#peers.get(node) !== undefined ||
      this.#peers.links().length === 0 ||
      store.read("SELECT 1 FROM outgoing WHERE node = ? LIMIT 1", node).length > 0;
  }

  async #poll(node: string, store: DeliveryStore): Promise<void> {
    const endMs = this.#host.now() + unknownNodeTimeoutMs;
    while (this.#host.now() < endMs) {
      await this.#host.sleep(pollIntervalMs, this.#stop);
      if (this.#heardOf(node, store)) return;
    }
    const hint = didYouMean(node, this.#peers.list().map(({ id }) => id));
    const remedy =
      "Correct the id, or set `toUnknown: true` to send to a node that has not joined yet.";
    throw asUnsent(new MycnetError("unknown_peer", `unknown node "${node}"${hint}`, { remedy }));
  }
}
