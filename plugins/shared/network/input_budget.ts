/**
 * Fair scheduling of the CPU time spent on each peer's input.
 *
 * Size does not predict the cost of input: 500 bytes can decompress to 16 MiB, and a small request
 * can have a long response. So the budget measures handling time, which covers decompression,
 * fragments, signatures, handlers and any other cost. A reader checks the budget between messages.
 *
 * Time is allocated in rounds. In one round a peer may use `peerMs` across all its links, and all
 * peers together `roundMs`. A reader over budget buffers its remaining input, stops reading to
 * apply backpressure, and waits for the next round. Between rounds the runtime serves timers,
 * sockets and health checks. The next round resumes the waiting peers, lowest recent usage first,
 * so that a light peer never waits for a heavy one. This is the aim of fair queuing (Demers, Keshav
 * and Shenker, "Analysis and simulation of a fair queueing algorithm", 1989). Heavy peers are never
 * disconnected.
 *
 * If other work makes the pause between two rounds long, the next round is longer too. Otherwise a
 * busy program would leave little time for the responses, replication and Raft that it depends on.
 *
 * While input uses at most half of the process's time, no round is ended by force, and light
 * traffic pays one clock read per chunk. A message is never interrupted, so message handlers must
 * bound the cost of a single message.
 *
 * In virtual time handling takes no time, so the budget has no effect.
 */
import type { Host } from "../../../core/mod.ts";

/** The budget of one peer per round, in ms. */
const peerMs = 5;
/** The budget of all peers per round, in ms. */
const roundMs = 20;
/** Both budgets are multiplied by the length of the previous pause in this unit, in ms. */
const pauseUnitMs = 2 * peerMs;
const maxStretch = 5;
/**
 * The number of event loop turns that guarantees a poll of the sockets. While it has other work,
 * the runtime (tokio, under Deno 2.9) polls them in only one turn of 61: a chain of single barriers
 * of 4 ms each left a connection 8 of 10,000 round trips. 61 empty turns take 0.1 ms.
 */
export const socketTurns = 61;
/** A turn of this length is filled with other work, in ms. */
const longTurnMs = 1;
/** The longest chain of barriers, in ms. */
const maxBarriersMs = 5;
/**
 * The most messages between two clock reads, which cost 100 ns or more. The stride grows only while
 * it takes less than `shortMs`.
 */
const maxStride = 32;
const shortMs = 0.25;

/** A reader that has buffered input beyond a round's budget. */
export interface InputReader {
  /**
   * Continues until the input is exhausted or `enough` returns true. In the latter case it calls
   * `wait` again.
   */
  readOn(): void;
}

/** What it takes to yield to the event loop. */
export type YieldingHost = Pick<Host, "now" | "barrier" | "after">;

/**
 * Yields to the event loop long enough for due timers and ready sockets to be served.
 *
 * A pending barrier is itself work that keeps the runtime from polling. In a busy process, a chain of
 * them would leave the sockets unread for 61 long turns, which can be seconds. So such a process waits
 * for a timer instead, which lets the runtime poll after every turn.
 */
export async function yieldToEventLoop(host: YieldingHost): Promise<void> {
  const sinceMs = host.now();
  // Set in advance, the timer is already due after a long turn, so that no time is spent idle.
  const early = Promise.withResolvers<void>();
  let hasFired = false;
  using _timer = host.after(longTurnMs, () => {
    hasFired = true;
    early.resolve();
  });
  for (let turn = 0; turn < socketTurns; turn++) {
    await host.barrier();
    const passedMs = host.now() - sinceMs;
    if (!hasFired && passedMs >= longTurnMs) return await early.promise;
    if (passedMs >= maxBarriersMs) return new Promise((resolve) => host.after(0, resolve));
  }
}

/** Limits how much processing time one peer's input may use before other peers get a turn. */
export class InputBudget {
  readonly #host: YieldingHost;
  readonly #peers = new Map<string, PeerInput>();
  readonly #waiting = new Set<PeerInput>();
  #round = 0;
  #spentMs = 0;
  #endedMs = 0;
  #isServing = false;
  /** The factor on the budgets of this round. */
  #stretch = 1;

  constructor(host: YieldingHost) {
    this.#host = host;
  }

  /** How many peers wait for the next round. */
  get waiting(): number {
    return this.#waiting.size;
  }

