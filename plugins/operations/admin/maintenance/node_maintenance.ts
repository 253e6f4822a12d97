/** Sends and answers the requests to report, drain, restart and leave. */
import { shorten } from "@mycnet/protocols/text";
import { defined, encode } from "@mycnet/protocols/codec";
import { isNodeId, nodeTypes, type Principal } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  type DrainOptions,
  errorFields,
  hasTrait,
  type Host,
  type Maintenance,
  type Messenger,
  MycnetError,
  type NodeControl,
  type NodeReport,
  parseDuration,
  type Peers,
  type Policy,
  raceTimeout,
  type Services,
} from "../../../../core/mod.ts";
import type { PeerRequest } from "../../../shared/network/request_handler.ts";
import { json } from "../../../shared/http/problem.ts";
import { isReady } from "../../../shared/node/readiness.ts";
import { usualDrainMs } from "../../../../core/node/drain.ts";
import {
  describeHoldings,
  firstBlocker,
  holdingsOf,
  inStage,
  leaveHandoverMs,
  restartCondition,
} from "../../../../core/node/handover.ts";
import { explainUnhandled } from "../missing_plugin.ts";
import { Departure, type DepartureDependencies, maxText } from "./departure.ts";
import { countCalls, maxMethods } from "./failing_calls.ts";
import type { QuiescenceLease } from "./quiescence.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";
import { decodeAs } from "../../../shared/encoding/decoding.ts";

/** The name of the message type. */
const name = "node.upkeep";
/** How long another node has to answer, in ms. */
const answerMs = 3000;
/** A request to leave is answered after this long, in ms, even if the handover goes on. */
const leaveAnswerMs = leaveHandoverMs + 1000;
/** The maximum duration of a lease that is not renewed, in ms. */
const longestTurnMs = 60_000;
const rejoinRemedy = "A node that has left rejoins when it is started with a running seed.";

const timeout = z.union([z.string().max(20), z.number()]).optional();
const turn = z.string().min(1).max(64);
const ms = z.int().min(0).max(longestTurnMs);
/** A maintenance request between nodes. */
const requestSchema = z.lazy(() =>
  z.discriminatedUnion("do", [
    z.object({ do: z.literal("report") }),
    z.object({ do: z.literal("drain"), timeout }),
    z.object({ do: z.literal("restart"), turn: turn.optional() }),
    z.object({ do: z.literal("leave"), force: z.boolean(), waitMs: z.number().min(0).optional() }),
    z.object({ do: z.literal("quiesce"), turn, ms, waitMs: z.number().min(0).optional() }),
    z.object({ do: z.literal("stay") }),
    z.object({ do: z.literal("hold"), turn, ms }),
  ])
);
type MaintenanceRequest = z.infer<typeof requestSchema>;

const texts = z.array(z.string().max(maxText)).max(1024);
const reportSchema = z.lazy(() =>
  z.object({
    id: z.string().refine(isNodeId),
    type: z.enum(nodeTypes as ["sclerotia", "rhizomorph", "hyphae"]),
    generation: z.int().min(0),
    state: z.enum(["starting", "ready", "draining", "drained"]),
    supervised: z.boolean(),
    status: z.enum(["healthy", "degraded", "unhealthy"]),
    reasons: texts,
    allowsDeploy: z.literal(true).optional(),
    blocksDeploy: z.literal(true).optional(),
    endsWithRestart: z.literal(true).optional(),
    onlyBreaksCallers: z.literal(true).optional(),
    services: texts,
    calls: texts.optional(),
    methods: z.array(z.object({
      name: z.string().max(maxText),
      calls: z.int().min(0),
      failures: z.int().min(0),
      active: z.number(),
      isFailing: z.boolean(),
    })).max(maxMethods).optional(),
    owes: z.string().max(maxText).optional(),
    awaitsRedundancy: z.literal(true).optional(),
    withoutRedundancy: z.string().max(maxText).optional(),
    stopBlocker: z.string().max(maxText).optional(),
    holdings: z.string().max(maxText).optional(),
    leaveProgress: z.string().max(maxText).optional(),
    leaveRefusal: z.string().max(maxText).optional(),
    runningWork: z.string().max(maxText).optional(),
  })
);

