/**
 * What a gateway has under way: calls, each with a place and a way to end it.
 *
 * Places are shared between the clients, so that one that fills its own with slow
 * requests or streams that it does not read leaves the others theirs. A gateway that
 * stops waits for calls and streams in flight, and at its drain timeout ends the rest with `closed`.
 * A stream that is declared `endless` would never finish. It is ended
 * at its next pause, so that its reader can go elsewhere.
 */
import { jsonTextResponse } from "../../shared/http/problem.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { atMost, type Host, type Timer } from "../../../core/kernel/host.ts";
import { CallError } from "../../../core/kit/failure.ts";
import { Shares } from "../../../core/kit/shares.ts";
import { Deadlines } from "../../../core/kit/time.ts";

/** How long an endless stream may bring nothing while the gateway stops, in ms. */
const quietMs = 100;
/** How often it is looked at meanwhile, in ms. */
const lookMs = 100;

/** How often a client whose items flow is checked anew, in ms. */
const checkMs = 1000;

/** The most that is handed over at once, in bytes. */
const pieceBytes = 64 * 1024;
/** How long a client may take nothing of an answer, in ms. */
const patienceMs = 30_000;

/** More microtasks than a call takes whose handler is on this node and waits for nothing. */
const localCallMicrotasks = 24;
const resolved = Promise.resolve();

/** Bounds of {@linkcode CallsUnderWay}. */
export interface UnderWayLimits {
  /** Calls at a time. */
  readonly maxCalls: number;
  /** How long calls may take once the gateway stops, in ms. */
  readonly drainTimeout: number;
}

/** One call. */
export class CallUnderWay {
  /** Since when the client has waited for an item, in the host's time; undefined for what is no stream. */
  quietSinceMs: number | undefined;
  /** True for a stream that is declared `endless`. */
  isEndless = false;
  /** True: items of the client's may still be read when it is over. */
  uploads = false;
  readonly #deadlines: Deadlines;
  /** Ends the wait of {@linkcode within}. */
  #interrupt: ((reason: unknown) => void) | undefined;
  readonly #abort = new AbortController();
  readonly #finished: (call: CallUnderWay) => void;
  readonly #host: Host;
  #checking: Timer | undefined;
  #request: AbortSignal | undefined;
  #isFinished = false;
  readonly #clientGone = () => this.end("cancelled", "the client disconnected");

  constructor(host: Host, deadlines: Deadlines, finished: (call: CallUnderWay) => void) {
    this.#host = host;
    this.#deadlines = deadlines;
    this.#finished = finished;
  }

  /** Aborts when the call is to end, and when one that uploads is over. */
  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  /** Ends with the client's request. */
  follow(request: AbortSignal): void {
    this.#request = request;
    if (request.aborted) this.#clientGone();
    else request.addEventListener("abort", this.#clientGone);
  }

  /**
   * Like {@linkcode follow}, for a request that arrived in this turn of the event loop. Its signal is
   * costly, and cannot abort before the next turn, so a call that this node answers at once does
   * without it. It must be read within this turn: Deno does not report an earlier HTTP/2 disconnect.
   */
  followSoon(request: Request): void {
    let left = localCallMicrotasks;
    const check = () => {
      if (this.#isFinished) return;
      if (--left > 0) resolved.then(check);
      else this.follow(request.signal);
    };
    resolved.then(check);
  }

  /** Waits for a part of the call; if that takes too long, the call ends with `late`. */
  atMost<T>(limitMs: number, late: string, part: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      part.catch(() => {}); // It may fail after the call has ended.
      this.signal.throwIfAborted();
      const limit = this.#deadlines.add(limitMs, () => this.end("deadline_exceeded", late));
      this.#interrupt = (reason) => {
        limit.cancel();
        reject(reason);
      };
      part.then((value) => {
        limit.cancel();
        resolve(value);
      }, this.#interrupt);
    });
  }

