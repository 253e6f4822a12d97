/**
 * One incoming call, from the bytes of its input to the bytes of its response.
 *
 * The steps are: decode, run the middleware, validate the input, run the handler, validate the
 * result, encode, respond. A unary method with synchronous schemas and handler needs no promise.
 * Streams, session calls and requests of gateways each have a part for their further steps.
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
import {
  abortSafely,
  type AnySchema,
  asPromise,
  type ByteRange,
  CallError,
  type CallGate,
  codeOf,
  codeOfReset,
  controlMethod,
  copyOf,
  type Deadline,
  encodeFailure,
  errorFields,
  excessOf,
  type ExchangeLoss,
  type Failure,
  type FileDescription,
  handlerLog,
  type IncomingHandlers,
  inputError,
  isNotOwner,
  type Logger,
  type MethodDefinition,
  type NestedCall,
  type ParentCall,
  parseValue,
  requestIdOf,
  type SchemaResult,
  serveWithin,
  type SessionCall,
  type Span,
} from "../../../../core/mod.ts";
import { affinityOf } from "../../../shared/calls/relation.ts";
import type { IntrusiveSetMember } from "../../../shared/collections/intrusive_set.ts";
import { EncodedResult, valueOfResult } from "../../../shared/encoding/encoded_result.ts";
import { workRefused } from "../../../shared/node/refused_work.ts";
import { isFromGateway } from "../authorization/call_check.ts";
import { GatewayRequest } from "../authorization/gateway_request.ts";
import type { ParsedUpload } from "../items.ts";
import { notRead, readEach, readStored } from "../sessions/served_reads.ts";
import { ServedSessionCall } from "../sessions/served_session_call.ts";
import { fieldsOfSessionCall, isSessionCall } from "../sessions/session_wire.ts";
import { decodeBody, encodeBodyShared, responseQueueFull } from "../wire.ts";
import { badOutput, failureOf } from "./call_failures.ts";
import { CallStreams } from "./call_streams.ts";
import { contextOf, middlewareCallOf } from "./handler_context.ts";
import type { CallerLink, IncomingCall, ServedCallOwner, ServerExchange } from "./incoming_call.ts";
import { isEndless, type ServedMethod } from "./served_method.ts";

/** The retry budget for nested calls if the caller sent none. */
const defaultRetryBudget = 2;

const anyValue: AnySchema = {
  "~standard": { version: 1, vendor: "mycnet", validate: (value) => ({ value }) },
};
const unchecked = { input: anyValue, output: anyValue };

/** An incoming call, from decoding to response. Its exchange and its handler end independently. */
export class ServedCall implements IncomingHandlers, IncomingCall, IntrusiveSetMember {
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
  /** Set when the call is admitted. */
  link: CallerLink | undefined;
  /** The session fields, once the body of a session call has been decoded. */
  sessionCall: SessionCall | undefined;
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
  readonly #owner: ServedCallOwner<ServedCall>;
  readonly #exchange: ServerExchange;
  readonly #budget: number;
  /** In the host's monotonic milliseconds. */
  #deadlineAt: number;
  started = false;
  #aborted: CallError | undefined;
  #controller: AbortController | undefined;
  #deadline: Deadline | undefined;
  #nested: Set<NestedCall> | undefined;
  /** True once the call has freed its slot. */
  hasFreedSlot = false;
  // A plain call has none of these parts.
  readonly #streams: CallStreams | undefined;
  readonly #session: ServedSessionCall | undefined;
  #gateway: GatewayRequest | undefined;

  constructor(
    owner: ServedCallOwner<ServedCall>,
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
    this.affinity = affinityOf(fields);
    this.fencingEpoch = fields.fencingEpoch;
    this.retriesLeft = this.#budget = fields.retryBudget ?? defaultRetryBudget;
    this.trace = fields.trace;
    this.#deadlineAt = fields.deadlineMs === undefined
      ? Infinity
      : owner.clock.now() + fields.deadlineMs;
    if (method.streaming || method.uploads) this.#streams = new CallStreams(this, owner, exchange);
    if (method.isSession) this.#session = new ServedSessionCall(this, owner);
  }

