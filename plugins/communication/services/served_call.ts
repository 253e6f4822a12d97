/**
 * One incoming call, from the bytes of its input to the bytes of its response.
 *
 * The steps are: decode, authorize a gateway's request, run the middleware, validate the input, run the handler, validate the
 * result, encode, respond. A unary method with synchronous schemas and handler needs no promise.
 *
 * A call ends in two steps. It is *over* when its exchange has ended: it has responded, or the
 * caller is gone. It is *released* when its handler has finished. Only then is its slot in the
 * concurrency limit freed, or callers that cancel at once could start handlers without bound. In
 * between, its signal is aborted, its nested calls are cancelled, and its stream is closed. A
 * stream that does not close promptly is assumed to be idle, and frees its slot anyway. A call that
 * is still queued (backlog.ts) is released as soon as it is over.
 */
import type { MessageFields, Priority, TraceContext } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import { inputBytes } from "../../shared/calls/keyed.ts";
import type {
  IncomingExchange,
  IncomingHandlers,
  PeerLink,
} from "../../../core/contracts/peers.ts";
import type { AnySchema } from "../../../core/contracts/services.ts";
import type { Span } from "../../../core/contracts/telemetry.ts";
import { abortSafely, asPromise } from "../../../core/kernel/callback.ts";
import { codeOf } from "../../../core/kernel/errors.ts";
import { errorFields, type Host, type LogFields, type Logger } from "../../../core/kernel/host.ts";
import type { SchemaIssue, SchemaResult } from "../../../core/kernel/schema.ts";
import type { IntrusiveSetMember } from "../../shared/collections/intrusive_set.ts";
import {
  CallError,
  codeOfReset,
  encodeFailure,
  type ExchangeLoss,
  type Failure,
} from "../../../core/kit/failure.ts";
import { formatIssues, parseValue } from "../../../core/kit/parsing.ts";
import { copyOf } from "../../../core/kit/slab.ts";
import type { CachedClock, Deadline, Deadlines } from "../../../core/kit/time.ts";
import {
  BackgroundCall,
  type NestedCall,
  type ParentCall,
  runIn,
  serveOnStack,
  serveWithin,
} from "../../../core/kit/call_context.ts";
import { inputError } from "../../../core/kit/define_service.ts";
import {
  controlMethod,
  isMarker,
  isNotOwner,
  outOfTurn,
  type SessionCall,
} from "../../../core/kit/session_call.ts";
import { type CallCheck, isFromGateway, lacksAuthorize } from "./authorization/call_check.ts";
import { type DeclaredError, declaredErrorOf, howToDeclare } from "./declared_error.ts";
import type { CallTurn, CallTurns } from "./sessions/call_turns.ts";
import { decodeSessionCall, isSessionCall } from "./sessions/session_wire.ts";
import { ItemQueue, ParsedUpload } from "./items.ts";
import { type Source, sourceOf } from "../../../core/kit/item_source.ts";
import { handlerLog } from "../../../core/kit/handler_log.ts";
import { requestIdOf } from "../../../core/kit/request_id.ts";
import type { MiddlewareChain } from "./middleware.ts";
import { decodeBody, encodeBody, encodeBodyShared, responseQueueFull } from "./wire.ts";
import { contextOf, middlewareCallOf } from "./handler_context.ts";
import { isEndless, type ServedMethod } from "./served_method.ts";
import { meantForCaller } from "./handler_errors.ts";
import { Recheck, type RecheckedStream, undecided } from "../../shared/calls/recheck.ts";

const nothing = new Uint8Array(0);
/** The retry budget for nested calls if the caller sent none. */
const defaultRetryBudget = 2;
/** How long a stream that is being closed may keep its slot. */
const closingMs = 100;
/** If a stream has no item after this long, the caller is told that it was accepted. */
const acceptMs = 100;
/** In a drain, an endless stream ends once it has had no item for this long, in ms. */
const quietMs = 20;

