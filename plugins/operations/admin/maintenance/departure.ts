/**
 * An unforced leave: the node takes its turn, hands over its data and then its vote, and stops.
 *
 * Copying has no deadline. The node serves meanwhile, so after a refusal or a cancellation it simply
 * takes its share of the data again.
 */
import { textOf } from "@mycnet/protocols/text";
import type { Coordination } from "../../../../core/contracts/coordination.ts";
import type { Lock } from "../../../../core/contracts/locks.ts";
import type { HandoverHook, NodeReport } from "../../../../core/contracts/node.ts";
import { codeOf, MycnetError } from "../../../../core/kernel/errors.ts";
import type { Host } from "../../../../core/kernel/host.ts";
import type { LiveList } from "../../../../core/kernel/plugin.ts";
import { handOver, leaveHandoverMs } from "../../../../core/node/handover.ts";
import { takeLock } from "../../../shared/coordination/locks.ts";
import type { Holder } from "../../../shared/node/holders.ts";

/** The lock by which leaves take turns. */
const turnLock = "mycnet.leave";
/** The time between two looks at what the node holds, in ms. */
const checkMs = 200;
/** An obstacle that appears during the copy may last this long, in ms: a host may be restarting. */
const blockedMs = 30_000;
/** After a long handover, the time for `mycnet leave` to see that it ended without a crash, in ms. */
const lingerMs = 2000;
/** The most holdings that the progress names. */
const maxNamed = 5;

/** The dependencies of {@linkcode Departure}. */
export interface DepartureDependencies {
  readonly host: Host;
  /** This node's id. */
  readonly id: string;
  /** The drain timeout, in ms. */
  readonly workMs: number;
  readonly engines: Iterable<Coordination>;
  readonly holders: LiveList<Holder>;
  readonly hooks: Iterable<HandoverHook>;
  /** Returns the node's first stop blocker. */
  stopBlocker(): string | undefined;
  /** Starts to drain and stop the node. */
  stop(): void;
}

/** One attempt of this node to leave. It starts at once. */
export class Departure {
  /** Resolves once the node is stopping. Rejects if it stays. */
  readonly outcome: Promise<void>;
  readonly #dependencies: DepartureDependencies;
  readonly #cancelled = new AbortController();
  #phase: "turn" | "data" | "vote" | "stopping" = "turn";
  #refusal: string | undefined;

  constructor(dependencies: DepartureDependencies) {
    this.#dependencies = dependencies;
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
    return this.hasFailed ? { leaveRefusal: this.#refusal } : { leaveProgress: this.#progress() };
  }

  /** Ends the attempt. Returns false if it is too late for that. */
  cancel(why: string): boolean {
    if (this.#phase === "vote" || this.#phase === "stopping") return false;
    const message = `"${this.#dependencies.id}" has not left: ${why}`;
    this.#cancelled.abort(new MycnetError("aborted", message));
    return true;
  }

  async #run(): Promise<void> {
    const { host, holders, workMs, stopBlocker, stop } = this.#dependencies;
    const startedMs = host.now();
    await using stack = new AsyncDisposableStack();
    // While a plugin restarts, the node would seem to hold nothing.
    const restarts = () => void this.cancel("it has reloaded its configuration, or is stopping");
    stack.use(holders.each(() => ({ [Symbol.dispose]: restarts })));
    this.#refuseIfBlocked(stopBlocker());
    const turn = await this.#takeTurn();
    stack.defer(() => void turn?.release().catch(() => {})); // It may have to wait for a quorum.
    this.#refuseIfBlocked(stopBlocker());

    this.#phase = "data";
    stack.use(holders.each((it) => it.handOver(workMs)));
    await this.#awaitHandover(turn);

    this.#phase = "vote";
    await this.#handOverVote();

    this.#phase = "stopping";
    stack.move(); // The turn and the handovers end with the node.
    if (host.now() - startedMs > leaveHandoverMs) await host.sleep(lingerMs);
    stop();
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

  async #awaitHandover(turn: Lock | undefined): Promise<void> {
    const { host } = this.#dependencies;
    const { signal } = this.#cancelled;
    let unblockedMs = host.now();
    while (this.#holdings().length > 0) {
      const obstacle = this.#obstacle(turn);
      if (obstacle === undefined) unblockedMs = host.now();
      if (host.now() - unblockedMs >= blockedMs) this.#refuseIfBlocked(obstacle);
      await host.sleep(checkMs, signal);
    }
    signal.throwIfAborted();
  }

  async #handOverVote(): Promise<void> {
    const { host, hooks, id } = this.#dependencies;
    const reason = await handOver(host, hooks, id, leaveHandoverMs);
    if (reason === undefined) return;
    const message = `"${id}" cannot leave without losing the quorum: ${reason}`;
    throw new MycnetError("no_quorum", message, {
      remedy: "Start the missing voters or another full node first, or use --force.",
    });
  }

  #obstacle(turn: Lock | undefined): string | undefined {
    const { holders, stopBlocker } = this.#dependencies;
    if (turn?.held === false) return "it lost contact with the quorum during its handover";
    return [...holders].map((it) => it.obstacle()).find((it) => it !== undefined) ?? stopBlocker();
  }

  #refuseIfBlocked(blocker: string | undefined): void {
    const { id } = this.#dependencies;
    if (blocker === undefined) return;
    throw new MycnetError("unavailable", `"${id}" cannot leave: ${blocker}`, {
      details: { reason: "leave_blocked" },
    });
  }

  #holdings(): string[] {
    return [...this.#dependencies.holders].flatMap((it) => it.holdings());
  }

  #progress(): string | undefined {
    if (this.#phase === "stopping") return undefined;
    if (this.#phase === "turn") return `waiting for its turn to leave (the lock "${turnLock}")`;
    const holdings = this.#holdings();
    if (holdings.length === 0) return "finishing its handover";
    const more = holdings.length > maxNamed ? ` and ${holdings.length - maxNamed} more` : "";
    return `handing over ${holdings.slice(0, maxNamed).join(", ")}${more}`;
  }
}
