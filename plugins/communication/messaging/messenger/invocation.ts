/** Runs the handler of one message or request, and sends its response. */
import type { MessageFields, Priority, TraceContext } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import type { ReliabilityLevel } from "@mycnet/protocols/negotiation";
import {
  abortSafely,
  type ArrivedMessage,
  asPromise,
  bindMethods,
  codeOf,
  codeOfReset,
  type ContextVariable,
  contextVariable,
  type Deadline,
  type Deadlines,
  encodeFailure,
  errorCodes,
  errorFields,
  type ExchangeLoss,
  failureOf,
  inCleanContext,
  type IncomingExchange,
  type IncomingHandlers,
  type Logger,
  type MessageContext,
  MycnetError,
  type NamedHandler,
  type PeerLink,
  RateLimitedLogger,
  type Span,
  type SqlDatabase,
  textOf,
} from "../../../../core/mod.ts";
import type { IntrusiveSetMember } from "../../../shared/collections/intrusive_set.ts";
import type { Tracing } from "../../../shared/calls/tracing.ts";
import { hungAfterMs } from "../../../shared/calls/hung_handlers.ts";
import { affinityOf } from "../../../shared/calls/relation.ts";
import { currentSlot } from "../../../shared/calls/suspects.ts";

export const nothing = new Uint8Array(0);
/** The reset message for requests that are refused because this node is stopping. */
export const stopping = "the serving node is stopping or reloading";

/** The guaranteed message whose handler has started the running code. */
export const guaranteedInvocation: ContextVariable<Invocation> = contextVariable();

export interface InvocationSetup {
  readonly log: Logger;
  readonly rareLog: RateLimitedLogger;
  readonly deadlines: Deadlines;
  readonly tracing: Tracing;
  /** The timeout for the handler of a guaranteed message. */
  longestMs(): number;
  /** Called when the invocation has ended, for any reason. */
  done(invocation: Invocation): void;
  /** Called when a handler fails and no sender will learn of it. */
  lost(): void;
  /** Called when the handler of a request fails with an error that has no known code. */
  failedRequest(): void;
  /** Called when the handler returns, which may be long after `done`. */
  handled(invocation: Invocation): void;
}

/**
 * The handling of one message or request. Code paths that need closures are separate methods,
 * because V8 allocates a closure's context on entering the function, whichever path is taken.
 */
export class Invocation implements MessageContext, IncomingHandlers, IntrusiveSetMember {
  static {
    bindMethods(this, "transaction");
  }

  setIndex = -1;
  /** The slots of its sender's quota that it holds until the handler returns. */
  places = 1;
  readonly from: Principal;
  readonly name: string;
  readonly priority: Priority;
  readonly affinity: string | undefined;
  readonly fencingEpoch: number | undefined;
  readonly timeLeftMs: number | undefined;
  readonly reliability: ReliabilityLevel;
  readonly redelivered: boolean;
  /** Set for an acknowledged message. */
  readonly arrived: ArrivedMessage | undefined;
  /** The error, once the invocation has failed. */
  failure: unknown;
  /** Set by `withFencing` if the handler has to wait for the check of its fencing token. */
  fenceCheck: Promise<void> | undefined;
  /** Set by `node.messages`, whose loop handles the message outside the handler's async context. */
  isReadByLoop = false;
  readonly #setup: InvocationSetup;
  #finished: PromiseWithResolvers<void> | undefined;
  readonly #exchange: IncomingExchange | undefined;
  #deadline: Deadline | undefined;
  /** Created on the first use of `signal`. Most handlers never use it. */
  #abort: AbortController | undefined;
  #ended: MycnetError | undefined;
  #over = false;
  /**
   * True once the handler's transaction has succeeded. The message is then not redelivered, even if
   * the handler throws.
   */
  #noted = false;
  readonly #trace: TraceContext | undefined;
  #span: Span | undefined;

