/** Handles a request with an idempotency key: runs its handler once, and replays the response. */
import {
  asPromise,
  decodeFailure,
  encodeFailure,
  type ExchangeLoss,
  failureOf,
  type IncomingHandlers,
  MycnetError,
  type NamedHandler,
} from "../../../../core/mod.ts";
import type { KeyedRequest, Replay } from "../../../shared/calls/keyed.ts";
import { wasNeverSent } from "../../../shared/calls/unsent.ts";
import { type Invocation, nothing } from "./invocation.ts";

/** Runs a request that has a key. Returns the handlers for its link. */
export function runKeyed(
  request: KeyedRequest,
  invocation: Invocation,
  handler: NamedHandler,
  body: Uint8Array<ArrayBuffer>,
): IncomingHandlers {
  if (!request.isFirst) {
    invocation.run((_bytes, context) => {
      const replay = request.replay(context);
      return replay instanceof Promise ? replay.then(responseOf) : responseOf(replay);
    }, body);
    return invocation;
  }
  // A lost link does not end the first request, so the loss is reported after its handler.
  let isRunning = true;
  let loss: ExchangeLoss | undefined;
  const ended = () => {
    isRunning = false;
    if (loss !== undefined) invocation.closed(loss);
  };
  const answered = (answer: Uint8Array | void) => {
    request.record(true, answer ?? nothing);
    ended();
  };
  const failed = (error: unknown) => {
    if (wasNeverSent(error)) request.release();
    else request.record(false, encodeFailure(failureOf(error, "the handler failed")));
    ended();
  };
  invocation.run((bytes, context) => {
    let result: ReturnType<NamedHandler>;
    try {
      result = handler(bytes, context);
    } catch (error) {
      failed(error);
      throw error;
    }
    const later = asPromise(result);
    if (later === undefined) answered(result as Uint8Array | void);
    else later.then(answered, failed);
    return later ?? result;
  }, body);
  return {
    item: (item) => invocation.item(item),
    end: () => {},
    writable: () => {},
    closed: (reason) => {
      if (reason.code === "link_lost" && isRunning) loss = reason;
      else invocation.closed(reason);
    },
  };
}

function responseOf(replay: Replay): Uint8Array<ArrayBuffer> {
  if ("ok" in replay && replay.ok) return replay.body as Uint8Array<ArrayBuffer>;
  if (!("ok" in replay)) throw new MycnetError(replay.code, replay.message);
  const { code, message, remedy } = decodeFailure(replay.body);
  throw new MycnetError(code, message, { remedy });
}