  /** Starts the call. `body` is valid only until this method returns. Never throws. */
  run(body: Uint8Array): void {
    this.begun = true;
    const excess = excessOf(isSessionCall(body) ? fieldsOfSessionCall(body) : body);
    if (excess !== undefined) {
      return this.fail({ code: "too_large", message: `the input ${excess}`, mayHaveRun: false });
    }
    if (this.#session !== undefined) return this.#session.run(body);
    let input: unknown;
    try {
      input = decodeBody(body);
    } catch {
      return this.fail({
        code: "invalid_argument",
        message: isSessionCall(body)
          ? `${this.method.service.name} is a service on this node, not a session type`
          : "the input is not valid MessagePack",
        mayHaveRun: false,
      });
    }
    this.dispatch(input);
  }

  /** See `SessionCallContext.unparsedInput`. */
  get unparsedInput(): unknown {
    return this.#session?.unparsedInput;
  }

  /** See `SessionCallContext.sentInput`. */
  get sentInput(): Uint8Array | undefined {
    return this.#session?.sentInput;
  }

  /** See `SessionCallContext.endTurn`. */
  endTurn(): void {
    this.#session?.endTurn();
  }

  dispatch(input: unknown): void {
    const refusal = this.#keyRefusal() ?? this.#owner.memoryRefusal(this);
    const { isSession, name } = this.method;
    if (this.sessionCall !== undefined && this.#owner.hidesRecord(this, this.sessionCall.key)) {
      this.sessionCall = { ...this.sessionCall, hidesRecord: true };
    }
    // A gateway's node sends the control method by itself, to have a shard moved.
    const isControl = isSession && name === controlMethod;
    if (refusal !== undefined) this.fail(refusal);
    else if (!isFromGateway(this) || isControl) this.proceed(input);
    else {
      this.#gateway = new GatewayRequest(this, this.#owner);
      this.#gateway.start(input);
    }
  }

  /** The keys of a batch are checked one by one, when they are read. */
  #keyRefusal(): Failure | undefined {
    const { sessionCall } = this;
    if (sessionCall === undefined || sessionCall.otherKeys !== undefined) return undefined;
    const message = this.#owner.keyRefusal(this, sessionCall.key);
    return message ? { code: "permission_denied", message, mayHaveRun: false } : undefined;
  }

  proceed(input: unknown, parsed?: SchemaResult<unknown>): void {
    if (this.sessionCall?.otherKeys !== undefined) this.#readEach();
    else if (this.#owner.chain.wraps(this.method.service.name, this.method.name)) {
      this.#runThroughMiddleware(input, parsed);
    } else if (parsed !== undefined) this.#invoke(parsed);
    else if (this.sessionCall === undefined) this.#parse(input);
    else this.#readOrParse(this.sessionCall.key, input);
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
    this.#noteRefusal();
    const { service, name } = this.method;
    const left = this.#deadlineAt === Infinity
      ? ""
      : ` (${Math.round(this.deadline())} ms left until the deadline)`;
    this.fail({
      code: "overloaded",
      message: `this node is overloaded and did not start ${service.name}/${name}${left}`,
      mayHaveRun: false,
      remedy:
        "Serve it on more nodes, or make fewer concurrent calls. Give urgent calls a higher " +
        "priority.",
    });
  }