  /**
   * @param exchange Undefined for a one-way message.
   * @param arrived Set for an acknowledged message.
   */
  constructor(
    setup: InvocationSetup,
    from: Principal,
    name: string,
    fields: MessageFields,
    exchange: IncomingExchange | undefined,
    arrived?: ArrivedMessage,
  ) {
    this.#setup = setup;
    this.#exchange = exchange;
    this.arrived = arrived;
    this.from = from;
    this.reliability = arrived?.level ?? "best-effort";
    this.redelivered = arrived?.redelivered ?? false;
    this.name = name;
    this.priority = fields.priority ?? "normal";
    this.affinity = affinityOf(fields);
    this.fencingEpoch = fields.fencingEpoch;
    this.timeLeftMs = fields.deadlineMs;
    this.#trace = fields.trace;
  }

  get signal(): AbortSignal {
    if (this.#abort === undefined) {
      this.#abort = new AbortController();
      if (this.#ended !== undefined) this.#abort.abort(this.#ended);
    }
    return this.#abort.signal;
  }

  transaction<T>(work: (database: SqlDatabase) => T): T {
    const transaction = this.arrived?.transaction;
    if (transaction !== undefined) {
      const result = transaction(work);
      this.#noted = true;
      return result;
    }
    throw new MycnetError(
      "invalid_argument",
      `"${this.name}" was sent with reliability ${this.reliability}; only guaranteed ` +
        "messages have a transaction",
    );
  }

  /** See `FenceFields`. */
  get isOneWay(): boolean {
    return this.#exchange === undefined;
  }

  /** True once the invocation has responded, failed or been cancelled. */
  get over(): boolean {
    return this.#over;
  }

  /** Resolves when the invocation ends, or rejects with its error. */
  finished(): Promise<void> {
    this.#finished ??= Promise.withResolvers();
    return this.#finished.promise;
  }

  /** Runs the handler. Never throws. */
  run(handler: NamedHandler, bytes: Uint8Array<ArrayBuffer>): void {
    // A suspect keeps its slot, so that it can lend it to a job or a run that it awaits.
    const slot = this.reliability === "guaranteed" && this.redelivered
      ? currentSlot.getStore()
      : undefined;
    const handle = (): void => {
      if (this.#setup.tracing.idle(this.#trace)) this.#handle(handler, bytes);
      else this.#handleTraced(handler, bytes);
    };
    if (this.reliability !== "guaranteed") return inCleanContext(handle);
    const start = slot === undefined ? handle : () => currentSlot.run(slot, handle);
    inCleanContext(() => guaranteedInvocation.run(this, start));
  }

  #handleTraced(handler: NamedHandler, bytes: Uint8Array<ArrayBuffer>): void {
    const { tracing } = this.#setup;
    const trace = this.#trace;
    // One-way messages can be numerous, so they get a span only as part of an existing trace.
    if (this.#exchange !== undefined || trace !== undefined) {
      const kind = this.#exchange === undefined ? "consumer" : "server";
      const work = { service: "messenger", method: this.name, peer: this.from.id };
      this.#span = tracing.begin({ kind, ...work }, trace);
    }
    tracing.run(this.#span, trace, () => this.#handle(handler, bytes));
  }

  #handle(handler: NamedHandler, bytes: Uint8Array<ArrayBuffer>): void {
    let result: ReturnType<NamedHandler>;
    try {
      result = handler(bytes, this);
    } catch (error) {
      this.#setup.handled(this);
      return this.#fail(error);
    }
    const later = asPromise(result);
    if (later !== undefined) return this.#answerLater(later);
    this.#setup.handled(this);
    this.#answer(result as Uint8Array | void);
  }

  #answerLater(later: Promise<Uint8Array | void>): void {
    later.then((answer) => {
      this.#setup.handled(this);
      this.#answer(answer);
    }, (error) => {
      this.#setup.handled(this);
      this.#fail(error);
    });
  }

