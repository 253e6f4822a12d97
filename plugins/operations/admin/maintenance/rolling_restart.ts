/**
 * Restarts nodes one at a time, each once the cluster can spare it. The command line,
 * `node.cluster.rollingRestart` and the admin endpoint all use this.
 *
 * One full node forwards the individual steps (plugin.ts) and normally restarts last. A node is back
 * when it reports a new incarnation that accepts work, is no less healthy than before, and offers
 * the same services, except those that the caller names as retired. A node cannot tell a retired
 * service from one that failed to start. If a node does not come back, or its new code fails its
 * calls (failing_calls.ts), the remaining nodes are not restarted.
 */
import {
  codeOf,
  didYouMean,
  hasTrait,
  type Host,
  type Maintenance,
  MycnetError,
  type NodeReport,
  parseDuration,
  repeatEvery,
  type RollingRestartOptions,
  type RollingRestartResult,
  type ServiceListing,
} from "../../../../core/mod.ts";
import { missingPlugin } from "../missing_plugin.ts";
import { defaultWorkWait, waitForWork } from "./quiescence.ts";
import {
  applicationServices,
  type Baseline,
  chooseOldServers,
  findRegression,
  type Regression,
  runtimePrefix,
} from "./failing_calls.ts";
import { inRestartOrder } from "./restart_order.ts";

/** The full node through which the restart works. */
export interface RestartChannel extends Pick<Maintenance, "report" | "restart" | "hold"> {
  /** Like `Maintenance.quiesce`. Undefined if the channel's node cannot pass the request on. */
  quiesce?(id: string, turn: string, ms: number, waitMs: number): Promise<NodeReport | undefined>;
  /** Like `Maintenance.nodes`, plus the id of the channel's node. */
  nodes(): Promise<Awaited<ReturnType<Maintenance["nodes"]>> & { readonly self: string }>;
  services(): Promise<readonly ServiceListing[]>;
  /** Reconnects after the channel's node has restarted. Absent if this code runs in that node. */
  reconnect?(self: string): Promise<void>;
}

/** The duration and renewal interval of the lease that excludes other rolling restarts, in ms. */
const holdMs = 30_000;
/** How long a problem that blocks a deploy may last, in ms. The node serves with that code. */
const blockedMs = 10_000;
const renewHoldMs = 10_000;
/** The interval between polls of a restarting node, in ms. */
const pollIntervalMs = 200;

/** How long a node with a few failed calls is watched for more, in ms. Callers avoid it by then. */
const doubtMs = 60_000;

const severity = ["healthy", "degraded", "unhealthy"];

/** The start of `waitingFor` while a restarted node lacks services. */
const waitingForServices = "to serve ";

/** True if `waitingFor` names services of the application, which the deploy may have retired. */
export function mayBeRetired(waitingFor: string | undefined): boolean {
  if (!waitingFor?.startsWith(waitingForServices)) return false;
  return !waitingFor.startsWith(waitingForServices + runtimePrefix);
}

function mayRestart({ state, owes, blocksDeploy }: NodeReport, force = false): boolean {
  if (force) return state !== "draining";
  if (owes !== undefined) return false;
  // A program that waits for data which it cannot host never becomes ready.
  if (state === "starting") return blocksDeploy === true;
  return state === "ready" || state === "drained";
}

function isWorse(report: NodeReport, than: NodeReport): boolean {
  return severity.indexOf(report.status) > severity.indexOf(than.status);
}

/**
 * Describes what a node still has to do. Returns undefined if the node is back.
 * @param lacking the services that it has yet to offer again.
 */
function missing(
  before: NodeReport,
  now: NodeReport | undefined,
  lacking: readonly string[],
): string | undefined {
  if (now === undefined) return "to respond";
  if (now.generation <= before.generation) return now.owes ?? "to finish in-flight work";
  const reasons = now.reasons.slice(0, 3).join("; ");
  if (now.blocksDeploy) return `to be healthy: ${reasons}`;
  if (now.state !== "ready") return "to be ready";
  if (lacking.length > 0) return waitingForServices + lacking.slice(0, 5).join(", ");
  // A harmless problem before the restart must not excuse a harmful one after it.
  const status = before.allowsDeploy || before.endsWithRestart ? "healthy" : before.status;
  if (isWorse(now, { ...before, status }) && !now.allowsDeploy) {
    return `to be ${status}: ${reasons}`;
  }
  return now.awaitsRedundancy ? undefined : now.owes;
}

