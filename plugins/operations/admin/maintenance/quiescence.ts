/** The time before an operator's restart or leave, in which a node finishes its running work. */
import {
  type Holder,
  type Host,
  type LiveList,
  type RunningWork,
  textOf,
  type WorkList,
} from "../../../../core/mod.ts";
import { describeWork } from "../../../shared/node/running_work.ts";

/** How long an operator's restart or leave waits for running work, unless told otherwise. */
export const defaultWorkWait = "15m";

/** Keeps new work away from this node until it is disposed of. See `Holder.quiesce`. */
export class Quiescence implements Disposable {
  readonly #host: Host;
  readonly #ended = new AbortController();
  readonly #lists = new Map<Holder, Promise<WorkList>>();
  readonly #following: AsyncDisposable;

  constructor(host: Host, holders: LiveList<Holder>) {
    this.#host = host;
    this.#following = holders.each((holder) => {
      if (holder.quiesce === undefined) return undefined;
      this.#lists.set(holder, Promise.try(() => holder.quiesce!(this.#ended.signal)));
      void this.#workOf(holder); // Handles a rejection.
      return { [Symbol.dispose]: () => void this.#lists.delete(holder) };
    });
  }

  /** Describes the work that still runs. Undefined if there is none. */
  async runningWork(): Promise<string | undefined> {
    const work = await Promise.all(this.#lists.keys().map((it) => this.#workOf(it)));
    return describeWork(work.flat());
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
  readonly #host: Host;
  readonly #holders: LiveList<Holder>;
  #quiescence: Quiescence | undefined;
  #expiry: Disposable | undefined;

  constructor(host: Host, holders: LiveList<Holder>) {
    this.#host = host;
    this.#holders = holders;
  }

  /** Takes or renews the lease, and describes the work that still runs. 0 ms releases it. */
  async renew(ms: number): Promise<string | undefined> {
    if (ms === 0) return void this[Symbol.dispose]();
    this.#expiry?.[Symbol.dispose]();
    this.#expiry = this.#host.after(ms, () => this[Symbol.dispose]());
    this.#quiescence ??= new Quiescence(this.#host, this.#holders);
    return await this.#quiescence.runningWork();
  }

  [Symbol.dispose](): void {
    this.#expiry?.[Symbol.dispose]();
    this.#quiescence?.[Symbol.dispose]();
    this.#quiescence = undefined;
  }
}
