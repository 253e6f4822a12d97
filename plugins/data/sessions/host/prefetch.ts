/** Reads a call's session before the call runs, so that a cold key does not block the others. */
import { recordRow } from "@mycnet/protocols/sessions";
import { CallError } from "../../../../core/kit/failure.ts";
import type { SessionCallContext } from "../../../../core/kit/session_call.ts";
import type { Term } from "./term.ts";

/** Returns a promise if the session has to be read. It rejects if the call has ended by then. */
export function prefetchFor(term: Term, context: SessionCallContext): Promise<void> | undefined {
  return term.copy.prefetch(recordRow(context.sessionCall.key))?.then(() => {
    if (context.deadline() > 0) return;
    const message = "the deadline passed while the session was read from disk";
    throw new CallError("deadline_exceeded", message);
  });
}