function isSelected(
  node: Pick<NodeReport, "id" | "type">,
  { only, type }: RollingRestartOptions,
): boolean {
  return (only?.includes(node.id) ?? (type !== undefined || node.type !== "hyphae")) &&
    (type === undefined || node.type === type);
}

/** The nodes to restart. @throws `usage` for none, or for an unknown name. */
function chosen(
  nodes: readonly NodeReport[],
  options: RollingRestartOptions,
): readonly NodeReport[] {
  const ids = nodes.map(({ id }) => id);
  for (const name of options.only ?? []) {
    if (ids.includes(name)) continue;
    throw new MycnetError(
      "usage",
      `node "${name}" is unknown or not responding${didYouMean(name, ids)}`,
    );
  }
  const wanted = nodes.filter((it) => isSelected(it, options));
  if (wanted.length === 0) {
    throw new MycnetError("usage", "no nodes match the selection to restart");
  }
  return wanted;
}

/**
 * Expects the last of the nodes that a failed deploy has taken out to come back healthy, unless it
 * has a second problem. The others stay degraded until it is back.
 */
function expectingRepair(
  plan: readonly NodeReport[],
  nodes: readonly NodeReport[],
): readonly NodeReport[] {
  const last = plan.findLast((it) => it.blocksDeploy);
  const repairsAll = nodes.every((it) => !it.blocksDeploy || plan.includes(it));
  if (last === undefined || !repairsAll || last.reasons.length > 1) return plan;
  return plan.with(plan.indexOf(last), { ...last, status: "healthy" });
}

function timedOut(id: string, waitingFor: string, remedy: string): MycnetError {
  const lacks = waitingFor.replace(/\.$/, "");
  const message = `timed out waiting for "${id}" ${lacks}. The remaining nodes were not restarted`;
  return new MycnetError("timeout", message, { remedy });
}

/** One rolling restart. Call `prepare`, then `run`. */
export class RollingRestart {
  readonly #channel: RestartChannel;
  readonly #host: Host;
  readonly #options: RollingRestartOptions;
  readonly #turn: string;
  readonly #delayMs: number;
  readonly #timeoutMs: number;
  readonly #waitMs: number;
  /** The id of the channel's node. */
  #self = "";
  #plan: readonly NodeReport[] = [];
  /** The nodes that have not restarted, the next one first. Some may not be in the plan. */
  #old: readonly NodeReport[] = [];
  /** The first restarted server of each service. With few calls, its failures show only later. */
  readonly #canaries: Baseline[] = [];
  /** The selected nodes that cannot be restarted, because they do not run `upkeep`. */
  #skipped: readonly string[] = [];
  /** What the current node has yet to do. */
  #waitingFor: string | undefined;
  /** The current node's report, if it has restarted with a problem that blocks the deploy. */
  #blocked: NodeReport | undefined;
  /** The report with which the current node could be spared, unless it has restarted by itself. */
  #spared: NodeReport | undefined;
  /** The services that the current node has yet to offer again. */
  #lacking: readonly string[] = [];
  /** How many nodes offered each service at the start. */
  #offers: ReadonlyMap<string, number> = new Map();

  /** @throws `invalid_argument` naming the option. */
  constructor(channel: RestartChannel, host: Host, options: RollingRestartOptions) {
    this.#channel = channel;
    this.#host = host;
    this.#options = options;
    this.#turn = host.randomBytes(16).toHex();
    this.#delayMs = parseDuration(options.delay ?? "5s", "delay");
    this.#timeoutMs = parseDuration(options.timeout ?? "2m", "timeout");
    this.#waitMs = parseDuration(options.wait ?? (options.force ? 0 : defaultWorkWait), "wait");
  }

