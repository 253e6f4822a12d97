/**
 * The `failovers` plugin: one record for each failure of a node.
 *
 * incidents.ts collects what this node sees and takes over, reporter.ts stores that in the
 * coordination store, and reports.ts assembles the reports of all nodes.
 */
import { z } from "zod";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { type Failovers, failovers, tookOver } from "../../../core/contracts/failover.ts";
import { memberEvent } from "../../../core/contracts/membership.ts";
import { settings } from "../../../core/contracts/node.ts";
import {
  memberState,
  memberStates,
  peerDown,
  peerHealth,
  type Peers,
  peers,
  peerUp,
} from "../../../core/contracts/peers.ts";
import { callRetried, type Services, services } from "../../../core/contracts/services.ts";
import { metricsSources } from "../../../core/contracts/telemetry.ts";
import { transactions } from "../../../core/contracts/transactions.ts";
import { views } from "../../../core/contracts/views.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { definePlugin, live, type Plugin } from "../../../core/kernel/plugin.ts";
import type { FailoversView } from "../../shared/views/failover_views.ts";
import { Incidents } from "./incidents.ts";
import { findHeldWork, type PendingDependencies } from "./pending.ts";
import { Reporter, type ReporterDependencies } from "./reporter.ts";
import { groupReports, maxReports, recordOf, reportsTable } from "./reports.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";

const maxPending = 1024;
const probeMs = 1000;

/** Records what each failed node held and where that work moved. */
const plugin: Plugin<Failovers> = definePlugin({
  name: "failovers",
  summary: "Records what each failed node held, where it went and how long that took.",
  provides: failovers,
  needs: {
    settings,
    peers,
    services,
    views,
    engine: coordination,
    states: live(memberStates),
    transactions: live(transactions),
  },
  config: z.strictObject({}).meta({ "x-remote": [] }),
  setup({ needs, host, signal, own, contribute }): Failovers {
    const { settings: { id: self, type }, peers, services, views, engine, states } = needs;
    const { isDown, probe } = liveness(self, peers, signal);
    const kindOf = logKinds(services);
    const reporter = new Reporter({
      host,
      engine,
      signal,
      isDown,
      probe,
      isWitness: ({ report }) => type === "sclerotia" && peers.get(report.node)?.type !== "hyphae",
    });
    const incidents = new Incidents(self, (incident) => reporter.changed(incident));
    own(observeNodes(host, incidents, (node) => memberState(states, node) !== undefined));
    let migrations = 0;
    own(host.on(tookOver, (takeover) => {
      const { from, name, planned } = takeover;
      const kind = takeover.kind === "shards" ? kindOf(name.split("/")[0]) : takeover.kind;
      if (kind === "sessions") migrations++;
      if (planned || from === self || (kind === "calls" && name.startsWith("mycnet."))) return;
      if (peers.get(from)?.state === "left") return;
      incidents.add({ ...takeover, kind }, host.wallTime());
    }));
    const provided: Failovers = {
      async list() {
        const { entries } = await engine.read(reportsTable, { limit: 4 * maxReports, signal });
        return groupReports(entries).map(recordOf).sort((a, b) => b.detectedAt - a.detectedAt);
      },
    };
    const view = async (name: string) => {
      if (name !== "transactions") return await views.read(self, name);
      const [running] = needs.transactions;
      return { transactions: await running?.pending() ?? [] };
    };
    const isAway = async (node: string) => isDown(node) || await probe(node);
    contribute(adminRoutes, failoverRoutes(() => withPending(provided, { view, kindOf }, isAway)));
    contribute(metricsSources, {
      category: "failover",
      read: () => ({ failover_events: reporter.opened, session_migrations: migrations }),
    });
    return provided;
  },
});
export default plugin;

