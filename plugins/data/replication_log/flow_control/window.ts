/**
 * Flow control for the copies that all logs of this node send to one host.
 *
 * A priority only orders what a link has queued. Commits and pings still wait behind the bytes in
 * the socket's buffer, and a link whose queue is full takes no entries. So, as in TCP Vegas, the
 * window holds only what the host confirms within its lowest latency plus a short delay.
 *
 * The copies are snapshots, and the entries for followers that are catching up. Each message first
 * needs a _grant_, which takes room in the window until the host confirms the message.
 */
import type { Host } from "../../../../core/mod.ts";

const minWindowBytes = 128 * 1024;
const maxWindowBytes = 8 * 1024 * 1024;
/** The queueing delay that copies aim to stay below, in ms. */
const targetDelayMs = 100;
/** Unconfirmed bytes stop counting after this time, so that a stalled shard holds up no other. */
const expiryMs = 5000;
/** Each snapshot keeps changed rows in memory and slows its writes, so few share the window. */
const maxSnapshots = 4;

/** Room for one message. */
export interface Grant extends Disposable {
  /** Frees the room, and measures the host's pace. Disposal only frees it. */
  confirm(): void;
}

interface Request {
  readonly bytes: number;
  readonly granted: (grant: Grant) => void;
}

/** The window towards one host. A shard has at most one snapshot chunk and one append waiting. */
export class CopyWindow {
  readonly #host: Pick<Host, "now">;
  readonly #requests = new Set<Request>();
  /** The outstanding grants, oldest first, each with the time at which it was made. */
  readonly #grants = new Map<Grant, number>();
  #usedBytes = 0;
  #windowBytes = minWindowBytes;
  /** The shortest time from a grant to its confirmation so far. */
  #lowestMs = Infinity;
  #snapshots = 0;
  /** Callbacks of the logs that wait for a snapshot to end. */
  readonly #snapshotWaiters = new Set<() => void>();

  constructor(host: Pick<Host, "now">) {
    this.#host = host;
  }

  get isIdle(): boolean {
    return this.#grants.size === 0 && this.#snapshots === 0;
  }

  /** Returns true if a further snapshot may start. Otherwise calls `wake` when one has ended. */
  admitsSnapshot(wake: () => void): boolean {
    if (this.#snapshots < maxSnapshots) return true;
    this.#snapshotWaiters.add(wake);
    return false;
  }

  /** Counts a snapshot until it is disposed. */
  countSnapshot(): Disposable {
    this.#snapshots++;
    return {
      [Symbol.dispose]: () => {
        this.#snapshots--;
        for (const wake of this.#snapshotWaiters) wake();
        this.#snapshotWaiters.clear();
      },
    };
  }

  /**
   * Calls `granted` in the order of the requests, perhaps at once. A grant needs only some free
   * room, so a large message may exceed the window.
   */
  request(bytes: number, granted: (grant: Grant) => void): void {
    this.#requests.add({ bytes, granted });
    this.#grantRequests();
  }

  /** Waits for a grant, in the same queue as `request`. @throws the signal's reason. */
  async take(bytes: number, signal: AbortSignal): Promise<Grant> {
    signal.throwIfAborted();
    const { promise, resolve, reject } = Promise.withResolvers<Grant>();
    const request: Request = { bytes, granted: resolve };
    const cancel = (): void => {
      this.#requests.delete(request);
      reject(signal.reason);
    };
    signal.addEventListener("abort", cancel);
    this.#requests.add(request);
    this.#grantRequests();
    return await promise.finally(() => signal.removeEventListener("abort", cancel));
  }

  /** Ends the grants that have expired. */
  tick(): void {
    for (const [grant, sinceMs] of this.#grants) {
      if (this.#host.now() - sinceMs < expiryMs) return;
      this.#windowBytes = minWindowBytes;
      grant[Symbol.dispose]();
    }
  }

  #grantRequests(): void {
    for (const request of this.#requests) {
      if (this.#usedBytes >= this.#windowBytes) return;
      this.#requests.delete(request);
      request.granted(this.#grant(request.bytes));
    }
  }

  #grant(bytes: number): Grant {
    this.#usedBytes += bytes;
    const inFlightBytes = this.#usedBytes;
    const sinceMs = this.#host.now();
    const grant: Grant = {
      confirm: () => {
        if (this.#grants.has(grant)) this.#resize(inFlightBytes, this.#host.now() - sinceMs);
        grant[Symbol.dispose]();
      },
      [Symbol.dispose]: () => {
        if (!this.#grants.delete(grant)) return;
        this.#usedBytes -= bytes;
        this.#grantRequests();
      },
    };
    this.#grants.set(grant, sinceMs);
    return grant;
  }

  /**
   * Fits the window to the measured rate. For example, 1 MB in flight that is confirmed after 200
   * ms is 5 KB per ms. With a lowest latency of 20 ms, the window becomes 5 KB * (20 + 100) = 600
   * KB.
   */
  #resize(confirmedBytes: number, tookMs: number): void {
    this.#lowestMs = Math.min(this.#lowestMs, tookMs);
    const bytesPerMs = confirmedBytes / Math.max(1, tookMs);
    const fittingBytes = bytesPerMs * (this.#lowestMs + targetDelayMs);
    this.#windowBytes = Math.max(minWindowBytes, Math.min(maxWindowBytes, fittingBytes));
  }
}

/** The windows towards the hosts that get copies now. */
export class CopyWindows {
  readonly #host: Pick<Host, "now">;
  readonly #byNode = new Map<string, CopyWindow>();

  constructor(host: Pick<Host, "now">) {
    this.#host = host;
  }

  to(node: string): CopyWindow {
    return this.#byNode.getOrInsertComputed(node, () => new CopyWindow(this.#host));
  }

  tick(): void {
    for (const [node, window] of this.#byNode) {
      window.tick();
      if (window.isIdle) this.#byNode.delete(node);
    }
  }
}
