/**
 * Tracks a gateway's in-flight calls, for limits, cancellation and draining.
 *
 * Clients have fair shares of the call limit, so slow requests or unread streams from one client do
 * not starve the others. Response streams have a limit of their own, so open pages block no call.
 *
 * A stopping gateway waits for calls and streams in flight, and ends the
 * rest with `closed` at its drain timeout. A stream declared `endless` would never finish, so it is
 * ended at its next pause, and its reader can reconnect elsewhere.
 */
import type { Recheck } from "../../../shared/calls/recheck.ts";
import { brokenResponse } from "../../../shared/http/broken_response.ts";
import { jsonTextResponse } from "../../../shared/http/problem.ts";
import {
  IntrusiveSet,
  type IntrusiveSetMember,
} from "../../../shared/collections/intrusive_set.ts";
import {
  CallError,
  type Deadline,
  Deadlines,
  FairShareQuota,
  type Host,
  MycnetError,
  raceTimeout,
  stopExtended,
  type Timer,
} from "../../../../core/mod.ts";
import { reportAborted } from "../../../shared/node/running_work.ts";
import { type StreamLimits, StreamQuota } from "./stream_quota.ts";
import { Sweep } from "./sweep.ts";

/** How long an endless stream may be idle while the gateway stops, in ms. */
const quietMs = 100;
/** How often endless streams are checked while the gateway stops, in ms. */
const pollIntervalMs = 100;

/** How often a streaming client's credentials are checked again, in ms. */
const checkMs = 1000;

/** The chunk size of large responses, in bytes. */
const chunkBytes = 64 * 1024;
/** How long a client may go without reading from a response, in ms. */
const readTimeoutMs = 30_000;

/** More microtasks than a call to a local handler takes if the handler never waits. */
const localCallMicrotasks = 24;
const resolved = Promise.resolve();

/** The limits of {@linkcode InFlightCalls}. */
export interface InFlightLimits extends StreamLimits {
  /** How long calls may take once the gateway stops, in ms. */
  readonly drainTimeout: number;
}

/**
 * A pending {@linkcode InFlightCall.atMost}. It is data rather than callbacks, because V8 allocates a
 * function literal that is assigned to a property in the old generation, where it would keep the
 * finished call alive until a full collection.
 */
interface Step {
  readonly limitMs: number;
  readonly late: string;
  readonly reject: (reason: unknown) => void;
  deadline: Deadline | undefined;
}

/** What a check of its client's credentials needs to know about an open call. */
export type OpenCall = Pick<InFlightCall, "isEndless" | "isTransfer">;

/** One in-flight call. */
export class InFlightCall implements IntrusiveSetMember {
  setIndex = -1;
  /** The client whose slot it holds. */
  readonly client: string;
  /**
   * When the wait for the next item started, in host time. Undefined unless a stream is waiting.
   */
  quietSinceMs: number | undefined;
  /** True for a stream that is declared `endless`. */
  isEndless = false;
  /** True for an upload or a download, which outlives its credentials: it would have to start again. */
  isTransfer = false;
  /** True if the call has an upload, which may still be being read when the call finishes. */
  uploads = false;
  /** True for a stream that a WebSocket carries. */
  isOverSocket = false;
  /** True once it counts against `maxStreams` instead of `maxCalls`. */
  countsAsStream = false;
  /** The repeated runs of its authenticator, which end with it. */
  recheck: Recheck | undefined;
  /** What its client renews in place of those runs. It ends with the call too. */
  lease: Disposable | undefined;
  /** For a download: how long its client may go without reading, in ms. */
  unreadLimitMs: number | undefined;
  #unread: Deadline | undefined;
  readonly #deadlines: Deadlines;
  #step: Step | undefined;
  readonly #abort = new AbortController();
  readonly #finished: (call: InFlightCall) => void;
  readonly #host: Host;
  readonly #checks: Sweep;
  #checking: Disposable | undefined;
  #request: AbortSignal | undefined;
  #isFinished = false;
  /** True until the microtasks of {@linkcode followSoon} have passed. */
  #hasJustArrived = false;
  readonly #clientGone = () => this.end("cancelled", "the client disconnected");

  constructor(
    host: Host,
    deadlines: Deadlines,
    checks: Sweep,
    client: string,
    finished: (call: InFlightCall) => void,
  ) {
    this.client = client;
    this.#host = host;
    this.#deadlines = deadlines;
    this.#checks = checks;
    this.#finished = finished;
  }

