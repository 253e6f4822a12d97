/**
 * Decides when each shard of a log gets a placement step.
 *
 * In a step, a shard's placer compares its record with the states of the hosts, and starts at most
 * one change. A _plan_ is one round of steps. Stepping every shard at every tick would be most of
 * an idle host's work, so a plan skips the shards whose inputs are unchanged. When all shards are
 * _at rest_, with nothing to do or wait for, the log _sleeps_ and skips most ticks.
 *
 * Three methods ask for a plan. `planLater` forces a step for a shard, `schedulePlan` steps only
 * what has changed, and both run after this turn. `planNow` is like `schedulePlan`, at once.
 */
import type { PlacementView, ShardHost, ShardRecord } from "@mycnet/protocols/replication";
import { Condition, withoutCallContext } from "../../../../core/mod.ts";
import type { Shard } from "../shard/shard.ts";
import type { LogContext } from "./context.ts";
import { formatProblem } from "./format.ts";
import type { HostStates } from "./host_states.ts";
import type { LocalCopies } from "./local_copies.ts";
import type { Offer } from "./offer.ts";
import type { Registration } from "./registration.ts";

/** Every shard gets a step at this interval, even at rest, in ticks. */
const fullPlanTicks = 2000;
/** A sleeping log runs only every tenth tick, which is enough to keep the other hosts monitored. */
const sleepTicks = 10;

/** Knows which shards need a step: those that are marked, and those whose record has changed. */
class DueSteps {
  /** Each change of a record makes a new object. A marked shard has no entry. */
  readonly #recordAtLastStep = new Map<number, ShardRecord | undefined>();

  mark(shard: number): void {
    this.#recordAtLastStep.delete(shard);
  }

  markAll(): void {
    this.#recordAtLastStep.clear();
  }

  /** Returns true if a shard needs a step, which the caller must then take. */
  take(shard: number, record: ShardRecord | undefined): boolean {
    const isMarked = !this.#recordAtLastStep.has(shard);
    if (!isMarked && this.#recordAtLastStep.get(shard) === record) return false;
    this.#recordAtLastStep.set(shard, record);
    return true;
  }
}

/** Runs the plans and the ticks of one log. */
export class Planner {
  readonly #log: LogContext;
  readonly #copies: LocalCopies;
  readonly #hosts: HostStates;
  readonly #offer: Offer;
  readonly #registration: Registration;
  /** Signalled after each plan. */
  readonly #planned = new Condition();
  readonly #dueSteps = new DueSteps();
  #isPlanDue = false;
  /** The inputs that all steps share, as of the last plan. */
  #planInputs: readonly unknown[] = [];
  /** The hosts as of the last plan. A change of the records reaches the placers a turn later. */
  #plannedHosts: readonly ShardHost[] | undefined;
  #ticks = 0;
  /** True if the last tick left nothing to do, and nothing has asked for a step since. */
  #isAtRest = false;

  constructor(
    log: LogContext,
    copies: LocalCopies,
    hosts: HostStates,
    offer: Offer,
    registration: Registration,
  ) {
    this.#log = log;
    this.#copies = copies;
    this.#hosts = hosts;
    this.#offer = offer;
    this.#registration = registration;
  }

  /** True if the placers know the present hosts. */
  get knowsHosts(): boolean {
    return this.#plannedHosts === this.#log.records.hosts;
  }

