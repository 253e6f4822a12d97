/**
 * The `transactions` plugin: two-phase commit with recovery.
 *
 * coordinator.ts runs a body (attempt.ts) and commits it (commit.ts). The decision is a record in
 * the coordination store (records.ts), from which recovery.ts finishes what a coordinator did not.
 * With sessions only, one of their shards holds the decision instead (shard_commits.ts).
 * keyed_run.ts adds the row of an idempotency key (key_rows.ts) to a transaction.
 */
import {
  coordination,
  definePlugin,
  emptyConfig,
  type HealthReport,
  healthSources,
  identity,
  live,
  memberStates,
  metricsSources,
  MycnetError,
  type Plugin,
  type RecoverableParticipant,
  reloadGuards,
  type Scope,
  sessionBranches,
  sessions,
  type Transactions,
  transactions,
} from "../../../core/mod.ts";
import { upgrade } from "../../shared/node/cluster_format.ts";
import { deferMethods, type MethodKinds } from "../../shared/node/deferred_methods.ts";
import { commitParts, deferOnClient, startAll } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { outboxReceivers } from "../../shared/shards/outbox.ts";
import type { Recovery } from "./recovery.ts";

const needs = {
  identity,
  engines: live(coordination),
  states: live(memberStates),
  sessions: live(sessionBranches),
  hosts: live(sessions),
  commitParts: live(commitParts),
  receivers: live(outboxReceivers),
  upgrades: live(upgrade),
};

/** The scope of this plugin, for its parts. */
export type TransactionsScope = Scope<unknown, typeof needs>;

const methods: MethodKinds<Omit<Transactions, "register">> = {
  run: "promise",
  pending: "promise",
  resolve: "promise",
};

const serverModule = lazyModule(() => import("./server.ts"));

/** Provides distributed transactions by two-phase commit. */
const plugin: Plugin<Transactions> = definePlugin({
  name: "transactions",
  summary: "Runs transactions across sessions and databases by two-phase commit.",
  provides: transactions,
  needs,
  config: emptyConfig,
  async setup(scope): Promise<Transactions> {
    const { needs, contribute } = scope;
    const part = await deferOnClient(
      scope,
      needs.identity.self,
      serverModule,
      (it) => it.startServer(scope),
      () => startAll(needs.commitParts),
    );
    const waitingNames = new Set<string>();
    contribute(reloadGuards, { uses: [coordination, sessions, outboxReceivers, upgrade] });
    contribute(
      healthSources,
      () => part.current === undefined ? { status: "healthy" } : healthOf(part.current.recovery),
    );
    contribute(metricsSources, {
      category: "failover",
      read: () => ({ transaction_recoveries: part.current?.recovery.recovered ?? 0 }),
    });
    return {
      ...deferMethods(part, methods, ({ run, pending, resolve }) => ({ run, pending, resolve })),
      register(participant) {
        const { name } = checked(participant);
        if (part.current !== undefined) return part.current.register(participant);
        if (waitingNames.has(name)) {
          throw new MycnetError(
            "duplicate_handler",
            `a participant "${name}" is already registered`,
          );
        }
        const registration = new DisposableStack();
        waitingNames.add(name);
        registration.defer(() => void waitingNames.delete(name));
        part.notify((it) => {
          if (!registration.disposed) registration.use(it.register(participant));
        });
        return registration;
      },
    };
  },
});
export default plugin;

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
  const [problem] = [...problems, ...failures];
  const reason = inDoubt > 0
    ? `transactions in doubt: ${inDoubt}; see \`mycnet transactions\``
    : problem && `cannot recover the transactions of "${problem[0]}": ${problem[1]}`;
  return reason === undefined ? { status: "healthy" } : { status: "degraded", reason };
}
