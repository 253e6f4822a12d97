/** Handles a request with an idempotency key: runs its handler once, and replays the response. */
import type { MessageFields } from "@mycnet/protocols/frame";
import {
  asPromise,
  decodeFailure,
  encodeFailure,
  type ExchangeLoss,
  failureOf,
  type IncomingHandlers,
  isOwnRefusal,
  MycnetError,
  type NamedHandler,
} from "../../../../core/mod.ts";
import { keyedHandlerMs, type KeyedRequest, type Replay } from "../../../shared/calls/keyed.ts";
import { type Invocation, nothing } from "./invocation.ts";

/** Returns the fields of the first request with a key, whose handler may outlast its caller. */
export function withKeyedDeadline(fields: MessageFields): MessageFields {
  if (fields.deadlineMs === undefined) return fields;
  return { ...fields, deadlineMs: Math.max(fields.deadlineMs, keyedHandlerMs) };
}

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
  // The first request outlives its caller, so the loss is reported after its handler.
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
    if (isOwnRefusal(error)) request.release();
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
      if (isRunning) loss = reason;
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
