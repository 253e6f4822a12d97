/** A subscription to a session that reconnects and resumes after its last event. */
import { backoffMs, Call, isTransient, iterate } from "./call.ts";
import type { CallError } from "./error.ts";
import type { Gateways } from "./gateways.ts";
import type { CallOptions, ClientOptions, SessionEvent } from "./types.ts";

/** A session's events. Once a gateway has accepted it, transient failures only cause a pause. */
export function subscribe(
  gateways: Gateways,
  key: string,
  input: object | undefined,
  options: ClientOptions & CallOptions,
  own: CallOptions,
): AsyncIterator<unknown> {
  let call: Call | undefined;
  let after: number | undefined;
  async function* resuming() {
    for (let failures = 0;; failures++) {
      const isResuming = after !== undefined;
      call = new Call(
        gateways,
        "subscribe",
        isResuming ? { ...options, timeout: undefined } : options,
        key,
      );
      call.isStream = true;
      call.onPosition = (position) => {
        after = position;
        failures = 0;
      };
      try {
        const pauseMs = isResuming ? backoffMs(failures) : 0;
        const items = await call.make(isResuming ? { after } : input, undefined, own, pauseMs);
        for await (const item of items as AsyncIterable<SessionEvent<unknown>>) {
          after = item.sequence;
          yield item;
        }
        return;
      } catch (error) {
        if (after === undefined || !isTransient((error as CallError).problem)) throw error;
      }
    }
  }
  return iterate(Promise.resolve(resuming()), () => call?.cancel());
}
