/**
 * The two kinds of outgoing session calls: unary calls and subscriptions. Each supplies the body of
 * an attempt and handles the outcome. Their base class does the routing and the retries.
 */
import {
  type CallError,
  CancellableIterator,
  codeOf,
  feedInterrupted,
  gapBetween,
  isMarker,
  type RecordToCheck,
  type SessionEvent,
  sourceOf,
  sourceOnDemand,
  type SubscriptionMarker,
  type TableCaller,
  textOf,
} from "../../../../core/mod.ts";
import type { TakeOver } from "../../../../core/node/program.ts";
import { type CallArguments, type CallPlan, takenOver } from "../caller/attempts.ts";
import { ItemQueue } from "../items.ts";
import { OutgoingSessionCall } from "./outgoing_session_call.ts";
import type { SessionCallDependencies } from "./session_router.ts";
import { decodeSessionCall, encodeSessionCall } from "./session_wire.ts";
import { decodeBody, encodeInput } from "../wire.ts";

/** A call to a session's method. */
export class UnarySessionCall extends OutgoingSessionCall {
  /** The answer. */
  readonly result: Promise<unknown>;
  #body: Uint8Array;
  /**
   * Whether the body describes the fields of the caller's table, which a host with another schema
   * asks for:
   * - `absent`: no host has asked.
   * - `wanted`: the next `body()` adds them.
   * - `parsing`: an asynchronous schema is reading the input, and no attempt is made meanwhile.
   * - `sent`: the body has them. A new record to check makes them `wanted` again.
   */
  #fieldsPhase: "absent" | "wanted" | "parsing" | "sent" = "absent";
  /** The record that the owner of a table has last shown for a check. */
  #recordToCheck: RecordToCheck | undefined;
  #resolve!: (value: unknown) => void;
  #reject!: (error: CallError) => void;

  /** Starts the call. @throws if the input cannot be sent. */
  constructor(deps: SessionCallDependencies, plan: CallPlan, args: CallArguments) {
    super(deps, plan, args);
    this.sequence = this.takeNumber();
    deps.sessions.openCalls++;
    try {
      this.#body = encodeSessionCall(this.sessionCall(this.sequence), args.input);
    } catch (error) {
      this.finished();
      throw error;
    }
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    if (plan.target.session!.table?.describesFields) this.#fieldsPhase = "wanted";
    this.begin();
  }

