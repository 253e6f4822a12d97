/** The states of a node from boot to stop, and the order of the steps that stop it. */
import {
  errorFields,
  type Holder,
  holders,
  type Host,
  type Kernel,
  maintenance,
  MycnetError,
  RegistrationScope,
  settings,
} from "../mod.ts";
import type { NodeReloads } from "./reload_pause.ts";
import { Drain, type DrainReason } from "./drain.ts";
import {
  describeHoldings,
  firstBlocker,
  handOverVote,
  holdingsCheckMs,
  holdingsOf,
  inStage,
  obstacleMs,
  stageOf,
  tryHandOver,
} from "./handover.ts";
import { beforeStopHolder, closeIngress } from "./ingress.ts";
import type { Program } from "./program.ts";
import { overrunMs, runStep } from "./stages.ts";

/** The error for a stop that has skipped its remaining stages. */
export const drainFailed = "Failed to drain the node; it stops anyway";

/** The dependencies of {@linkcode NodeLifecycle}. */
export interface LifecycleDependencies {
  readonly host: Host;
  readonly kernel: Kernel;
  readonly program: Program;
  readonly reloads: NodeReloads;
  /** Disposed of when the node stops, before its plugins. */
  readonly owned: AsyncDisposable;
  /** Ends the program's streams of messages and events, after the plugins have stopped. */
  endStreams(): void;
}

/** Drains and stops a node, each at most once. */
export class NodeLifecycle {
  /** True from the end of boot until a stop has drained the node. */
  started = false;
  /** True once the node has been told to leave the cluster. */
  leaving = false;
  /** True once a restart was requested. */
  restarting = false;

  readonly #parts: LifecycleDependencies;
  readonly #closed = Promise.withResolvers<void>();
  readonly #beforeStop = new Set<Holder>();
  /** True while a leave may outlast its drain. */
  #awaitsHandover = false;
  #draining: Promise<void> | undefined;
  #stopping: Promise<void> | undefined;

  constructor(parts: LifecycleDependencies) {
    this.#parts = parts;
  }

  /** True from the start of a drain, including the one that is part of a stop. */
  get drainStarted(): boolean {
    return this.#draining !== undefined;
  }

  /** True from the start of a stop. */
  get stopStarted(): boolean {
    return this.#stopping !== undefined;
  }

  /** True from the start of a drain or a stop. */
  get isWindingDown(): boolean {
    return this.drainStarted || this.stopStarted;
  }

  /** Resolves when the node has stopped. */
  get closed(): Promise<void> {
    return this.#closed.promise;
  }

