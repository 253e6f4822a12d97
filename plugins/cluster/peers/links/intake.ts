/**
 * The input side of a link. Received bytes are processed at once while the peer's share of CPU time
 * lasts (plugins/shared/network/input_budget.ts), and are queued here when it is used up.
 *
 * The queue stays small because the connection is paused: it holds the rest of one chunk, and
 * whatever the transport had already read. The connection's close event waits behind the queue, so
 * that a departing peer's last messages are not lost.
 */
import { type Connection, maxSlabMessageBytes, stagedOf } from "../../../../core/mod.ts";
import type { InputBudget, InputReader, PeerInput } from "../../../shared/network/input_budget.ts";

interface IntakeSetup {
  readonly connection: Connection;
  readonly budget: InputBudget;
  /** The link's counters. */
  readonly counters: { readonly messagesReceived: number };
  readonly now: () => number;
  /**
   * Processes bytes, and returns how many it consumed. It stops early, between two messages, if
   * `enough` returns true.
   */
  read(bytes: Uint8Array, nowMs: number): number;
  /** Called when the connection has closed and all of its bytes are processed. */
  closed(error: Error | undefined): void;
}

/** The input of one link. */
export class Intake implements InputReader {
  readonly #setup: IntakeSetup;
  readonly #stage: Stage;
  readonly #input: PeerInput;
  #waiting: Uint8Array[] = [];
  #closed: { readonly error: Error | undefined } | undefined;

  constructor(setup: IntakeSetup) {
    this.#setup = setup;
    this.#stage = new Stage(setup.counters);
    this.#input = setup.budget.join(peerOf(setup.connection));
  }

  /** True while received bytes are queued. */
  get waits(): boolean {
    return this.#waiting.length > 0;
  }

  /** Starts reading. */
  open(): void {
    this.#setup.connection.open({
      data: (bytes) => this.#data(bytes),
      closed: (error) => {
        if (this.waits) this.#closed = { error };
        else this.#end(error);
      },
    });
  }

  /** Returns true if the peer's time is used up. Called between two messages. */
  enough(): boolean {
    return this.#input.enough();
  }

  /** Reports that the current message costs much more than its size suggests. */
  heavy(): void {
    this.#input.heavy();
  }

  /** Discards the queued bytes. */
  drop(): void {
    this.#waiting = [];
  }

  /** Processes queued bytes. Called by the budget. */
  readOn(): void {
    const { read, now, connection } = this.#setup;
    for (let bytes = this.#waiting[0]; bytes !== undefined; bytes = this.#waiting[0]) {
      const count = read(bytes, now());
      if (count < bytes.length) {
        this.#waiting[0] = bytes.subarray(count);
        return this.#input.wait(this);
      }
      this.#waiting.shift();
    }
    // Resume in a microtask, so that data delivered synchronously is not charged to this read.
    if (this.#closed === undefined) queueMicrotask(() => this.waits || connection.resume());
    else this.#end(this.#closed.error);
  }

  #data(bytes: Uint8Array): void {
    const nowMs = this.#setup.now();
    if (this.waits || !this.#input.begin(nowMs)) return this.#keep(bytes);
    const placed = this.#stage.place(bytes);
    const count = this.#setup.read(placed, nowMs);
    this.#input.end();
    if (count < placed.length) this.#keep(placed.subarray(count));
  }

  #keep(bytes: Uint8Array): void {
    if (!this.waits) {
      this.#setup.connection.pause();
      this.#input.wait(this);
    }
    this.#waiting.push(new Uint8Array(bytes));
  }

  #end(error: Error | undefined): void {
    this.#input.leave(this);
    this.#setup.closed(error);
  }
}

/** The key of a connection's budget: the node id in its certificate, or else its remote host. */
function peerOf({ authentication, remoteAddress }: Connection): string {
  return authentication.kind === "verified"
    ? authentication.principal.id
    : remoteAddress.replace(/:\d+$/, "");
}

// Staging copies a whole input chunk to memory in which its messages may stay.
//
// A chunk of many small messages is staged: one copy of it costs about as much as the views alone
// for a copy of each message. A chunk of large messages is not, because their users copy each once
// anyway. A chunk's content is unknown until it is parsed, so the previous chunk is the predictor.
// A short chunk, such as the tail of a large message, does not predict a much longer one.

/** A chunk predicts only chunks of up to this many times its length. */
const predictionFactor = 16;

/** Decides which input chunks of one link are staged. */
export class Stage {
  readonly #counters: { readonly messagesReceived: number };
  #messages = 0;
  // The first chunk is never staged.
  #bytes = Infinity;

  /** @param counters The link's counters, which show how many messages the previous chunk held. */
  constructor(counters: { readonly messagesReceived: number }) {
    this.#counters = counters;
  }

  /** Returns the chunk, or its staged copy. */
  place(chunk: Uint8Array): Uint8Array {
    const { messagesReceived } = this.#counters;
    const small =
      this.#bytes <= maxSlabMessageBytes * Math.max(1, messagesReceived - this.#messages) &&
      chunk.length <= predictionFactor * this.#bytes;
    this.#messages = messagesReceived;
    this.#bytes = chunk.length;
    return small ? stagedOf(chunk) : chunk;
  }
}
