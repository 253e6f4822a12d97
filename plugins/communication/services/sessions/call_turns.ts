/**
 * Makes a session's owner run pipelined calls in the order in which their caller sent them.
 *
 * A caller may send its next call to a key before the previous one is answered (session_lane.ts).
 * Middleware and validation are asynchronous, and could reorder those calls. So each call waits
 * here, before both, for the _turn_ of its predecessor to end. A turn lasts from a call's start
 * until its outcome is in the log, or until the call ends without one.
 *
 * It follows that middleware never runs for an attempt that is then refused as out of turn. A
 * caller also has at most one call in the queue of a key's lock, and cannot crowd out other
 * callers.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import type { SessionCall } from "../../../../core/mod.ts";
import { type YieldingHost, yieldToEventLoop } from "../../../shared/network/input_budget.ts";

/** A chain of waiting calls yields to the event loop after running for this long, in ms. */
const sliceMs = 4;

/** The turn of a call that is in progress. */
export interface CallTurn {
  readonly id: string;
  /** Resolves when the turn ends. It exists once a call waits for that. */
  ended: PromiseWithResolvers<void> | undefined;
}

/** The time for which waiting calls have been started without a pause. */
interface TimeSlice {
  readonly sinceMs: number;
  readonly ended: Promise<void>;
}

/** The turns of a server's session calls. The server's limit on calls bounds their number. */
export class CallTurns {
  readonly #host: YieldingHost;
  readonly #turns = new ChurnMap<string, CallTurn>();
  #slice: TimeSlice | undefined;

  constructor(host: YieldingHost) {
    this.#host = host;
  }

  /** Lets the caller's next call wait for this one, until `end`. */
  begin({ client, sequence }: SessionCall): CallTurn {
    const turn: CallTurn = { id: turnId(client, sequence), ended: undefined };
    this.#turns.set(turn.id, turn);
    return turn;
  }

  /** Ends a turn, and starts the call that waits for it. */
  end(turn: CallTurn): void {
    // A retry of the call may have taken its place.
    if (this.#turns.get(turn.id) === turn) this.#turns.delete(turn.id);
    if (turn.ended === undefined) return;
    // Each call starts the next in a microtask, so a long chain would block the event loop. Once the
    // slice is used up, the waiter is resolved with a promise, and so waits for the next slice.
    const nowMs = this.#host.now();
    this.#slice ??= this.#startSlice(nowMs);
    const isSliceUsed = nowMs - this.#slice.sinceMs >= sliceMs;
    turn.ended.resolve(isSliceUsed ? this.#slice.ended : undefined);
  }

  /** Returns a promise if the turn of a call's predecessor has not ended yet. */
  predecessorOf({ client, after }: SessionCall): Promise<void> | undefined {
    if (after === undefined || this.#turns.size === 0) return undefined;
    const turn = this.#turns.get(turnId(client, after));
    if (turn === undefined) return undefined;
    turn.ended ??= Promise.withResolvers();
    return turn.ended.promise;
  }

  #startSlice(sinceMs: number): TimeSlice {
    const ended = yieldToEventLoop(this.#host).then(() => {
      this.#slice = undefined;
    });
    return { sinceMs, ended };
  }
}

function turnId(client: string, sequence: number): string {
  return `${sequence}/${client}`;
}
