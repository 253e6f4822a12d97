/**
 * Finds the work that may have crashed a shard's previous primary.
 *
 * A step or a body that kills its process would kill each new primary in turn. So after a crash,
 * the steps that were running count a loss, and the bodies that may have been running are
 * _watched_: they record their start before they run (../run/body_watch.ts). Work with repeated
 * losses is isolated, and then set aside (plugins/shared/calls/suspects.ts).
 */
import type { EngineShard } from "../../shards/engines/engine.ts";
import type { RunRecord, StepRecord } from "../state/records.ts";
import type { RunStore } from "../state/store.ts";

/**
 * How long all bodies are watched after a crash, in ms. A request whose run killed the previous
 * primary before anything was stored is sent again within that time.
 */
const watchMs = 30_000;

/** What a new primary knows about the end of the previous one. */
export class Takeover {
  /** True if the previous primary has neither handed the shard over nor stopped gracefully. */
  readonly #followsCrash: boolean;
  readonly #store: RunStore;

  constructor(shard: EngineShard, store: RunStore) {
    this.#followsCrash = shard.mayFollowCrash && !store.meta.isStopping;
    this.#store = store;
    if (this.#followsCrash) store.saveMeta({ crashedAt: store.time });
    else if (store.meta.isStopping) store.saveMeta({ isStopping: undefined });
  }

  /** Marks the attempts of a run that were running in the crash, if there was one. */
  noteLosses(run: RunRecord, steps: readonly StepRecord[]): void {
    if (!this.#followsCrash) return;
    for (const step of steps) {
      const progress = step.undo ?? step;
      if (progress.node === undefined || progress.isLost) continue;
      progress.isLost = true;
      this.#store.saveStep(run, step);
    }
  }

  /** True if a run that is about to go on must record the turns of its body. */
  mustWatch({ losses, state, wakesAt = Infinity }: RunRecord): boolean {
    const { crashedAt } = this.#store.meta;
    const wasSuspected = losses !== undefined;
    const wasRunningInCrash = state === "running" && this.#followsCrash;
    if (wasSuspected || wasRunningInCrash) return true;
    if (crashedAt === undefined) return false;
    // A run that was due before the crash may have been woken without any record of that.
    const wasDueInCrash = wakesAt <= crashedAt;
    const isCrashRecent = Math.abs(this.#store.time - crashedAt) < watchMs;
    return wasDueInCrash || isCrashRecent;
  }
}
