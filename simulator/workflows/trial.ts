/** One simulation of a test of workflows: a host, a client, and a wall clock that skips waits. */
import { parseDuration, type RunInfo } from "../../core/mod.ts";
import type { NodeOptions } from "../../core/node/config/options.ts";
import type { Node } from "../../core/node/node.ts";
import { isFinished } from "../../plugins/data/workflows/state/records.ts";
import type { SimNode, StartNode } from "../node.ts";
import type { Simulation } from "../simulation.ts";
import type { CrashProbe } from "./crash_probe.ts";

/** The argument of a test of workflows. */
export interface WorkflowSimulation {
  /** Runs `program` on the node that crashes, now and after its restart. */
  host(program: (node: Node) => unknown): Promise<void>;
  /** A node that never crashes, from which to start, signal and await runs. */
  readonly client: Node;
  /** Waits for `"30d"` or milliseconds on the clock that jumps. */
  sleep(duration: number | string): Promise<void>;
}

/** A test of workflows. It runs many times, and returns the plain data that no crash may change. */
export type WorkflowScript<T> = (simulation: WorkflowSimulation) => Promise<T>;

/** The type of `simulatedNode`. */
export type NodeFactory = (options: Pick<NodeOptions, "node" | "plugins">) => StartNode<Node>;

/** The script's value, and the last known state of each run by its label. */
export interface TrialOutcome<T> {
  readonly value: T;
  readonly runs: ReadonlyMap<string, RunInfo>;
}

/** The clock jumps when no run has made progress for this long. */
const quietMs = 1000;
/** It does not jump for this long after a crash, while calls are retried. */
const recoveryMs = 15_000;
/** The test fails if runs wait for this long without a timer. */
const hungMs = 600_000;
/** It also fails after this much time that was not skipped. A jump of the clock takes about 2 s. */
const maxMs = 3_600_000;
const restartMs = 10;
/** The time in which two nodes compare their clocks. */
const confirmMs = 10;

/** Runs a script once. */
export class Trial {
  readonly #sim: Simulation;
  readonly #factory: NodeFactory;
  readonly #probe: CrashProbe;
  readonly #programs: ((node: Node) => unknown)[] = [];
  readonly #runs = new Map<string, RunInfo>();
  /** The wall-clock times at which the script's sleeps end. */
  readonly #alarms: number[] = [];
  #client!: SimNode<Node>;
  #jumpsFrom = 0;

  constructor(sim: Simulation, factory: NodeFactory, probe: CrashProbe) {
    this.#sim = sim;
    this.#factory = factory;
    this.#probe = probe;
  }

  async run<T>(script: WorkflowScript<T>): Promise<TrialOutcome<T>> {
    const sim = this.#sim;
    const host = await this.#startHost();
    const plugins = { raft: true, static: { seeds: ["host:7000"] } };
    const start = this.#factory({ node: { type: "rhizomorph" }, plugins });
    const client = this.#client = await sim.node("client", start);
    void this.#skipWaits();
    const value = await runOn(client, () =>
      script({
        client: client.value,
        host: async (program) => {
          await sim.until(() => host.state === "running");
          this.#programs.push(program);
          await runOn(host, () => program(host.value));
          await sim.run(quietMs);
        },
        sleep: (duration) => this.#sleep(parseDuration(duration)),
      }));
    // A later simulation could change an object from outside the script, and so hide a difference.
    const copy = structuredClone(value);
    // A crash may have delayed a run that the script does not await.
    this.#jumpsFrom = Infinity;
    const untilMs = sim.now + recoveryMs;
    while (await this.#nextWork() <= client.clock.wall && sim.now < untilMs) await sim.run(quietMs);
    return { value: copy, runs: this.#runs };
  }

  async #startHost(): Promise<SimNode<Node>> {
    const [sim, probe] = [this.#sim, this.#probe];
    const start = this.#factory({ plugins: { raft: true } });
    const host = await sim.node("host", async (...args) => {
      probe.isDown = false;
      const node = await start(...args);
      const { work } = node;
      node.work = (queue, handler, options) =>
        work(
          queue,
          ((input: never, job: never) =>
            probe.around(`a job of "${queue.name}"`, () => handler(input, job))) as never,
          options,
        );
      for (const program of this.#programs) await program(node);
      return node;
    });
    probe.crash = () => {
      probe.isDown = true;
      host.crash();
      this.#jumpsFrom = Math.max(this.#jumpsFrom, sim.now + recoveryMs);
      sim.scheduler.after(restartMs, () => void host.start());
    };
    return host;
  }

  #sleep(ms: number): Promise<void> {
    const { clock } = this.#client;
    const at = clock.wall + ms;
    this.#alarms.push(at);
    return this.#sim.until(() => clock.wall >= at, ms + quietMs);
  }

  async #skipWaits(): Promise<void> {
    const [sim, { clock }] = [this.#sim, this.#client];
    const progress = (): number =>
      this.#probe.points.length + this.#probe.runs.size + this.#alarms.length;
    for (let activeAt = sim.now;;) {
      const [before, since] = [progress(), clock.wall];
      await sim.run(quietMs);
      const next = Math.min(await this.#nextWork(), ...this.#alarms.filter((it) => it > since));
      const isQuiet = progress() === before && sim.now >= this.#jumpsFrom;
      if (!isQuiet || next < Infinity) activeAt = sim.now;
      if (sim.now - activeAt > hungMs) {
        return sim.fail(`it waits, but no run has a timer${this.#describeRuns()}`);
      }
      if (sim.now > maxMs) return sim.fail(`it does not end${this.#describeRuns()}`);
      if (!isQuiet || next === Infinity || next <= clock.wall) continue;
      const ms = next - clock.wall;
      await this.#jump(ms);
    }
  }

  /** The host follows a jump once the client has confirmed it. A read has it ask. */
  async #jump(ms: number): Promise<void> {
    for (const node of this.#sim.nodes) node.clock.step(ms);
    await this.#nextWork();
    await this.#sim.run(confirmMs);
    await this.#nextWork();
  }

  /** Returns when a run has work next. Reading a run also has its shard look at the clock. */
  async #nextWork(): Promise<number> {
    let next = Infinity;
    for (const [label, { definition, record }] of this.#probe.runs) {
      const run = await this.#client.value.workflow(definition, record.id).get();
      if (run === undefined) continue;
      this.#runs.set(label, run);
      next = Math.min(next, run.state === "running" ? 0 : run.wakesAt?.getTime() ?? Infinity);
    }
    return next;
  }

  #describeRuns(): string {
    const lines = [...this.#runs].filter(([, run]) => !isFinished(run)).map(([label, run]) => {
      const steps = run.steps.filter((it) => it.state === "waiting").map(({ name, failures }) =>
        failures.length > 0 ? `${name} (${failures.at(-1)!.reason})` : name
      );
      return `\n  ${label} is ${run.state}: ${run.reason ?? steps.join(", ")}`;
    });
    return lines.join("");
  }
}

/** Runs `work` in a node's process, so that it has the node's clock and timers. */
function runOn<T>({ host }: SimNode<Node>, work: () => T | Promise<T>): Promise<T> {
  return new Promise((resolve) => host.after(0, () => resolve(Promise.try(work))));
}
