/**
 * Stores what a run shows to its readers: its status, its events and its replies to signals.
 *
 * A body's calls are collected first, so that a replay does not repeat them (effects.ts). A step
 * emits its events at once, and may be retried. So each attempt's events start with an `attempt`
 * event, on which readers drop the events of the step's earlier attempts.
 */
import { Buffer } from "node:buffer";
import { decode, encode } from "@mycnet/protocols/codec";
import { CallError, type WorkflowDefinition } from "../../../../core/mod.ts";
import { isRollingBack } from "../state/records.ts";
import type { Effects } from "./effects.ts";
import { encodePublished } from "../state/values.ts";
import type { Replay } from "./replay.ts";
import { isUndo, type Task, type TaskOwner } from "./task.ts";

/** Stores the effects of a body's latest turns. */
export function publish(owner: TaskOwner, replay: Replay): void {
  const { store, record } = owner;
  const { effects } = replay;
  const isEmpty = effects.replies.length + effects.turns.length === 0;
  if (isEmpty && effects.status === undefined) return;
  const replies = effects.replies.splice(0);
  const turns = effects.turns.splice(0);
  // In a rollback the body still gets outcomes, but must not publish what is about to be undone.
  if (isRollingBack(record)) return;
  for (const { ticket, ...reply } of replies) store.replies.update(ticket, reply);
  if (replies.length > 0) owner.replied();
  for (const { turn, events } of turns) {
    store.atomically(() => {
      store.addEvents(record, events);
      // A replay skips the events up to `publishedTurn`, except those of `redoneTurns`, which a
      // retry runs again.
      record.publishedTurn = Math.max(turn, record.publishedTurn ?? turn);
      record.redoneTurns = record.redoneTurns?.filter((it) => it !== turn);
      store.save(record);
    });
  }
  // While the body waits at a step that a deploy has added, its status is an old one.
  if (!replay.isCatchingUp || replay.end !== undefined) publishStatus(owner, effects);
}

function publishStatus({ store, record }: TaskOwner, effects: Effects): void {
  const { status } = effects;
  if (status === undefined) return;
  const stored = store.status(record);
  effects.status = undefined;
  if (stored !== undefined && Buffer.compare(stored, status) === 0) return;
  store.atomically(() => {
    store.saveStatus(record, status);
    store.addEvents(record, [encode({ type: "status", status: decode(status) })]);
  });
}

/** Returns an event as its readers get it. @throws `invalid_argument`, `too_large`. */
export function encodeEvent(
  definition: WorkflowDefinition,
  event: unknown,
  step?: string,
): Uint8Array {
  const parsed = decode(encodePublished(definition, "events", event));
  return encode({ type: "event", event: parsed, ...step !== undefined && { step } });
}

/** Emits the events of one attempt of a step. */
export class StepEvents {
  readonly #owner: TaskOwner;
  readonly #task: Task;
  #hasBegun = false;
  #hasEnded = false;

  constructor(owner: TaskOwner, task: Task) {
    this.#owner = owner;
    this.#task = task;
    // Readers must drop the events of an earlier attempt, even if this one has none.
    if (!isUndo(task) && owner.record.emittingSteps?.includes(task.step.index)) this.#begin();
  }

  /** @throws `invalid_argument`, `too_large`; `unavailable` while the shard refuses changes. */
  emit(event: unknown): void {
    const { store, record, workflow, isClosed } = this.#owner;
    if (this.#hasEnded || isClosed) return;
    if (store.refusal !== undefined) {
      // The step may be halfway through its effect.
      const failure = { cause: store.refusal, mayHaveRun: true };
      throw new CallError("unavailable", "the run cannot store events now", failure);
    }
    const { definition } = workflow.versions.get(record.version)!;
    const encoded = encodeEvent(definition, event, this.#task.step.name);
    if (!this.#hasBegun) this.#begin();
    store.addEvents(record, [encoded]);
  }

  /**
   * Ends the attempt. Its later events are dropped, because readers may have the next attempt's.
   */
  end(isCompleted: boolean): void {
    const { store, record, isClosed } = this.#owner;
    this.#hasEnded = true;
    // A completed step without an undo never runs again, so the run need not remember it.
    if (!this.#hasBegun || !isCompleted || isClosed || this.#task.step.hasUndo) return;
    record.emittingSteps = record.emittingSteps?.filter((it) => it !== this.#task.step.index);
    store.save(record);
  }

  /** Publishes the `attempt` event, and notes in the run that this step has emitted. */
  #begin(): void {
    const { store, record } = this.#owner;
    const { step: { name, index }, progress: { attempts } } = this.#task;
    this.#hasBegun = true;
    if (!record.emittingSteps?.includes(index)) {
      record.emittingSteps = [...record.emittingSteps ?? [], index];
      store.save(record);
    }
    store.addEvents(record, [encode({ type: "attempt", step: name, attempt: attempts })]);
  }
}
