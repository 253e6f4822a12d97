/** Names the built-in plugin that would serve a path, for a node that does not run it. */
import type { NodeControl } from "../../../core/mod.ts";
import { noRoute } from "../../shared/http/problem.ts";
import { addPluginRemedy } from "../../shared/node/missing_plugin.ts";
import { isUnder } from "./mounts.ts";

/** The mount points of the optional plugins. An absent plugin cannot declare its own. */
export const pluginsByPath: Readonly<Record<string, string>> = {
  "/api/v1/backup": "mycnet.backups",
  "/api/v1/coordination": "raft",
  "/api/v1/failovers": "failovers",
  "/api/v1/files": "files",
  "/api/v1/memory": "replication",
  "/api/v1/network/gossip": "swim",
  "/api/v1/network/invitations": "invitations",
  "/api/v1/network/members": "swim",
  "/api/v1/network/partition": "partition",
  "/api/v1/network/rolling-restart": "mycnet.rolling-restart",
  "/api/v1/network/upkeep": "upkeep",
  "/api/v1/idempotency-keys": "transactions",
  "/api/v1/queues": "mycnet.queues",
  "/api/v1/routing": "services",
  "/api/v1/sessions": "sessions",
  "/api/v1/shards": "replication-log",
  "/api/v1/spores": "spores",
  "/api/v1/stores": "mycnet.stores",
  "/api/v1/topics": "mycnet.topics",
  "/api/v1/transactions": "transactions",
  "/api/v1/upgrade": "mycnet.upgrade",
  "/api/v1/vms": "vm",
  "/api/v1/workflows": "mycnet.workflows",
  "/graphql": "graphql",
  "/metrics": "prometheus",
  "/services": "http-gateway",
};

/** Returns the 404 of a path that no route matches. It names the plugin if that is the cause. */
export function unservedPath(path: string, control: Pick<NodeControl, "plugins">): Response {
  const plugin = Object.entries(pluginsByPath).find(([mount]) => isUnder(path, mount))?.[1];
  const runs = (name: string) => control.plugins().some((it) => [it.id, it.plugin].includes(name));
  if (plugin === undefined || runs(plugin)) return noRoute(path);
  if (plugin === "raft" && runs("etcd-coordination")) return noRoute(path);
  return noRoute(path, { plugin, remedy: addPluginRemedy(plugin) });
}
