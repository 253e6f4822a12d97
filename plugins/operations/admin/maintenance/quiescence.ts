/**
 * The time before an operator's restart or leave, in which a node finishes its running work.
 *
 * A busy node would never be idle, and the stop would cut off whatever it had started last. So the
 * node starts only what its running work awaits, and work that cannot prolong the wait.
 */
import {
  type Holder,
  type Host,
  type LiveList,
  type RestartWait,
  type RunningWork,
  type Services,
  textOf,
  type WorkList,
} from "../../../../core/mod.ts";
import { usualDrainMs } from "../../../../core/node/drain.ts";
import { describeWork } from "../../../shared/node/running_work.ts";

/** How long an operator's restart or leave waits for running work, unless told otherwise. */
export const defaultWorkWait = "15m";
/** The time between two looks at the running work, in ms. */
const pollMs = 200;

/** The arguments of {@linkcode waitForWork}. */
export interface WorkWait {
  readonly host: Host;
  readonly signal: AbortSignal | undefined;
  /** Returns the time at which the wait ends. */
  untilMs(): number;
  /** Keeps the node quiescing, and describes the work that still runs. */
  findWork(waitMs: number): Promise<string | undefined>;
  /** Called whenever that description changes, until no work is left. */
  onWork?(work: string): void;
}

/** Waits until a node's running work has ended. Returns the work that has outlasted the wait. */
export async function waitForWork(wait: WorkWait): Promise<string | undefined> {
  const { host, signal } = wait;
  const leftMs = (): number => Math.max(0, Math.floor(wait.untilMs() - host.now()));
  let previous: string | undefined;
  while (true) {
    const work = await wait.findWork(leftMs());
    signal?.throwIfAborted();
    if (work === undefined) return undefined;
    if (work !== previous) wait.onWork?.(work);
    previous = work;
    if (leftMs() === 0) return work;
    await host.sleep(pollMs, signal);
  }
}

/** The parts of a node that quiesces. */
export interface QuiescingNode {
  readonly host: Host;
  readonly holders: LiveList<Holder>;
  readonly services: Pick<Services, "drainTimeoutMs">;
}

/** Keeps long work away from this node until it is disposed of. See `Holder.quiesce`. */
export class Quiescence implements RestartWait, Disposable {
  isClosing = false;
  readonly #host: Host;
  readonly #drainMs: number;
  readonly #ended = new AbortController();
  readonly #lists = new Map<Holder, Promise<WorkList>>();
  readonly #following: AsyncDisposable;
  /** When the running work must have ended, or else the wait. */
  #busyUntilMs = -Infinity;

  constructor({ host, holders, services }: QuiescingNode) {
    this.#host = host;
    this.#drainMs = services.drainTimeoutMs ?? usualDrainMs;
    this.#following = holders.each((holder) => {
      if (holder.quiesce === undefined) return undefined;
      this.#lists.set(holder, Promise.try(() => holder.quiesce!(this.#ended.signal, this)));
      void this.#workOf(holder); // Handles a rejection.
      return { [Symbol.dispose]: () => void this.#lists.delete(holder) };
    });
  }

  readonly mayStart = (limitMs: number): boolean =>
    limitMs <= this.#drainMs || this.#host.now() + limitMs <= this.#busyUntilMs;

  /**
   * Describes the work that a drain might cut off. Undefined if there is none.
   * @param waitMs how much longer the caller waits for it.
   */
  async runningWork(waitMs: number): Promise<string | undefined> {
    // One holder may take a while to begin, and the lists of the others would be out of date.
    await Promise.allSettled(this.#lists.values());
    const lists = await Promise.all(this.#lists.keys().map((it) => this.#workOf(it)));
    const work = lists.flat()
      .filter(({ count = 1, leftMs = Infinity }) => count > 0 && leftMs > this.#drainMs);
    const longestMs = work.reduce((most, { leftMs = Infinity }) => Math.max(most, leftMs), 0);
    this.#busyUntilMs = this.#host.now() + Math.min(longestMs, waitMs);
    if (work.length > 0 || this.isClosing) return describeWork(work);
    this.isClosing = true;
    return await this.runningWork(waitMs);
  }

  [Symbol.dispose](): void {
    this.#ended.abort();
    void this.#following[Symbol.asyncDispose]();
  }

  /** A holder that fails must not hold up an operator's command. */
  async #workOf(holder: Holder): Promise<readonly RunningWork[]> {
    try {
      const list = await this.#lists.get(holder);
      return list?.() ?? [];
    } catch (error) {
      if (this.#lists.delete(holder)) {
        const reason = textOf(error);
        this.#host.log.warn("A plugin's quiesce failed, so it counts as idle", { reason });
      }
      return [];
    }
  }
}

/** The quiescence of a rolling restart. It is a lease, so it ends if the command dies. */
export class QuiescenceLease implements Disposable {
  readonly #node: QuiescingNode;
  #quiescence: Quiescence | undefined;
  #expiry: Disposable | undefined;

  constructor(node: QuiescingNode) {
    this.#node = node;
  }

  /** Takes or renews the lease, and describes the work that still runs. 0 ms releases it. */
  async renew(ms: number, waitMs: number): Promise<string | undefined> {
    if (ms === 0) return void this[Symbol.dispose]();
    this.#expiry?.[Symbol.dispose]();
    this.#expiry = this.#node.host.after(ms, () => this[Symbol.dispose]());
    this.#quiescence ??= new Quiescence(this.#node);
    return await this.#quiescence.runningWork(waitMs);
  }

  [Symbol.dispose](): void {
    this.#expiry?.[Symbol.dispose]();
    this.#quiescence?.[Symbol.dispose]();
    this.#quiescence = undefined;
  }
}
