/**
 * The `transactions` plugin: two-phase commit with recovery.
 *
 * coordinator.ts runs a body (attempt.ts) and commits it (commit.ts). The decision is a record in
 * the coordination store (records.ts), from which recovery.ts finishes what a coordinator did not.
 * With sessions only, one of their shards holds the decision instead (shard_commits.ts).
 * keyed_run.ts adds the row of an idempotency key (key_rows.ts) to a transaction. claims/ keeps the
 * keys of service calls.
 */
import type { NodeRef } from "@mycnet/protocols/frame";
import { xidTag } from "@mycnet/protocols/transactions";
import {
  adminRoutes,
  type Coordination,
  coordination,
  definePlugin,
  emptyConfig,
  type HealthReport,
  healthSources,
  identity,
  live,
  type LiveList,
  memberState,
  memberStates,
  metricsSources,
  MycnetError,
  peerDown,
  peers,
  type Plugin,
  policy,
  type RecoverableParticipant,
  reloadGuards,
  type Scope,
  sessionBranches,
  type Sessions,
  sessions,
  type TableWrite,
  type Transactions,
  transactions,
} from "../../../core/mod.ts";
import { keyClaims } from "../../shared/calls/key_claims.ts";
import { clockChecks, ClusterClock } from "../../shared/node/cluster_clock.ts";
import { missingPlugin } from "../../shared/node/missing_plugin.ts";
import { claimsEnabled, keysEnabled } from "../../shared/shards/internal_types.ts";
import { outboxReceivers } from "../shards/outbox/receiver.ts";
import { ClusterClaims } from "./claims.ts";
import { type ClaimHost, hostClaims } from "./claim_rows.ts";
import type { CommitSetup } from "./commit.ts";
import { Coordinator } from "./coordinator.ts";
import { type ClaimRouteDependencies, claimRoutes } from "./failed_claims.ts";
import { hostKeys } from "./key_rows.ts";
import { enableType, whenEnabled } from "./markers.ts";
import { listPending, resolvePending, transactionRoutes } from "./operations.ts";
import { TransactionRecords } from "./records.ts";
import { Recovery } from "./recovery.ts";
import { guardOnceUsed } from "../../shared/node/owner_guard.ts";

const needs = {
  identity,
  policy,
  peers,
  clocks: live(clockChecks),
  engines: live(coordination),
  states: live(memberStates),
  sessions: live(sessionBranches),
  hosts: live(sessions),
  receivers: live(outboxReceivers),
};

type TransactionsScope = Scope<unknown, typeof needs>;

/** Provides distributed transactions by two-phase commit. */
const plugin: Plugin<Transactions> = definePlugin({
  name: "transactions",
  summary: "Runs transactions across sessions and databases by two-phase commit.",
  provides: transactions,
  needs,
  config: emptyConfig,
  setup(scope): Transactions {
    const { host, needs, signal, own, contribute, lasting } = scope;
    const engine = () => first(needs.engines, "raft");
    const records = new TransactionRecords(host, engine);
    const self = needs.identity.self.id;
    const setup: CommitSetup = {
      host,
      records,
      signal,
      self,
      cluster: xidTag(needs.identity.self.cluster),
    };
    const recovery: Recovery = own(
      new Recovery({
        ...setup,
        isActive: (id) => coordinator.isActive(id),
        isOwn: (id) => coordinator.isOwn(id),
        isGone: (node) => ["dead", "left"].includes(memberState(needs.states, node)!),
      }),
    );
    if (needs.identity.self.type === "sclerotia") {
      hostOnDemand(scope, keysEnabled, hostKeys);
      hostOnDemand(scope, claimsEnabled, (it) => hostClaims(it, claimHost(scope)));
    }
    const coordinator = own(
      new Coordinator({
        ...setup,
        receivers: needs.receivers,
        isRegistered: (participant) => recovery.has(participant),
        sessions: (context) => first(needs.sessions, "sessions")(context),
        enableKeys: () => enableKeysIn(needs.hosts, engine),
      }),
    );
    own(host.on(peerDown, ({ peer }) => recovery.peerDown(peer.id)));
    const noteUse = guardOnceUsed({ contribute, lasting }, "transactions");
    contribute(keyClaims, newClaims(scope, noteUse));
    const provided: Transactions = {
      run(body, options) {
        noteUse();
        return coordinator.run(body, options);
      },
      register: (participant) => recovery.register(checked(participant)),
      pending: () => listPending(setup),
      resolve: async (id, outcome) => {
        await resolvePending(setup, id, outcome);
        recovery.sweepSoon();
      },
    };
    contribute(adminRoutes, transactionRoutes(provided));
    contribute(adminRoutes, claimRoutes(claimRouteDependencies(scope)));
    contribute(reloadGuards, { uses: [coordination, sessions, outboxReceivers] });
    contribute(healthSources, () => healthOf(recovery));
    contribute(metricsSources, {
      category: "failover",
      read: () => ({ transaction_recoveries: recovery.recovered }),
    });
    return provided;
  },
});
export default plugin;

