/**
 * An unforced leave: the node finishes its running work, takes its turn, hands over its data and
 * then its vote, and stops.
 *
 * Copying has no deadline. The node serves meanwhile, so after a refusal or a cancellation it simply
 * takes its share of the data again.
 */
import { shorten } from "@mycnet/protocols/text";
import {
  codeOf,
  type Coordination,
  type Holder,
  type Holding,
  type Lock,
  MycnetError,
  type NodeControl,
  type NodeReport,
  textOf,
} from "../../../../core/mod.ts";
import {
  describeHoldings,
  firstBlocker,
  handOverVote,
  holdingsCheckMs,
  holdingsOf,
  inStage,
  leaveHandoverMs,
  obstacleMs,
  obstacleOf,
  type Stage,
  stageOf,
  tryHandOver,
} from "../../../../core/node/handover.ts";
import { takeLock } from "../../../shared/coordination/locks.ts";
import { Quiescence, type QuiescingNode, waitForWork } from "./quiescence.ts";

/** The longest text in a node's report. */
export const maxText = 4096;
/** The lock by which leaves take turns. */
const turnLock = "mycnet.leave";
/** After a long handover, the time for `mycnet leave` to see that it ended without a crash, in ms. */
const lingerMs = 2000;

/** The dependencies of {@linkcode Departure}. */
export interface DepartureDependencies extends QuiescingNode {
  /** This node's id. */
  readonly id: string;
  /** The drain timeout, in ms. */
  readonly workMs: number;
  /** How long running work may delay the handover, in ms. */
  readonly waitMs: number;
  readonly engines: Iterable<Coordination>;
  readonly control: Pick<NodeControl, "reloading">;
  /** Aborts when the node stops, or a reload restarts its maintenance. */
  readonly stopped: AbortSignal;
  /** Starts to drain and stop the node. */
  stop(): void;
}

/** One attempt of this node to leave. It starts at once. */
export class Departure {
  /** Resolves once the node is stopping. Rejects if it stays. */
  readonly outcome: Promise<void>;
  readonly #dependencies: DepartureDependencies;
  readonly #cancelled = new AbortController();
  #phase: "quiesce" | "turn" | Stage | "stopping" = "turn";
  /** When the wait for running work ends. */
  #waitUntilMs: number;
  /** What that wait is for. */
  #runningWork: string | undefined;
  /** The calls of `handOver` that have not settled. */
  #unfinished = 0;
  #refusal: string | undefined;

