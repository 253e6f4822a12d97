/** The part of the plugin that coordinates and recovers transactions. */
import { xidTag } from "@mycnet/protocols/transactions";
import {
  adminRoutes,
  type LiveList,
  memberState,
  MycnetError,
  peerDown,
  type Transactions,
} from "../../../core/mod.ts";
import type { CommitSetup } from "./commit.ts";
import { Coordinator } from "./coordinator.ts";
import { enableKeys, hostKeys, whenKeysEnabled } from "./key_rows.ts";
import { listPending, resolvePending, transactionRoutes } from "./operations.ts";
import type { TransactionsScope } from "./plugin.ts";
import { TransactionRecords } from "./records.ts";
import { Recovery } from "./recovery.ts";

/** The running part. */
export interface TransactionServer extends Transactions {
  readonly recovery: Recovery;
}

/** Starts the part. */
export function startServer(
  { host, needs, signal, own, contribute }: TransactionsScope,
): TransactionServer {
  const engine = () => first(needs.engines, "coordination");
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
    let hosted: AsyncDisposable | undefined;
    const start = () => void (hosted ??= needs.hosts.each(hostKeys));
    needs.engines.each((it) => whenKeysEnabled(host, it, start));
  }
  const coordinator = own(
    new Coordinator({
      ...setup,
      receivers: needs.receivers,
      isRegistered: (participant) => recovery.has(participant),
      sessions: (context) => first(needs.sessions, "sessions")(context),
      enableKeys: async () =>
        await enableKeys(engine(), () => first(needs.upgrades, "mycnet.upgrade")),
    }),
  );
  own(host.on(peerDown, ({ peer }) => recovery.peerDown(peer.id)));
  const provided: Transactions = {
    run: (body, options) => coordinator.run(body, options),
    register: (participant) => recovery.register(participant),
    pending: () => listPending(setup),
    resolve: async (id, outcome) => {
      await resolvePending(setup, id, outcome);
      recovery.sweepSoon();
    },
  };
  contribute(adminRoutes, transactionRoutes(provided));
  return { ...provided, recovery };
}

function first<T>([provider]: LiveList<T>, name: string): T {
  if (provider !== undefined) return provider;
  throw new MycnetError("plugin_missing", `the transaction needs a running ${name} plugin`);
}