  protected override body(): Uint8Array | undefined {
    if (this.#fieldsPhase === "wanted") this.#addFields();
    return this.#fieldsPhase === "parsing" ? undefined : this.#body;
  }

  protected override describeFields(shown: RecordToCheck | undefined): void {
    // This is shared, so later calls to the table describe their fields from the start.
    this.plan.target.session!.table!.describesFields = true;
    this.#recordToCheck = shown ?? this.#recordToCheck;
    if (this.#fieldsPhase === "absent" || shown !== undefined) this.#fieldsPhase = "wanted";
  }

  /**
   * Adds the description of the caller's fields to the body. If the schema is asynchronous, the
   * call keeps its place in its lane meanwhile.
   */
  #addFields(): void {
    this.#fieldsPhase = "parsing";
    const { call, input } = decodeSessionCall(this.#body)!;
    const add = (tableCaller: TableCaller): void => {
      this.#body = encodeSessionCall({ ...call, tableCaller }, input);
      this.#fieldsPhase = "sent";
    };
    // Deferred, because the call's lane may be in the middle of sending.
    const refuse = (error: unknown): void =>
      queueMicrotask(() =>
        this.reject({
          code: "invalid_argument",
          message: textOf(error),
          mayHaveRun: false,
          details: Object(error).details,
        })
      );
    try {
      const described = this.plan.target.session!.table!.describe(
        this.args,
        input,
        this.#recordToCheck,
      );
      if (described instanceof Promise) described.then(add).then(() => this.review(), refuse);
      else add(described);
    } catch (error) {
      refuse(error);
    }
  }

  protected override answered(body: Uint8Array): void {
    try {
      this.#resolve(decodeBody(body));
    } catch (error) {
      this.fail("internal", "the response could not be decoded", error);
    }
  }

  protected override failed(error: CallError): void {
    // A call that a reload of this node has ended is repeated on the new services layer.
    const again = takenOver(this.plan, this.args, error, this.deps.clock.now() - this.startedAtMs);
    if (again === undefined) this.#reject(error);
    else this.#resolve(again);
  }

  protected override finished(): void {
    this.series!.finish(this.sequence);
    this.deps.sessions.openCalls--;
  }
}

/** A subscription to a session's events. Each attempt resumes after the last event received. */
export class Subscription extends OutgoingSessionCall {
  /** The events. The subscription starts when the first is asked for. */
  readonly items: ItemQueue<unknown>;
  /** The sequence number to resume after, once an owner has accepted the subscription. */
  #position: number | undefined;
  /** The size of the events that the consumer has not read yet. */
  #unreadBytes = 0;
  /**
   * True if a gateway shares the events among its clients. Such a subscription does not move to
   * another owner.
   */
  #isShareable = false;

  /** @throws if the input cannot be sent. */
  constructor(deps: SessionCallDependencies, plan: CallPlan, args: CallArguments) {
    super(deps, plan, args);
    // Only as a check: each attempt encodes the input again.
    encodeInput(args.input);
    this.items = new ItemQueue({
      begin: () => this.begin(),
      consumed: (bytes) => {
        this.#unreadBytes -= bytes;
        if (this.exchange !== undefined) {
          this.exchange.grant(bytes);
        } else if (this.#unreadBytes === 0) {
          // Resume the subscription, but later: the queue is in a read, and would miss a failure.
          queueMicrotask(() => this.review());
        }
      },
      abandoned: () => this.abandon(),
    });
  }

  protected override body(): Uint8Array | undefined {
    // The flag is set after an owner has accepted, so this is a later attempt.
    if (this.#isShareable) {
      this.reject({ ...feedInterrupted, message: "the owner has changed", mayHaveRun: true });
      return undefined;
    }
    // Each attempt gets a new flow control window. Waiting for an empty queue keeps the queue
    // bounded.
    if (this.#unreadBytes > 0) return undefined;
    const call = this.subscribeCall();
    const after = this.#position;
    return encodeSessionCall(
      call,
      after === undefined ? this.args.input : inputToResumeAfter(this.args, after),
    );
  }

  override item(body: Uint8Array): void {
    if (this.over) return;
    let item: { sequence: number };
    try {
      item = decodeBody(body) as typeof item;
      if (!Number.isSafeInteger(item.sequence)) throw new TypeError("it has no sequence number");
    } catch (error) {
      return this.fail("internal", "an event could not be decoded", error);
    }
    if (isMarker(item)) return this.#accepted(item);
    this.#position = item.sequence;
    this.#unreadBytes += body.length;
    this.expireIn(Infinity); // The timeout applies only until the first event.
    this.items.push(item, body.length);
  }

  /** Handles the marker with which an owner accepts the subscription and says where it starts. */
  #accepted({ sequence: position, feed }: SubscriptionMarker): void {
    const gap = gapBetween(this.#position ?? this.args.session!.position, position);
    if (gap !== undefined) {
      const { code, message, remedy, details } = gap;
      return this.reject({ code, message, remedy, details, mayHaveRun: true });
    }
    this.established();
    const isFirst = this.#position === undefined;
    this.#position = position;
    if (!isFirst) return;
    const { shareable } = this.args;
    this.#isShareable = shareable !== undefined && typeof feed === "string";
    if (this.plan.timeoutEndsOnAccept || this.#isShareable) this.expireIn(Infinity);
    if (this.#isShareable) shareable!(feed!);
    this.args.subscribed?.(this.#position);
  }

  protected override answered(): void {
    this.items.end();
  }

  protected override failed(error: CallError): void {
    this.items.fail(error);
  }
}

function inputToResumeAfter({ input }: CallArguments, after: number): object {
  return { ...Object(input), after };
}

/**
 * Opens a subscription that survives a reload of this node, which closes its services layer.
 * @param takeOver repeats a call on the next layer, if there is one.
 */
export function resumeAfterReload(
  method: string,
  args: CallArguments,
  subscribe: (args: CallArguments) => unknown,
  takeOver: TakeOver | undefined,
): AsyncIterableIterator<unknown> {
  // The arguments with which the subscription would continue. Each event moves them on.
  let { input, session } = args;
  let wasAccepted = false;
  const notePosition = (after: number): void => {
    input = inputToResumeAfter(args, after);
    session = { ...args.session!, position: after };
    wasAccepted = true;
  };
  /** Subscribes again on the next layer. Returns undefined unless the node is reloading. */
  const resubscribe = (): Promise<unknown> | undefined => {
    // The timeout applies only until the subscription is first accepted.
    const options = wasAccepted ? { ...args.options, timeout: undefined } : args.options;
    const spentMs = 0;
    return takeOver?.(method, [input, options, session], spentMs);
  };
  let source = sourceOf(subscribe({ ...args, subscribed: notePosition }) as AsyncIterable<unknown>);
  const next = async (): ReturnType<typeof source.next> => {
    try {
      const item = await source.next();
      // Middleware may have replaced the event.
      const sequence = (item.value as Partial<SessionEvent<unknown>> | undefined)?.sequence;
      if (sequence !== undefined) notePosition(sequence);
      return item;
    } catch (error) {
      const continued = codeOf(error) === "closed" ? resubscribe() : undefined;
      if (!continued) throw error;
      source = sourceOnDemand(() => continued as Promise<AsyncIterable<unknown>>);
      return await source.next();
    }
  };
  return new CancellableIterator({ next, close: () => source.close() });
}
