/**
 * What a body does without a step: it sets its status, emits events, replies and cancels steps.
 *
 * Every replay makes these calls again, but each must take effect once. So a replay only collects
 * them, and its run carries them out (publishing.ts). Events belong to a turn. The run stores the
 * last turn that it has published, and a replay skips the events up to it. A status is stored if it
 * differs from the stored one, and a reply only once.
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
  /** True once the body has waited for two different signals at once with `run.signal`. */
  hasRacedSignals = false;
  /** The signal of the latest wait that a newer one has replaced. */
  replacedSignal: string | undefined;

  /** @throws `too_large` if the turn would not fit in one log entry. */
  addEvent(turn: number, event: Uint8Array): void {
    const { turnEvents, turnBytes } = workflowLimits;
    if (this.turns.at(-1)?.turn !== turn) this.turns.push({ turn, events: [], bytes: 0 });
    const current = this.turns.at(-1)!;
    if (current.events.length === turnEvents || current.bytes + event.length > turnBytes) {
      const message = `between two waits, a body may emit at most ${turnEvents} events with ` +
        `${turnBytes} bytes; emit more from a step`;
      throw new MycnetError("too_large", message);
    }
    current.events.push(event);
    current.bytes += event.length;
  }
}
