/** The admin route that drops a session type. */
import {
  codeOf,
  type Identity,
  type LiveList,
  type Peers,
  type ReplicationLog,
  type Services,
} from "../../../../core/mod.ts";
import type { AuditSink } from "../../../shared/node/audit.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";
import { stillHosted } from "../../../shared/shards/log_generation.ts";

const dialTimeoutMs = 3000;
/** Error codes after which the drop may have been committed. */
const unknownOutcomes: readonly unknown[] = ["no_quorum", "lease_lost", "aborted", "closed"];

/** The dependencies of {@linkcode dropRoutes}. */
export interface DropDependencies {
  readonly log: ReplicationLog;
  readonly services: Services;
  readonly peers: Peers;
  readonly identity: Identity;
  readonly audits: LiveList<AuditSink>;
  readonly signal: AbortSignal;
}

/** Returns the route `DELETE /api/v1/sessions/:type`. */
export function dropRoutes(dependencies: DropDependencies) {
  const path = "/api/v1/sessions";
  return typedGroup(path, [
    typedRoute("DELETE", `${path}/:type`, {
      summary: "Deletes a session type that no node hosts any more, with all its data.",
      handler: ({ params, visitor }) => dropType(dependencies, params.type, visitor.name),
    }),
  ]);
}

async function dropType(
  dependencies: DropDependencies,
  name: string,
  token: string | undefined,
): Promise<void> {
  const { log, audits, identity: { self: { id: node, type } } } = dependencies;
  const hosts = await reachableHosts(dependencies, name);
  if (hosts.length > 0) throw stillHosted(name, hosts);
  const audit = (reason: string): void => {
    const what = `sessions/${name}`;
    for (const it of audits) {
      it.note({ node, type, act: "write", what, reason, allowed: true, token });
    }
  };
  await log.drop(name).catch((error) => {
    if (unknownOutcomes.includes(codeOf(error))) audit("may have dropped a session type");
    throw error;
  });
  audit("dropped a session type");
}

/**
 * Returns the reachable nodes that the service directory lists as hosts of a type. Such a host
 * would normally veto the drop, but cannot if it is paused or has lost the Raft group.
 */
async function reachableHosts(
  { services, peers, signal, identity: { self } }: DropDependencies,
  name: string,
): Promise<string[]> {
  const listed = services.list().filter((it) => it.service.name === name).flatMap((it) => it.nodes);
  const nodes = [...new Set(listed)].sort();
  const dials = await Promise.allSettled(
    nodes.map((it) => it === self.id || peers.connect(it, { signal, timeoutMs: dialTimeoutMs })),
  );
  return nodes.filter((_, at) => dials[at].status === "fulfilled");
}