interface MaintenanceDependencies
  extends Pick<DepartureDependencies, "engines" | "holders" | "stopped"> {
  readonly host: Host;
  /** Whether a drain has finished. */
  readonly isDrained: () => boolean;
  readonly control: NodeControl;
  readonly self: Principal & { readonly generation: number };
  readonly policy: Policy;
  readonly peers: Peers;
  readonly messenger: Messenger;
  readonly services: Services;
  readonly quiescence: QuiescenceLease;
  /** The latest unforced leave. A reload ends it, and the report must still say so. */
  readonly departures: { latest?: Departure | undefined };
}

/** Drains, restarts and stops this node, and asks other nodes to do the same. */
export class NodeMaintenance implements Maintenance {
  /** The number of rolling restarts that were run through this node. */
  rollingRestarts = 0;
  #countedTurn: string | undefined;
  readonly #deps: MaintenanceDependencies;
  /** The current rolling restart lease. */
  #turn = { id: "", untilMs: 0 };

  constructor(deps: MaintenanceDependencies) {
    this.#deps = deps;
  }

  async nodes(): ReturnType<Maintenance["nodes"]> {
    const { messenger, peers } = this.#deps;
    const nodes = [this.#report()];
    const silent: string[] = [];
    const withoutUpkeep: Pick<NodeReport, "id" | "type">[] = [];
    const question = encode({ do: "report" } satisfies MaintenanceRequest);
    for await (const reply of messenger.scatter(name, question, { timeout: answerMs })) {
      if (reply.ok) nodes.push(readReport(reply.bytes));
      else if (reply.error.code === "permission_denied") throw reply.error;
      else {
        const { node: id, error } = reply;
        const type = peers.get(id)?.type;
        if (type === "hyphae") continue;
        silent.push(id);
        if (type !== undefined && error.code === "unhandled") withoutUpkeep.push({ id, type });
      }
    }
    const found = { nodes: nodes.sort((a, b) => a.id < b.id ? -1 : 1), silent: silent.sort() };
    return withoutUpkeep.length === 0 ? found : { ...found, withoutUpkeep };
  }

  async report(id: string): Promise<NodeReport> {
    if (id === this.#deps.self.id) return this.#report();
    return readReport(await this.#ask(id, { do: "report" }));
  }

  async drain(id: string, { timeout }: DrainOptions = {}): Promise<void> {
    if (timeout !== undefined) parseDuration(timeout, "timeout");
    await this.#dispatch(id, { do: "drain", timeout });
  }

  async restart(id: string, turn?: string): Promise<void> {
    await this.#dispatch(id, { do: "restart", turn });
  }

  async quiesce(id: string, turn: string, ms: number, waitMs?: number): Promise<NodeReport> {
    if (id === this.#deps.self.id) return await this.#quiesce(turn, ms, waitMs);
    return readReport(await this.#ask(id, { do: "quiesce", turn, ms, waitMs }));
  }

  /** Makes a node leave. A long handover goes on after this resolves: see its report. */
  async leave(id: string, force: boolean): Promise<void> {
    await this.requestLeave(id, force);
  }

  /**
   * Like `leave`, but returns the report with which the node has answered.
   * @param wait how long an unforced leave first waits for running work.
   */
  async requestLeave(id: string, force: boolean, wait: string | number = 0): Promise<NodeReport> {
    const asked = { do: "leave", force, waitMs: parseDuration(wait, "wait") } as const;
    if (id === this.#deps.self.id) return await this.#leave(asked, id);
    return readReport(await this.#ask(id, asked, answerMs + leaveHandoverMs));
  }

  depart(reason: string): Promise<void> {
    const { control, host, self } = this.#deps;
    const stop = (): void => {
      control.leave(reason).catch((error) => host.log.error("Failed to leave", errorFields(error)));
    };
    return this.#departure(self.id, stop, 0).outcome;
  }

  /** Cancels a node's leave. @throws `conflict` if it is not leaving, or has almost left. */
  async cancelLeave(id: string): Promise<void> {
    await this.#dispatch(id, { do: "stay" }).catch((cause) => {
      if (!hasTrait(cause, "silent")) throw cause;
      const message = `"${id}" does not answer, so it may have left already`;
      throw new MycnetError("unreachable", message, { cause, remedy: rejoinRemedy });
    });
  }

  async hold(turn: string, ms: number): Promise<void> {
    this.#hold(turn, ms);
    const { messenger, peers } = this.#deps;
    const linked = peers.links().map(({ peer }) => peer).filter(({ type }) => type !== "hyphae");
    const nodes = [...new Set(linked.map(({ id }) => id))];
    const word = encode({ do: "hold", turn, ms } satisfies MaintenanceRequest);
    for await (const reply of messenger.scatter(name, word, { nodes, timeout: answerMs })) {
      if (!reply.ok && reply.error.code === "restart_running") throw reply.error;
    }
    if (ms === 0 || turn === this.#countedTurn) return;
    this.#countedTurn = turn;
    this.rollingRestarts++;
  }

  /** Handles a request from another node. */
  async answer({ from, body }: PeerRequest): Promise<Uint8Array> {
    this.#allow(from);
    return encode(defined(await this.#handle(readRequest(body), from.id)));
  }

  #handle(asked: MaintenanceRequest, by: string): NodeReport | Promise<NodeReport> {
    if (asked.do === "leave") return this.#leave(asked, by);
    if (asked.do === "quiesce") return this.#quiesce(asked.turn, asked.ms, asked.waitMs);
    return this.#execute(asked, by);
  }

  async #quiesce(turn: string, ms: number, waitMs = 0): Promise<NodeReport> {
    this.#check(turn);
    const runningWork = await this.#deps.quiescence.renew(ms, waitMs);
    return defined({
      ...this.#report(),
      runningWork: runningWork && shorten(runningWork, maxText),
    });
  }

  #allow(from: Principal): void {
    if (from.type === "sclerotia") return;
    const reason =
      `"${from.id}" is a ${from.type}, and only full nodes may send maintenance requests`;
    const remedy = "Send the request from a full node (sclerotia).";
    this.#deps.policy.refused(from, "send", name, reason, remedy);
    throw new MycnetError("permission_denied", reason, { remedy });
  }

  async #dispatch(id: string, asked: MaintenanceRequest): Promise<void> {
    if (id === this.#deps.self.id) this.#execute(asked, id);
    else await this.#ask(id, asked);
  }

  async #ask(id: string, asked: MaintenanceRequest, timeout = answerMs): Promise<Uint8Array> {
    return await this.#deps.messenger.request(id, name, encode(defined(asked)), { timeout })
      .catch((error) => explainUnhandled(error, id, "upkeep"));
  }

  /** @throws the reason why the node stays, if that is known within {@linkcode leaveAnswerMs}. */
  async #leave(
    { force, waitMs = 0 }: Extract<MaintenanceRequest, { do: "leave" }>,
    by: string,
  ): Promise<NodeReport> {
    const { host, departures } = this.#deps;
    const stop = () => this.#execute({ do: "leave", force }, by);
    if (force) {
      departures.latest?.cancel("a forced leave has taken over");
      departures.latest = undefined;
      return stop();
    }
    const { outcome } = this.#departure(by, stop, waitMs);
    await raceTimeout(host, leaveAnswerMs, outcome, () => {});
    return this.#report();
  }

  /** Returns the unforced leave that is under way, or starts one. */
  #departure(by: string, stop: () => void, waitMs: number): Departure {
    const { host, departures, self: { id } } = this.#deps;
    if (departures.latest === undefined || departures.latest.hasFailed) {
      host.log.info("Handing over before leaving the cluster", { by });
      const workMs = this.#deps.services.drainTimeoutMs ?? usualDrainMs;
      departures.latest = new Departure({ ...this.#deps, id, workMs, waitMs, stop });
    } else departures.latest.limitWait(waitMs);
    return departures.latest;
  }

  #stay(by: string): void {
    const { control, departures, self: { id } } = this.#deps;
    const departure = departures.latest?.hasFailed ? undefined : departures.latest;
    if (!control.leaving && departure?.cancel(`the leave was cancelled through "${by}"`)) return;
    const state = control.leaving || departure !== undefined ? "has almost left" : "is not leaving";
    throw new MycnetError("conflict", `"${id}" ${state}`, { remedy: rejoinRemedy });
  }

  /** Carries out a request on this node. */
  #execute(asked: MaintenanceRequest, by: string): NodeReport {
    const { control, host } = this.#deps;
    const begin = (what: string, run: () => Promise<void>) => {
      host.log.info(`Received a request to ${what}`, { by });
      // Not awaited: the action closes the connection that carries the response.
      run().catch((error) => host.log.error(`Failed to ${what}`, errorFields(error)));
    };
    if (asked.do === "drain") {
      begin("drain", () => control.drain({ timeout: asked.timeout }));
    } else if (asked.do === "leave") {
      begin("leave", () => control.leave(`leaving, requested by ${by}`, { force: asked.force }));
    } else if (asked.do === "hold") this.#hold(asked.turn, asked.ms);
    else if (asked.do === "stay") this.#stay(by);
    else if (asked.do === "restart") {
      this.#check(asked.turn);
      if (!control.supervised) {
        throw new MycnetError(
          "unsupervised",
          `"${this.#deps.self.id}" has no supervisor to start it again`,
        );
      }
      begin("restart", () => control.restart(`restarting, requested by ${by}`));
    }
    return this.#report();
  }

  /** @throws `restart_running` if another rolling restart holds the lease. */
  #check(turn: string | undefined): void {
    const leftMs = this.#turn.untilMs - this.#deps.host.now();
    if (leftMs <= 0 || this.#turn.id === turn) return;
    const message =
      `a rolling restart is already in progress, according to "${this.#deps.self.id}"`;
    throw new MycnetError("restart_running", message);
  }

  #hold(turn: string, ms: number): void {
    this.#check(turn);
    this.#turn = { id: turn, untilMs: this.#deps.host.now() + ms };
  }

  #report(): NodeReport {
    const { control, services, self: { id, type, generation } } = this.#deps;
    const { status, reasons, reports, waitingFor } = control.health();
    const problems = Object.values(reports).filter((it) => it.status !== "healthy");
    const allowsDeploy = problems.length > 0 && problems.every((it) => it.allowsDeploy);
    const endsWithRestart = !allowsDeploy && problems.length > 0 &&
      problems.every((it) => it.allowsDeploy || it.endsWithRestart);
    const onlyBreaksCallers = reports.services?.blocksDeploy &&
      problems.every((it) => it === reports.services || it.allowsDeploy);
    const state = isReady(control)
      ? "ready"
      : this.#deps.isDrained()
      ? "drained"
      : control.draining
      ? "draining"
      : "starting";
    const offered = services.records().find(({ node }) => node === id)?.services ?? [];
    const { supervised } = control;
    const names = offered.map(({ name }) => name);
    const report: NodeReport = {
      id,
      type,
      generation,
      state,
      supervised,
      status,
      reasons,
      allowsDeploy: allowsDeploy || undefined,
      blocksDeploy: problems.some((it) => it.blocksDeploy) || undefined,
      endsWithRestart: endsWithRestart || undefined,
      onlyBreaksCallers: onlyBreaksCallers || undefined,
      services: names,
      calls: services.called,
      methods: countCalls(services.statistics?.() ?? [], this.#deps.holders),
      ...this.#deps.departures.latest?.report,
    };
    return defined({
      ...report,
      owes: waitingFor,
      ...this.#redundancyReport(),
      ...this.#holdingsReport(),
    });
  }

  #redundancyReport(): Pick<NodeReport, "awaitsRedundancy" | "withoutRedundancy"> {
    const holdings = holdingsOf(this.#deps.holders, "short");
    const { behind, lost, none } = Object.groupBy(holdings, (it) => it.redundancy ?? "behind");
    return {
      awaitsRedundancy: lost !== undefined && behind === undefined ? true : undefined,
      withoutRedundancy: none && shorten(describeHoldings(none), maxText),
    };
  }

  #holdingsReport(): Pick<NodeReport, "holdings" | "stopBlocker"> {
    const { holders } = this.#deps;
    const holdings = holdingsOf(holders, "permanent");
    const ofData = inStage(holders, "data", "output");
    const unfinished = this.#deps.isDrained() ? restartCondition(ofData) : undefined;
    const stopBlocker = firstBlocker(ofData) ?? (unfinished && `it still has ${unfinished}`);
    return {
      holdings: holdings.length === 0 ? undefined : shorten(describeHoldings(holdings), maxText),
      stopBlocker: stopBlocker && shorten(stopBlocker, maxText),
    };
  }
}

