/**
 * Keeps a crash during a resharding from leaving a type closed.
 *
 * A resharding stores a plan, and closes the old and the new shards for it. The node that runs it
 * may crash at any step, so it never opens them itself. Each host opens its shards once the plan
 * has been switched to or cancelled, and cancels a plan whose node has lost its lock.
 *
 * A closed shard stores its plan's generation in `restore.resharding`. If that generation is:
 * - the shard's own layout, it is a new shard whose plan was switched to, and opens at once;
 * - the running plan, it stays closed;
 * - neither, the plan may be cancelled, which `#openCancelled` confirms before it opens the shard.
 */
import {
  type Coordination,
  errorFields,
  type LiveList,
  withoutCallContext,
} from "../../../../core/mod.ts";
import {
  layoutId,
  layoutsOf,
  type LogWithLayouts,
  type ReshardPlan,
} from "../../../shared/shards/layout.ts";
import type { HostedFeature, TypeContext } from "../../shards/primary/feature.ts";
import type { Primary } from "../../shards/primary/primary.ts";
import { isRunning } from "../../shards/requests/requests.ts";
import { eventFloorPart } from "./shard_steps.ts";

/** The time between two checks of a plan's lock, and after a failure, in ms. */
const checkMs = 1000;

/** The dependencies of {@linkcode Reopener}. */
export interface ReopenerDependencies {
  readonly log: LogWithLayouts;
  readonly engines: LiveList<Coordination>;
}

/** Watches one hosted type. It polls only while the type has a plan or a closed shard. */
export class Reopener implements HostedFeature<Primary> {
  readonly #dependencies: ReopenerDependencies;
  readonly #context: TypeContext<Primary>;
  #timer: Disposable | undefined;
  #phase: "idle" | "checking" | "stopped" = "idle";

  constructor(dependencies: ReopenerDependencies, context: TypeContext<Primary>) {
    this.#dependencies = dependencies;
    this.#context = context;
  }

  lead(primary: Primary): Primary {
    const { term } = primary;
    term.add(eventFloorPart(term));
    term.add({
      resume: () => {
        if (term.restore.resharding !== undefined) this.#scheduleCheck(0);
      },
    });
    return primary;
  }

  review(): void {
    // The new shards of a plan that has become the layout open at once, because a switch is final.
    for (const primary of this.#closedShards) {
      if (primary.term.restore.resharding === layoutId(primary.term.layout)) openShard(primary);
    }
    if (this.#closedShards.some((it) => !this.#isInPlan(it))) this.#scheduleCheck(0);
    else if (this.#plan !== undefined && this.#timer === undefined) this.#scheduleCheck(checkMs);
  }

  [Symbol.dispose](): void {
    this.#phase = "stopped";
    this.#timer?.[Symbol.dispose]();
  }

  get #plan(): ReshardPlan | undefined {
    return layoutsOf(this.#dependencies.log.routes(this.#context.type.name)).plan;
  }

  /** The closed shards of the generation that serves. */
  get #closedShards(): Primary[] {
    return this.#context.primaries().filter((it) => it.term.restore.resharding !== undefined);
  }

  #isInPlan({ term }: Primary): boolean {
    return term.restore.resharding === this.#plan?.generation;
  }

  #scheduleCheck(delayMs: number): void {
    if (this.#phase !== "idle") return;
    const { host } = this.#context.type;
    this.#timer?.[Symbol.dispose]();
    this.#timer = withoutCallContext(() => host.after(delayMs, () => void this.#run()));
  }

  async #run(): Promise<void> {
    const { host, name } = this.#context.type;
    this.#timer = undefined;
    this.#phase = "checking";
    try {
      this.review();
      await this.#cancelOrphan();
      await this.#openCancelled();
    } catch (error) {
      // Health names the closed shards meanwhile.
      const fields = { type: name, ...errorFields(error) };
      host.log.debug("Could not check a resharding; retrying.", fields);
    }
    if (this.#phase !== "checking") return;
    this.#phase = "idle";
    if (this.#plan !== undefined || this.#closedShards.length > 0) this.#scheduleCheck(checkMs);
  }

  /** Cancels a plan whose node no longer holds its lock. */
  async #cancelOrphan(): Promise<void> {
    const { log, engines: [engine] } = this.#dependencies;
    const { host, name } = this.#context.type;
    const plan = this.#plan;
    if (plan === undefined || await isRunning(engine, plan.run)) return;
    const hasSwitched = await log.layouts!.settle(name, plan.generation, "cancel");
    if (hasSwitched) return;
    host.log.warn("Cancelled a resharding whose node has stopped.", {
      type: name,
      node: plan.node,
      remedy: "Run `mycnet sessions reshard` again.",
    });
  }

  /**
   * Opens the old shards of a cancelled plan. This node's cached view may be older than the plan,
   * so the record is read from the coordination store after the shards were seen closed.
   */
  async #openCancelled(): Promise<void> {
    const closed = this.#closedShards.filter((it) => !this.#isInPlan(it))
      .map((primary) => ({ primary, plan: primary.term.restore.resharding }));
    if (closed.length === 0) return;
    const stored = await this.#dependencies.log.layouts!.read(this.#context.type.name);
    for (const { primary, plan } of closed) {
      const { restore, layout } = primary.term;
      const isCancelled = stored.plan?.generation !== plan &&
        layoutId(stored.layout) === layoutId(layout);
      if (isCancelled && restore.resharding === plan) openShard(primary);
    }
  }
}

function openShard({ term, repair }: Primary): void {
  try {
    term.setRestore({ phase: "open", resharding: undefined });
  } catch {
    return; // The shard takes no changes now, and the next check opens it.
  }
  repair.restart();
}
