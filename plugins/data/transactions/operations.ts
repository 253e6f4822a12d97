/** Operator commands on unfinished transactions: listing them, and deciding one. */
import {
  deciderOf,
  hasDecider,
  isTransactionId,
  parseGlobalXid,
  type TransactionRecord,
  transactionStart,
} from "@mycnet/protocols/transactions";
import { z } from "zod";
import {
  MycnetError,
  type PendingTransaction,
  textOf,
  type Transactions,
} from "../../../core/mod.ts";
import type { CommitSetup } from "./commit.ts";
import { abortedRecord } from "./failover.ts";
import type { History, StoredRecord } from "./records.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";

const path = "/api/v1/transactions";

const resolveBody = z.strictObject({
  id: z.string().min(1).max(64).describe("The transaction's id."),
  outcome: z.enum(["commit", "abort"]).describe("The decision."),
});

function describe(
  { record, error }: StoredRecord,
  history: History,
): Omit<PendingTransaction, "id" | "ageMs"> {
  if (record === undefined) {
    const reason = `its record cannot be read: ${textOf(error)}`;
    return { state: "in doubt", coordinator: "", participants: [], reason };
  }
  const { participants } = record;
  const { coordinator, history: own } = parseGlobalXid(record.xid)!;
  const common = { coordinator, participants };
  if (record.lost?.length) {
    const reason = `it has committed, but a failover of "${record.lost.join('", "')}" may have ` +
      "lost its changes: check and repair the data there, then commit it to confirm";
    return { ...common, state: "in doubt", reason };
  }
  if (record.state === "committed" || record.state === "aborted") {
    const state = record.state === "committed" ? "committing" : "aborting";
    return { ...common, state, reason: "waiting for a node that can reach its participants" };
  }
  const decider = deciderOf(own)?.name;
  if (decider !== undefined) {
    const reason = `${decider} holds its decision, and has not answered for 30 s: it is down ` +
      "(wait for it), or it has lost its data";
    return record.state === "open"
      ? { ...common, state: "preparing", reason: `waiting for the decision of ${decider}` }
      : { ...common, state: "in doubt", reason };
  }
  if (own === history.id && record.state === "open") {
    return { ...common, state: "preparing", reason: "waiting for its coordinator or its timeout" };
  }
  const cause = own === history.id
    ? "a database holds its work after it had ended, as after a failover"
    : "the coordination store was restored or replaced";
  const reason = `${cause}, and no participant is known to have committed`;
  return { ...common, state: "in doubt", reason };
}

/** Lists the unfinished transactions, oldest first. */
export async function listPending({ host, records }: CommitSetup): Promise<PendingTransaction[]> {
  if (await records.isEmpty()) return [];
  const view = await records.read(undefined);
  return [...view.records]
    .filter(([id, { record }]) => isTransactionId(id) && record?.participants.length !== 0)
    .map(([id, stored]) => ({
      id,
      ageMs: Math.max(0, Math.round(host.wallTime() - transactionStart(id))),
      ...describe(stored, view.history),
    }))
    .sort((a, b) => b.ageMs - a.ageMs);
}

/** Stores an operator's decision. Recovery then applies it. */
export async function resolvePending(
  { host, records }: CommitSetup,
  id: string,
  outcome: "commit" | "abort",
): Promise<void> {
  const view = isTransactionId(id) ? await records.read(id) : undefined;
  const stored = view?.records.get(id);
  const remedy = "`mycnet transactions` lists the unfinished transactions.";
  if (view === undefined || stored === undefined) {
    throw new MycnetError("not_found", `there is no unfinished transaction "${id}"`, { remedy });
  }
  if (stored.record === undefined) throw stored.error;
  const { state } = describe(stored, view.history);
  const decided = outcome === "commit" ? "committed" : "aborted";
  const { participants, lost = [] } = stored.record;
  if (stored.record.state === decided && lost.length === 0) return;
  let record: TransactionRecord | undefined;
  if (lost.length > 0 && outcome === "commit") {
    const left = participants.filter((it) => !lost.includes(it));
    record = { ...stored.record, participants: left, lost: undefined };
  } else if (state === "in doubt" && lost.length === 0) {
    record = { ...stored.record, state: decided, resolvedAt: host.wallTime() };
  } else if (state === "preparing" && outcome === "abort" && !hasDecider(stored.record.xid)) {
    record = abortedRecord(stored.record);
  } else {
    const why = lost.length > 0 ? "it has committed" : `it is ${state}, not in doubt`;
    throw new MycnetError("conflict", `cannot ${outcome} transaction ${id}: ${why}`, { remedy });
  }
  if (await records.replace(view.history, id, stored.revision, record) === undefined) {
    throw new MycnetError("conflict", `transaction ${id} has just changed`, { remedy });
  }
  host.log.warn("An operator resolved a transaction", { transaction: id, outcome });
}

/** Creates the admin routes. */
export function transactionRoutes(transactions: Transactions) {
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists unfinished transactions, with age and reason.",
      handler: async () => ({ transactions: await transactions.pending() }),
    }),
    typedRoute("POST", `${path}/resolve`, {
      summary: "Commits or aborts a transaction that is in doubt.",
      body: resolveBody,
      handler: ({ body: { id, outcome } }) =>
        transactions.resolve(id, outcome).then(() => ({ id, outcome })),
    }),
  ]);
}
