/**
 * The `views` plugin: lets any node inspect and operate the whole cluster.
 *
 * A node answers requests (wire.ts) about itself (local_node.ts), and sends them to
 * other nodes on behalf of its own clients (survey.ts). Local requests are encoded and decoded too,
 * so a node's data is the same wherever it is requested. Requests bypass the messenger and the
 * services, which are paused on a draining node, and are not listed in the service directory.
 *
 * Full nodes and rhizomorphs may read views, with logs and configuration subject to the policy.
 * Only full nodes may run actions on other nodes. A hyphae may run on an untrusted machine, so it
 * can do neither, and it serves no views to other nodes.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  definePlugin,
  dialUnanswered,
  drained,
  emptyConfig,
  linkUp,
  type Plugin,
  tableUsed,
  type Views,
  views,
} from "../../../../core/mod.ts";
import { requestHandler } from "../../../shared/network/request_handler.ts";
import { deferOnClient, startAll } from "../../../shared/node/deferred_part.ts";
import { lazyModule } from "../../../shared/node/lazy_module.ts";
import { maxListed, maxTables } from "./limits.ts";
import { needs } from "./needs.ts";

const viewsModule = lazyModule(() => import("./node_views.ts"));

/** The plugin. */
const plugin: Plugin<Views> = definePlugin({
  name: "views",
  summary: "Lets this node inspect and operate the whole cluster.",
  provides: views,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Views> {
    const { needs, host, own, lasting } = scope;
    const missed = new Set<string>();
    const tables = lasting("tables", () => new Set<string>());
    own(host.on(dialUnanswered, (id) => keepLatest(missed, id, maxListed)));
    own(host.on(linkUp, ({ peer }) => void missed.delete(peer.id)));
    own(host.on(tableUsed, (table) => keepLatest(tables, table.slice(0, 209), maxTables)));
    const drain = lasting("drain", () => ({ isDone: false }));
    own(host.on(drained, (reason) => {
      drain.isDone = reason === "drain";
      // Other nodes see a drained node leave, as if it had stopped.
      if (drain.isDone) [...needs.recorders][0]?.note("node_drained");
    }));
    const part = await deferOnClient(
      scope,
      needs.settings,
      viewsModule,
      (it) => it.startViews(scope, { missed, tables, drain }),
    );
    const handler = requestHandler(async (request) => {
      if (part.current !== undefined) return await part.current.serve(request);
      const body = new Uint8Array(request.body);
      return await (await part.get()).serve({ ...request, body });
    }, "the view request failed");
    own(needs.peers.handle(messageTypes["node.views"], handler));
    return part.current ?? forwardTo(() => startAll(needs.parts).then(() => part.get()));
  },
});
export default plugin;

function keepLatest(set: Set<string>, value: string, most: number): void {
  set.delete(value);
  if (set.add(value).size > most) set.delete(set.values().next().value!);
}

function forwardTo(started: () => Promise<Views>): Views {
  return {
    cluster: async () => await (await started()).cluster(),
    read: async (node, view) => await (await started()).read(node, view),
    act: async (node, action, by) => await (await started()).act(node, action, by),
    async *watch(signal) {
      yield* (await started()).watch(signal);
    },
    async *events(options) {
      yield* (await started()).events(options);
    },
    async *logs(options) {
      yield* (await started()).logs(options);
    },
    withoutUserData: () => forwardTo(async () => (await started()).withoutUserData()),
  };
}
