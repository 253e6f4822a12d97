/**
 * Fencing: rejects work from a node that has lost its lock without knowing it.
 *
 * A process can be paused between checking its lock and acting, so no clock can prevent late
 * actions. Calls and messages therefore carry the lock's epoch, with its table as their affinity.
 * The receiver remembers each affinity's highest epoch and rejects lower ones. It verifies a new
 * epoch with the cluster, because it may have forgotten a higher one and a sender can invent one.
 *
 * A caller awaits its answer, so it still holds the lock then. A one-way message often arrives
 * after its sender has released the lock, and is stale only if the lock has had a later holder.
 */
import { isLockTable } from "@mycnet/protocols/coordination/commands";
import { CallError, type Coordination, type FenceFields } from "../../../core/mod.ts";
import type { SeenEpochs } from "./seen_epochs.ts";

/** The maximum number of remembered affinities. The least recently updated is evicted. */
const maxAffinities = 10_000;

/** Refuses work whose fencing epoch belongs to an earlier holder of its lock. */
export class Fences {
  readonly #engine: () => Coordination | undefined;
  readonly #highest = new Map<string, number>();
  readonly #seen: SeenEpochs;

  /** @param engine returns the coordination engine, if the node has one. */
  constructor(engine: () => Coordination | undefined, seen: SeenEpochs) {
    this.#engine = engine;
    this.#seen = seen;
  }

  /**
   * Checks a fencing token.
   * @returns a promise if the work must wait for the check.
   * @throws `lease_lost`, also through the promise, if the lock has had a later holder.
   */
  admit(fields: FenceFields): Promise<void> | undefined {
    const { affinity = "", fencingEpoch: epoch, isOneWay = false } = fields;
    if (epoch === undefined) return undefined;
    const highest = this.#highest.get(affinity);
    if (highest !== undefined && epoch < highest) throw tooOld(affinity);
    const engine = this.#engine();
    const isNew = epoch !== highest && isLockTable(affinity);
    if (engine !== undefined && isNew) return this.#ask(engine, affinity, epoch, isOneWay);
    this.#remember(affinity, epoch);
    return undefined;
  }

  async #ask(
    engine: Coordination,
    affinity: string,
    epoch: number,
    isOneWay: boolean,
  ): Promise<void> {
    const { entries: [holder], revision } = await engine.read(affinity, { limit: 1 });
    const isLatest = holder === undefined
      ? isOneWay && epoch <= revision && epoch >= (this.#seen.highest(affinity) ?? Infinity)
      : holder.created === epoch;
    const highest = this.#highest.get(affinity) ?? 0;
    if (!isLatest || epoch < highest) throw tooOld(affinity);
    if (epoch > highest) this.#seen.record(affinity, epoch);
    this.#remember(affinity, epoch);
  }

  #remember(affinity: string, epoch: number): void {
    this.#highest.delete(affinity);
    this.#highest.set(affinity, epoch);
    if (this.#highest.size > maxAffinities) {
      this.#highest.delete(this.#highest.keys().next().value!);
    }
  }
}

function tooOld(affinity: string): CallError {
  return new CallError(
    "lease_lost",
    `stale fencing token: the lock ${affinity} is no longer held by the caller`,
  );
}