  /**
   * Returns a peer's budget, shared by all its readers. Each reader must call `leave` when it is
   * done.
   */
  join(peer: string): PeerInput {
    let input = this.#peers.get(peer);
    if (input === undefined) {
      input = new PeerInput(this.#host, {
        round: () => this.#round,
        peerMs: () => this.#stretch * peerMs,
        admits: (nowMs) => this.#admits(nowMs),
        spent: (ms, nowMs) => {
          this.#spentMs += ms;
          this.#endedMs = nowMs;
        },
        wait: (input) => this.#wait(input),
        left: () => this.#peers.delete(peer),
      });
      this.#peers.set(peer, input);
    }
    input.users++;
    return input;
  }

  /** False once the round's total budget is spent. Time spent on other work since is credited. */
  #admits(nowMs: number): boolean {
    if (this.#isServing) return this.#hasTime;
    this.#spentMs -= nowMs - this.#endedMs;
    this.#endedMs = nowMs;
    if (this.#spentMs <= 0) this.#next(0);
    return this.#hasTime;
  }

  get #hasTime(): boolean {
    return this.#spentMs < this.#stretch * roundMs;
  }

  #next(pauseMs: number): void {
    this.#stretch = Math.min(maxStretch, Math.max(1, pauseMs / pauseUnitMs));
    this.#round++;
    this.#spentMs = 0;
  }

  #wait(input: PeerInput): void {
    this.#waiting.add(input);
    if (!this.#isServing) void this.#serve();
  }

  async #serve(): Promise<void> {
    this.#isServing = true;
    while (this.#waiting.size > 0) {
      const sinceMs = this.#host.now();
      await yieldToEventLoop(this.#host);
      this.#next(this.#host.now() - sinceMs);
      for (const input of [...this.#waiting].sort((a, b) => a.recentMs - b.recentMs)) {
        if (!this.#hasTime) break;
        this.#waiting.delete(input);
        input.readOn();
      }
    }
    this.#isServing = false;
    this.#endedMs = this.#host.now();
  }
}

/** The operations of {@linkcode InputBudget} that a peer's budget uses. */
interface Rounds {
  round(): number;
  /** The budget of one peer in this round. */
  peerMs(): number;
  admits(nowMs: number): boolean;
  spent(ms: number, nowMs: number): void;
  wait(input: PeerInput): void;
  left(): void;
}

/** The budget of one peer. Created by {@linkcode InputBudget.join}. */
export class PeerInput {
  /** The number of readers that share it. */
  users = 0;
  readonly #host: Pick<Host, "now">;
  readonly #rounds: Rounds;
  readonly #readers = new Set<InputReader>();
  #round = 0;
  #spentMs = 0;
  #recentMs = 0;
  #beganMs = 0;
  #clockReadMs = 0;
  #stride = 1;
  #untilClockRead = 1;

  constructor(host: Pick<Host, "now">, rounds: Rounds) {
    this.#host = host;
    this.#rounds = rounds;
  }

  /** The peer's recent usage, in ms. It decays by half with each round. */
  get recentMs(): number {
    this.#decay();
    return this.#recentMs + this.#spentMs;
  }

  /**
   * Starts handling input. Returns false if the budget is spent: buffer the input, stop reading,
   * and call `wait`.
   */
  begin(nowMs: number): boolean {
    const admitted = this.#rounds.admits(nowMs);
    this.#decay();
    if (!admitted || this.#spentMs >= this.#rounds.peerMs()) return false;
    this.#start(nowMs);
    return true;
  }

  /**
   * Call between messages. Returns true if the budget is spent: buffer the rest and call `wait`.
   */
  enough(): boolean {
    if (--this.#untilClockRead > 0) return false;
    const nowMs = this.#host.now();
    const short = nowMs - this.#clockReadMs < shortMs;
    this.#clockReadMs = nowMs;
    this.#untilClockRead = this.#stride = short ? Math.min(maxStride, 2 * this.#stride) : 1;
    return this.#spentMs + nowMs - this.#beganMs >= this.#rounds.peerMs();
  }

  /** Marks the current message as expensive, so that the clock is read after it. */
  heavy(): void {
    this.#untilClockRead = this.#stride = 1;
  }

  /** Ends the handling that `begin` started, and charges its time. */
  end(): void {
    const nowMs = this.#host.now();
    const ms = nowMs - this.#beganMs;
    this.#spentMs += ms;
    this.#rounds.spent(ms, nowMs);
  }

  /** Calls the reader in one of the next rounds. */
  wait(reader: InputReader): void {
    this.#readers.add(reader);
    this.#rounds.wait(this);
  }

  /** Called by the budget: resumes the waiting readers while time remains. */
  readOn(): void {
    this.#decay();
    for (const reader of this.#readers) {
      if (this.#spentMs >= this.#rounds.peerMs()) return this.#rounds.wait(this);
      this.#readers.delete(reader);
      this.#start(this.#host.now());
      reader.readOn();
      this.end();
    }
  }

  /** Unregisters a reader. */
  leave(reader: InputReader): void {
    this.#readers.delete(reader);
    if (--this.users === 0) this.#rounds.left();
  }

  #start(nowMs: number): void {
    this.#beganMs = this.#clockReadMs = nowMs;
  }

  #decay(): void {
    const passed = this.#rounds.round() - this.#round;
    if (passed === 0) return;
    this.#recentMs = (this.#recentMs + this.#spentMs) / 2 ** passed;
    this.#spentMs = 0;
    this.#round += passed;
  }
}
