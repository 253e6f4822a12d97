/** Overload in virtual time, in which computing is otherwise free. */
import { codeOf } from "../../mod.ts";
import type { Host } from "../../plugin.ts";
import { Semaphore } from "../../plugins/shared/collections/semaphore.ts";
import { TimeSlicer } from "../../plugins/shared/node/time_slicer.ts";
import type { Simulation } from "../../simulation.ts";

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
