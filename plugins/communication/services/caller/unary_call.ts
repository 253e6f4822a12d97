/** An outgoing call that resolves to a single response. */
import type { CallError } from "../../../../core/mod.ts";
import { type CallArguments, type CallDependencies, type CallPlan, takenOver } from "./attempts.ts";
import type { FirstAttempt } from "./candidates.ts";
import { decodeBody } from "../wire.ts";
import { OutgoingCall } from "./outgoing_call.ts";

/** A call with a single response. */
export class UnaryCall extends OutgoingCall {
  readonly result: Promise<unknown>;
  #resolve!: (value: unknown) => void;
  #reject!: (error: CallError) => void;

  /** Starts the call at once. */
  constructor(
    deps: CallDependencies,
    plan: CallPlan,
    args: CallArguments,
    body: Uint8Array,
    first?: FirstAttempt,
  ) {
    super(deps, plan, args, body, first);
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    this.begin();
  }

  /** Cancels the call. `result` then never settles. */
  drop(): void {
    this.abandon();
  }

  protected override answered(body: Uint8Array): void {
    let value: unknown;
    try {
      value = decodeBody(body);
    } catch {
      return this.#reject(this.unreadable());
    }
    this.#resolve(value);
  }

  protected override failed(error: CallError): void {
    const again = takenOver(this.plan, this.args, error, this.spentMs);
    if (again === undefined) this.#reject(error);
    else this.#resolve(again);
  }
}
