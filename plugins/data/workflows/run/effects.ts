/**
 * What a body does without a step: it sets its status, emits events, replies and cancels steps.
 *
 * A replay only collects these, and its run carries them out. Events belong to the turn in which the
 * body has emitted them. The run stores the last turn that it has published, so that a replay repeats
 * none. A status is stored whenever it differs from the stored one, and a reply only once.
 */
import { MycnetError, workflowLimits } from "../../../../core/mod.ts";
import type { Task } from "./task.ts";

/** The answer to a signal. */
export interface ReplyEffect {
  readonly ticket: string;
  readonly value?: Uint8Array;
  readonly refusal?: string;
}

/** The events of one turn, which are stored together. */
export interface TurnEvents {
  /** The order of the outcome with which the turn began, or -1 for the first. */
  readonly turn: number;
  readonly events: Uint8Array[];
  bytes: number;
}

/** The effects of one replay that its run has not carried out. */
export class Effects {
  /** The latest status. */
  status: Uint8Array | undefined;
  readonly turns: TurnEvents[] = [];
  readonly replies: ReplyEffect[] = [];
  readonly cancelled: Task[] = [];
  /** The waits for signals that the body has begun to await, for the first time or again. */
  readonly wantedWaits: Task[] = [];
  /** True once it has had two `run.signal` open for different names. */
  hasRacedSignals = false;
  /** The signal of the latest wait that a newer one has replaced. */
  replacedSignal: string | undefined;

  /** @throws `too_large` if the turn would not fit in one log entry. */
  addEvent(turn: number, event: Uint8Array): void {
    const { turnEvents, turnBytes } = workflowLimits;
    if (this.turns.at(-1)?.turn !== turn) this.turns.push({ turn, events: [], bytes: 0 });
    const own = this.turns.at(-1)!;
    if (own.events.length === turnEvents || own.bytes + event.length > turnBytes) {
      const message = `between two waits, a body may emit at most ${turnEvents} events with ` +
        `${turnBytes} bytes; emit more from a step`;
      throw new MycnetError("too_large", message);
    }
    own.events.push(event);
    own.bytes += event.length;
  }
}
