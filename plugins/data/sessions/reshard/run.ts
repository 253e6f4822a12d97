/**
 * Coordinates one resharding: it copies a type's sessions into a new set of shards while calls
 * pause, and then switches to those with one compare-and-set.
 *
 * The plan is the stored description of the new shards. Until the switch, any failure cancels the
 * plan, and the old shards serve again. The steps:
 * 1. Take the lock that backups take too, and check that the type can be resharded.
 * 2. Store the plan, and wait until the hosts have created the new shards.
 * 3. Freeze the old shards, and copy their rows.
 * 4. Check that no shard has lost its data meanwhile, which would give it another lineage.
 * 5. Switch, release the lock, and wait until the new shards have built their indexes.
 */
import {
  anySignal,
  backOff,
  codeOf,
  Condition,
  type Coordination,
  errorFields,
  type Host,
  type Identity,
  type LiveList,
  logLimits,
  type LogRoutes,
  MycnetError,
  option,
  type OptionRules,
  type ReshardOptions,
  type ReshardReport,
  textOf,
  validateStrictly,
} from "../../../../core/mod.ts";
import { takeLock } from "../../../shared/coordination/locks.ts";
import {
  describeLayout,
  type LayoutChanges,
  layoutId,
  type LayoutRoutes,
  type LogWithLayouts,
  type ReshardPlan,
} from "../../../shared/shards/layout.ts";
import { backupLock } from "../../shards/requests/requests.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { checkHistory, checkReshard } from "./checks.ts";
import { copyRows, freezeAll, mergeShards } from "./copy.ts";
import type { ReshardShards } from "./requests.ts";

/** Longer than the lease of a node that has crashed with the lock, in ms. */
const lockWaitMs = 15_000;
/** How long the hosts get to create the copies of the new shards, in ms. */
const copiesMs = 60_000;
/** How long the plan of a node that has crashed gets to end, in ms. */
const orphanMs = 5000;
/** How long a node that does not host the type gets to learn the owners of its shards, in ms. */
const routesMs = 5000;
const indexPauses = { initial: 20, cap: 1000, least: 0.5 };

const optionRules: OptionRules<ReshardOptions> = {
  shards: {
    expected: `an integer from 1 to ${logLimits.shards}`,
    accepts: (it) => Number.isInteger(it) && Number(it) >= 1 && Number(it) <= logLimits.shards,
  },
  partitioned: option.boolean,
  dropHistory: option.boolean,
  dryRun: option.boolean,
  signal: option.signal,
  onProgress: option.function,
};

/** The dependencies of {@linkcode reshard}. */
export interface ReshardDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly log: LogWithLayouts;
  readonly engines: LiveList<Coordination>;
  readonly open: OpenShards<ReshardShards>;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

/**
 * See `Sessions.reshard`.
 * @param by the admin token that has asked for it.
 */
export async function reshard(
  dependencies: ReshardDependencies,
  type: string,
  options: ReshardOptions,
  by?: string,
): Promise<ReshardReport> {
  const { host, identity: { self }, log, engines: [engine], open } = dependencies;
  validateStrictly("reshard", options, optionRules);
  const layouts = layoutChangesOf(dependencies);
  const requested = anySignal(options.signal, dependencies.signal);
  await open(type, { signal: requested }); // A mistyped name must not start a watch.
  // The routes of the built-in log, which has `layouts`.
  const routes = log.routes(type) as LayoutRoutes;
  await untilRoutes(host, [routes], () => routes.shards !== undefined, routesMs, requested);
  const check = async (signal: AbortSignal) =>
    await checkReshard(await open(type, { signal, by }), routes, options);
  if (options.dryRun) return await check(requested);

  const waiting = { wait: lockWaitMs, signal: requested };
  const lock = await takeLock({ host, engine, owner: self.id }, backupLock, waiting)
    .catch(explainHeldLock);
  const signal = anySignal(requested, lock.signal);
  let report: ReshardReport;
  try {
    // This node holds the lock, so any existing plan was left by a node that has stopped.
    const { plan: orphan } = await layouts.read(type);
    if (orphan !== undefined) await layouts.settle(type, orphan.generation, "cancel");
    await untilRoutes(host, [routes], () => routes.plan === undefined, orphanMs, signal);
    report = await check(signal);
    options.onProgress?.(report);
    if (report.phase === "unchanged") return report;
    const parts = { ...dependencies, layouts, routes, type, options, by, signal };
    report = await new Resharding(parts, report).perform(lock.epoch);
  } finally {
    // A release that fails is retried in the background.
    await lock.release().catch(() => {});
  }
  return await awaitIndexes(dependencies, type, report, options);
}

