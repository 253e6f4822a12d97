/** `requires: "quorum"`: admits calls only while this node holds a lease from the majority. */
import {
  type CallContext,
  CallError,
  type Coordination,
  type Host,
  orAborted,
  raceTimeout,
} from "../../../../core/mod.ts";
import { KeptLease } from "../../../shared/coordination/kept_lease.ts";

/** Why a call is refused. */
export const noMajority = "this node cannot reach a majority of its cluster";

/**
 * How long after `serve` calls wait for the first lease, in ms. It takes a commit, and at startup an
 * election, so its absence does not yet mean that the quorum is lost.
 */
const firstLeaseMs = 1000;

/** The guard's `no_quorum`. Unlike a handler's own, it cannot follow any effect. */
export class QuorumRefusal extends CallError {
  readonly #brand = true;

  /** Unlike `instanceof`, this is safe for whatever a handler throws, such as a revoked proxy. */
  static is(error: unknown): error is QuorumRefusal {
    return typeof error === "object" && error !== null && #brand in error;
  }

  constructor() {
    super("no_quorum", noMajority);
  }
}

/** A handler of any method. */
export type AnyHandler = (input: unknown, context: CallContext) => unknown;

/** Guards the handlers of one service. */
export class QuorumGuard implements AsyncDisposable {
  readonly #host: Host;
  readonly #lease: KeptLease;
  readonly #firstLease: PromiseWithResolvers<void> = Promise.withResolvers();
  #waitsUntilMs: number;

  constructor(host: Host, engine: Coordination) {
    this.#host = host;
    this.#waitsUntilMs = host.now() + firstLeaseMs;
    this.#lease = new KeptLease(host, engine, () => {
      this.#waitsUntilMs = -Infinity;
      this.#firstLease.resolve();
    });
  }

  /** True while calls are admitted. */
  get held(): boolean {
    return this.#lease.held;
  }

  /** Returns a handler that fails with `no_quorum` without a lease. */
  guard(handler: AnyHandler, isStream: boolean): AnyHandler {
    const checked: AnyHandler = (input, context) => {
      if (!this.held) throw new QuorumRefusal();
      return handler(input, context);
    };
    return (input, context) => {
      if (this.held || this.#host.now() >= this.#waitsUntilMs) return checked(input, context);
      if (!isStream) return this.#wait(context).then(() => checked(input, context));
      const wait = () => this.#wait(context);
      return (async function* () {
        await wait();
        yield* await checked(input, context) as AsyncIterable<unknown>;
      })();
    };
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#lease[Symbol.asyncDispose]();
  }

  /** Uses at most half of the call's time, so that the caller gets `no_quorum` and no timeout. */
  async #wait({ deadline, signal }: CallContext): Promise<void> {
    const limitMs = Math.max(0, Math.min(this.#waitsUntilMs - this.#host.now(), deadline() / 2));
    await raceTimeout(this.#host, limitMs, orAborted(this.#firstLease.promise, signal), () => {});
  }
}
