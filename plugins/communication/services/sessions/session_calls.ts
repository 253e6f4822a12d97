/** The two kinds of outgoing session calls: unary calls and subscriptions. */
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
import { OutgoingSessionCall, type SessionCallDependencies } from "./outgoing_session_call.ts";
import { decodeSessionCall, encodeSessionCall } from "./session_wire.ts";
import { decodeBody, encodeInput } from "../wire.ts";

/** A call to a session's method. */
export class UnarySessionCall extends OutgoingSessionCall {
  /** The answer. */
  readonly result: Promise<unknown>;
  #body: Uint8Array;
  /** Whether the body has the fields of a table's caller. See table_call.ts. */
  #fields: "absent" | "wanted" | "parsing" | "sent" = "absent";
  /** The record that the owner of a table has last shown for a check. */
  #shown: RecordToCheck | undefined;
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
    if (plan.target.session!.table?.describesFields) this.#fields = "wanted";
    this.begin();
  }

  protected override body(): Uint8Array | undefined {
    if (this.#fields === "wanted") this.#addFields();
    return this.#fields === "parsing" ? undefined : this.#body;
  }

  protected override describeFields(shown: RecordToCheck | undefined): void {
    this.plan.target.session!.table!.describesFields = true;
    this.#shown = shown ?? this.#shown;
    if (this.#fields === "absent" || shown !== undefined) this.#fields = "wanted";
  }

  /** The call keeps its place among those to its key while an asynchronous schema runs. */
  #addFields(): void {
    this.#fields = "parsing";
    const { call, input } = decodeSessionCall(this.#body)!;
    const add = (tableCaller: TableCaller): void => {
      this.#body = encodeSessionCall({ ...call, tableCaller }, input);
      this.#fields = "sent";
    };
    // Not at once: the call's lane may be in the middle of sending.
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
      const described = this.plan.target.session!.table!.describe(this.args, input, this.#shown);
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
  /** True if its events may reach other readers than the one whose metadata it has. */
  #isShareable = false;

  /** @throws if the input cannot be sent. */
  constructor(deps: SessionCallDependencies, plan: CallPlan, args: CallArguments) {
    super(deps, plan, args);
    encodeInput(args.input);
    this.items = new ItemQueue({
      begin: () => this.begin(),
      consumed: (bytes) => {
        this.#unreadBytes -= bytes;
        if (this.exchange !== undefined) this.exchange.grant(bytes);
        // Not at once: the queue is in the middle of a read, and would miss a failure.
        else if (this.#unreadBytes === 0) queueMicrotask(() => this.review());
      },
      abandoned: () => this.abandon(),
    });
  }

  protected override body(): Uint8Array | undefined {
    if (this.#isShareable) {
      this.reject({ ...feedInterrupted, message: "the owner has changed", mayHaveRun: true });
      return undefined;
    }
    // Each attempt has its own flow control window, so the queue is bounded only if it is empty now.
    if (this.#unreadBytes > 0) return undefined;
    const call = this.subscribeCall();
    const after = this.#position;
    return encodeSessionCall(
      call,
      after === undefined ? this.args.input : resumed(this.args, after),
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
    this.expireIn(Infinity);
    this.items.push(item, body.length);
  }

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

function resumed({ input }: CallArguments, after: number): object {
  return { ...Object(input), after };
}

/** Opens a subscription that continues on the next services layer when this node reloads. */
export function resumeAfterReload(
  method: string,
  args: CallArguments,
  subscribe: (args: CallArguments) => unknown,
  takeOver: TakeOver | undefined,
): AsyncIterableIterator<unknown> {
  let { input, session } = args;
  const subscribed = (after: number): void => {
    input = resumed(args, after);
    session = { ...args.session!, position: after };
  };
  let source = sourceOf(subscribe({ ...args, subscribed }) as AsyncIterable<unknown>);
  const next = async (): ReturnType<typeof source.next> => {
    try {
      const item = await source.next();
      // Middleware may have replaced the event.
      const sequence = (item.value as Partial<SessionEvent<unknown>> | undefined)?.sequence;
      if (sequence !== undefined) subscribed(sequence);
      return item;
    } catch (error) {
      const options = input === args.input ? args.options : { ...args.options, timeout: undefined };
      const again = codeOf(error) === "closed" &&
        takeOver?.(method, [input, options, session], 0);
      if (!again) throw error;
      source = sourceOnDemand(() => again as Promise<AsyncIterable<unknown>>);
      return await source.next();
    }
  };
  return new CancellableIterator({ next, close: () => source.close() });
}
