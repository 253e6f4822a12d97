/** The state of one life, which its parts share. */
import type { Node } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { Faults } from "./faults.ts";
import { Marks } from "./marks.ts";
import type { Workload } from "./workload.ts";

export class LifeState {
  readonly workloads = new Map<string, Workload>();
  readonly faults: Faults = new Faults(this);
  readonly timeline: string[] = [];
  /** The processes that have finished a drain. */
  readonly drained = new WeakSet<Node>();
  /** The ids of the nodes that have left. */
  readonly departed = new Set<string>();
  /** How long a copy of a large state takes. */
  copySeconds = 0;
  /** When the latest fault or outage began. Undefined once the cluster has recovered. */
  disturbedAtMs: number | undefined;
  /** When the latest restore ended. Infinite during one. */
  restoredAtMs = -1;

  readonly marks: Marks;

  constructor(readonly sim: Simulation) {
    this.marks = new Marks(sim);
  }

  get isDisturbed(): boolean {
    return this.disturbedAtMs !== undefined;
  }

  /** Allows repeated work and refused operations until the end of this step. */
  disturb(): void {
    this.disturbedAtMs = this.sim.now;
  }

  endDisturbance(): void {
    this.disturbedAtMs = undefined;
  }

  /** Adds a line to the timeline. */
  note(text: string): void {
    this.timeline.push(`${(this.sim.now / 1000).toFixed(3).padStart(10)} s  ${text}`);
  }

  /** Reports something that only a fault or an outage may cause. */
  failUnlessDisturbed(problem: string, cause?: unknown): void {
    if (!this.isDisturbed) this.sim.fail(`without a fault, ${problem}`, cause);
  }

  /** Reports a wrong answer, which no fault excuses. Only a restore since `beganMs` explains one. */
  wrongAnswer(problem: string, beganMs: number): void {
    if (beganMs > this.restoredAtMs) this.sim.fail(`wrong answer: ${problem}`);
  }

  /** Handlers call this as they start, because a drained node must get no work. */
  startsWork(node: Node, what: string): void {
    if (this.drained.has(node)) this.failUnlessDisturbed(`drained ${node.id} has started ${what}`);
  }

  /** Draws the length of a fault, on either side of the runtime's timeouts. */
  drawDurationMs(): number {
    const { random } = this.sim;
    return random.below(random.pick([1000, 8000, 25_000]));
  }

  /** Polls until there are no problems. @throws those that are left after `limitMs`. */
  async eventually(
    what: string,
    limitMs: number,
    problems: () => Promise<string[]> | string[],
  ): Promise<void> {
    const endMs = this.sim.now + limitMs;
    let noteAtMs = this.sim.now + 10_000;
    for (let pauseMs = 250;; pauseMs = Math.min(3000, pauseMs * 1.3)) {
      const found = await Promise.try(problems).catch((error) => [`${error}`]);
      if (found.length === 0) return;
      if (this.sim.now > endMs) throw new Error(`${what}: ${found.slice(0, 6).join(" | ")}`);
      if (this.sim.now > noteAtMs) {
        this.note(`still waiting: ${found[0].slice(0, 200)}`);
        noteAtMs += 40_000;
      }
      await this.sim.run(pauseMs);
    }
  }
}
