/** Drains a node: moves its work to other nodes, and waits for the work in flight. */
import { drained, type Host, type Kernel, raceTimeout, services, stayHooks } from "../mod.ts";
import type { Program } from "./program.ts";
import { overrunMs, runStage, runStep, type StageRequest } from "./stages.ts";

/** The default time for work in flight, in ms. */
export const usualDrainMs = 5000;
/** How long a node that leaves the cluster waits for its data to reach other nodes, in ms. */
const leaveDrainMs = 90_000;
/** The time for a later stage, even if the work has used up the default timeout, in ms. */
const minStageMs = 1000;
/** The time for the vote, which comes on top of the timeout, in ms. */
const voteMs = 2000;
/** How long a node may stay beyond its timeout, for others that still finish requests, in ms. */
const maxStayMs = 40_000;

/** The parts of a node that a drain uses. */
export interface DrainedNode {
  readonly host: Host;
  readonly kernel: Kernel;
  readonly program: Program;
}

/** `drain` if the node keeps running. Otherwise it stops next: to `restart`, or to `leave`. */
export type DrainReason = "drain" | "restart" | "leave";

/** One run through the stages that follow `ingress`. */
export class Drain {
  readonly #node: DrainedNode;
  readonly #reason: DrainReason;
  readonly #limitMs: number | undefined;
  readonly #sinceMs: number;
  readonly #workMs: number;
  #last: Promise<void> | undefined;

  /** @param limitMs the caller's timeout, if any. */
  constructor(node: DrainedNode, reason: DrainReason, limitMs?: number) {
    this.#node = node;
    this.#reason = reason;
    this.#limitMs = limitMs;
    this.#sinceMs = node.host.now();
    this.#workMs = limitMs ?? node.program.drainTimeoutMs ?? usualDrainMs;
  }

  /** Runs all stages. */
  async run(): Promise<void> {
    const leastMs = this.#reason === "leave" ? leaveDrainMs : usualDrainMs;
    const timeoutMs = this.#limitMs ?? Math.max(this.#workMs, leastMs);
    const moved = Promise.withResolvers<void>();
    // First, so that they see the work on shards that are about to move.
    const needed = this.#stay(moved.promise, timeoutMs + maxStayMs);
    moved.resolve(runStage(this.#node, "data", this.#moveRequest(timeoutMs)));
    await this.#drainServices(this.#finishWork(), moved.promise, needed);
    await this.#finish();
    this.#node.host.emit(drained, this.#reason);
  }

  /** For the stop of a drained node: ends the handlers that its drain has left running. */
  async runAfterDrain(): Promise<void> {
    await this.#finishWork();
    await this.#finish();
  }

  async #stay(moved: Promise<void>, limitMs: number): Promise<void> {
    const { host, kernel } = this.#node;
    await Promise.all(
      kernel.live(stayHooks).entries().map(({ plugin, value: stay }) =>
        runStep(host, { plugin, stage: "stay" }, limitMs, () => stay(this.#workMs, moved))
      ),
    );
  }

  /** Withdraws the services at once. They go after their calls and the `last` stage. */
  async #drainServices(
    worked: Promise<void>,
    moved: Promise<void>,
    needed: Promise<void>,
  ): Promise<void> {
    const { host, kernel, program } = this.#node;
    const plugin = kernel.live(services).entries().at(0)?.plugin ?? "program";
    const callsMs = this.#limitMs ?? program.longestDrainMs ?? usualDrainMs;
    // A holder's own timeout may be longer than the services' wait for `worked`.
    const finishLast = (): Promise<void> => worked.then(() => this.#finishLast());
    const gone = program.drain(this.#limitMs, { worked, moved, needed, finishLast });
    const settled = gone.catch(() => {}); // A failure is reported below.
    await Promise.all([worked, moved, needed]);
    // Their own wait for calls and the `last` stage are no hang.
    await raceTimeout(host, this.#leftMs(callsMs), settled, () => {});
    await this.#finishLast();
    await runStep(host, { plugin, stage: "services" }, overrunMs, () => gone);
  }

  #finishWork(): Promise<void> {
    return runStage(this.#node, "work", this.#handlerRequest(this.#workMs));
  }

  #finishLast(): Promise<void> {
    const request = this.#handlerRequest(this.#leftMs(this.#workMs));
    return this.#last ??= runStage(this.#node, "last", request);
  }

  async #finish(): Promise<void> {
    await this.#finishLast();
    const outputMs = this.#leftMs(this.#limitMs ?? usualDrainMs);
    await runStage(this.#node, "output", this.#moveRequest(outputMs));
    await runStage(this.#node, "vote", { ...this.#moveRequest(voteMs), workMs: 0 });
  }

  /** A node that leaves does not return, so what it holds must move as in a drain. */
  #moveRequest(timeoutMs: number): StageRequest {
    const operation = this.#reason === "restart" ? "stop" : "drain";
    return { operation, timeoutMs, workMs: this.#workMs };
  }

  #handlerRequest(timeoutMs: number): StageRequest {
    const operation = this.#reason === "drain" ? "drain" : "stop";
    return { operation, timeoutMs, workMs: this.#workMs, isExplicit: this.#limitMs !== undefined };
  }

  /** Returns what is left of a time that began with the drain. */
  #leftMs(totalMs: number): number {
    const leftMs = totalMs - (this.#node.host.now() - this.#sinceMs);
    return Math.max(leftMs, this.#limitMs === undefined ? minStageMs : 0);
  }
}