  /** See `Node.beforeStop`. */
  beforeStop(close: () => unknown): Disposable {
    const holder = beforeStopHolder(this.#parts.host, close);
    const scope = RegistrationScope.current();
    const remove = (): void => {
      this.#beforeStop.delete(holder);
      scope?.registrations.delete(registration);
    };
    const registration: AsyncDisposable = { [Symbol.asyncDispose]: () => Promise.try(remove) };
    this.#beforeStop.add(holder);
    scope?.registrations.add(registration);
    return { [Symbol.dispose]: remove };
  }

  /** Drains the node. Repeated calls return the same promise. See {@linkcode Drain}. */
  drain(reason: DrainReason, limitMs?: number): Promise<void> {
    this.#parts.reloads.drain();
    return this.#draining ??= new Drain(this.#parts, reason, limitMs).run();
  }

  /** Drains and stops the node. Repeated calls return the same promise. */
  stop(reason: string): Promise<void> {
    this.#awaitsHandover = false;
    return this.#stopping ??= this.#stop(reason);
  }

  /** Stops the node for good. Until {@linkcode stop} is called, it waits while its data moves. */
  leave(reason: string): Promise<void> {
    this.leaving = true;
    if (!this.stopStarted) this.#awaitsHandover = true;
    return this.#stopping ??= this.#stop(reason);
  }

  /** Like {@linkcode leave}, but rejects and keeps running if the cluster cannot do without it. */
  async leaveSafely(reason: string): Promise<void> {
    if (this.started && !this.stopStarted) {
      const { kernel } = this.#parts;
      const [provider] = kernel.live(maintenance);
      if (provider?.depart !== undefined) await provider.depart(reason);
      else refuseIfBlocked(kernel.live(holders));
    }
    await this.leave(reason);
  }

  async #handOverAll(): Promise<void> {
    const { host, kernel } = this.#parts;
    const all = kernel.live(holders);
    if (inStage(all, "vote").length > 0) {
      const reason = await handOverVote(host, all);
      if (reason !== undefined) host.log.warn("Leaving the cluster without a handover", { reason });
    }
    await this.#drainToStop("leave");
    await Promise.all(inStage(all, "data", "output").map((it) => this.#handOverRest(it)));
  }

  /** Waits for what a drain has left, unless it cannot move. */
  async #handOverRest(holder: Holder): Promise<void> {
    const { host } = this.#parts;
    const { signal } = new AbortController();
    let outcome: "done" | "failed" | undefined;
    void tryHandOver(holder, { operation: "leave", timeoutMs: Infinity, workMs: 0, signal })
      .then((failure) => outcome = failure === undefined ? "done" : "failed");
    await host.barrier(); // Most handovers only start something.
    // Data has had the whole drain to get past an obstacle.
    let movingMs = stageOf(holder) === "data" ? -Infinity : host.now();
    while (this.#awaitsHandover && outcome !== "failed") {
      const holdings = holdingsOf([holder], "permanent");
      if (holdings.length > 0) {
        const movable = holdings.filter((it) => it.blocker === undefined);
        if (movable.some((it) => it.obstacle === undefined)) movingMs = host.now();
        if (movable.length === 0 || host.now() - movingMs >= obstacleMs) return;
      } else if (outcome === "done") return;
      await host.sleep(holdingsCheckMs);
    }
  }

  async #drainToStop(reason: "restart" | "leave"): Promise<void> {
    const wasDrained = this.drainStarted;
    await this.drain(reason);
    if (wasDrained) await new Drain(this.#parts, reason).runAfterDrain();
  }

  #logHoldings(): void {
    const { host, kernel } = this.#parts;
    const holdings = holdingsOf(kernel.live(holders), "permanent");
    if (holdings.length === 0) return;
    const fields = { holdings: describeHoldings(holdings) };
    const isEphemeral = [...kernel.live(settings)].some((it) => it.ephemeral);
    if (this.leaving) host.log.warn("The node leaves without handing everything over", fields);
    else if (isEphemeral) host.log.info("This ephemeral node stops; its copies are lost", fields);
    else host.log.info("The cluster still counts on this node to return", fields);
  }

  /** Runs the stages of a stop. It never rejects, because the plugins must stop in any case. */
  async #runStages(): Promise<void> {
    try {
      await closeIngress(this.#parts, this.#beforeStop);
      await (this.leaving ? this.#handOverAll() : this.#drainToStop("restart"));
      this.#logHoldings();
    } catch (error) {
      this.#parts.host.log.error(drainFailed, errorFields(error));
    }
  }

  async #stop(reason: string): Promise<void> {
    const { host, kernel, owned, reloads } = this.#parts;
    reloads.drain();
    if (this.started) {
      host.log.info("The node is stopping", { reason });
      await this.#runStages();
    }
    this.started = false;
    const names = { plugin: "node", stage: "cleanup" };
    try {
      await runStep(host, names, overrunMs, () => owned[Symbol.asyncDispose]());
      await kernel.stop();
    } finally {
      this.#parts.endStreams();
      this.#closed.resolve();
    }
  }
}

/** Without a plugin that hands over first, only what is known to be stuck can refuse a leave. */
function refuseIfBlocked(all: Iterable<Holder>): void {
  const blocker = firstBlocker(all);
  if (blocker === undefined) return;
  throw new MycnetError("unavailable", `this node cannot leave: ${blocker}`, {
    details: { reason: "leave_blocked" },
  });
}
