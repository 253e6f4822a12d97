/**
 * Opens the shards of a hosted type once their plan has ended, and cancels a plan whose node has
 * lost its lock. So no crash leaves a type closed.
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

/** It has no timer while the type has no plan and no closed shard. */
export class Reopener implements HostedFeature<Primary> {
  readonly #dependencies: ReopenerDependencies;
  readonly #context: TypeContext<Primary>;
  #timer: Disposable | undefined;
  #state: "idle" | "checking" | "stopped" = "idle";

  constructor(dependencies: ReopenerDependencies, context: TypeContext<Primary>) {
    this.#dependencies = dependencies;
    this.#context = context;
  }

  lead(primary: Primary): Primary {
    const { term } = primary;
    term.add(eventFloorPart(term));
    term.add({
      resume: () => {
        if (term.restore.resharding !== undefined) this.#checkIn(0);
      },
    });
    return primary;
  }

  review(): void {
    // A switch is final, so it needs no confirmation.
    for (const primary of this.#closed) {
      if (primary.term.restore.resharding === layoutId(primary.term.layout)) open(primary);
    }
    if (this.#closed.some((it) => !this.#isInPlan(it))) this.#checkIn(0);
    else if (this.#plan !== undefined && this.#timer === undefined) this.#checkIn(checkMs);
  }

  [Symbol.dispose](): void {
    this.#state = "stopped";
    this.#timer?.[Symbol.dispose]();
  }

  get #plan(): ReshardPlan | undefined {
    return layoutsOf(this.#dependencies.log.routes(this.#context.type.name)).plan;
  }

  /** The closed shards of the generation that serves. */
  get #closed(): Primary[] {
    return this.#context.primaries().filter((it) => it.term.restore.resharding !== undefined);
  }

  #isInPlan({ term }: Primary): boolean {
    return term.restore.resharding === this.#plan?.generation;
  }

  #checkIn(delayMs: number): void {
    if (this.#state !== "idle") return;
    const { host } = this.#context.type;
    this.#timer?.[Symbol.dispose]();
    this.#timer = withoutCallContext(() => host.after(delayMs, () => void this.#run()));
  }

  async #run(): Promise<void> {
    const { host, name } = this.#context.type;
    this.#timer = undefined;
    this.#state = "checking";
    try {
      this.review();
      await this.#cancelOrphan();
      await this.#openCancelled();
    } catch (error) {
      // Health names the closed shards meanwhile.
      const fields = { type: name, ...errorFields(error) };
      host.log.debug("Could not check a resharding; retrying.", fields);
    }
    if (this.#state !== "checking") return;
    this.#state = "idle";
    if (this.#plan !== undefined || this.#closed.length > 0) this.#checkIn(checkMs);
  }

  async #cancelOrphan(): Promise<void> {
    const { log, engines: [engine] } = this.#dependencies;
    const { host, name } = this.#context.type;
    const plan = this.#plan;
    if (plan === undefined || await isRunning(engine, plan.run)) return;
    if (await log.layouts!.settle(name, plan.generation, "cancel")) return;
    host.log.warn("Cancelled a resharding whose node has stopped.", {
      type: name,
      node: plan.node,
      remedy: "Run `mycnet sessions reshard` again.",
    });
  }

  /** This node's view may be older than the plan, so only a read that follows the closing counts. */
  async #openCancelled(): Promise<void> {
    const closed = this.#closed.filter((it) => !this.#isInPlan(it))
      .map((primary) => ({ primary, plan: primary.term.restore.resharding }));
    if (closed.length === 0) return;
    const stored = await this.#dependencies.log.layouts!.read(this.#context.type.name);
    for (const { primary, plan } of closed) {
      const { restore, layout } = primary.term;
      const isCancelled = stored.plan?.generation !== plan &&
        layoutId(stored.layout) === layoutId(layout);
      if (isCancelled && restore.resharding === plan) open(primary);
    }
  }
}

function open({ term, repair }: Primary): void {
  try {
    term.setRestore({ phase: "open", resharding: undefined });
  } catch {
    return; // The shard takes no changes now, and the next check opens it.
  }
  repair.restart();
}
