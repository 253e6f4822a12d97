/**
 * Finds a body that kills its process, such as by running out of memory.
 *
 * A body normally stores nothing before it runs, so a crash could not be blamed on it. After a
 * crash, bodies are therefore _watched_: the run stores a raised count of `losses` before its body
 * runs, and erases it afterwards. If the process dies in between, the count stays.
 * plugins/shared/calls/suspects.ts says what follows from it.
 */
import { isolationOf, lossesIfLost, type SuspectSlot } from "../../../shared/calls/suspects.ts";
import { type StepRecord } from "../state/records.ts";
import { releaseWhenCommitted, type TaskOwner } from "./task.ts";

/** Watches a body until it has got the outcomes of the steps that were open at the crash. */
export class BodyWatch {
  readonly #owner: TaskOwner;
  readonly #openSteps: readonly StepRecord[];
  readonly #closed = new AbortController();
  #slot: SuspectSlot | undefined;
  #isRecorded = false;

  constructor(owner: TaskOwner, steps: readonly StepRecord[]) {
    this.#owner = owner;
    this.#openSteps = steps.filter((it) => it.endedAt === undefined);
  }

  /** True once the steps that were open at the crash have ended. */
  get isComplete(): boolean {
    return this.#openSteps.every((it) => it.endedAt !== undefined);
  }

  /** Waits for a slot if the body is a suspect, and records its start. */
  async begin(): Promise<void> {
    const { record, store, workflow } = this.#owner;
    const { signal } = this.#closed;
    const isolation = isolationOf(record.losses);
    if (isolation !== undefined) {
      this.#slot = await this.#owner.acquireSlot(isolation, signal);
      // This only names the slot's holder. The body's turns run while the slot is held.
      this.#slot.run({ label: `a run of "${workflow.name}"` }, () => {});
    }
    signal.throwIfAborted();
    record.losses = lossesIfLost(record.losses);
    this.#isRecorded = true;
    store.save(record);
    await store.committed();
  }

  /** Records that the process has survived the turns. */
  end(): void {
    const { record, store, isClosed } = this.#owner;
    if (this.#isRecorded && !isClosed) {
      record.losses = undefined;
      store.save(record);
    }
    this.#isRecorded = false;
    const slot = this.#slot;
    this.#slot = undefined;
    if (slot !== undefined) releaseWhenCommitted(store, slot);
  }

  /** Stops waiting for a slot. */
  close(): void {
    this.#closed.abort();
  }
}