/** @throws `permission_denied` unless this is a full node; `plugin_missing`. */
export function layoutChangesOf({ identity: { self }, log }: ReshardDependencies): LayoutChanges {
  if (self.type !== "sclerotia") {
    const message = `only a full node can reshard a type, and this is a ${self.type}`;
    throw new MycnetError("permission_denied", message, {
      remedy: "Run the command on a full node (sclerotia).",
    });
  }
  if (log.layouts !== undefined) return log.layouts;
  throw new MycnetError("plugin_missing", "resharding needs the built-in replication-log plugin");
}

interface ReshardParts extends ReshardDependencies {
  readonly layouts: LayoutChanges;
  readonly routes: LayoutRoutes;
  readonly type: string;
  readonly options: ReshardOptions;
  readonly by: string | undefined;
}

/** The steps under the lock, from the plan to the switch. */
class Resharding {
  readonly #parts: ReshardParts;
  #report: ReshardReport;
  /** When the old shards began to freeze, and so calls to pause. */
  #closedAtMs = 0;

  constructor(parts: ReshardParts, checked: ReshardReport) {
    this.#parts = parts;
    this.#report = checked;
  }

  /**
   * Returns once the new shards serve. After an error, the old ones serve again.
   * @param lockEpoch lets the hosts tell whether this node still holds the lock.
   */
  async perform(lockEpoch: number): Promise<ReshardReport> {
    const { host, identity, layouts, type } = this.#parts;
    const { from, to } = this.#report;
    this.#update({ phase: "preparing" });
    const plan = await layouts.propose(type, { ...to, node: identity.self.id, run: lockEpoch });
    try {
      await this.#fillNewShards(plan);
      host.mark?.("reshard.filled");
      const isSwitched = await layouts.settle(type, plan.generation, "switch");
      if (!isSwitched) throw cancelled(type);
    } catch (error) {
      // A switch with an unknown outcome may have succeeded. `settle` then returns true, even for a
      // cancel. If it fails too, the hosts cancel the plan.
      const isSwitched = await layouts.settle(type, plan.generation, "cancel").catch(() => false);
      if (!isSwitched) throw error;
    }
    host.mark?.("reshard.switched");
    const fields = { type, from: describeLayout(from), to: describeLayout(to) };
    host.log.info("Resharded a session type.", fields);
    await this.#untilServing(plan);
    this.#update({ phase: "indexing", pauseMs: Math.round(host.now() - this.#closedAtMs) });
    return this.#report;
  }

  /** Creates the new shards, freezes the old ones, and copies their data. */
  async #fillNewShards(plan: ReshardPlan): Promise<void> {
    const { host, layouts, open, type, options, by } = this.#parts;
    using stack = new DisposableStack();
    const ended = stack.adopt(new AbortController(), (it) => it.abort());
    const signal = anySignal(this.#parts.signal, ended.signal);
    const newRoutes = layouts.follow(type, plan, signal);
    // An operator or the hosts may cancel the plan at any time.
    stack.use(newRoutes.onChange(() => {
      if (newRoutes.hasEnded(plan.generation)) ended.abort(cancelled(type));
    }));

    const old = await open(type, { signal, by });
    await this.#untilReplicated(old, newRoutes, plan, signal);
    const next = await open(type, { signal, by, planned: newRoutes });
    const generations = { host, plan: plan.generation, old, next, signal };
    const ofPlan = { plan: plan.generation };
    const lineagesBefore = await next.askAll("lineageInPlan", ofPlan);

    this.#closedAtMs = host.now();
    this.#update({ phase: "closing" });
    const frozen = await freezeAll(generations);
    host.mark?.("reshard.frozen");
    checkHistory(type, frozen, options);

    this.#update({ phase: "copying" });
    await next.askAll("inherit", { ...ofPlan, ...mergeShards(type, frozen) });
    await copyRows(generations, (sessions) => {
      this.#update({ copiedSessions: this.#report.copiedSessions + sessions });
    });

    this.#update({ phase: "switching" });
    await this.#untilReplicated(old, newRoutes, plan, signal);
    // An old shard that has lost its data is no longer frozen, and so refuses this request.
    await old.askAll("lineageInPlan", ofPlan);
    const lineagesAfter = await next.askAll("lineageInPlan", ofPlan);
    if (lineagesAfter.join() !== lineagesBefore.join()) throw lostCopies(type);
    signal.throwIfAborted();
  }