  constructor(dependencies: DepartureDependencies) {
    this.#dependencies = dependencies;
    this.#waitUntilMs = dependencies.host.now() + dependencies.waitMs;
    this.outcome = this.#run();
    this.outcome.catch((error) => {
      this.#refusal = textOf(error);
      dependencies.host.log.warn("The node has not left the cluster", { reason: this.#refusal });
    });
  }

  /** True once the attempt was refused or cancelled. */
  get hasFailed(): boolean {
    return this.#refusal !== undefined;
  }

  /** The attempt's part of the node's report. */
  get report(): Pick<NodeReport, "leaveProgress" | "leaveRefusal"> {
    if (this.#refusal !== undefined) return { leaveRefusal: shorten(this.#refusal, maxText) };
    const progress = this.#progress();
    return { leaveProgress: progress && shorten(progress, maxText) };
  }

  /** Shortens the wait for running work, for a further request to leave. */
  limitWait(waitMs: number): void {
    this.#waitUntilMs = Math.min(this.#waitUntilMs, this.#dependencies.host.now() + waitMs);
  }

  /** Ends the attempt. Returns false if it is too late for that. */
  cancel(why: string): boolean {
    if (this.#phase === "vote" || this.#phase === "stopping") return false;
    const message = `"${this.#dependencies.id}" has not left: ${why}`;
    this.#cancelled.abort(new MycnetError("aborted", message));
    return true;
  }

  async #run(): Promise<void> {
    const { host, holders, control, stopped, stop, waitMs } = this.#dependencies;
    const startedMs = host.now();
    await using stack = new AsyncDisposableStack();
    stack.defer(() => this.#cancelled.abort()); // The holders take their share again.
    const interrupt = () => void this.cancel("it has reloaded its configuration, or is stopping");
    stopped.addEventListener("abort", interrupt, { signal: this.#cancelled.signal });
    // While a plugin restarts, the node would seem to hold nothing.
    stack.use(holders.each((holder) => ({
      [Symbol.dispose]() {
        if (control.reloading || holdingsOf([holder], "permanent").length > 0) interrupt();
      },
    })));
    this.#refuseIfBlocked();
    if (waitMs > 0) await this.#finishWork(stack.use(new Quiescence(this.#dependencies)));
    const turn = await this.#takeTurn();
    stack.defer(() => void turn?.release().catch(() => {})); // It may have to wait for a quorum.
    this.#refuseIfBlocked();

    for (const stage of ["data", "output"] as const) {
      this.#cancelled.signal.throwIfAborted();
      this.#phase = stage;
      stack.use(holders.each((holder) => {
        if (stageOf(holder) === stage) void this.#handOver(holder);
      }));
      await this.#awaitHandover(turn);
    }

    this.#phase = "vote";
    const reason = await handOverVote(host, holders);
    if (reason !== undefined) throw this.#quorumRefusal(reason);

    this.#phase = "stopping";
    stack.move(); // The turn and the handovers end with the node.
    if (host.now() - startedMs > leaveHandoverMs) await host.sleep(lingerMs);
    stop();
  }

  async #finishWork(quiescence: Quiescence): Promise<void> {
    const { host } = this.#dependencies;
    const { signal } = this.#cancelled;
    this.#phase = "quiesce";
    const work = await waitForWork({
      host,
      signal,
      untilMs: () => this.#waitUntilMs,
      findWork: (waitMs) => quiescence.runningWork(waitMs),
      onWork: (work) => void (this.#runningWork = work),
    });
    this.#phase = "turn";
    if (work !== undefined) host.log.warn("The node leaves although work still runs", { work });
  }

  /** Without turns, two nodes of which only one can go would both be refused. No data depends on it. */
  async #takeTurn(): Promise<Lock | undefined> {
    const { host, id, engines: [engine] } = this.#dependencies;
    if (engine === undefined || this.#holdings().length === 0) return undefined;
    const { signal } = this.#cancelled;
    try {
      return await takeLock({ host, engine, owner: id }, turnLock, { signal });
    } catch (error) {
      if (codeOf(error) === "permission_denied") return undefined;
      if (codeOf(error) !== "no_quorum") throw error;
      const message = `"${id}" cannot hand over its data without a quorum: ${textOf(error)}`;
      throw new MycnetError("no_quorum", message, { cause: error });
    }
  }

  async #handOver(holder: Holder): Promise<void> {
    const { workMs } = this.#dependencies;
    const { signal } = this.#cancelled;
    if (signal.aborted) return;
    this.#unfinished++;
    const handover = { operation: "leave", timeoutMs: Infinity, workMs, signal } as const;
    const failure = await tryHandOver(holder, handover);
    this.#unfinished--;
    if (failure !== undefined) this.#cancelled.abort(this.#dataRefusal(failure));
  }

  async #awaitHandover(turn: Lock | undefined): Promise<void> {
    const { host } = this.#dependencies;
    const { signal } = this.#cancelled;
    let unblockedMs = host.now();
    await host.barrier(); // Most handovers only start something.
    while (this.#unfinished > 0 || this.#holdings().length > 0) {
      const obstacle = this.#obstacle(turn);
      if (obstacle === undefined) unblockedMs = host.now();
      else if (host.now() - unblockedMs >= obstacleMs) throw this.#dataRefusal(obstacle);
      await host.sleep(holdingsCheckMs, signal);
    }
    signal.throwIfAborted();
  }

  #obstacle(turn: Lock | undefined): string | undefined {
    if (turn?.held === false) return "it lost contact with the quorum during its handover";
    return this.#holdings().map(obstacleOf).find((it) => it !== undefined);
  }

  #refuseIfBlocked(): void {
    const { holders } = this.#dependencies;
    const ofData = firstBlocker(inStage(holders, "data", "output"));
    if (ofData !== undefined) throw this.#dataRefusal(ofData);
    const ofVote = firstBlocker(inStage(holders, "vote"));
    if (ofVote !== undefined) throw this.#quorumRefusal(ofVote);
  }

  #dataRefusal(reason: string): MycnetError {
    return new MycnetError("unavailable", `"${this.#dependencies.id}" cannot leave: ${reason}`, {
      details: { reason: "leave_blocked" },
    });
  }

  #quorumRefusal(reason: string): MycnetError {
    const message = `"${this.#dependencies.id}" cannot leave without losing the quorum: ${reason}`;
    return new MycnetError("no_quorum", message, {
      remedy: "Start the missing voters or another full node first, or use --force.",
    });
  }

  /** What the stages up to the current one still hold. */
  #holdings(): Holding[] {
    const stages: Stage[] = this.#phase === "output" ? ["data", "output"] : ["data"];
    return holdingsOf(inStage(this.#dependencies.holders, ...stages), "permanent");
  }

  #progress(): string | undefined {
    if (this.#phase === "stopping") return undefined;
    if (this.#phase === "quiesce") return `finishing ${this.#runningWork ?? "its work"}`;
    if (this.#phase === "turn") return `waiting for its turn to leave (the lock "${turnLock}")`;
    const holdings = this.#holdings();
    if (holdings.length === 0) return "finishing its handover";
    const obstacle = this.#obstacle(undefined);
    const progress = `handing over ${describeHoldings(holdings)}`;
    return obstacle === undefined ? progress : `${progress}, but ${obstacle}`;
  }
}
