/** Overload in virtual time, in which computing is otherwise free. */
import assert from "node:assert/strict";
import { codeOf } from "../../mod.ts";
import type { Host } from "../../plugin.ts";
import { Semaphore } from "../../plugins/shared/collections/semaphore.ts";
import { TimeSlicer } from "../../plugins/shared/node/time_slicer.ts";
import type { LinkConditions, Simulation } from "../../simulation.ts";

/** Until disposed, each step of a query or run occupies its host for some time. */
export function slowSteps(stepMs: number): Disposable & { count: number } {
  const { run } = TimeSlicer.prototype;
  const processors = new WeakMap<TimeSlicer, Semaphore>();
  const steps = { count: 0, [Symbol.dispose]: () => void (TimeSlicer.prototype.run = run) };
  TimeSlicer.prototype.run = async function <T>(_: unknown, work: () => T): Promise<Awaited<T>> {
    const turn = await processors.getOrInsertComputed(this, () => new Semaphore(1)).acquire();
    let result: T;
    try {
      result = work();
    } catch (error) {
      turn[Symbol.dispose]();
      throw error;
    }
    steps.count++;
    setTimeout(() => turn[Symbol.dispose](), stepMs);
    return await result;
  };
  return steps;
}

/** The CPU time that nodes measure. It delays no work. */
export class Processors {
  readonly #spells: { node: string; fromMs: number; toMs: number }[] = [];

  constructor(readonly sim: Simulation) {}

  /** Call this before a node starts on the host. */
  attach(node: string, host: Host): void {
    host.processorTime = () =>
      this.#spells.filter((it) => it.node === node)
        .reduce((sum, it) => sum + Math.min(it.toMs, this.sim.now) - it.fromMs, 0);
  }

  /** Until disposed, a node uses a whole core. */
  occupy(node: string): Disposable {
    const spell = { node, fromMs: this.sim.now, toMs: Infinity };
    this.#spells.push(spell);
    return { [Symbol.dispose]: () => void (spell.toMs = this.sim.now) };
  }
}

/** Makes requests at a steady rate, and counts them by their error code, or as `answered`. */
export async function offer(
  sim: Simulation,
  perSecond: number,
  seconds: number,
  request: (at: number) => Promise<unknown>,
): Promise<Record<string, number>> {
  const outcomes: Promise<string>[] = [];
  for (let at = 0; at < perSecond * seconds; at++) {
    outcomes.push(request(at).then(() => "answered", (error) => codeOf(error) ?? `${error}`));
    await sim.run(1000 / perSecond);
  }
  const counts: Record<string, number> = {};
  for (const it of await Promise.all(outcomes)) counts[it] = (counts[it] ?? 0) + 1;
  return counts;
}

/** The values that each of the `networks` carries in a second. */
export const capacity = 30;

export const networks: Record<string, Partial<LinkConditions>> = {
  "a LAN": { bytesPerSecond: 500_000 },
  "a jittery link": {
    bytesPerSecond: 250_000,
    delay: { kind: "exponential", minMs: 20, meanMs: 90 },
  },
  "a slow link": { bytesPerSecond: 125_000, delay: { kind: "constant", ms: 20 } },
};

/** Returns values that do not compress, of which a network carries `capacity` in a second. */
export function valuesFor(sim: Simulation, network: Partial<LinkConditions>): Uint8Array[] {
  const length = Math.floor(0.95 * network.bytesPerSecond! / capacity);
  const noise = () => Uint8Array.from({ length }, () => sim.random.below(256));
  return Array.from({ length: 64 }, noise);
}

/** The load, and the seconds that it takes to fill the network's buffers and the queues. */
const loads = [
  { factor: 0.5, fillSeconds: 2 },
  { factor: 3, fillSeconds: 10 },
  { factor: 1.2, fillSeconds: 30 },
];
const countedSeconds = 8;

/** Checks that nothing fails below `capacity`, and that a share of it is answered above it. */
export async function checkCapacity(
  sim: Simulation,
  request: () => Promise<unknown>,
  leastShare = 0.7,
): Promise<void> {
  for (const { factor, fillSeconds } of loads) {
    let answers = 0;
    const counted = () => request().then(() => answers++);
    const offering = offer(sim, factor * capacity, fillSeconds + countedSeconds, counted);
    await sim.run(1000 * fillSeconds);
    const earlier = answers;
    await sim.run(1000 * countedSeconds);
    const share = (answers - earlier) / countedSeconds / capacity;
    const outcomes = await offering;
    const summary = `at ${factor} times the capacity, ${share} of it: ${JSON.stringify(outcomes)}`;
    // What a slow network holds in its buffers can still be too late.
    const allowed = factor < 1 ? ["answered"] : ["answered", "overloaded", "deadline_exceeded"];
    assert.ok(Object.keys(outcomes).every((it) => allowed.includes(it)), summary);
    assert.ok(factor < 1 || share >= leastShare, summary);
    await sim.run(10_000);
  }
}