  /** Asks every second until the call is over, and ends it with what that rejects with. */
  keepWhile(allowed: () => Promise<void>): void {
    const timer = this.#checking = this.#host.after(checkMs, () => {
      allowed().then(() => this.#checking === timer && this.keepWhile(allowed), (error) => {
        this.#abort.abort(error);
        this.finish(); // Its client may not be reading.
      });
    });
  }

  /** Ends it. */
  end(code: "cancelled" | "closed" | "deadline_exceeded", message: string): void {
    this.#abort.abort(new MycnetError(code, message));
    this.#stopChecking();
    this.#interrupt?.(this.signal.reason);
  }

  /** What to tell of a failure: why the call was ended, if it was. */
  reasonOf(error: unknown): unknown {
    if (!this.signal.aborted) return error;
    const { code, message } = this.signal.reason as MycnetError;
    const mayHaveRun = (error as Partial<CallError> | undefined)?.mayHaveRun === true;
    return new CallError(code, message, { mayHaveRun });
  }

  /**
   * Hands over an answer, which ends the call. A large one keeps its place, and is cut into pieces,
   * until the client has taken it: what a client does not read would pile up in the server unseen.
   * @param init default: JSON with status 200.
   */
  deliver(text: string, init?: ResponseInit): Response {
    if (text.length <= pieceBytes) {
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
        controller.enqueue(bytes.subarray(at, at += pieceBytes));
        if (at >= bytes.length) {
          finish();
          return controller.close();
        }
        patience = this.#host.after(patienceMs, () => {
          finish();
          controller.error(new MycnetError("timeout", "the client is not reading the response"));
        });
      },
      cancel: finish,
    }, { highWaterMark: 0 });
    return init ? new Response(body, init) : jsonTextResponse(body);
  }

  /** Gives its place back. */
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
  }
}

/** The calls that a gateway has in flight. */
export class CallsUnderWay implements AsyncDisposable {
  readonly #host: Host;
  readonly #deadlines: Deadlines;
  readonly #calls = new Map<CallUnderWay, string>();
  #limits: UnderWayLimits;
  #shares: Shares;
  #emptied: (() => void) | undefined;

  constructor(host: Host, limits: UnderWayLimits) {
    this.#host = host;
    this.#deadlines = new Deadlines(host);
    this.#limits = limits;
    this.#shares = new Shares(limits.maxCalls);
  }

  /** Changes the bounds; what is under way stays. */
  set limits(limits: UnderWayLimits) {
    this.#limits = limits;
    this.#shares = new Shares(limits.maxCalls);
    for (const client of this.#calls.values()) this.#shares.take(client);
  }

  /** Takes a place for a client. @throws `overloaded`, or `closed` while the gateway stops. */
  begin(client: string): CallUnderWay {
    if (this.#emptied !== undefined) throw new CallError("closed", "the gateway is stopping");
    if (!this.#shares.take(client)) {
      const own = this.#shares.of(client);
      throw new CallError(
        "overloaded",
        `${this.#shares.total} calls are already in flight, ${own} of them from ${client}`,
      );
    }
    const call = new CallUnderWay(this.#host, this.#deadlines, (it) => {
      if (!this.#calls.delete(it)) return;
      this.#shares.give(client);
      if (this.#calls.size === 0) this.#emptied?.();
    });
    this.#calls.set(call, client);
    return call;
  }

  /** Takes calls until `idle` resolves, within the drain timeout, and then ends what is left. */
  async drain(idle: Promise<void>): Promise<void> {
    const beganMs = this.#host.now();
    using _look = this.#host.every(lookMs, () => {
      const untilMs = this.#host.now() - quietMs;
      for (const call of this.#calls.keys()) {
        const quietSinceMs = call.isEndless ? call.quietSinceMs : undefined;
        if (quietSinceMs !== undefined && Math.max(quietSinceMs, beganMs) <= untilMs) stop(call);
      }
    });
    await atMost(this.#host, this.#limits.drainTimeout, idle, () => {});
    this.#emptied ??= () => {};
    for (const call of this.#calls.keys()) stop(call);
    this.#deadlines[Symbol.dispose]();
  }

  /** Takes nothing new, waits for what is under way, and ends what is left. */
  [Symbol.asyncDispose](): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#emptied = resolve;
    if (this.#calls.size === 0) resolve();
    return this.drain(promise);
  }
}

function stop(call: CallUnderWay): void {
  call.end("closed", "the gateway is stopping");
}