  /** Starts the deadline timer. Called if the handler did not finish synchronously. */
  kept(): void {
    if (this.reliability === "guaranteed") {
      this.#deadline = this.#setup.deadlines.add(this.#setup.longestMs(), () => {
        // `internal` counts as a failed attempt, which a transient code such as `timeout` would
        // not.
        const why = "the handler exceeded plugins.messenger.handlerTimeout";
        this.#end(new MycnetError("internal", why));
      });
      return;
    }
    if (this.#exchange === undefined) {
      this.#deadline = this.#setup.deadlines.add(hungAfterMs, () => this.#logHang());
      return;
    }
    if (this.timeLeftMs === undefined) return;
    this.#deadline = this.#setup.deadlines.add(this.timeLeftMs, () => this.#expire());
  }

  /** Aborts the invocation because this node is stopping. */
  stop(): void {
    this.#exchange?.reset("shutting_down", stopping);
    this.#end(new MycnetError("closed", "this node is stopping or reloading"));
  }

  item(body: Uint8Array): void {
    // These requests have no items. Returning the credit lets a sender that uploads some anyway
    // finish.
    this.#exchange?.grant(body.length);
  }
  end(): void {}
  writable(): void {}

  closed({ code, message }: ExchangeLoss): void {
    const why = message === "" ? `the sender cancelled the request (${code})` : message;
    this.#end(new MycnetError(codeOfReset(code), why));
  }

  #expire(): void {
    this.#exchange?.reset("deadline_exceeded", "the handler timed out");
    this.#end(new MycnetError("deadline_exceeded", "the deadline passed"));
  }

  #answer(answer: Uint8Array | void): void {
    if (this.#over) return;
    // Nobody reads the result of a one-way message.
    if (this.#exchange === undefined) return this.#finish();
    if (!(answer instanceof Uint8Array) && (answer ?? undefined) !== undefined) {
      return this.#fail(new TypeError(`the handler returned ${textOf(answer)} instead of bytes`));
    }
    if (this.#exchange.link.full) this.#waitForRoom(this.#exchange.link, answer);
    else this.#respond(answer);
  }

  /**
   * Holds the response until the link is writable. The limit on exchanges thereby bounds the memory
   * used for a peer that does not read.
   */
  #waitForRoom(link: PeerLink, answer: Uint8Array | void): void {
    link.writable(undefined, answer?.length).then(
      () => this.#respond(answer),
      (error) => this.#noRoom(error),
    );
  }

  /** The link is closed, which the exchange also reports, or has too many queued responses. */
  #noRoom(error: unknown): void {
    if (this.#over || codeOf(error) !== "overloaded") return;
    this.#exchange?.reset("overloaded", "too many unread responses are queued");
    this.#end(error as MycnetError);
  }

  #respond(answer: Uint8Array | void): void {
    if (this.#over) return;
    this.#exchange?.respond(answer ?? nothing);
    this.#finish();
  }

  #fail(error: unknown): void {
    if (this.#over) return;
    const code = codeOf(error);
    const known = code !== undefined && Object.hasOwn(errorCodes, code);
    // Log only errors that are not reported elsewhere. Delivery logs those that it retries, and a
    // requester receives those with a known code.
    const isLost = this.#exchange === undefined &&
      (this.reliability !== "guaranteed" || this.#noted);
    if (isLost) this.#setup.lost();
    const isUnexpected = this.#exchange !== undefined && !known;
    if (isUnexpected) this.#setup.failedRequest();
    if (isLost || isUnexpected) this.#logFailure(error);
    const failure = failureOf(error, `the handler of "${this.name}" failed`);
    this.#exchange?.fail(encodeFailure(failure));
    this.failure = error ?? "nothing";
    this.#finish({ code: code ?? "internal", message: textOf(error) });
  }

  #logHang(): void {
    const fields = { name: this.name, from: this.from.id, runningMs: hungAfterMs };
    this.#setup.rareLog.say("warn", "Message handler has not returned.", fields, this.name);
  }

  #logFailure(error: unknown): void {
    const { name, from } = this;
    const what = errorFields(error);
    this.#setup.rareLog.say("error", "Message handler failed.", {
      name,
      from: from.id,
      ...what,
      ...(this.#noted ? { transaction: "committed: the message will not be redelivered" } : {}),
    }, `${name} ${what.error}`);
  }

  #end(reason: MycnetError): void {
    if (this.#over) return;
    this.#ended = this.failure = reason;
    this.#finish(reason);
    if (this.#abort !== undefined) {
      abortSafely(this.#abort, reason, (error) => {
        this.#setup.log.error("Abort listener of a message threw.", errorFields(error));
      });
    }
  }

  #finish(failure?: { readonly code: string; readonly message: string }): void {
    this.#over = true;
    this.#span?.end(failure);
    this.#deadline?.cancel();
    this.#setup.done(this);
    if (this.failure === undefined) this.#finished?.resolve();
    else this.#finished?.reject(this.failure);
  }
}
