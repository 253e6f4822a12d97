/** Keeps the body of a transaction from reading one of its own keys past the transaction. */
import { CallError } from "../../../../core/mod.ts";
import type { CallArguments, CallPlan } from "../caller/attempts.ts";

/**
 * The owner refuses a plain change of such a key. But a plain read takes no lock, and any copy may
 * answer it, so it would return the state from before the transaction's changes.
 * @throws `too_deep`.
 */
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