  /** Aborts when the call is ended, and when a call with an upload finishes. */
  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  /** Cancels the call when the client's request aborts. */
  follow(request: AbortSignal): void {
    this.#request = request;
    if (request.aborted) this.#clientGone();
    else request.addEventListener("abort", this.#clientGone);
  }

  /**
   * Like {@linkcode follow}, for a request that arrived in this turn of the event loop. Its signal is
   * costly, and cannot abort before the next turn, so a call that this node answers at once does
   * without it, and without a timeout for its body. The signal must be read within this turn:
   * Deno does not report an earlier HTTP/2 disconnect.
   */
  followSoon(request: Request): void {
    let left = localCallMicrotasks;
    const check = () => {
      if (this.#isFinished) return;
      if (--left > 0) resolved.then(check);
      else {
        this.#hasJustArrived = false;
        if (this.#step !== undefined) this.#startTimeout(this.#step);
        this.follow(request.signal);
      }
    };
    this.#hasJustArrived = true;
    resolved.then(check);
  }

  /** Waits for one step of the call. On timeout, ends the call with the message `late`. */
  atMost<T>(limitMs: number, late: string, part: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const step: Step = { limitMs, late, reject, deadline: undefined };
      part.then((value) => {
        this.#endStep(step);
        resolve(value);
      }, (reason) => {
        this.#endStep(step);
        reject(reason);
      });
      this.signal.throwIfAborted();
      this.#step = step;
      if (!this.#hasJustArrived) this.#startTimeout(step);
    });
  }

  #startTimeout(step: Step): void {
    const expire = () => this.end("deadline_exceeded", step.late);
    step.deadline = this.#deadlines.add(step.limitMs, expire);
  }

  #endStep(step: Step): void {
    step.deadline?.cancel();
    if (this.#step === step) this.#step = undefined;
  }

  /**
   * Calls `allowed` every second until the call finishes. A rejection aborts the call with that
   * error.
   */
  keepWhile(allowed: () => Promise<void>): void {
    let isPending = false;
    const passed = (): void => void (isPending = false);
    const failed = (error: unknown): void => this.refuse(error);
    this.#checking = this.#checks.add(() => {
      if (isPending) return;
      isPending = true;
      allowed().then(passed, failed);
    });
  }

  /** Notes that an item waits for the client. A download ends unless it is read in time. */
  awaitRead(): void {
    const limitMs = this.unreadLimitMs;
    if (limitMs === undefined || this.#isFinished) return;
    this.#unread = this.#deadlines.add(limitMs, () => {
      const message = `the client has not read the response for ${limitMs} ms`;
      this.refuse(new MycnetError("deadline_exceeded", message));
    });
  }

  /** Notes that the client wants the next item. */
  noteRead(): void {
    this.#unread?.cancel();
    this.#unread = undefined;
  }

  /** Aborts the call with an error, because its client has lost access or does not read. */
  refuse(error: unknown): void {
    this.#abort.abort(error);
    this.finish(); // Its client may not be reading.
  }

  /** Aborts the call. */
  end(code: "cancelled" | "closed" | "deadline_exceeded", message: string): void {
    this.#abort.abort(new MycnetError(code, message));
    this.#stopChecking();
    if (this.#step === undefined) return;
    this.#step.reject(this.signal.reason);
    this.#endStep(this.#step);
  }

  /** Returns the error to report: the abort reason if the call was aborted, otherwise `error`. */
  reasonOf(error: unknown): unknown {
    if (!this.signal.aborted) return error;
    const { code, message } = this.signal.reason as MycnetError;
    const mayHaveRun = (error as Partial<CallError> | undefined)?.mayHaveRun === true;
    return new CallError(code, message, { ...mayHaveRun && { mayHaveRun } });
  }

  /**
   * Builds the response and finishes the call. A large response is sent in chunks and counts
   * against the limit until it has been read. Otherwise unread responses would pile up in the
   * server uncounted.
   * @param init default: JSON with status 200.
   */
  deliver(text: string, init?: ResponseInit): Response {
    if (text.length <= chunkBytes) {
      this.finish();
      return init ? new Response(text, init) : jsonTextResponse(text);
    }
    const bytes = new TextEncoder().encode(text);
    let at = 0;
    let patience: Timer | undefined;
    const finish = () => {
      patience?.[Symbol.dispose]();
      this.finish();
    };
    const body = new ReadableStream<Uint8Array>({
      pull: (controller) => {
        patience?.[Symbol.dispose]();
        controller.enqueue(bytes.subarray(at, at += chunkBytes));
        if (at >= bytes.length) {
          finish();
          return controller.close();
        }
        patience = this.#host.after(readTimeoutMs, () => {
          finish();
          const error = new MycnetError("timeout", "the client is not reading the response");
          controller.error(brokenResponse(error));
        });
      },
      cancel: finish,
    }, { highWaterMark: 0 });
    return init ? new Response(body, init) : jsonTextResponse(body);
  }

  /** Releases the call's slot. */
  finish(): void {
    this.#isFinished = true;
    // Deno aborts the signal of a request once it is answered.
    this.#request?.removeEventListener("abort", this.#clientGone);
    this.#stopChecking();
    this.#finished(this);
    if (this.uploads) this.end("closed", "the call has ended");
  }

  #stopChecking(): void {
    this.#checking?.[Symbol.dispose]();
    this.#checking = undefined;
    this.recheck?.[Symbol.dispose]();
    this.lease?.[Symbol.dispose]();
    this.#unread?.cancel();
  }
}

