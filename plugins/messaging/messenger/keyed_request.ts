/** Handles a request with an idempotency key: runs its handler once, and replays the response. */
import type { NamedHandler } from "../../../core/contracts/messenger.ts";
import type { IncomingHandlers } from "../../../core/contracts/peers.ts";
import { eventual } from "../../../core/kernel/callback.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { decodeFailure, encodeFailure, failureOf } from "../../../core/kit/failure.ts";
import {
  type Answerable,
  cameToNothing,
  type KeyedRequests,
  type Outcome,
  type Recorder,
  type Refusal,
} from "../../shared/keyed.ts";
import { nothing } from "./invocation.ts";

/** The messenger answers by itself; this only remembers. */
const nobody: Answerable = { respond: () => true, fail: () => {} };
type Bytes = Uint8Array<ArrayBuffer>;

/** How a request with a key is handled. */
interface KeyedHandling {
  readonly handler: NamedHandler;
  /** What the link is to tell: a lost link does not end what has begun. */
  handlers(invocation: IncomingHandlers): IncomingHandlers;
}

/** Finds out what is to be done with a request. `body` is valid during the call only. */
export function handleKeyed(
  requests: KeyedRequests,
  caller: string,
  name: string,
  key: string,
  body: Uint8Array,
  handler: NamedHandler,
): KeyedHandling {
  const entrance = requests.enter(caller, name, key, body, nobody);
  switch (entrance.kind) {
    case "refused":
      return once(() => refuse(entrance.refusal));
    case "repeat": {
      const { outcome, leave } = entrance;
      if (!(outcome instanceof Promise)) return once(() => answerOf(name, outcome));
      return once((_bytes, { signal }) => {
        signal.addEventListener("abort", leave);
        return outcome.then((it) => answerOf(name, it));
      });
    }
    case "first":
      return new FirstRequest(entrance.recorder, handler);
  }
}

class FirstRequest implements KeyedHandling {
  readonly #recorder: Recorder;
  #settled = false;
  #lost: (() => void) | undefined;
  readonly handler: NamedHandler;

  constructor(recorder: Recorder, handler: NamedHandler) {
    this.#recorder = recorder;
    this.handler = (bytes, context) => {
      let result: ReturnType<NamedHandler>;
      try {
        result = handler(bytes, context);
      } catch (error) {
        this.#failed(error);
        throw error;
      }
      const later = eventual(result);
      if (later === undefined) this.#answered(result as Uint8Array | void);
      else later.then((it) => this.#answered(it), (error) => this.#failed(error));
      return later ?? result;
    };
  }

  handlers(invocation: IncomingHandlers): IncomingHandlers {
    return {
      item: (body) => invocation.item(body),
      end: () => invocation.end(),
      writable: () => invocation.writable(),
      closed: (reason) => {
        if (reason.code !== "link_lost" || this.#settled) invocation.closed(reason);
        else this.#lost = () => invocation.closed(reason);
      },
    };
  }

  #answered(answer: Uint8Array | void): void {
    this.#recorder.respond(answer ?? nothing);
    this.#over();
  }

  #failed(error: unknown): void {
    this.#recorder.fail(encodeFailure(failureOf(error, "the handler failed")));
    this.#over();
  }

  #over(): void {
    this.#settled = true;
    this.#lost?.();
  }
}

function once(handler: NamedHandler): KeyedHandling {
  return { handler, handlers: (invocation) => invocation };
}

function answerOf(name: string, outcome: Outcome | undefined): Bytes {
  if (outcome === undefined) return refuse(cameToNothing(name));
  if (outcome.ok) return outcome.body as Bytes;
  const { code, message } = decodeFailure(outcome.body);
  throw new MycnetError(code, message);
}

function refuse({ code, message }: Refusal): never {
  throw new MycnetError(code, message);
}
