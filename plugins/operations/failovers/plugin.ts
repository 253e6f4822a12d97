/**
 * The `failovers` plugin: one record for each failure of a node.
 *
 * incidents.ts collects what this node sees and takes over, reporter.ts stores that in the
 * coordination store, and reports.ts assembles the reports of all nodes.
 */
import {
  callRetried,
  definePlugin,
  emptyConfig,
  type Failovers,
  failovers,
  type Host,
  memberEvent,
  memberState,
  metricsSources,
  peerDown,
  peerHealth,
  peerUp,
  type Plugin,
  type Services,
  tookOver,
} from "../../../core/mod.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { Incidents } from "./incidents.ts";
import { needs } from "./needs.ts";

const serverModule = lazyModule(() => import("./server.ts"));

/** Records what each failed node held and where that work moved. */
const plugin: Plugin<Failovers> = definePlugin({
  name: "failovers",
  summary: "Records what each failed node held, where it went and how long that took.",
  provides: failovers,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Failovers> {
    const { needs, host, own, contribute } = scope;
    const { settings: { id: self }, peers, services, states } = needs;
    const kindOf = logKinds(services);
    const part = await deferOnClient(
      scope,
      needs.settings,
      serverModule,
      (it) => it.startServer(scope, kindOf),
    );
    const incidents = new Incidents(
      self,
      (incident) => part.notify((it) => it.reporter.changed(incident)),
    );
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
    contribute(metricsSources, {
      category: "failover",
      read: () => ({
        failover_events: part.current?.reporter.opened ?? 0,
        session_migrations: migrations,
      }),
    });
    return { list: async () => await (await part.get()).list() };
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

/** Passes on what links and gossip say about other nodes. Gossip decides for the nodes it knows. */
function observeNodes(
  host: Host,
  incidents: Incidents,
  gossips: (node: string) => boolean,
): Disposable {
  const stack = new DisposableStack();
  const now = () => host.wallTime();
  stack.use(host.on(peerDown, ({ peer: { id, generation }, reason, left, stillRuns }) => {
    if (stillRuns) return;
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
