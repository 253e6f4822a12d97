/**
 * Notices when the workflow of a run's child is restored or loses data.
 *
 * A parent waits for its child to report its end, but a restored child may have forgotten its
 * parent. So a shard polls the histories of each child workflow's shards. Their hash, with the
 * shard's own history, is that workflow's epoch. When the epoch changes, a sweep makes the parents
 * send their children's starts again (sweep.ts).
 */
import { backOff, withoutCallContext } from "../../../../core/mod.ts";
import type { ChildWatch, TaskOwner } from "../run/task.ts";
import type { StepRecord } from "../state/records.ts";
import { hashOf } from "../state/values.ts";

/** The interval at which a workflow is asked for its history, in ms. */
const pollMs = 30_000;
/** The backoff after a failed poll. It is long, because the workflow may have been retired. */
const retries = { initial: 5000, cap: 120_000, least: 0.5 };
/** The epoch until a workflow has first answered. */
const unknownEpoch = "?";

/** The runs of a shard. */
interface Parents extends Pick<TaskOwner, "workflow" | "shard" | "store"> {
  startSweep(): void;
}

/** The workflows whose runs are children of one shard's runs. */
export class ChildEpochs implements ChildWatch {
  readonly #runs: Parents;
  readonly #epochs: Map<string, string>;

  constructor(runs: Parents) {
    this.#runs = runs;
    this.#epochs = new Map(runs.store.meta.childEpochs);
    for (const workflow of this.#epochs.keys()) this.#startPolling(workflow);
  }

  epochOf(workflow: string): string {
    if (!this.#epochs.has(workflow)) {
      this.#save(workflow, unknownEpoch);
      this.#startPolling(workflow);
    }
    return this.#epochs.get(workflow)!;
  }

  isWatched({ target, watchEpoch }: StepRecord): boolean {
    return watchEpoch !== undefined && watchEpoch === this.#epochs.get(target!.name);
  }

  /** The polls outlive the call that first needs them. */
  #startPolling(workflow: string): void {
    void withoutCallContext(() => this.#poll(workflow));
  }

  async #poll(workflow: string): Promise<void> {
    const { shard: { signal }, workflow: { parts: { host } } } = this.#runs;
    let failures = 0;
    await host.barrier();
    while (!signal.aborted) {
      try {
        await this.#updateEpoch(workflow);
        failures = 0;
        await host.sleep(pollMs, signal);
      } catch {
        // The child's hosts report their own outage.
        await backOff(host, retries, failures, signal);
        failures++;
      }
    }
  }

  async #updateEpoch(workflow: string): Promise<void> {
    const { shard, store, workflow: { parts } } = this.#runs;
    const hasUnfinishedRuns = Object.keys(store.meta.versions).length > 0;
    if (!hasUnfinishedRuns || parts.isDraining) return;
    const histories = await parts.connection.histories(workflow, shard.signal);
    shard.signal.throwIfAborted();
    const epoch = hashOf(shard.history, histories).slice(0, 8);
    if (epoch === this.#epochs.get(workflow)) return;
    this.#runs.startSweep();
    this.#save(workflow, epoch);
  }

  #save(workflow: string, epoch: string): void {
    this.#epochs.set(workflow, epoch);
    this.#runs.store.saveMeta({ childEpochs: [...this.#epochs] });
  }
}
