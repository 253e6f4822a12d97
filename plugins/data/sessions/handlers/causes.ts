/** Describes the call, timer or transaction that has made a change, for the history. */
import { requestIdOf } from "../../../../core/mod.ts";
import type { Cause } from "../../shards/term/term_part.ts";
import type { Invocation } from "./session_type.ts";

const maxTextLength = 128;

/** Returns the cause of a handler's change. */
export function causeOfHandler(kind: Cause["kind"], invocation: Invocation): Cause {
  const { key, method, call, effects, transaction } = invocation;
  const caller = call.metadata.client?.slice(0, maxTextLength).toWellFormed() ?? call.caller.id;
  return {
    kind,
    name: method.name,
    id: requestIdOf(call) ?? transaction,
    by: kind === "timer" ? undefined : caller,
    erased: effects.erasesHistory ? [key] : undefined,
  };
}

/** Adds a handler to the cause of a transaction's changes, which commit as one. */
export function causeOfTransaction(invocation: Invocation, earlier: Cause | undefined): Cause {
  const cause = causeOfHandler("transaction", invocation);
  if (earlier === undefined) return cause;
  const methods = new Set([...earlier.name!.split(", "), cause.name]);
  const name = [...methods].join(", ").slice(0, maxTextLength);
  return { ...earlier, name, erased: [...earlier.erased ?? [], ...cause.erased ?? []] };
}
