/** Carries a command of many requests through a restart of the node that it asks. */
import { hasTrait, retry, textOf } from "../../../core/mod.ts";
import type { CommandContext } from "../../command.ts";
import { printable } from "../../output.ts";

/** How long a command that has begun waits for the cluster, in ms. */
const outageMs = 120_000;
const retries = { initial: 500, cap: 5000, least: 0.5 };
const progressMs = 2000;

type Context = Pick<CommandContext, "out" | "runtime" | "signal">;

/** The requests of one command. */
export class Steps {
  readonly #context: Context;
  #hasBegun = false;
  #shownAtMs: number;

  constructor(context: Context) {
    this.#context = context;
    this.#shownAtMs = context.runtime.host.now();
  }

  /** Runs a request that is safe to repeat. After the first, it is repeated during an outage. */
  async run<T>(request: () => Promise<T>): Promise<T> {
    const { out, runtime: { host }, signal } = this.#context;
    const untilMs = host.now() + (this.#hasBegun ? outageMs : 0);
    this.#hasBegun = true;
    const shouldRetry = (error: unknown): boolean => {
      const isTransient = hasTrait(error, "transient", "closed");
      if (!isTransient || signal.aborted || host.now() >= untilMs) return false;
      if (!out.json) out.note(printable(`Retrying: ${textOf(error)}`));
      return true;
    };
    return await retry({ host, backoff: retries, signal, shouldRetry }, request);
  }

  /** Says what has been done so far, every few seconds. */
  showProgress(done: string): void {
    const { out, runtime: { host } } = this.#context;
    if (out.json || host.now() - this.#shownAtMs < progressMs) return;
    this.#shownAtMs = host.now();
    out.note(`${done} so far.`);
  }
}
