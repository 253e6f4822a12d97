/** Stores what a run shows to its readers: its status, its events and its replies. */
import { Buffer } from "node:buffer";
import { decode, encode } from "@mycnet/protocols/codec";
import { CallError, type WorkflowDefinition } from "../../../../core/mod.ts";
import { isRollingBack } from "../state/records.ts";
import type { Effects } from "./effects.ts";
import { encodePublished } from "../state/values.ts";
import type { Replay } from "./replay.ts";
import type { Task, TaskOwner } from "./task.ts";

/** Stores the effects of a body's latest turns. */
export function publish(owner: TaskOwner, replay: Replay): void {
  const { store, record } = owner;
  const { effects } = replay;
  const isEmpty = effects.replies.length + effects.turns.length === 0;
  if (isEmpty && effects.status === undefined) return;
  const replies = effects.replies.splice(0);
  const turns = effects.turns.splice(0);
  // The body still gets the outcomes of steps that are about to be undone.
  if (isRollingBack(record)) return;
  for (const { ticket, ...reply } of replies) store.replies.update(ticket, reply);
  if (replies.length > 0) owner.replied();
  for (const { turn, events } of turns) {
    store.atomically(() => {
      store.addEvents(record, events);
      record.publishedTurn = Math.max(turn, record.publishedTurn ?? turn);
      record.redoneTurns = record.redoneTurns?.filter((it) => it !== turn);
      store.save(record);
    });
  }
  // Behind an added step, the body has not reached its present status yet.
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
    const isStep = task.progress === task.step;
    if (isStep && owner.record.emittingSteps?.includes(task.step.index)) this.#begin();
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

  /** Drops later events, because a reader may already have those of the next attempt. */
  end(isCompleted: boolean): void {
    const { store, record, isClosed } = this.#owner;
    this.#hasEnded = true;
    if (!this.#hasBegun || !isCompleted || isClosed || this.#task.step.hasUndo) return;
    record.emittingSteps = record.emittingSteps?.filter((it) => it !== this.#task.step.index);
    store.save(record);
  }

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
