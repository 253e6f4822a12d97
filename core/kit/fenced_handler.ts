/** Checks the fencing token of a call or message before its handler runs. */
import type { FenceFields, Locks } from "../contracts/locks.ts";

/** The context of a call or message. */
interface FencedContext extends FenceFields {
  /** If the context has this field, it gets the pending check, whose outcome a sender awaits. */
  fenceCheck?: Promise<void> | undefined;
}

/** Wraps a handler with the check. @param isStream true if the handler returns a stream. */
export function withFencing<In, C extends FenceFields, R>(
  fences: Pick<Locks, "admit">,
  handler: (input: In, context: C) => R,
  isStream = false,
): (input: In, context: C) => R {
  return (input, context) => {
    if (context.fencingEpoch === undefined) return handler(input, context);
    const waiting = fences.admit(context);
    if (waiting === undefined) return handler(input, context);
    if ("fenceCheck" in context) (context as FencedContext).fenceCheck = waiting;
    if (!isStream) return waiting.then(() => handler(input, context)) as R;
    return (async function* () {
      await waiting;
      yield* handler(input, context) as AsyncIterable<unknown>;
    })() as R;
  };
}
