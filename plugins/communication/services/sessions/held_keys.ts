/**
 * Refuses a plain call, made inside a transaction's body, to a key that the transaction has locked.
 *
 * The owner would refuse a plain change of such a key. But a plain read takes no lock and any copy
 * may answer it, so it would return the state from before the transaction's changes.
 */
import { CallError } from "../../../../core/mod.ts";
import type { CallArguments, CallPlan } from "../caller/attempts.ts";

/** @throws `too_deep` if the call bypasses a transaction that holds its key. */
export function checkNotHeld({ target, ambient }: CallPlan, args: CallArguments): void {
  const { key, transaction } = args.session!;
  const session = `${target.service}/${key}`;
  if (transaction !== undefined || !ambient?.holds?.(session)) return;
  throw new CallError(
    "too_deep",
    `a plain call to ${session} comes from a transaction that holds it`,
    {
      remedy: "Call it through tx.session or tx.table, or after the transaction.",
    },
  );
}