/** An exchange as the server needs it. */
export type ServerExchange =
  & Pick<IncomingExchange, "respond" | "fail" | "item" | "grant">
  & {
    readonly link?: Pick<PeerLink, "full" | "takesCritical" | "writable">;
    /** True if the handler's result is recorded even if the caller cancels. */
    readonly keeps?: boolean;
    /**
     * For an exchange that `keeps`: sends a failure to the caller without recording it as the
     * result.
     */
    part?(failure: Uint8Array): void;
    /** Tells the caller that its stream was accepted. */
    accept?(): void;
    /** Called when the handler has finished, whether or not it responded. */
    released?(): void;
  };

/** The part of the server that a served call uses. */
export interface ServedCallOwner {
  readonly host: Host;
  readonly clock: CachedClock;
  readonly deadlines: Deadlines;
  readonly chain: MiddlewareChain;
  readonly callTurns: CallTurns;
  /** The load reported in responses; undefined while the process is idle. */
  readonly loadHint: number | undefined;
  /** True if a caller's session call may wait on this node for the one before it. */
  mayWaitForTurn(caller: Principal): boolean;
  /** True if the cluster has had an `authorize` function for a service. */
  isGuarded(service: string): boolean;
  /** Returns why a call may not start, if the node is short of memory and the call is new work. */
  memoryRefusal(call: ServedCall): Failure | undefined;
  /** Called when the handler has finished. `code` is set if the call failed. */
  released(call: ServedCall, code: string | undefined): void;
}

/** An incoming call, from decoding to response. Its exchange and its handler end independently. */
export class ServedCall implements IncomingHandlers, ParentCall, IntrusiveSetMember {
  setIndex = -1;
  readonly method: ServedMethod;
  readonly caller: Principal;
  metadata: Readonly<Record<string, string>>;
  readonly priority: Priority;
  readonly affinity: string | undefined;
  readonly fencingEpoch: number | undefined;
  readonly depth: number;
  /** The size of its input. */
  readonly bytes: number;
  retriesLeft: number;
  sessions: readonly string[] | undefined;
  terms: ParentCall["terms"];
  /** The session fields, once the body of a session call has been decoded. */
  sessionCall: SessionCall | undefined;
  /** See `SessionCallContext.sentInput`. */
  sentInput: Uint8Array | undefined;
  /** True once the exchange is over. */
  over = false;
  /** True once the handler has finished. */
  finished = false;
  /** True once the call has started, directly or from the backlog. */
  begun = false;
  /** The call's entry in the backlog, if it had to wait. Disposed when the call is released. */
  waiting: Disposable | undefined;
  /** The caller's trace context, if any. */
  readonly trace: TraceContext | undefined;
  /** Ends with the handler; undefined without a tracer. */
  span: Span | undefined;
  /** For a sampled call: when it was admitted, and the weight of the sample (meter.ts). */
  timing: { readonly sinceMs: number; readonly times: number } | undefined;
  #failure: Pick<Failure, "code" | "message" | "details"> | undefined;
  readonly #owner: ServedCallOwner;
  readonly #exchange: ServerExchange;
  readonly #budget: number;
  /** In the host's monotonic milliseconds. */
  #deadlineAt: number;
  #started = false;
  #aborted: CallError | undefined;
  #controller: AbortController | undefined;
  #deadline: Deadline | undefined;
  #nested: Set<NestedCall> | undefined;
  #uploaded: ItemQueue<unknown> | undefined;
  #upload: ParsedUpload | undefined;
  /** The handler's stream, until it has ended. */
  #source: Source<unknown> | undefined;
  #room: (() => void) | undefined;
  #recheck: Recheck | undefined;
  /** True once the call has freed its slot. */
  #left = false;
  /** The number of items sent and received. */
  #items = 0;
  /** The turn of a session call, while the caller's next call may wait for it. */
  #turn: CallTurn | undefined;
  #hasTurnEnded = false;
  /** True once a session call that was sent ahead of its turn has been let through. */
  #hasRunAhead = false;
  /** True if middleware may have changed the items of the handler's stream. */
  #isWrapped = false;