  #noteRefusal(): void {
    const { service, name } = this.method;
    this.#owner.host.emit(workRefused, `calls of ${service.name}/${name}`);
  }

  // Events of the exchange.

  item(body: Uint8Array): void {
    this.#streams?.receive(body);
  }

  end(): void {
    this.#streams?.endUpload();
  }

  writable(): void {
    this.#streams?.wake();
  }

  closed({ code, message }: ExchangeLoss): void {
    const why = code === "link_lost"
      ? `the link to the caller ${this.caller.id} was lost`
      : code === "deadline_exceeded"
      ? "the caller's deadline passed"
      : `the caller cancelled the call: ${message || code}`;
    const given = new CallError(codeOfReset(code), why);
    if (!this.begun) {
      return this.fail({ code: given.code, message: why, mayHaveRun: false });
    }
    if (this.#exchange.keeps) this.abort(given);
    else this.#abandon(given);
  }

  /** The service drains: an endless stream sends the items it has, and ends at its next pause. */
  leave(): void {
    if (isEndless(this.method)) this.#streams?.endWhenQuiet();
  }

  /** Fails the call because the drain has ended. */
  shutDown(): void {
    if (this.over) return;
    const failure: Failure = {
      code: "unavailable",
      message: this.method.streaming
        ? "the serving node stopped before the stream ended; open the stream again"
        : "the serving node stopped before the handler returned",
      mayHaveRun: this.started,
      // The caller of a session retries on the next owner.
      ...(this.method.isSession && { details: { notOwner: true } }),
    };
    // After a reload, a retry with the same idempotency key gets the handler's result.
    if (this.started && this.#exchange.keeps) {
      this.#exchange.part!(encodeFailure(failure));
    } else this.fail(failure);
    this.abort(new CallError("closed", "this node is stopping or reloading"));
  }

  /** Fails the call because its caller has lost the permission for it. */
  withdraw(message: string): void {
    const failure: Failure = { code: "permission_denied", message, mayHaveRun: this.started };
    if (this.started && this.#exchange.keeps) this.#exchange.part!(encodeFailure(failure));
    else this.fail(failure);
    this.abort(new CallError("permission_denied", message));
  }

  // Methods for nested calls and the handler's context.

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      if (this.#aborted !== undefined) this.#controller.abort(this.#aborted);
      else this.#abortAtDeadline();
    }
    return this.#controller.signal;
  }

  #abortAtDeadline(): void {
    this.#deadline?.cancel();
    if (this.#deadlineAt === Infinity || this.finished) return;
    const left = this.#deadlineAt - this.#owner.host.now();
    this.#deadline = this.#owner.deadlines.add(left, () => {
      this.abort(new CallError("deadline_exceeded", "the call's deadline has passed"));
    });
  }

  /** Gives the handler at least so much time from now on. */
  extendDeadline(leastMs: number): void {
    this.#deadlineAt = Math.max(this.#deadlineAt, this.#owner.host.now() + leastMs);
    this.#abortAtDeadline();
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
    return this.#streams!.upload;
  }

  describeFile(file: FileDescription): ByteRange {
    return this.#streams!.describeFile(file);
  }

  deadline(): number {
    if (this.#deadlineAt === Infinity) return Infinity;
    return Math.max(0, this.#deadlineAt - this.#owner.host.now());
  }

  get isStream(): boolean {
    return this.method.streaming;
  }

  get hasMadeCalls(): boolean {
    return this.#nested !== undefined;
  }

  adopt(nested: NestedCall): void {
    if (this.#aborted !== undefined) nested.cancel();
    else (this.#nested ??= new Set()).add(nested);
  }

  release(nested: NestedCall): void {
    this.#nested?.delete(nested);
  }

  // Processing steps.

  get #schemas(): Pick<MethodDefinition, "input" | "output"> {
    return this.#session?.hasOtherSchema ? unchecked : this.method.definition;
  }

  #readEach(): void {
    this.started = true;
    const mayRead = (key: string) => this.#owner.keyRefusal(this, key) === undefined;
    readEach(this, this.#owner.chain, mayRead)
      .then((bytes) => this.#answer({ value: new EncodedResult(bytes) }));
  }

  #readOrParse(key: string, input: unknown): void {
    const stored = readStored(this, key);
    if (stored === notRead) return this.#parse(input);
    this.started = true;
    this.#answer({ value: stored && new EncodedResult(stored) });
  }

  async #runThroughMiddleware(input: unknown, known?: SchemaResult<unknown>): Promise<void> {
    const { method } = this;
    // Middleware may add to it, for the handler and for the calls that it makes.
    const metadata = this.metadata = { ...this.metadata };
    const call = middlewareCallOf(this, metadata, input);
    const streams = method.streaming ? this.#streams : undefined;
    if (streams !== undefined) streams.isWrapped = true;
    const unwrapped = streams && (() => void (streams.isWrapped = false));
    try {
      const result = await this.#owner.chain.run(call, async () => {
        const parsed = known ?? await parseValue(this.#schemas.input, input);
        if (parsed.issues !== undefined) throw inputError(parsed.issues);
        this.started = true;
        return valueOfResult(await method.handler(parsed.value, contextOf(this)));
      }, unwrapped);
      this.#returned(result);
    } catch (error) {
      this.threw(error);
    }
  }

  #parse(input: unknown): void {
    const parsed = parseValue(this.#schemas.input, input);
    if (parsed instanceof Promise) {
      // The continuation runs on another stack, so the call context must be restored.
      parsed.then((result) => serveWithin(this, () => this.#invoke(result), true));
    } else this.#invoke(parsed);
  }

  #invoke(parsed: SchemaResult<unknown>): void {
    if (this.over) return this.finish();
    if (parsed.issues !== undefined) return this.threw(inputError(parsed.issues));
    this.started = true;
    let result: unknown;
    try {
      result = this.method.handler(parsed.value, contextOf(this));
    } catch (error) {
      return this.threw(error);
    }
    const later = asPromise(result);
    if (later !== undefined) {
      this.method.lasting = true;
      later.then((value) => this.#returned(value), (error) => this.threw(error));
    } else this.#returned(result);
  }

  #returned(result: unknown): void {
    const { definition, streaming } = this.method;
    if (streaming) {
      return void this.#streams!.send(
        result as AsyncIterable<unknown>,
        definition.stream!,
        this.#gateway?.recheck,
      );
    }
    if (this.over) return this.finish();
    const parsed = parseValue(this.#schemas.output!, result);
    if (parsed instanceof Promise) parsed.then((late) => this.#answer(late));
    else this.#answer(parsed);
  }

  #answer(parsed: SchemaResult<unknown>): void {
    if (this.over) return this.finish();
    if (parsed.issues !== undefined) {
      return this.fail(badOutput(this, "output", parsed.issues));
    }
    try {
      const { value } = parsed;
      const body = value instanceof EncodedResult ? value.bytes : encodeBodyShared(value, "output");
      // A link copies the body at once.
      this.respond(this.#exchange.link === undefined ? copyOf(body) : body);
    } catch (error) {
      this.threw(error);
    }
  }

  respond(body: Uint8Array): void {
    // The deadline may pass here first, and the caller would then take a partial result for a
    // complete one.
    if (this.#aborted !== undefined && !this.#exchange.keeps) return this.threw(this.#aborted);
    const { link } = this.#exchange;
    const gate = this.priority === "critical" ? undefined : link?.answerGate?.(this.priority);
    if (gate?.isOpen === false && this.#isRead) return this.#respondInTurn(gate, body);
    if (link?.full && !link.hasRoom?.(this.priority)) {
      // Wait, or a burst of large responses would overflow the link's buffer.
      const kept = copyOf(body);
      link.writable(undefined, body.length).then(
        () => this.over ? this.finish() : this.respond(kept),
        (error) => codeOf(error) === "overloaded" ? this.fail(responseQueueFull) : this.finish(),
      );
      return;
    }
    this.over = true;
    const { loadHint } = this.#owner;
    const retryBudget = this.retriesLeft === this.#budget ? undefined : this.retriesLeft;
    if (retryBudget === undefined && loadHint === undefined) this.#exchange.respond(body);
    else this.#exchange.respond(body, { retryBudget, loadHint });
    gate?.sent(body.length);
    this.finish();
  }

  /** True if the call changes nothing, and so may be refused even after its handler has run. */
  get #isRead(): boolean {
    const { definition, streaming } = this.method;
    return !streaming && (definition as { readOnly?: boolean }).readOnly === true;
  }

  /** If the link cannot carry all answers, each would arrive too late unless some are left out. */
  #respondInTurn(gate: CallGate, body: Uint8Array): void {
    const kept = copyOf(body);
    gate.wait({
      client: this.metadata.client,
      leftMs: this.deadline(),
      heldBytes: body.length,
      resume: () => this.over ? this.finish() : this.respond(kept),
      refuse: () => {
        this.#noteRefusal();
        this.fail(responseQueueFull);
      },
    });
  }

  threw(error: unknown): void {
    if (this.over) return this.finish();
    const failure = failureOf(this, error);
    if (failure instanceof Promise) failure.then((late) => this.fail(late));
    else this.fail(failure);
  }

  fail(failure: Failure): void {
    if (!this.over) {
      this.over = true;
      this.#failure = failure;
      // Otherwise the caller would send a call again that middleware has already refused.
      const hadTurn = this.#session?.hasRunAhead && !this.wasRedirected;
      const body = encodeFailure(hadTurn ? { ...failure, hadTurn } : failure);
      this.#exchange.fail(body, { retryBudget: this.retriesLeft });
    }
    this.finish();
  }

  /** Ends the call because the caller is gone. */
  #abandon(reason: CallError): void {
    this.over = true;
    this.#failure = reason;
    this.#gateway?.recheck?.[Symbol.dispose]();
    this.endTurn();
    this.abort(reason);
  }

  abort(reason: CallError): void {
    if (this.#aborted !== undefined) return;
    this.#aborted = reason;
    if (this.#controller !== undefined) {
      abortSafely(this.#controller, reason, (error) => {
        this.log.error("Abort listener of a call threw.", errorFields(error));
      });
    }
    const nested = this.#nested;
    this.#nested = undefined;
    for (const call of nested ?? []) call.cancel();
    this.#streams?.abort(reason);
  }

  /** Releases the call after its handler has finished. */
  finish(): void {
    if (this.hasFreedSlot && !this.finished) this.#owner.returnedLate(this);
    this.finished = true;
    const { sending } = this.#exchange;
    if (sending === undefined) this.freeSlot();
    else void sending.then(() => this.freeSlot());
  }

  freeSlot(): void {
    if (this.hasFreedSlot) return;
    this.hasFreedSlot = true;
    this.#gateway?.recheck?.[Symbol.dispose]();
    this.endTurn();
    this.#deadline?.cancel();
    this.span?.end(this.wasRedirected ? undefined : this.#failure);
    this.#owner.released(this, this.#failure?.code);
  }
}
