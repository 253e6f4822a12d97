/** Ties the decision of an `authorize` function to the state of the session that it may have read. */
import { Buffer } from "node:buffer";
import { CallError, type SessionCall } from "../../../../core/mod.ts";

/** A function that changes its own key each time would otherwise run until the deadline. */
const maxRuns = 16;

type Permit = NonNullable<SessionCall["permit"]>;

/** A session's encoded state: undefined if there is no session, and null if it is unknown. */
export type SeenState = Uint8Array | undefined | null;

/** See `Permit`. */
export class StatePermit implements Permit {
  readonly tookMs: number;
  refusal: Permit["refusal"];
  readonly #decide: () => Promise<void>;
  #state: SeenState;
  #runs = 1;

  /**
   * @param state the state from before the function ran.
   * @param decide runs the function again, and rejects unless that allows the call.
   */
  constructor(state: SeenState, tookMs: number, decide: () => Promise<void>) {
    this.#state = state;
    this.tookMs = tookMs;
    this.#decide = decide;
  }

  covers(state: Uint8Array | undefined): boolean {
    const seen = this.#state;
    if (this.refusal !== undefined || state === seen) return true;
    return Boolean(state && seen && Buffer.compare(state, seen) === 0);
  }

  async renew(state: Uint8Array | undefined): Promise<void> {
    this.#state = state;
    this.#runs++;
    if (this.#runs > maxRuns) this.refusal = { error: keepsChanging() };
    else await this.#decide().catch((error) => this.refusal = { error });
  }
}

function keepsChanging(): CallError {
  const remedy = "Have that function use only read-only methods of the key, outside transactions.";
  return new CallError("conflict", "the key keeps changing while `authorize` runs", { remedy });
}

/** Returns the permit of a call that may get its earlier result, and nothing else. */
export function refusedPermit(error: unknown): Permit {
  return { tookMs: 0, refusal: { error }, covers: () => true, renew: () => Promise.resolve() };
}