  constructor(
    owner: ServedCallOwner,
    method: ServedMethod,
    exchange: ServerExchange,
    caller: Principal,
    fields: MessageFields,
    metadata: Readonly<Record<string, string>>,
    depth: number,
    bytes: number,
  ) {
    this.#owner = owner;
    this.#exchange = exchange;
    this.method = method;
    this.caller = caller;
    this.metadata = metadata;
    this.depth = depth;
    this.bytes = bytes;
    this.priority = fields.priority ?? "normal";
    this.affinity = fields.affinityKey;
    this.fencingEpoch = fields.fencingEpoch;
    this.retriesLeft = this.#budget = fields.retryBudget ?? defaultRetryBudget;
    this.trace = fields.trace;
    this.#deadlineAt = fields.deadlineMs === undefined
      ? Infinity
      : owner.clock.now() + fields.deadlineMs;
    if (method.uploads) {
      this.#uploaded = new ItemQueue({
        consumed: (bytes) => {
          if (!this.over) exchange.grant(bytes);
        },
        abandoned: () => {},
      });
    }
  }

  /** Starts the call. `body` is valid only until this method returns. Never throws. */
  run(body: Uint8Array): void {
    this.begun = true;
    if (this.method.isSession) return this.#runSession(body);
    let input: unknown;
    try {
      input = decodeBody(body);
    } catch {
      return this.#answerFailure({
        code: "invalid_argument",
        message: isSessionCall(body)
          ? `${this.method.service.name} is a service on this node, not a session type`
          : "the input is not valid MessagePack",
        mayHaveRun: false,
      });
    }
    this.#dispatch(input);
  }

  #runSession(body: Uint8Array): void {
    const decoded = isSessionCall(body) ? decodeSessionCall(body) : undefined;
    if (decoded === undefined) {
      const message = isSessionCall(body)
        ? "the session call is malformed"
        : `${this.method.service.name} is a session type, so a call needs a key: use ` +
          "node.session(definition, key), and upgrade gateways that do not support sessions";
      return this.#answerFailure({ code: "invalid_argument", message, mayHaveRun: false });
    }
    const { call, input } = decoded;
    this.sessionCall = call;
    const predecessor = this.#owner.callTurns.predecessorOf(call);
    if (predecessor === undefined) this.#takeTurn(call, input);
    else if (!this.#owner.mayWaitForTurn(this.caller)) this.#threw(outOfTurn());
    else predecessor.then(() => serveOnStack(this, (it) => it.#takeTurn(call, input)));
    if (!this.#hasTurnEnded && this.method.admission?.isPipelined(this.method.name, call)) {
      this.#turn = this.#owner.callTurns.begin(call);
    }
  }

  #takeTurn(call: SessionCall, input: unknown): void {
    if (this.over) return this.#release();
    const { admission, name } = this.method;
    if (call.after !== undefined) {
      const mayRun = this.deadline() > 0 && admission?.mayRunAhead(name, call);
      if (!mayRun) return this.#threw(outOfTurn());
      this.#hasRunAhead = true;
    }
    if (call.idempotencyKey !== undefined) {
      try {
        this.sentInput = inputBytes(input);
      } catch {
        // An input that cannot be encoded again is compared only in its parsed form.
      }
    }
    this.#dispatch(input);
  }

  /** See `SessionCallContext.endTurn`. The turn also ends with the exchange or the handler. */
  endTurn(): void {
    this.#hasTurnEnded = true;
    if (this.#turn === undefined) return;
    this.#owner.callTurns.end(this.#turn);
    this.#turn = undefined;
  }

  #dispatch(input: unknown): void {
    const refusal = this.#owner.memoryRefusal(this);
    const { check, isSession, name } = this.method;
    // A gateway's node sends the control method by itself, to have a shard moved.
    const isControl = isSession && name === controlMethod;
    if (refusal !== undefined) this.#answerFailure(refusal);
    else if (!isFromGateway(this) || isControl) this.#proceed(input);
    else if (check === undefined) this.#proceedUnchecked(input);
    else if (this.terms?.isRecheck) this.#answerRecheck(check, input);
    else runIn(this, () => this.#authorize(check, input));
  }

  /** Serves a gateway's request without `authorize`, for as long as the cluster has never had one. */
  #proceedUnchecked(input: unknown): void {
    const isGuarded = (): boolean => this.#owner.isGuarded(this.method.service.name);
    const { terms } = this;
    if (terms?.isRequired || terms?.isRecheck || isGuarded()) {
      return this.#answerFailure(lacksAuthorize);
    }
    const { code, message } = lacksAuthorize;
    this.#recheckBy(
      () => isGuarded() ? Promise.reject(new CallError(code, message)) : undefined,
      () => true,
    );
    this.#proceed(input);
  }

  #answerRecheck(check: CallCheck, input: unknown): void {
    runIn(this, () => check.recheck(this, input)).then(
      () => this.over ? this.#release() : this.#respond(nothing),
      (error) => this.#threw(error),
    );
  }

  /** Starts the rechecks of a stream or an upload, if its gateway has asked for them. */
  #recheckBy(check: RecheckedStream["check"], isRefusal: RecheckedStream["isRefusal"]): void {
    const limitMs = this.terms?.recheckMs;
    if (limitMs === undefined) return;
    const refuse = (error: unknown): void => {
      this.#threw(error);
      this.#abort(new CallError("cancelled", "the client is no longer authorized"));
    };
    this.#recheck = new Recheck(this.#owner.host, limitMs, { check, isRefusal, refuse });
  }

  async #authorize(check: CallCheck, input: unknown): Promise<void> {
    let parsed: SchemaResult<unknown> | undefined;
    try {
      parsed = await check.admit(this, input).catch((refusal) => this.#allowRepeat(refusal));
    } catch (error) {
      return this.#authorizeThrew(check, error);
    }
    if (this.over) return this.#release();
    // Middleware may go on to change the call's metadata.
    const admitted = new BackgroundCall(this);
    const value = parsed?.issues === undefined ? parsed?.value : undefined;
    this.#recheckBy(
      () => runIn(admitted, () => check.recheck(admitted, value)),
      (error) => check.isRefusal(error),
    );
    this.#proceed(input, parsed);
  }

  /** A gateway that resumes a subscription must tell a failed check from the end of its session. */
  #authorizeThrew(check: CallCheck, error: unknown): void {
    const isSubscription = this.method.isSession && this.method.streaming;
    if (this.over || !isSubscription || check.isRefusal(error)) return this.#threw(error);
    const failure = this.#failureOf(error);
    this.#answerFailure({ ...failure, details: { ...Object(failure.details), ...undecided } });
  }

  /** A call's own change may take its client's access away, but its retry must get the result. */
  async #allowRepeat(refusal: unknown): Promise<undefined> {
    const { sessionCall, method: { admission } } = this;
    if (sessionCall === undefined || !await admission?.hasResult?.(this.method.name, sessionCall)) {
      throw refusal;
    }
    this.sessionCall = { ...sessionCall, refusal };
  }

  /** @param parsed the input, if it is parsed already. A default may differ at each parse. */
  #proceed(input: unknown, parsed?: SchemaResult<unknown>): void {
    if (this.#owner.chain.wraps(this.method.service.name)) {
      this.#runThroughMiddleware(input, parsed);
    } else if (parsed === undefined) this.#parse(input);
    else this.#invoke(parsed);
  }

  /** True if a session's host has told the caller to send this call again, later or elsewhere. */
  get wasRedirected(): boolean {
    return this.method.isSession === true && isNotOwner(this.#failure?.details);
  }

  /** Shortens the deadline by the time that the request waited before it was read. */
  arrivedBefore(ms: number): void {
    this.#deadlineAt -= ms;
  }

  /** Fails the call with `overloaded` without starting it. */
  refuse(): void {
    const { service, name } = this.method;
    const left = this.#deadlineAt === Infinity
      ? ""
      : ` (${Math.round(this.deadline())} ms left until the deadline)`;
    this.#answerFailure({
      code: "overloaded",
      message: `this node is overloaded and did not start ${service.name}/${name}${left}`,
      mayHaveRun: false,
      remedy:
        "Serve it on more nodes, or make fewer concurrent calls. Give urgent calls a higher " +
        "priority.",
    });
  }

  // Events of the exchange.

  item(body: Uint8Array): void {
    const uploaded = this.#uploaded;
    if (uploaded === undefined || this.over) return;
    this.#items++;
    try {
      uploaded.push(decodeBody(body), body.length);
    } catch {
      uploaded.fail(new CallError("invalid_argument", "an uploaded item is not valid MessagePack"));
    }
  }

  end(): void {
    this.#uploaded?.end();
  }

  writable(): void {
    this.#wake();
  }

  closed({ code, message }: ExchangeLoss): void {
    const why = code === "link_lost"
      ? `the link to the caller ${this.caller.id} was lost`
      : code === "deadline_exceeded"
      ? "the caller's deadline passed"
      : `the caller cancelled the call: ${message || code}`;
    const given = new CallError(codeOfReset(code), why);
    if (!this.begun) {
      return this.#answerFailure({ code: given.code, message: why, mayHaveRun: false });
    }
    if (this.#exchange.keeps) this.#abort(given);
    else this.#abandon(given);
  }

  /** The service drains: an endless stream sends the items it has, and ends at its next pause. */
  leave(): void {
    if (this.over || !isEndless(this.method)) return;
    const items = this.#items;
    this.#owner.deadlines.add(quietMs, () => {
      if (this.#items === items && this.#room === undefined) this.shutDown();
      else this.leave();
    });
  }

  /** Fails the call because the drain has ended. */
  shutDown(): void {
    if (this.over) return;
    const failure: Failure = {
      code: "unavailable",
      message: this.method.streaming
        ? "the serving node stopped before the stream ended; open the stream again"
        : "the serving node stopped before the handler returned",
      mayHaveRun: this.#started,
      // The caller of a session retries on the next owner.
      ...(this.method.isSession && { details: { notOwner: true } }),
    };
    // After a reload, a retry with the same idempotency key gets the handler's result.
    if (this.#started && this.#exchange.keeps) {
      this.#exchange.part!(encodeFailure(failure));
    } else this.#answerFailure(failure);
    this.#abort(new CallError("closed", "this node is stopping or reloading"));
  }

  // Methods for nested calls and the handler's context.

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      if (this.#aborted !== undefined) this.#controller.abort(this.#aborted);
      else if (this.#deadlineAt !== Infinity && !this.finished) {
        const left = this.#deadlineAt - this.#owner.host.now();
        this.#deadline = this.#owner.deadlines.add(left, () => {
          this.#abort(new CallError("deadline_exceeded", "the call's deadline has passed"));
        });
      }
    }
    return this.#controller.signal;
  }

  get isAborted(): boolean {
    return this.#aborted !== undefined;
  }

  /** Not cached, since a field would cost every call, and middleware may change the metadata. */
  get log(): Logger {
    const { service: { name: service }, name: method } = this.method;
    const subject = { service, method, key: this.sessionCall?.key, requestId: requestIdOf(this) };
    return handlerLog(this.#owner.host.log, subject);
  }

  get upload(): ParsedUpload {
    const { definition } = this.method;
    return this.#upload ??= new ParsedUpload(this.#uploaded!, definition.upload!);
  }

  deadline(): number {
    if (this.#deadlineAt === Infinity) return Infinity;
    return Math.max(0, this.#deadlineAt - this.#owner.host.now());
  }

  adopt(nested: NestedCall): void {
    if (this.#aborted !== undefined) nested.cancel();
    else (this.#nested ??= new Set()).add(nested);
  }

  release(nested: NestedCall): void {
    this.#nested?.delete(nested);
  }

  // Processing steps.

  async #runThroughMiddleware(input: unknown, known?: SchemaResult<unknown>): Promise<void> {
    const { method } = this;
    // Middleware may add to it, for the handler and for the calls that it makes.
    const metadata = this.metadata = { ...this.metadata };
    const call = middlewareCallOf(this, metadata, input);
    this.#isWrapped = true;
    const unwrapped = method.streaming ? () => void (this.#isWrapped = false) : undefined;
    try {
      const result = await this.#owner.chain.run(call, async () => {
        const parsed = known ?? await parseValue(method.definition.input, input);
        if (parsed.issues !== undefined) throw inputError(parsed.issues);
        this.#started = true;
        return await method.handler(parsed.value, contextOf(this));
      }, unwrapped);
      this.#returned(result);
    } catch (error) {
      this.#threw(error);
    }
  }

  #parse(input: unknown): void {
    const parsed = parseValue(this.method.definition.input, input);
    if (parsed instanceof Promise) {
      // The continuation runs on another stack, so the call context must be restored.
      parsed.then((result) => serveWithin(this, (it) => it.#invoke(result), true));
    } else this.#invoke(parsed);
  }

  #invoke(parsed: SchemaResult<unknown>): void {
    if (this.over) return this.#release();
    if (parsed.issues !== undefined) return this.#threw(inputError(parsed.issues));
    this.#started = true;
    let result: unknown;
    try {
      result = this.method.handler(parsed.value, contextOf(this));
    } catch (error) {
      return this.#threw(error);
    }
    const later = asPromise(result);
    if (later !== undefined) {
      this.method.lasting = true;
      later.then((value) => this.#returned(value), (error) => this.#threw(error));
    } else this.#returned(result);
  }

  #returned(result: unknown): void {
    const { definition, streaming } = this.method;
    if (streaming) return void this.#pump(result as AsyncIterable<unknown>, definition.stream!);
    if (this.over) return this.#release();
    const parsed = parseValue(definition.output!, result);
    if (parsed instanceof Promise) parsed.then((late) => this.#answer(late));
    else this.#answer(parsed);
  }

  #answer(parsed: SchemaResult<unknown>): void {
    if (this.over) return this.#release();
    if (parsed.issues !== undefined) {
      return this.#answerFailure(this.#badOutput("output", parsed.issues));
    }
    try {
      const body = encodeBodyShared(parsed.value, "output");
      const { link } = this.#exchange;
      // A link copies the body at once, but a response that has to wait needs its own copy.
      this.#respond(link === undefined || link.full ? copyOf(body) : body);
    } catch (error) {
      this.#threw(error);
    }
  }

  #respond(body: Uint8Array): void {
    // The deadline may pass here first, and the caller would then take a partial result for a
    // complete one.
    if (this.#aborted !== undefined && !this.#exchange.keeps) return this.#threw(this.#aborted);
    const { link } = this.#exchange;
    if (link?.full && !(this.priority === "critical" && link.takesCritical)) {
      // Wait, or a burst of large responses would overflow the link's buffer.
      link.writable(undefined, body.length).then(
        () => this.over ? this.#release() : this.#respond(body),
        (error) =>
          codeOf(error) === "overloaded" ? this.#answerFailure(responseQueueFull) : this.#release(),
      );
      return;
    }
    this.over = true;
    const { loadHint } = this.#owner;
    const retryBudget = this.retriesLeft === this.#budget ? undefined : this.retriesLeft;
    if (retryBudget === undefined && loadHint === undefined) this.#exchange.respond(body);
    else this.#exchange.respond(body, { retryBudget, loadHint });
    this.#release();
  }

  async #pump(items: AsyncIterable<unknown>, schema: AnySchema): Promise<void> {
    try {
      const source = this.#source = sourceOf(items);
      const quiet = this.over ? undefined : this.#owner.deadlines.add(acceptMs, () => {
        if (!this.over) this.#exchange.accept?.();
      });
      while (!this.over) {
        const { done, value } = await source.next();
        quiet?.cancel();
        this.#items++;
        if (this.over) return;
        if (done) {
          this.#source = undefined;
          return this.#respond(nothing);
        }
        let parsed = parseValue(schema, value);
        if (parsed instanceof Promise) parsed = await parsed;
        if (this.#recheck?.paused) await this.#recheck.paused;
        if (this.over || this.#recheck?.hasRefused) return;
        if (parsed.issues !== undefined) {
          this.#answerFailure(this.#badOutput("stream", parsed.issues));
          return this.#closeSource();
        }
        // The schema of a session's stream drops the feed, which holds only for the handler's items.
        const keepsFeed = this.method.isSession && !this.#isWrapped && isMarker(value);
        const item = keepsFeed ? value : parsed.value;
        if (!this.#exchange.item(encodeBody(item, "item"))) await this.#writable();
      }
      // The caller may have left before the stream existed, in which case it has not been closed
      // yet.
      this.#closeSource();
    } catch (error) {
      this.#threw(error);
      this.#closeSource();
    }
  }

  /** Closes the handler's stream, and then releases the call. */
  #closeSource(): void {
    const source = this.#source;
    if (source === undefined) return;
    this.#source = undefined;
    const late = this.#left ? undefined : this.#owner.deadlines.add(closingMs, () => this.#leave());
    source.close().then(() => {
      late?.cancel();
      this.#release();
    });
  }

  #writable(): Promise<void> {
    return new Promise((resolve) => this.#room = resolve);
  }

  #wake(): void {
    const room = this.#room;
    this.#room = undefined;
    room?.();
  }

  #threw(error: unknown): void {
    if (this.over) return this.#release();
    const { name, errors } = this.method.service;
    const declared = declaredErrorOf(name, error);
    if (declared === undefined) return this.#answerFailure(this.#failureOf(error));
    if (!Object.hasOwn(errors, declared.name)) {
      const line = "Service handler failed with an error that its service does not declare.";
      const remedy = howToDeclare(name, declared);
      return this.#answerFailure(this.#internal(line, { ...errorFields(error), remedy }));
    }
    const parsed = parseValue(errors[declared.name], declared.data);
    if (parsed instanceof Promise) parsed.then((late) => this.#answerDeclared(declared, late));
    else this.#answerDeclared(declared, parsed);
  }

  #answerDeclared(declared: DeclaredError, parsed: SchemaResult<unknown>): void {
    const { origin, name: errorName, message } = declared;
    const service = this.method.service.name;
    if (parsed.issues !== undefined) {
      const hint = origin === service ? {} : { remedy: howToDeclare(service, declared) };
      return this.#answerFailure(this.#badOutput(`errors.${errorName}`, parsed.issues, hint));
    }
    const data = parsed.value;
    this.#answerFailure({ code: "application", message, mayHaveRun: true, errorName, data });
  }

  /** Converts a thrown error to the failure that the caller sees. */
  #failureOf(error: unknown): Failure {
    const inChain = this.sessionCall !== undefined || this.sessions !== undefined;
    return meantForCaller(error, this.#started, inChain) ??
      this.#internal("Service handler failed.", errorFields(error));
  }

  /**
   * Returns the failure for a result that does not match its schema. Only the log names the field.
   */
  #badOutput(part: string, issues: readonly SchemaIssue[], more?: LogFields): Failure {
    return this.#internal("Service handler returned a value that does not match its schema.", {
      part,
      problems: formatIssues(issues),
      ...more,
    });
  }

  #internal(line: string, fields: LogFields): Failure {
    const { service: { name: service }, name: method } = this.method;
    this.log.error(line, { caller: this.caller.id, ...fields });
    const message = `${service}/${method} failed on the serving node; see its log`;
    return { code: "internal", message, mayHaveRun: this.#started };
  }

  #answerFailure(failure: Failure): void {
    if (!this.over) {
      this.over = true;
      this.#failure = failure;
      // Otherwise the caller would send a call again that middleware has already refused.
      const hadTurn = this.#hasRunAhead && !this.wasRedirected;
      const body = encodeFailure(hadTurn ? { ...failure, hadTurn } : failure);
      this.#exchange.fail(body, { retryBudget: this.retriesLeft });
    }
    this.#release();
  }

  /** Ends the call because the caller is gone. */
  #abandon(reason: CallError): void {
    this.over = true;
    this.#failure = reason;
    this.#recheck?.[Symbol.dispose]();
    this.endTurn();
    this.#abort(reason);
  }

  #abort(reason: CallError): void {
    if (this.#aborted !== undefined) return;
    this.#aborted = reason;
    this.#wake();
    this.#uploaded?.fail(reason);
    if (this.#controller !== undefined) {
      abortSafely(this.#controller, reason, (error) => {
        this.log.error("Abort listener of a call threw.", errorFields(error));
      });
    }
    const nested = this.#nested;
    this.#nested = undefined;
    for (const call of nested ?? []) call.cancel();
    this.#closeSource();
  }

  /** Releases the call after its handler has finished. */
  #release(): void {
    this.finished = true;
    this.#leave();
  }

  #leave(): void {
    if (this.#left) return;
    this.#left = true;
    this.#recheck?.[Symbol.dispose]();
    this.endTurn();
    this.#deadline?.cancel();
    this.span?.end(this.wasRedirected ? undefined : this.#failure);
    this.#exchange.released?.();
    this.#owner.released(this, this.#failure?.code);
  }
}
