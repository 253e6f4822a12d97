/**
 * The `probes` plugin: `/livez` and `/readyz` over plain HTTP, on a port of their own.
 *
 * An orchestrator has no token and cannot reach the admin endpoint on loopback. This port answers
 * anyone, so it gives a status code and nothing else. The reason for a 503 is in the log.
 */
import { z } from "zod";
import {
  bindField,
  type Capability,
  capability,
  coordination,
  definePlugin,
  discovery,
  duration,
  errorFields,
  formatHostPort,
  healthSources,
  holders,
  live,
  maybe,
  nodeControl,
  parseHostPort,
  peers,
  type Plugin,
  type Scope,
  settings,
  withTimeout,
} from "../../../core/mod.ts";
import { catchUpCondition } from "../../../core/node/handover.ts";
import { AdminServer } from "../../shared/http/server.ts";
import { isReady, isServing } from "../../shared/node/readiness.ts";
import { judge, type Observation, type Verdict } from "./admission.ts";

/** The running probe server. */
export interface Probes {
  /** `http://host:port`. */
  readonly address: string;
}

/** The capability token of {@linkcode Probes}. */
export const probes: Capability<Probes> = capability("mycnet.probes");

/** The pause between two observations of a starting node, and the limit for each lookup, in ms. */
const pauseMs = 250;
const lookupMs = 2000;

const config = z.strictObject({
  bindAddress: bindField().default("0.0.0.0:7070")
    .describe("The address to listen on. Port 0 picks a free port."),
  quorumTimeout: duration("30s").describe(
    "How long a starting sclerotia stays unready in a cluster that has no Raft quorum.",
  ),
});

const needs = {
  settings,
  peers,
  control: nodeControl,
  coordination: maybe(coordination),
  sources: live(discovery),
  holders: live(holders),
};
type ProbesScope = Scope<z.output<typeof config>, typeof needs>;

/** Serves liveness and readiness probes on a separate port. */
const plugin: Plugin<Probes> = definePlugin({
  name: "probes",
  summary: "Serves liveness and readiness probes over plain HTTP on a separate port.",
  provides: probes,
  needs,
  config: config.meta({ "x-remote": ["bindAddress", "quorumTimeout"] }),
  permissions: ({ bindAddress }) => ({ net: [bindAddress] }),
  setup(scope) {
    const { host, config, needs: { control } } = scope;
    // It outlasts a reload of the configuration, which is no new start.
    const start = scope.lasting<{ verdict?: Verdict }>("start", () => ({}));
    const statusOf = ({ method, url }: Request): number => {
      const path = URL.parse(url)?.pathname;
      if (path !== "/livez" && path !== "/readyz") return 404;
      if (method !== "GET" && method !== "HEAD") return 405;
      if (path === "/livez") return 200;
      return isServing(control) && typeof start.verdict === "string" ? 200 : 503;
    };
    const answer = (request: Request) => {
      const status = statusOf(request);
      const headers: HeadersInit = status === 405 ? { allow: "GET, HEAD" } : {};
      return Promise.resolve(new Response(null, { status, headers }));
    };
    const options = { name: "probes", isPublic: true };
    const bind = parseHostPort(config.bindAddress);
    const server = scope.own(new AdminServer(host, bind, answer, 0, options));
    scope.contribute(healthSources, () => server.health());
    const stop = new AbortController();
    const admitting = admit(scope, start, stop.signal);
    scope.own({ [Symbol.asyncDispose]: () => (stop.abort(), admitting) });
    return { address: `http://${formatHostPort(bind.host, server.bound.port)}` };
  },
});
export default plugin;

/** Observes the node until it is admitted. Never rejects. */
async function admit(
  scope: ProbesScope,
  start: { verdict?: Verdict },
  signal: AbortSignal,
): Promise<void> {
  const { host, config, needs: { control } } = scope;
  let phase = { hasLeader: false, sinceMs: host.now() };
  for (; start.verdict !== "admitted"; await host.sleep(pauseMs, signal).catch(() => {})) {
    if (signal.aborted) return;
    // The application hosts its sessions while it starts, so only then are all blockers known.
    if (!isReady(control)) continue;
    try {
      const seen = await observe(scope, signal);
      if (signal.aborted) return;
      const hasLeader = seen.raft?.leader !== undefined;
      if (hasLeader !== phase.hasLeader) phase = { hasLeader, sinceMs: host.now() };
      const isOverdue = host.now() - phase.sinceMs >= config.quorumTimeout;
      const verdict = judge({ ...seen, isOverdue });
      if (JSON.stringify(verdict) === JSON.stringify(start.verdict)) continue;
      start.verdict = verdict;
      if (verdict === "admitted") return host.log.info("The node reports ready.");
      if (verdict === "provisional") host.log.warn("The node reports ready without a Raft quorum.");
      else host.log.info("The node does not report ready yet.", verdict);
    } catch (error) {
      host.log.debug("Failed to check readiness.", errorFields(error));
    }
  }
}

async function observe(
  { host, needs }: ProbesScope,
  signal: AbortSignal,
): Promise<Omit<Observation, "isOverdue">> {
  const { settings, peers, control, coordination, sources } = needs;
  const lookUp = <T>(ask: (signal: AbortSignal) => Promise<T> | undefined) =>
    withTimeout({ host, ms: lookupMs, what: "a lookup", signal }, async (it) => await ask(it))
      .catch(() => undefined);
  const isFull = settings.type === "sclerotia";
  const runsRaft = isFull && control.plugins().some((it) => it.plugin === "raft");
  const raft = runsRaft ? await lookUp((signal) => coordination?.status({ signal })) : undefined;
  const lists = runsRaft && raft?.leader === undefined
    ? await lookUp((signal) => Promise.all([...sources].map((it) => it.discover(signal))))
    : undefined;
  const listed = lists?.flat() ?? [];
  const { reports } = control.health();
  const problem = Object.values(reports).find((it) => it.blocksDeploy);
  return {
    self: settings.id,
    isFull,
    runsRaft,
    raft,
    linked: peers.links().map(({ peer }) => peer).filter(({ id }) => id !== settings.id),
    blocker: catchUpCondition(needs.holders),
    deployProblem: problem && (problem.reason ?? problem.status),
    noneIsReady: listed.length > 0 && listed.every((it) => it.metadata?.ready === "false"),
  };
}
