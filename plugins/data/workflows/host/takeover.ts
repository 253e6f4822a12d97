/** Finds the work that may have killed a shard's previous primary. */
import type { EngineShard } from "../../shards/engines/engine.ts";
import type { RunRecord, StepRecord } from "../state/records.ts";
import type { RunStore } from "../state/store.ts";

/**
 * How long all bodies are watched after a crash, in ms. A request whose run killed the previous
 * primary before anything was stored is sent again within that time.
 */
const watchMs = 30_000;

/** The start of one primary. */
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
    if (losses !== undefined || (state === "running" && this.#followsCrash)) return true;
    if (crashedAt === undefined) return false;
    return wakesAt <= crashedAt || Math.abs(this.#store.time - crashedAt) < watchMs;
  }
}