  /**
   * Runs the periodic work. An idle log sleeps: it only looks after its disk and the other hosts.
   * @param hasDiskNews true if the shared journal has a new segment, or its problem has changed.
   */
  tick(hasDiskNews: boolean): void {
    this.#ticks++;
    const needsTick = !this.#isAsleep || this.#ticks % sleepTicks === 0 || hasDiskNews;
    if (!needsTick) return;
    this.#copies.reviewDrop();
    if (!this.#copies.isOpen) return;
    this.#log.replicator.tick();
    const nowMs = this.#log.host.now();
    if (this.#log.replicator.takeSlowness()) this.#handleSlowDisk(nowMs);
    const needsFullPlan = this.#ticks % fullPlanTicks === 0 || !this.#hosts.areUnchanged(nowMs);
    const staysAsleep = !needsFullPlan && this.#isAsleep && this.#hosts.wereAllUp;
    if (!staysAsleep) this.#planAtTick(needsFullPlan);
  }

  /** Schedules a step for one shard, or for all. */
  planLater(shard?: Shard): void {
    if (shard === undefined) this.#invalidateSteps();
    else this.#dueSteps.mark(shard.number);
    this.schedulePlan();
  }

  /** Schedules the steps of the shards whose inputs have changed. */
  schedulePlan(): void {
    this.#isAtRest = false;
    if (this.#isPlanDue) return;
    this.#isPlanDue = true;
    withoutCallContext(() => this.#log.host.barrier().then(() => this.#plan({ isTick: false })));
  }

  /** Ends the log's sleep. */
  wake(): void {
    this.#isAtRest = false;
  }

  /** Runs a plan at once. */
  planNow(): void {
    this.#plan({ isTick: false });
  }

  /** Waits until a condition holds after a plan, or for `ms`. */
  async until(condition: () => boolean, ms: number): Promise<void> {
    const timeout = new AbortController();
    using _timer = this.#log.host.after(Math.max(0, ms), () => timeout.abort());
    await this.#planned.until(condition, timeout.signal).catch(() => {});
  }

  get #isAsleep(): boolean {
    return this.#isAtRest && this.#log.replicator.isAsleep;
  }

  #handleSlowDisk(nowMs: number): void {
    // With one copy of each shard, this node does not give its shards up for a slow disk.
    if (this.#log.dependencies.config.copies === 1) return;
    this.#offer.holdDown.handleSlowDisk(nowMs);
    this.wake();
  }

  #planAtTick(needsFullPlan: boolean): void {
    this.#offer.reviewHoldDown();
    if (needsFullPlan) this.#invalidateSteps();
    for (const { schedule, shard } of this.#log.placers) {
      const isStepDue = schedule.handleTick();
      if (isStepDue) this.#dueSteps.mark(shard.number);
    }
    this.#plan({ isTick: true });
    this.#isAtRest = this.#log.state === "up" && this.#registration.isListed &&
      this.#log.placers.every((it) => it.schedule.isAtRest);
  }

  /** Steps the shards for which something has changed, and at a tick those that are not at rest. */
  #plan({ isTick }: { isTick: boolean }): void {
    this.#isPlanDue = false;
    if (!this.#copies.isOpen || this.#log.signal.aborted) return;
    this.#log.announce();
    if (this.#copies.mismatch !== undefined) this.#copies.logMismatch();
    else if (this.#copies.isCurrent) this.#stepShards(isTick);
    this.#planned.changed();
  }

  #stepShards(isTick: boolean): void {
    const { host, records, replicator, placers, dependencies: { self, config } } = this.#log;
    const nowMs = host.now();
    const stateOf = this.#hosts.forPlan(nowMs, this.#offer.current);
    const { copies, minDatacenters } = config;
    const minCopies = Math.min(copies, config.minCopies);
    const isWorking = this.#log.state !== undefined;
    if (formatProblem(records) === undefined) replicator.useFormat(records.format);
    const isNewLog = records.get(0) === undefined;
    this.#invalidateIfChanged([
      this.#log.state,
      records.hosts,
      records.recovery,
      records.format,
      records.get(0)?.leaderTurn,
      isNewLog,
      copies,
      minCopies,
      minDatacenters,
    ]);
    const gathered = this.#hosts.gatheredRanking();
    this.#hosts.rankings().forEach((even, shard) => {
      const isDue = this.#dueSteps.take(shard, records.get(shard));
      if (!isDue) return;
      // Shard 0 is created first, since its record fixes the number of shards.
      if (isNewLog && placers[shard].awaitsFirstShard) return;
      const ranked = gathered ?? even;
      const view = { self: self.node, ranked, copies, minCopies, minDatacenters, stateOf };
      placers[shard].refresh(view satisfies PlacementView);
      if (isWorking || this.#isNeededToRead(shard)) placers[shard].step(view, nowMs, isTick);
    });
    this.#plannedHosts = isWorking ? records.hosts : undefined;
    if (!isWorking) return;
    if (this.#offer.intent === "up") this.#registration.addSelf();
    if (isTick && this.#registration.isListed) this.#registration.removeGoneHost(stateOf);
  }

  /** Gives every shard a step if an input that they share has changed. */
  #invalidateIfChanged(inputs: readonly unknown[]): void {
    if (inputs.some((it, at) => it !== this.#planInputs[at])) this.#invalidateSteps();
    this.#planInputs = inputs;
  }

  /**
   * True if a shard has moved here just as the disk became full. This node then starts the term
   * anyway: if the other hosts are full too, the shard could not be read at all, even for a backup.
   */
  #isNeededToRead(shard: number): boolean {
    const isFull = this.#log.replicator.isWaitingForRoom &&
      formatProblem(this.#log.records) === undefined;
    const isNamed = this.#log.records.owner(shard) === this.#log.dependencies.self.node;
    return isFull && isNamed && this.#log.replicator.shards[shard].primary === undefined;
  }

  /** Gives every shard a step in the next plan. */
  #invalidateSteps(): void {
    this.#dueSteps.markAll();
    this.#hosts.forgetUsed();
  }
}
