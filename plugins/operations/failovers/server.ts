/** The part of the plugin that stores and lists the reports of failovers. */
import { adminRoutes, type Failovers, type Peers } from "../../../core/mod.ts";
import type { FailoversView } from "../../shared/views/failover_views.ts";
import { findHeldWork, type PendingDependencies } from "./pending.ts";
import type { FailoversScope } from "./needs.ts";
import { Reporter, type ReporterDependencies } from "./reporter.ts";
import { groupReports, recordOf, reportsTable } from "./reports.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";
import { maxReports } from "./limits.ts";

const maxPending = 1024;
const probeMs = 1000;

/** Starts the part. */
export function startServer(
  { needs, host, signal, contribute }: FailoversScope,
  kindOf: PendingDependencies["kindOf"],
): Failovers & { readonly reporter: Reporter } {
  const { settings: { id: self, type }, peers, views, engine } = needs;
  const { isDown, probe } = liveness(self, peers, signal);
  const reporter = new Reporter({
    host,
    engine,
    signal,
    isDown,
    probe,
    isWitness: ({ report }) => type === "sclerotia" && peers.get(report.node)?.type !== "hyphae",
  });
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
  return { ...provided, reporter };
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