  /**
   * Chooses the nodes and keeps other rolling restarts out. Restarts nothing.
   * @returns the ids, in the order of their restarts.
   * @throws `usage`, `unavailable`, `unhandled`, `unsupervised`, `restart_running` or
   * `permission_denied`.
   */
  async prepare(): Promise<string[]> {
    const { self, nodes, silent: unreported, withoutUpkeep = [] } = await this.#channel.nodes();
    this.#self = self;
    const silent = unreported.filter((id) => !withoutUpkeep.some((it) => it.id === id));
    const isWanted = (it: Pick<NodeReport, "id" | "type">) => isSelected(it, this.#options);
    this.#skipped = withoutUpkeep.filter(isWanted).map(({ id }) => id).sort();
    const maySkip = this.#options.only === undefined && nodes.some(isWanted);
    if (this.#skipped.length > 0 && !maySkip) throw missingPlugin(this.#skipped, "upkeep");
    const endsWithSelf = this.#channel.reconnect === undefined;
    const ordered = inRestartOrder(chosen(nodes, this.#options), self, endsWithSelf);
    this.#plan = expectingRepair(ordered, nodes);
    this.#old = [...ordered, ...nodes.filter((it) => !ordered.includes(it))];
    const ids = this.#plan.map(({ id }) => id);
    if (silent.length > 0 && this.#options.only === undefined) {
      const message = `no response from ${silent.join(", ")}`;
      throw new MycnetError("unavailable", message, {
        remedy: `Fix that first, or restart only the other nodes: --only ${ids}`,
      });
    }
    if (endsWithSelf && ids.slice(0, -1).includes(self)) {
      const message = `"${self}" must restart first to undo a deploy, but it runs this restart`;
      throw new MycnetError("unavailable", message, {
        remedy: `Run \`mycnet rolling-restart\`, or first restart this node alone: --only ${self}`,
      });
    }
    const alone = this.#plan.filter(({ supervised }) => !supervised).map(({ id }) => id);
    if (alone.length > 0) {
      throw new MycnetError(
        "unsupervised",
        `there is no supervisor to restart ${alone.join(", ")}`,
      );
    }
    this.#offers = await this.#offered();
    await this.#channel.hold(this.#turn, holdMs);
    if (this.#skipped.length > 0) {
      const { message, remedy } = missingPlugin(this.#skipped, "upkeep");
      this.#warn(`Restarting only the other nodes: ${message}. ${remedy}`);
    }
    return ids;
  }

  /** The id of the channel's node. Known after `prepare`. */
  get connectedNode(): string {
    return this.#self;
  }

  /** The part of the result that names the nodes that are left out. Known after `prepare`. */
  get omissions(): Pick<RollingRestartResult, "skipped"> {
    return this.#skipped.length === 0 ? {} : { skipped: this.#skipped };
  }

  /**
   * Restarts the nodes.
   * @throws `timeout` naming the node that cannot be spared or is not back; `aborted` naming the
   * method that the new code fails.
   */
  async run(): Promise<RollingRestartResult> {
    // A failure surfaces at the next step, because the channel's node may be restarting.
    const hold = (ms: number) => this.#channel.hold(this.#turn, ms).catch(() => {});
    const ids = this.#plan.map(({ id }) => id);
    const restartsSelf = this.#channel.reconnect === undefined && ids.includes(this.#self);
    try {
      using _holding = repeatEvery(this.#host, () => renewHoldMs, () => void hold(holdMs));
      for (const [at, before] of this.#plan.entries()) {
        await this.#untilSpared(before, ids.slice(at));
        await this.#finishWork(before, ids.slice(at));
        this.#warnOfStop(before.id);
        if (restartsSelf && before.id === this.#self) continue;
        const baseline = await this.#takeBaseline(before);
        if (!await this.#restart(before)) {
          // Code that blocks a deploy must also be replaced on the nodes that it has reached.
          throw this.#timeoutError(before.id, this.#blocked ? ids : ids.slice(at));
        }
        await this.#checkCalls(baseline, ids);
      }
    } finally {
      await hold(0);
    }
    if (!restartsSelf) return { restarted: ids, restartsSelf, ...this.omissions };
    await this.#channel.restart(this.#self);
    return { restarted: ids.slice(0, -1), restartsSelf, ...this.omissions };
  }

  /**
   * Waits until the cluster can do without a node, or warns that it cannot.
   * @param left the nodes that have not restarted. @throws `timeout`.
   */
  async #untilSpared({ id, generation }: NodeReport, left: readonly string[]): Promise<void> {
    const { force, signal, onProgress } = this.#options;
    const sinceMs = this.#host.now();
    let told: string | undefined;
    let awaitedOthers = false;
    this.#spared = undefined;
    while (true) {
      const report = await this.#ask(() => this.#channel.report(id));
      signal?.throwIfAborted();
      if (report !== undefined && report.generation > generation) return;
      if (report !== undefined && (report.owes === undefined || force)) {
        if (!awaitedOthers) return void (this.#spared = report);
        // The node that has just returned must stay up for as long as a restarted one.
        awaitedOthers = false;
        await this.#host.sleep(this.#delayMs, signal);
        continue;
      }
      awaitedOthers ||= report?.awaitsRedundancy === true;
      const waitingFor = report?.owes ?? "to respond";
      const tookMs = this.#host.now() - sinceMs;
      if (waitingFor !== told) onProgress?.({ id, waitingFor, tookMs });
      told = waitingFor;
      if (tookMs > this.#timeoutMs) {
        const remedy = "Start or replace the nodes that are down, or let the copies catch up. " +
          `If this deploy is the repair, add --force. Then continue with: ${this.#command(left)}`;
        throw timedOut(id, waitingFor, remedy);
      }
      await this.#host.sleep(pollIntervalMs, signal);
    }
  }

  /** Waits for a node's running work. The node takes work again if the restart does not go on. */
  async #finishWork(node: NodeReport, left: readonly string[]): Promise<void> {
    if (this.#waitMs === 0 || this.#spared === undefined) return;
    const renew = (ms: number): Promise<unknown> => this.#quiesce(node.id, ms).catch(() => {});
    try {
      if (!await this.#awaitWork(node)) return;
      // Another node may have failed meanwhile.
      using _renewing = repeatEvery(this.#host, () => renewHoldMs, () => void renew(holdMs));
      await this.#untilSpared(node, left);
    } catch (error) {
      await renew(0);
      throw error;
    }
  }

  /** Returns false if there was nothing to wait for. */
  async #awaitWork({ id, generation }: NodeReport): Promise<boolean> {
    const host = this.#host;
    const { signal, onProgress } = this.#options;
    const sinceMs = host.now();
    let heardMs = sinceMs;
    let lastWork: string | undefined;
    const findWork = async (waitMs: number): Promise<string | undefined> => {
      const answer = await this.#ask(() => this.#quiesce(id, holdMs, waitMs));
      // The next step reports a node that stays silent.
      if (answer === undefined) {
        return host.now() - heardMs > holdMs ? undefined : lastWork ?? "its work";
      }
      heardMs = host.now();
      return answer.generation > generation ? undefined : answer.runningWork;
    };
    const onWork = (work: string): void => {
      lastWork = work;
      onProgress?.({ id, waitingFor: `to finish ${work}`, tookMs: host.now() - sinceMs });
    };
    const untilMs = (): number => sinceMs + this.#waitMs;
    const work = await waitForWork({ host, signal, untilMs, findWork, onWork });
    if (work !== undefined) this.#warn(`The wait is over: "${id}" restarts despite ${work}.`);
    return lastWork !== undefined;
  }

  /** A node counts as idle if the channel cannot pass the request on. */
  async #quiesce(
    id: string,
    ms: number,
    waitMs = 0,
  ): Promise<Pick<NodeReport, "generation" | "runningWork">> {
    return await this.#channel.quiesce?.(id, this.#turn, ms, waitMs) ?? { generation: 0 };
  }

  /** Counts the calls of a node that is about to restart, and those of its services' old servers. */
  async #takeBaseline(planned: NodeReport): Promise<Baseline> {
    this.#old = this.#old.filter((it) => it.id !== planned.id);
    const oldServers = await this.#reportsOf(chooseOldServers(planned, this.#old));
    return { node: this.#spared ?? planned, oldServers };
  }

  /** @throws `aborted` if a restarted node or a canary fails calls that the old code answers. */
  async #checkCalls(latest: Baseline, plan: readonly string[]): Promise<void> {
    const { force, signal, onProgress } = this.#options;
    const sinceMs = this.#host.now();
    const untilMs = sinceMs + (force ? 0 : Math.min(doubtMs, this.#timeoutMs));
    let regression = await this.#findRegression(latest);
    if (regression?.isCertain === false && !force) {
      onProgress?.({ id: latest.node.id, waitingFor: "to answer calls", tookMs: 0 });
    }
    while (regression?.isCertain === false && this.#host.now() < untilMs) {
      await this.#host.sleep(pollIntervalMs, signal);
      regression = await this.#findRegression(latest);
    }
    for (const canary of this.#canaries) {
      // Without an old server, an outage that has begun since would look like the canary's fault.
      if (regression?.isCertain || this.#oldServersOf(canary).length === 0) continue;
      regression = await this.#findRegression(canary);
    }
    if (regression?.isCertain) {
      const { description } = regression;
      if (force) return this.#warn(`Going on by force, although ${description}.`);
      throw new MycnetError("aborted", `${description}. The remaining nodes were not restarted`, {
        remedy: "That node's log has the error. Correct the code, or go back to the previous " +
          `version. Then continue with: ${this.#command(plan)}`,
      });
    }
    const watched = new Set(this.#canaries.flatMap((it) => applicationServices(it.node)));
    if (applicationServices(latest.node).some((it) => !watched.has(it))) {
      this.#canaries.push(latest);
    }
  }

  async #findRegression(baseline: Baseline): Promise<Regression | undefined> {
    const [node] = await this.#reportsOf([baseline.node.id]);
    if (!node?.methods?.some((it) => it.failures > 0)) return undefined;
    return findRegression(node, await this.#reportsOf(this.#oldServersOf(baseline)), baseline);
  }

  /** Returns those servers of a baseline that still run the old code. */
  #oldServersOf({ oldServers }: Baseline): string[] {
    return oldServers.map((it) => it.id).filter((id) => this.#old.some((it) => it.id === id));
  }

  /** Leaves out the nodes that do not answer. */
  async #reportsOf(ids: readonly string[]): Promise<NodeReport[]> {
    const reports = await Promise.all(ids.map((id) => this.#ask(() => this.#channel.report(id))));
    return reports.filter((it) => it !== undefined);
  }

  #warnOfStop(id: string): void {
    const { owes, withoutRedundancy } = this.#spared ?? {};
    if (owes !== undefined) this.#warn(`Restarting "${id}" by force, although it has yet ${owes}.`);
    if (withoutRedundancy === undefined) return;
    this.#warn(
      `While "${id}" restarts, calls may wait or fail: no node is spare for ${withoutRedundancy}.`,
    );
  }

  #warn(message: string): void {
    if (this.#options.onWarning) this.#options.onWarning(message);
    else this.#host.log.warn(message);
  }

  /** Restarts a node, and waits until it is back and has stayed up. Returns false on timeout. */
  async #restart(planned: NodeReport): Promise<boolean> {
    const host = this.#host;
    // Repairing the nodes before it may have restored its health.
    const latest = await this.#ask(() => this.#channel.report(planned.id));
    const hasRecovered = latest !== undefined && isWorse(planned, latest);
    const before = hasRecovered ? { ...planned, status: latest.status } : planned;
    const untilMs = host.now() + this.#timeoutMs;
    let back = await this.#restartAndWait(before, untilMs);
    while (back !== undefined) {
      await host.sleep(this.#delayMs, this.#options.signal);
      // New code may start and crash a moment later. That must stop the rollout.
      const now = await this.#ask(() => this.#channel.report(before.id));
      const lacks = await this.#missing(before, now);
      if (now?.generation === back.generation && lacks === undefined) return true;
      back = host.now() > untilMs + this.#delayMs
        ? undefined
        : await this.#restartAndWait(before, untilMs);
    }
    return this.#options.force === true && await this.#excuse(before);
  }

  /** Accepts a node that is back, but is behind or breaks callers until the others have its code. */
  async #excuse(before: NodeReport): Promise<boolean> {
    const now = await this.#ask(() => this.#channel.report(before.id));
    if (now === undefined) return false;
    const lack = now.onlyBreaksCallers ? missing(before, now, []) : now.owes;
    if (lack === undefined) return false;
    const health = now.onlyBreaksCallers &&
      { blocksDeploy: undefined, allowsDeploy: true } as const;
    const excused: NodeReport = { ...now, ...health, owes: undefined };
    if (await this.#missing(before, excused) !== undefined) return false;
    this.#warn(`Going on by force, although "${now.id}" has yet ${lack}.`);
    return true;
  }

  /** Restarts a node unless it has already restarted, and waits until it is back. */
  async #restartAndWait(before: NodeReport, untilMs: number): Promise<NodeReport | undefined> {
    const host = this.#host;
    const { signal, onProgress } = this.#options;
    const { id, generation } = before;
    const sinceMs = host.now();
    let told: string | undefined;
    let unblockedMs = sinceMs;
    while (true) {
      let now = await this.#ask(() => this.#channel.report(id));
      // Resend the request if it was lost, for example because the channel's node died.
      if (now?.generation === generation && mayRestart(now, this.#options.force)) {
        signal?.throwIfAborted();
        now = await this.#ask(async () => {
          await this.#channel.restart(id, this.#turn);
          return await this.#channel.report(id);
        });
      }
      const waitingFor = this.#waitingFor = await this.#missing(before, now);
      if (waitingFor === undefined || waitingFor !== told) {
        onProgress?.({ id, waitingFor, tookMs: host.now() - sinceMs });
      }
      told = waitingFor;
      if (told === undefined) return now;
      if (this.#blocked === undefined) unblockedMs = host.now();
      if (host.now() > Math.min(untilMs, unblockedMs + blockedMs)) return undefined;
      await host.sleep(pollIntervalMs, signal);
    }
  }

  /** Like {@linkcode missing}, and notes which services the node lacks. */
  async #missing(before: NodeReport, now: NodeReport | undefined): Promise<string | undefined> {
    this.#lacking = now?.state === "ready" ? await this.#lackingServices(before, now) : [];
    this.#blocked = now?.blocksDeploy && now.generation > before.generation ? now : undefined;
    return missing(before, now, this.#lacking);
  }

  /**
   * Returns the services that a node no longer offers, and that are not retired. A service that one
   * node offers at a time, such as a leader's, may also have moved.
   */
  async #lackingServices(before: NodeReport, now: NodeReport): Promise<string[]> {
    const { retired } = this.#options;
    const gone = before.services.filter((it) =>
      !now.services.includes(it) && !retired?.includes(it)
    );
    if (gone.length === 0) return gone;
    const offered = await this.#ask(() => this.#offered()) ?? new Map<string, number>();
    const lacking = gone.filter((it) =>
      (offered.get(it) ?? 0) < (this.#offers.get(it) ?? Infinity)
    );
    // The runtime's come first and alone: without them, naming the others as retired would not help.
    const ofRuntime = lacking.filter((it) => it.startsWith(runtimePrefix));
    return ofRuntime.length > 0 ? ofRuntime : lacking;
  }

  async #offered(): Promise<ReadonlyMap<string, number>> {
    const services = await this.#channel.services();
    return new Map(services.map(({ service, nodes }) => [service.name, nodes.length]));
  }

  /** @param left the nodes to restart when the cause is fixed. */
  #timeoutError(id: string, left: readonly string[]): MycnetError {
    const ifRetired = mayBeRetired(this.#waitingFor)
      ? `If this deploy retires ${this.#lacking.join(", ")}, continue with ` +
        `\`${this.#command(left, this.#lacking)}\`. Otherwise check`
      : "Check";
    const ifRollback = this.#blocked?.onlyBreaksCallers
      ? " If this is a rollback, add --force."
      : "";
    const advice = this.#blocked
      ? `Correct the code, or go back to the previous version.${ifRollback}`
      : `${ifRetired} the node's log and its supervisor.`;
    const remedy = `${advice} Then continue with: ${this.#command(left)}`;
    return timedOut(id, this.#waitingFor ?? "to stay up", remedy);
  }

  /** Returns the command that continues this restart with the nodes that are `left`. */
  #command(left: readonly string[], alsoRetired: readonly string[] = []): string {
    const words = ["mycnet rolling-restart --only", left.join(",")];
    const retired = [...this.#options.retired ?? [], ...alsoRetired];
    if (retired.length > 0) words.push("--retired", retired.join(","));
    if (this.#options.wait !== undefined) words.push("--wait", `${this.#waitMs / 1000}s`);
    if (this.#options.force) words.push("--force");
    return words.join(" ");
  }

  /** Returns the response, or undefined after a retryable error. @throws other errors. */
  async #ask<T>(question: () => Promise<T>): Promise<T | undefined> {
    try {
      return await question();
    } catch (error) {
      this.#options.signal?.throwIfAborted();
      const code = codeOf(error) ?? "internal";
      if (hasTrait(error, "needsOperator", "unauthenticated")) throw error;
      if (code === "node_unreachable") await this.#channel.reconnect?.(this.#self);
      return undefined;
    }
  }
}

/**
 * Creates the channel for a restart that runs inside a node.
 * @param current returns the node's current plugins, which a reload may replace.
 */
export function ownChannel(
  self: string,
  current: () => {
    readonly maintenance: Maintenance;
    readonly services: readonly ServiceListing[];
  },
): RestartChannel {
  return {
    nodes: async () => ({ self, ...await current().maintenance.nodes() }),
    report: async (id) => await current().maintenance.report(id),
    restart: async (id, turn) => await current().maintenance.restart(id, turn),
    quiesce: async (...request) => await current().maintenance.quiesce?.(...request),
    hold: async (turn, ms) => await current().maintenance.hold(turn, ms),
    services: () => Promise.resolve(current().services),
  };
}