/** The calls that a gateway has in flight. */
export class InFlightCalls implements AsyncDisposable {
  readonly #host: Host;
  readonly #deadlines: Deadlines;
  readonly #calls = new IntrusiveSet<InFlightCall>();
  #limits: InFlightLimits;
  readonly #shares = new FairShareQuota(() => this.#limits.maxCalls);
  readonly #streams = new StreamQuota(() => this.#limits);
  readonly #checks: Sweep;
  #idle: PromiseWithResolvers<void> | undefined;
  #isClosed = false;
  /** How long {@linkcode awaitOpenCalls} has waited, in ms. */
  #callDrainMs = 0;

  constructor(host: Host, limits: InFlightLimits) {
    this.#host = host;
    this.#deadlines = new Deadlines(host);
    this.#limits = limits;
    this.#checks = new Sweep(host, checkMs);
  }

  get size(): number {
    return this.#calls.size;
  }

  /** Changes the limits. In-flight calls continue. */
  set limits(limits: InFlightLimits) {
    this.#limits = limits;
  }

  /**
   * Starts a call in one of the client's slots. @throws `overloaded`, or `closed` while the gateway
   * stops.
   */
  begin(client: string): InFlightCall {
    if (this.#isClosed) throw new CallError("closed", "the gateway is stopping");
    if (!this.#shares.take(client)) {
      const own = this.#shares.of(client);
      throw new CallError(
        "overloaded",
        `${this.#shares.total} calls are already in flight, ${own} of them from ${client}`,
      );
    }
    const call = new InFlightCall(
      this.#host,
      this.#deadlines,
      this.#checks,
      client,
      this.#finished,
    );
    this.#calls.add(call);
    return call;
  }

  /** Moves a call from its slot to one for streams. @throws `overloaded`. */
  countAsStream(call: InFlightCall): void {
    const { client } = call;
    if (!this.#streams.take(client)) {
      const own = this.#streams.of(client);
      const message =
        `${this.#streams.total} streams are already open, ${own} of them from ${client}`;
      const remedy = "Close some streams, or raise the gateway's maxStreams (in total) or " +
        "maxCalls (for one client).";
      throw new CallError("overloaded", message, { remedy });
    }
    this.#shares.give(client);
    call.countsAsStream = true;
  }

  /** Resolves when no call or stream is in flight. */
  async idle(): Promise<void> {
    if (this.#calls.size === 0) return;
    this.#idle ??= Promise.withResolvers();
    await this.#idle.promise;
  }

  readonly #finished = (call: InFlightCall): void => {
    if (call.setIndex < 0) return;
    this.#calls.delete(call);
    const quota = call.countsAsStream ? this.#streams : this.#shares;
    quota.give(call.client);
    if (this.#calls.size > 0) return;
    this.#idle?.resolve();
    this.#idle = undefined;
  };

  /**
   * Accepts calls until `idle` resolves or the drain timeout passes, then ends the remaining calls.
   */
  async drain(idle: Promise<void>): Promise<void> {
    await this.awaitOpenCalls(idle);
    this.#isClosed = true;
    this.#stopCalls(() => true);
    this.#deadlines[Symbol.dispose]();
  }

  /** Waits for `idle`, and ends endless streams. All such waits share one drain timeout. */
  async awaitOpenCalls(idle: Promise<void>): Promise<void> {
    const beganMs = this.#host.now();
    const limitMs = Math.max(0, this.#limits.drainTimeout - this.#callDrainMs);
    await this.#waitFor(idle, limitMs, () => true);
    this.#callDrainMs += this.#host.now() - beganMs;
  }

  /** Like {@linkcode drain}, for the streams of WebSockets only. Other calls are still accepted. */
  async drainSockets(idle: Promise<void>): Promise<void> {
    await this.#waitFor(idle, this.#limits.drainTimeout, (call) => call.isOverSocket);
    this.#stopCalls((call) => call.isOverSocket);
  }

  #stopCalls(isChosen: (call: InFlightCall) => boolean): void {
    const calls = [...this.#calls].filter(isChosen);
    const count = calls.filter((it) => !it.isEndless).length;
    reportAborted(this.#host, [{ kind: "gateway request", count }]);
    for (const call of calls) stop(call);
  }

  /** Waits for `idle`, and meanwhile ends the chosen endless streams at their next pause. */
  async #waitFor(
    idle: Promise<void>,
    limitMs: number,
    isChosen: (call: InFlightCall) => boolean,
  ): Promise<void> {
    const beganMs = this.#host.now();
    // A plugin that is disposed of waits for sockets, and then for calls.
    this.#host.emit(stopExtended, 2 * this.#limits.drainTimeout);
    using _look = this.#host.every(pollIntervalMs, () => {
      const untilMs = this.#host.now() - quietMs;
      for (const call of this.#calls) {
        const quietSinceMs = call.isEndless && isChosen(call) ? call.quietSinceMs : undefined;
        if (quietSinceMs !== undefined && Math.max(quietSinceMs, beganMs) <= untilMs) stop(call);
      }
    });
    await raceTimeout(this.#host, limitMs, idle, () => {});
  }

  /**
   * Stops accepting calls, waits for in-flight calls until the drain timeout, and ends the rest.
   */
  [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    return this.drain(this.idle());
  }
}

function stop(call: InFlightCall): void {
  call.end("closed", "the gateway is stopping");
}