/** Hosts an internal type from its first use in the cluster. */
function hostOnDemand(
  { host, needs }: TransactionsScope,
  marker: TableWrite,
  hostType: (sessions: Sessions) => AsyncDisposable,
): void {
  let hosted: AsyncDisposable | undefined;
  const start = (): void => void (hosted ??= needs.hosts.each(hostType));
  needs.engines.each((engine) => whenEnabled(host, engine, marker, start));
}

function claimHost({ host, needs }: TransactionsScope): ClaimHost {
  const { self } = needs.identity;
  const hasEnded = ({ id, generation }: NodeRef): boolean | undefined => {
    if (id === self.id) return generation !== self.generation;
    const known = needs.peers.get(id)?.generation ?? generation;
    if (known > generation) return true;
    const state = memberState(needs.states, id);
    if (state !== undefined) return state === "dead" || state === "left";
    return needs.peers.link(id) === undefined ? undefined : false;
  };
  return { policy: needs.policy, clock: new ClusterClock(host, needs.clocks), hasEnded };
}

function claimRouteDependencies(scope: TransactionsScope): ClaimRouteDependencies {
  const { host, needs } = scope;
  return {
    host,
    claimHost: claimHost(scope),
    sessions: () => first(needs.hosts, "sessions"),
    engine: () => first(needs.engines, "raft"),
  };
}

function newClaims({ host, needs, signal }: TransactionsScope, noteUse: () => void): ClusterClaims {
  const engine = (): Coordination => first(needs.engines, "raft");
  const { identity: { self }, hosts: sessions } = needs;
  return new ClusterClaims({ host, self, sessions, engine, noteUse, signal });
}

async function enableKeysIn(hosts: LiveList<unknown>, engine: () => Coordination): Promise<void> {
  if (hosts.size === 0) {
    throw missingPlugin("sessions", "a transaction's idempotencyKey needs the sessions plugin");
  }
  await enableType(engine(), keysEnabled);
}

function first<T>([provider]: LiveList<T>, name: string): T {
  if (provider !== undefined) return provider;
  throw missingPlugin(
    name,
    `the transaction needs the ${name} plugin, or one in its place`,
  );
}

function checked(participant: RecoverableParticipant): RecoverableParticipant {
  const name: unknown = participant?.name;
  if (typeof name !== "string" || !/^[\w./-]{1,100}$/.test(name)) {
    const rule = "1 to 100 letters, digits, or the characters . _ - /";
    const message = `a participant's name must be ${rule}, not ${JSON.stringify(name)}`;
    throw new MycnetError("invalid_argument", message);
  }
  for (const method of ["commit", "abort", "listPrepared"] as const) {
    if (typeof participant[method] === "function") continue;
    throw new MycnetError("invalid_argument", `the participant "${name}" has no ${method} method`);
  }
  return participant;
}

function healthOf({ inDoubt, problems, failures }: Recovery): HealthReport {
  const unfinished = Array.from(failures, ([name, { reason }]) => [name, reason]);
  const [problem] = [...problems, ...unfinished];
  const reason = inDoubt > 0
    ? `transactions in doubt: ${inDoubt}; see \`mycnet transactions\``
    : problem && `cannot recover the transactions of "${problem[0]}": ${problem[1]}`;
  if (reason === undefined) return { status: "healthy" };
  return { status: "degraded", reason, ...problem === undefined && { allowsDeploy: true } };
}
