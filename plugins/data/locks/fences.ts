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
 * For a free lock, the engine's history tells that. Where it no longer does, the message is stale.
 */
import { isLockTable } from "@mycnet/protocols/coordination/commands";
import {
  CallError,
  type Coordination,
  type FenceFields,
  type TableChange,
} from "../../../core/mod.ts";

/** The maximum number of remembered affinities. The least recently updated is evicted. */
const maxAffinities = 10_000;

/** Refuses work whose fencing epoch belongs to an earlier holder of its lock. */
export class Fences {
  readonly #engine: () => Coordination | undefined;
  readonly #highest = new Map<string, number>();

  /** @param engine returns the coordination engine, if the node has one. */
  constructor(engine: () => Coordination | undefined) {
    this.#engine = engine;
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
    let isLatest = holder?.created === epoch;
    if (holder === undefined && isOneWay && epoch > 0 && epoch <= revision) {
      const changes = await engine.readChanges?.(affinity, epoch);
      if (changes === undefined) throw unprovable(affinity);
      isLatest = wasLastHolder(epoch, changes);
    }
    const highest = this.#highest.get(affinity) ?? 0;
    if (!isLatest || epoch < highest) throw tooOld(affinity);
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

/**
 * True if a lock has stayed free since the record of an epoch was deleted. A waiter that gave up
 * before that has never held it.
 * @param changes those of the lock's table, from the epoch on.
 */
function wasLastHolder(epoch: number, changes: readonly TableChange[]): boolean {
  const first = changes[0]?.revision === epoch ? changes[0].entries : [];
  const own = first.find((it) => it.value !== undefined);
  if (own === undefined) return false;
  const keys = new Set<string>();
  for (const [index, { entries }] of changes.entries()) {
    for (const { key, value } of entries) {
      if (value === undefined) keys.delete(key);
      else keys.add(key);
    }
    if (!keys.has(own.key)) return keys.size === 0 && index === changes.length - 1;
  }
  return false;
}

function unprovable(affinity: string): CallError {
  return new CallError(
    "lease_lost",
    `stale fencing token: the lock ${affinity} was released, and the coordination store's ` +
      "history is too short to rule out a later holder",
  );
}

function tooOld(affinity: string): CallError {
  return new CallError(
    "lease_lost",
    `stale fencing token: the lock ${affinity} is no longer held by the caller`,
  );
}
