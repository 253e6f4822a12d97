/** A request that a host holds until it has news. */
import type { CallContext } from "../../../core/contracts/services.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { onAbort } from "../../../core/kit/timeout.ts";

/** The time that an answer gets to be committed and reach its caller, in ms. */
const answerMs = 2000;

/** Calls `expire` after `ms`, before the call's deadline, or when its caller has gone. */
export function holdCall(
  host: Host,
  context: CallContext,
  ms: number,
  expire: () => void,
): Disposable {
  const held = new DisposableStack();
  const leftMs = context.signal.aborted ? 0 : context.deadline() - answerMs;
  held.use(host.after(Math.max(0, Math.min(ms, leftMs)), expire));
  held.use(onAbort(context.signal, expire));
  return held;
}
