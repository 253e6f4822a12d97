/**
 * The server side of calls that carry an idempotency key. plugins/shared/calls/keyed.ts has the guarantees.
 *
 * The first call of a key is served like any other, and its response is recorded. It continues if
 * its link is lost. If its caller gives up, its signal aborts, but a response is still recorded.
 *
 * A repeat is served as a call too, so middleware can refuse it, and it counts against the
 * concurrency limit while it waits. Its handler only waits for the first call. Whatever the
 * middleware returns, the first call's response is sent.
 */
import type { MessageFields } from "@mycnet/protocols/frame";
import { encodeFailure, type IncomingHandlers, type Schema } from "../../../../core/mod.ts";
import {
  abandonedRefusal,
  inputBytes,
  type KeyedRequest,
  type KeyedRequests,
  type Refusal,
  type Replay,
} from "../../../shared/calls/keyed.ts";
import type { ServerExchange } from "./incoming_call.ts";
import type { ServedMethod } from "./served_method.ts";
import { decodeBody, responseQueueFull } from "../wire.ts";

/** Registers a call with a key. Returns the exchange to serve it on, or why it is refused. */
export function enterKeyed<M extends ServedMethod>(
  requests: KeyedRequests,
  method: M,
  caller: string,
  key: string,
  exchange: ServerExchange,
  body: Uint8Array,
  claims: string | undefined,
): KeyedExchange<M> | Refusal {
  const subject = `${method.service.name}/${method.name}`;
  if (method.streaming || method.uploads) {
    const message =
      `${subject} is a streaming method, so its response is not cached; omit idempotencyKey`;
    return { code: "invalid_argument", message, mayHaveRun: false };
  }
  const request = requests.enter(caller, subject, key, canonicalInput(body), claims);
  return request.refusal ?? new KeyedExchange(method, exchange, request);
}

/**
 * Returns the input's canonical bytes. An undecodable input is refused later, so its raw bytes will
 * do.
 */
function canonicalInput(body: Uint8Array): Uint8Array {
  try {
    return inputBytes(decodeBody(body));
  } catch {
    return body;
  }
}

/** Adapts a {@linkcode KeyedRequest} to the exchange on which a served call responds. */
class KeyedExchange<M extends ServedMethod> implements ServerExchange {
  /** The method to serve; for a repeat, one that waits for the first call. */
  readonly method: M;
  readonly keeps: boolean;
  readonly #request: KeyedRequest;
  /** Undefined once the caller can no longer be answered on it. */
  #exchange: ServerExchange | undefined;
  #replay: Replay | undefined;

  constructor(method: M, exchange: ServerExchange, request: KeyedRequest) {
    this.#exchange = exchange;
    this.#request = request;
    this.keeps = request.isFirst;
    this.method = request.isFirst ? method : {
      ...method,
      definition: { input: anything, output: anything },
      lasting: true,
      handler: async (_input, context) => {
        const replay = this.#replay = await request.replay(context);
        return "ok" in replay && replay.ok ? decodeBody(replay.body) : undefined;
      },
    };
  }

  respond(body: Uint8Array, fields?: MessageFields): boolean {
    if (!this.keeps) return this.#sendReplay();
    this.#request.record(true, body);
    return this.#send(body, fields);
  }

  fail(body: Uint8Array, fields?: MessageFields): void {
    if (this.#replay !== undefined) return void this.#sendReplay();
    this.#request.record(false, body);
    this.#exchange?.fail(body, fields);
  }

  part(failure: Uint8Array): void {
    this.#exchange?.fail(failure);
    this.#exchange = undefined;
  }

  released(): void {
    this.#request.release();
  }

  /** Returns the handlers for the link. A lost link does not end a first call. */
  handlers(call: IncomingHandlers): IncomingHandlers {
    if (!this.keeps) return call;
    return {
      item: () => {},
      end: () => {},
      writable: () => {},
      closed: (reason) => {
        this.#exchange = undefined;
        if (reason.code !== "link_lost") call.closed(reason);
      },
    };
  }

  // A call with a key has no items.
  item(): boolean {
    return true;
  }
  grant(): void {}

  #sendReplay(): true {
    const replay = this.#replay ?? abandonedRefusal(this.#request.subject);
    if ("code" in replay) this.#exchange?.fail(encodeFailure(replay));
    else if (replay.ok) this.#send(replay.body);
    else this.#exchange?.fail(replay.body);
    return true;
  }

  /** Responds once the link is writable, which bounds the cost of a peer that does not read. */
  #send(body: Uint8Array, fields?: MessageFields): boolean {
    const exchange = this.#exchange;
    if (!exchange?.link?.full) return exchange?.respond(body, fields) ?? true;
    exchange.link.writable(undefined, body.length).then(
      () => exchange.respond(body, fields),
      // Does nothing if the link is closed.
      () => exchange.fail(encodeFailure(responseQueueFull)),
    );
    return false;
  }
}

/** The first call's values were parsed with the method's own schemas. */
const anything: Schema = {
  "~standard": { version: 1, vendor: "mycnet", validate: (value) => ({ value }) },
};
