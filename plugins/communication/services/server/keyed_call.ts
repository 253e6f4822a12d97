/**
 * The server side of a call that carries an idempotency key.
 *
 * It is admitted, authorized and passed through middleware like any other call. Just before its
 * handler, it takes the key (call_keys.ts). The first call then runs, and its answer is stored before
 * it is sent. Once it has the key, it outlives its caller: only its own deadline, or the end of its
 * server, aborts it.
 *
 * A repeat waits for the first call in place of the handler, and counts against the concurrency limit
 * meanwhile. Whatever its middleware returns, the first call's answer is sent.
 */
import type { MessageFields } from "@mycnet/protocols/frame";
import {
  type CallContext,
  copyOf,
  encodeFailure,
  type IncomingHandlers,
  type Schema,
} from "../../../../core/mod.ts";
import type { HeldKey, WaitingCall } from "../../../shared/calls/key_claims.ts";
import { keyedHandlerMs, lastingOutcome, type Replay } from "../../../shared/calls/keyed.ts";
import type { ServerExchange } from "./incoming_call.ts";
import type { ServedMethod } from "./served_method.ts";
import { decodeBody, responseQueueFull } from "../wire.ts";

/** The idempotency key of one call. */
export interface CallKey {
  /** Takes the key, or returns what the call gets in place of running. It never rejects. */
  take(call: WaitingCall): Promise<HeldKey | Replay>;
  /** True if an earlier call has the key. @throws if that cannot be found out. */
  isUsed(): Promise<boolean>;
}

/** The served call behind a {@linkcode KeyedExchange}. */
interface ExtensibleCall extends IncomingHandlers {
  extendDeadline(leastMs: number): void;
}

/** Stands between a served call and its exchange, and between the call and its handler. */
export class KeyedExchange<M extends ServedMethod> implements ServerExchange {
  /** The method to serve. Its handler takes the key first. */
  readonly method: M;
  readonly keeps = true;
  sending: Promise<void> | undefined;
  readonly #key: CallKey;
  /** Set if `authorize` has refused the call, which may then only be a repeat. */
  #denied: { readonly refusal: unknown } | undefined;
  /** Undefined once the caller can no longer be answered on it. */
  #exchange: ServerExchange | undefined;
  /** Set as soon as the call is admitted, and so before it has the key. */
  #call: ExtensibleCall | undefined;
  /** Middleware may call the handler more than once. */
  #taking: Promise<void> | undefined;
  /** Set from the taking of the key until it is settled. */
  #held: HeldKey | undefined;
  #replay: Replay | undefined;
  #isEnded = false;

  constructor(method: M, exchange: ServerExchange, key: CallKey) {
    this.#exchange = exchange;
    this.#key = key;
    const isRepeat = (): boolean => this.#replay !== undefined;
    this.method = {
      ...method,
      definition: {
        ...method.definition,
        get output() {
          return isRepeat() ? anything : method.definition.output;
        },
      },
      lasting: true,
      isKeyed: true,
      allowRepeat: (refusal) => {
        this.#denied = { refusal };
        return key.isUsed();
      },
      handler: async (input, context) => {
        await (this.#taking ??= this.#take(context));
        const replay = this.#replay;
        if (replay === undefined) return method.handler(input, context);
        return "ok" in replay && replay.ok ? decodeBody(replay.body) : undefined;
      },
    };
  }

  respond(body: Uint8Array, fields?: MessageFields): boolean {
    this.#answer(true, body, fields);
    return true;
  }

  fail(body: Uint8Array, fields?: MessageFields): void {
    this.#answer(false, body, fields);
  }

  part(failure: Uint8Array): void {
    this.#exchange?.fail(failure);
    this.#exchange = undefined;
  }

  /** Returns the handlers for the link. The caller can end only a call that has not taken its key. */
  handlers(call: ExtensibleCall): IncomingHandlers {
    this.#call = call;
    return {
      item: () => {},
      end: () => {},
      writable: () => {},
      closed: (reason) => {
        this.#exchange = undefined;
        if (this.#held === undefined && !this.#isEnded) call.closed(reason);
      },
    };
  }

  // A call with a key has no items.
  item(): boolean {
    return true;
  }
  grant(): void {}

  async #take(context: CallContext): Promise<void> {
    const taken = await this.#key.take(context);
    if (!("settle" in taken)) return void (this.#replay = taken);
    const mayRun = this.#denied === undefined && !context.signal.aborted && !this.#isEnded;
    if (mayRun) {
      this.#held = taken;
      this.#call!.extendDeadline(keyedHandlerMs);
      return;
    }
    await taken.settle(undefined);
    if (this.#denied !== undefined) throw this.#denied.refusal;
    const message = "the call ended before its handler had started";
    this.#replay = { code: "unavailable", message, mayHaveRun: false };
  }

  #answer(ok: boolean, body: Uint8Array, fields: MessageFields | undefined): void {
    this.#isEnded = true;
    const replay = this.#replay;
    if (replay !== undefined) {
      if ("code" in replay) this.#send(false, encodeFailure(replay));
      else this.#send(replay.ok, replay.body);
      return;
    }
    const outcome = lastingOutcome(ok, body, this.method.definition.idempotent);
    // The body is valid only until this method returns.
    const own = ok ? outcome!.body : copyOf(body);
    const settling = this.#held?.settle(outcome);
    this.#held = undefined;
    if (settling === undefined) this.#send(ok, own, fields);
    else this.sending = settling.then(() => this.#send(ok, own, fields));
  }

  /** Responds once the link is writable, which bounds the cost of a peer that does not read. */
  #send(ok: boolean, body: Uint8Array, fields?: MessageFields): void {
    const exchange = this.#exchange;
    if (!ok) return exchange?.fail(body, fields);
    if (!exchange?.link?.full) return void exchange?.respond(body, fields);
    exchange.link.writable(undefined, body.length).then(
      () => exchange.respond(body, fields),
      // Does nothing if the link is closed.
      () => exchange.fail(encodeFailure(responseQueueFull)),
    );
  }
}

/** The first call's values were parsed with the method's own schemas. */
const anything: Schema = {
  "~standard": { version: 1, vendor: "mycnet", validate: (value) => ({ value }) },
};
