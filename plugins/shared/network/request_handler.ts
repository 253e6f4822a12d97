/** Serves requests that must be answered while a node drains, when its messenger is paused. */
import type { Principal } from "@mycnet/protocols/identity";
import { encodeFailure, failureOf, type MessageHandler, textOf } from "../../../core/mod.ts";

/** A request. The link reuses the buffer of `body`, so decode or copy it before any `await`. */
export interface PeerRequest {
  readonly from: Principal;
  readonly route: string | undefined;
  readonly body: Uint8Array;
}

/**
 * Returns a handler for `Peers.handle` that replies with the result of `answer`.
 * @param failure replaces the text of an unexpected error, which the sender may not be allowed to see.
 */
export function requestHandler(
  answer: (request: PeerRequest) => Promise<Uint8Array>,
  failure?: string,
): MessageHandler {
  return {
    request(exchange, { route }, body) {
      Promise.try(answer, { from: exchange.link.peer, route, body })
        .then((reply) => exchange.respond(reply))
        .catch((error) => exchange.fail(encodeFailure(failureOf(error, failure ?? textOf(error)))));
      return { item() {}, end() {}, writable() {}, closed() {} };
    },
  };
}