function readRequest(bytes: Uint8Array): MaintenanceRequest {
  return decodeAs(requestSchema, bytes, "invalid_argument", "the maintenance request is malformed");
}

function readReport(bytes: Uint8Array): NodeReport {
  return decodeAs(reportSchema, bytes, "internal", "the node's status report is malformed");
}

const node = z.string().max(100).optional();
const drainBody = z.strictObject({ id: node, timeout });
const restartBody = z.strictObject({ id: node, turn: turn.optional() });
const leaveBody = z.strictObject({ id: node, force: z.boolean().optional(), wait: timeout });
const quiesceBody = z.strictObject({ id: node, turn, ms });
/** Not in the body, where a node of release 10 would refuse it. */
const quiesceQuery = z.object({
  waitMs: z.coerce.number().min(0).optional()
    .describe("How much longer the restart waits for running work, in ms. Default: 0."),
});
const cancelBody = z.strictObject({ id: node });
const holdBody = z.strictObject({ turn, ms });

/** Returns the plugin's admin routes. */
export function maintenanceRoutes(node: NodeMaintenance, self: string) {
  const path = "/api/v1/network/upkeep";
  const accepted = () => json({}, 202);
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists the nodes as ready, draining or unresponsive.",
      handler: async () => ({ self, ...await node.nodes() }),
    }),
    typedRoute("GET", `${path}/:id`, {
      summary: "Returns the maintenance status of one node.",
      handler: ({ params }) => node.report(params.id),
    }),
    typedRoute("POST", `${path}/drain`, {
      summary: "Drains a node.",
      body: drainBody,
      handler: ({ body: { id = self, timeout } }) => node.drain(id, { timeout }).then(accepted),
    }),
    typedRoute("POST", `${path}/restart`, {
      summary: "Restarts a node.",
      body: restartBody,
      handler: ({ body: { id = self, turn } }) => node.restart(id, turn).then(accepted),
    }),
    typedRoute("POST", `${path}/quiesce`, {
      summary: "Keeps long work away from a node for a time, and reports the work that still runs.",
      body: quiesceBody,
      query: quiesceQuery,
      handler: ({ body: { id = self, turn, ms }, query }) =>
        node.quiesce(id, turn, ms, query.waitMs),
    }),
    typedRoute("POST", `${path}/leave`, {
      summary: "Makes a node leave the cluster.",
      body: leaveBody,
      handler: ({ body: { id = self, force = false, wait } }) =>
        node.requestLeave(id, force, wait).then(({ leaveProgress }) =>
          json({ self, leaveProgress }, 202)
        ),
    }),
    typedRoute("POST", `${path}/cancel-leave`, {
      summary: "Cancels a node's leave while it hands over its data.",
      body: cancelBody,
      handler: ({ body: { id = self } }) => node.cancelLeave(id).then(accepted),
    }),
    typedRoute("POST", `${path}/hold`, {
      summary: "Acquires or renews the rolling restart lock.",
      body: holdBody,
      handler: ({ body: { turn, ms } }) => node.hold(turn, ms).then(accepted),
    }),
  ]);
}