  /** Waits until every new shard has as many copies as the old ones. @throws `timeout`. */
  async #untilReplicated(
    old: ReshardShards,
    newRoutes: LayoutRoutes,
    { shards }: ReshardPlan,
    signal: AbortSignal,
  ): Promise<void> {
    const { host, routes, type } = this.#parts;
    const numbers = Array.from({ length: shards }, (_, at) => at);
    const findShort = (): number | undefined => {
      const wanted = Math.max(1, Math.min(...old.all.map((it) => routes.copiesOf(it).length)));
      return numbers.find((it) => newRoutes.copiesOf(it).length < wanted);
    };
    await untilRoutes(host, [routes, newRoutes], () => findShort() === undefined, copiesMs, signal);
    const short = findShort();
    if (short === undefined) return;
    const message = `the new shard ${short} of "${type}" is short of copies after ` +
      `${copiesMs / 1000} s: ${newRoutes.describe(short)}`;
    throw new MycnetError("timeout", message, { remedy: "Check `mycnet status`, and try again." });
  }

  /** Waits for the new shards to answer. It never throws, because the switch is final. */
  async #untilServing(plan: ReshardPlan): Promise<void> {
    const { host, routes, open, type, signal } = this.#parts;
    try {
      const isKnown = (): boolean => layoutId(routes.layout) >= plan.generation;
      await untilRoutes(host, [routes], isKnown, copiesMs, signal);
      await (await open(type, { signal })).askAll("isRebuilt", null);
    } catch (error) {
      host.log.debug("A new shard has not answered yet.", { type, ...errorFields(error) });
    }
  }

  #update(change: Partial<ReshardReport>): void {
    this.#report = { ...this.#report, ...change };
    this.#parts.options.onProgress?.(this.#report);
  }
}

/**
 * Waits until the new shards have built their indexes. A failure ends only the wait, not the build.
 */
async function awaitIndexes(
  { host, open, signal: stopped }: ReshardDependencies,
  type: string,
  report: ReshardReport,
  options: ReshardOptions,
): Promise<ReshardReport> {
  const signal = anySignal(options.signal, stopped);
  try {
    const shards = await open(type, { signal });
    for (let waits = 0;; waits++) {
      const areRebuilt = await shards.askAll("isRebuilt", null);
      if (areRebuilt.every(Boolean)) break;
      await backOff(host, indexPauses, waits, signal);
    }
  } catch {
    return report;
  }
  const done = { ...report, phase: "done" } as const;
  options.onProgress?.(done);
  return done;
}

/** Returns once a condition on some routes holds, or after a time. */
async function untilRoutes(
  host: Host,
  routes: readonly LogRoutes[],
  isMet: () => boolean,
  timeoutMs: number,
  signal: AbortSignal,
): Promise<void> {
  using stack = new DisposableStack();
  const changes = new Condition();
  let isLate = false;
  for (const it of routes) stack.use(it.onChange(() => changes.changed()));
  stack.use(host.after(timeoutMs, () => {
    isLate = true;
    changes.changed();
  }));
  await changes.until(() => isLate || isMet(), signal);
}

function cancelled(type: string): MycnetError {
  return new MycnetError("cancelled", `the resharding of "${type}" was cancelled`, {
    remedy: "Nothing has changed. The old shards serve again.",
  });
}

function lostCopies(type: string): MycnetError {
  return new MycnetError("state_lost", `a new shard of "${type}" has lost its copies`, {
    remedy: "Nothing has changed. Run the command again.",
  });
}

function explainHeldLock(cause: unknown): never {
  if (codeOf(cause) !== "lock_held") throw cause;
  const message = `a backup, a restore or a resharding is running: ${textOf(cause)}`;
  throw new MycnetError("conflict", message, { cause, remedy: "Wait until it has ended." });
}