/** Tells session types from other logs. Hundreds of shards that move together share one listing. */
function logKinds(services: Services): (log: string) => "sessions" | "shards" {
  let types: Set<string> | undefined;
  return (log) => {
    if (types === undefined) {
      const sessions = services.list().filter((it) => it.service.session);
      types = new Set(sessions.map((it) => it.service.name));
      queueMicrotask(() => types = undefined);
    }
    return types.has(log) ? "sessions" : "shards";
  };
}

/** Tells whether a node is down. Links open on demand, so only a dial gives a current answer. */
function liveness(
  self: string,
  peers: Peers,
  signal: AbortSignal,
): Pick<ReporterDependencies, "isDown" | "probe"> {
  const isExempt = (node: string) => node === self || peers.get(node)?.state === "left";
  const isDown = (node: string) => {
    const peer = peers.get(node);
    return !isExempt(node) && (peer?.state !== "alive" || peer.health === "unhealthy");
  };
  const probe = async (node: string) =>
    !isExempt(node) &&
    await peers.connect(node, { signal, timeoutMs: probeMs }).then(() => isDown(node), () => true);
  return { isDown, probe };
}

/** Passes on what links and gossip say about other nodes. Gossip decides for the nodes it knows. */
function observeNodes(
  host: Host,
  incidents: Incidents,
  gossips: (node: string) => boolean,
): Disposable {
  const stack = new DisposableStack();
  const now = () => host.wallTime();
  stack.use(host.on(peerDown, ({ peer: { id, generation }, reason, left }) => {
    if (left) incidents.leave(id, now());
    else if (gossips(id)) incidents.suspect(id, generation, reason, now());
    else incidents.fail(id, generation, reason, now());
  }));
  stack.use(host.on(peerUp, ({ id, generation }) => incidents.recover(id, generation, now())));
  stack.use(host.on(peerHealth, ({ peer: { id, generation }, vitals: { health, reason } }) => {
    if (health === "healthy") incidents.recover(id, generation, now());
    else if (health === "unhealthy") {
      incidents.suspect(id, generation, reason ?? "it stopped responding", now());
    }
  }));
  // A call may hear of the lost link first.
  stack.use(host.on(callRetried, ({ node, code }) => {
    if (code === "link_lost") incidents.suspect(node, 0, "the link to it was lost", now());
  }));
  stack.use(host.on(memberEvent, ({ type, member: { id, node } }) => {
    if (node === undefined) return;
    if (type === "left") incidents.leave(id, now());
    else if (type === "suspected") incidents.suspect(id, 0, "gossip suspected it", now());
    else if (type === "failed") incidents.fail(id, 0, "gossip declared it dead", now());
    else if (type === "recovered" || type === "joined") incidents.recover(id, 0, now());
  }));
  return stack;
}

/** Adds the work that is not taken over yet to the latest record of each node that is down. */
async function withPending(
  source: Failovers,
  dependencies: PendingDependencies,
  isAway: (node: string) => Promise<boolean>,
): Promise<FailoversView> {
  const records = await source.list();
  const latest = [...Map.groupBy(records, (it) => it.node).values()].map(([first]) => first);
  const away = await Promise.all(latest.map((it) => isAway(it.node)));
  const open = latest.filter((_, at) => away[at]);
  const { work, unread } = open.length > 0
    ? await findHeldWork(dependencies)
    : { work: [], unread: [] };
  return {
    failovers: records.map((record) => {
      const isDown = open.includes(record);
      const held = isDown ? work.filter((it) => it.holder === record.node) : [];
      const pending = held.slice(0, maxPending).map(({ kind, name }) => ({ kind, name }));
      return { ...record, isDown, pending };
    }),
    unread,
  };
}

/** Returns the plugin's admin routes. */
export function failoverRoutes(read: () => Promise<FailoversView>) {
  const path = "/api/v1/failovers";
  const summary = "Lists recent node failures, with the work that moved and the work that has not.";
  return typedGroup(path, [typedRoute("GET", path, { summary, view: "failovers", handler: read })]);
}
