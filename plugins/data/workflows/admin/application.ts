/**
 * The workflows' part of the application's status: the runs that need attention, and the workflows
 * that cannot be read.
 */
import {
  type Host,
  type Peers,
  raceTimeout,
  type ReplicationLog,
  type Services,
  type SessionCallOptions,
  textOf,
} from "../../../../core/mod.ts";
import {
  type ApplicationSource,
  type ApplicationStatus,
  troubledStates,
} from "../../../shared/views/application_status.ts";
import type { Connection } from "../requests/connection.ts";

type Unavailable = ApplicationStatus["unavailable"];

/** The dependencies of {@linkcode workflowsSource}. */
export interface SourceDependencies {
  readonly identity: { readonly self: { readonly id: string } };
  readonly peers: Peers;
  readonly services: Services;
  readonly logs: Iterable<ReplicationLog>;
}

/** Reports the runs that need attention. One unavailable workflow does not hide the others. */
export function workflowsSource(
  connection: Connection,
  deps: SourceDependencies,
): ApplicationSource {
  return {
    part: "workflows",
    async read(options) {
      const hosted = deps.services.list().filter((it) => it.service.workflow);
      const [all, unhosted] = await Promise.all([
        Promise.all(hosted.map((it) => readWorkflow(connection, it.service.name, options))),
        findUnhosted(connection.host, deps, options.timeout),
      ]);
      const failures = all.flatMap((it) => it.unavailable ?? []);
      // Without a quorum the logs cannot be listed either, which would only repeat the reason.
      const unhostedToReport = unhosted.filter((it) =>
        it.name !== undefined || failures.length === 0
      );
      const unavailable = [...failures, ...unhostedToReport];
      const troubledRuns = all.flatMap((it) => it.troubledRuns ?? []);
      // An empty `troubledRuns` claims that all runs are well, so it is left out unless all were
      // read.
      const areAllRead = hosted.length > 0 && unavailable.length === 0;
      return areAllRead || troubledRuns.length > 0
        ? { troubledRuns, unavailable }
        : { unavailable };
    },
  };
}

/**
 * Finds the stored logs whose hosts are all down, which the service directory no longer lists. Only
 * a host knows whether a log is a workflow's, so session types are among them.
 */
async function findUnhosted(
  host: Host,
  deps: SourceDependencies,
  limitMs: number,
): Promise<Unavailable> {
  const [log] = deps.logs;
  if (log === undefined) return [];
  const listing = log.status().catch((error) => textOf(error));
  const logs = await raceTimeout(host, limitMs, listing, () => `no answer within ${limitMs} ms`);
  if (typeof logs === "string") return [{ part: "workflows", reason: logs }];
  const served = new Set(deps.services.list().map((it) => it.service.name));
  const isRunning = (id: string): boolean => {
    const state = deps.peers.get(id)?.state ?? "left";
    return id === deps.identity.self.id || (state !== "dead" && state !== "left");
  };
  const reason = "no running node hosts this workflow or session type; see `mycnet sessions`";
  return logs
    .filter(({ name }) => !served.has(name) && !name.startsWith("mycnet."))
    .filter(({ hosts }) => !hosts.some(isRunning))
    .map(({ name }) => ({ part: "workflows", name, reason }));
}

async function readWorkflow(
  connection: Connection,
  workflow: string,
  options: SessionCallOptions,
): Promise<Partial<ApplicationStatus>> {
  try {
    const { counts } = await connection.status(workflow, options);
    const states = troubledStates.filter((state) => counts[state] > 0);
    return { troubledRuns: states.map((state) => ({ workflow, state, count: counts[state] })) };
  } catch (error) {
    return { unavailable: [{ part: "workflows", name: workflow, reason: textOf(error) }] };
  }
}
