/** Authorizes, audits and answers requests for the data of this node's shards. */
import { decodeViews, encode } from "@mycnet/protocols/codec";
import type { Principal } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  codeOf,
  type Databases,
  type ErrorCode,
  type ErrorReason,
  type LiveList,
  logLimits,
  MycnetError,
  parseCompiled,
  partsOf,
  type Policy,
  type ReplicationLog,
  statedReason,
  textOf,
} from "../../../../core/mod.ts";
import type { AuditSink } from "../../../shared/node/audit.ts";
import type { HostFacts, ShardRequests } from "../requests/requests.ts";
import type { QueryScheduler, RunQuery } from "../queries/query_scheduler.ts";
import { shardWrites } from "../../sessions/bulk/shard_writes.ts";
import { historyReads, historyWrites } from "../../sessions/history/shard_requests.ts";
import type { HostedType } from "./hosted_type.ts";
import type { SessionHost } from "./shard_host.ts";
import type { IndexRequests, IndexWrites } from "../../sessions/indexes/requests.ts";
import { indexReads, indexWrites } from "../../sessions/indexes/server.ts";
import { shardMigration } from "../../sessions/schema/shard_migration.ts";
import { shardBackup } from "../backups/shard_backup.ts";
import type { ShardHandlers } from "../primary/request_handlers.ts";
import { shardReads } from "../../sessions/primary/shard_reads.ts";
import { shardRestore } from "../backups/shard_restore.ts";

/** The dependencies of {@linkcode answer}. */
export interface ServerDependencies {
  readonly hosting: Pick<SessionHost, "find" | "isSettled" | "historyDisk">;
  readonly log: ReplicationLog;
  readonly databases: Databases;
  readonly policy: Policy;
  readonly queries: QueryScheduler;
  readonly audits: LiveList<AuditSink>;
}

const handlers: ShardHandlers<keyof ShardRequests> = {
  ...shardReads,
  ...shardBackup,
  ...shardRestore,
  ...shardMigration,
  ...shardWrites,
  ...historyReads,
  ...historyWrites,
  lossReport: ({ term, repair }) => term.answer(repair.report()),
};

/** The requests that are for the host, and name no shard. */
const hostRequests = ["inspect", "releaseBallast"] as const;
/** One of {@linkcode hostRequests}. */
export type HostRequest = typeof hostRequests[number];

const requestSchema = z.lazy(() =>
  z.object({
    type: z.string().max(100),
    shards: z.array(z.int()).max(logLimits.shards),
    request: z.enum([
      ...Object.keys(handlers) as (keyof ShardRequests)[],
      ...hostRequests,
      "index",
    ]),
    operation: z.enum(Object.keys({ ...indexReads, ...indexWrites }) as (keyof IndexRequests)[])
      .optional(),
    input: z.record(z.string(), z.unknown()).nullable(),
    by: z.string().max(255).optional(),
    // An inspection of a host has none.
    timeoutMs: z.number().min(0).default(15_000),
    client: z.string().max(512).optional(),
  })
);

/**
 * The same request for some shards of a type, or one for their host. `index` has one result for all
 * its shards.
 */
export interface DataRequest {
  readonly type: string;
  readonly shards: readonly number[];
  readonly request: keyof ShardRequests | HostRequest | "index";
  /** The name of a request about indexes. */
  readonly operation?: keyof IndexRequests | undefined;
  readonly input: unknown;
  readonly by?: string | undefined;
  /** How long the sender waits for the answer. */
  readonly timeoutMs?: number | undefined;
  /** See `ShardsOptions.query`. */
  readonly client?: string | undefined;
}

/** The node that asks. */
type Sender = Principal & { readonly isOperator?: boolean };

/** The result of each shard, or the first error. */
export type DataResponse =
  | { readonly results: readonly unknown[] }
  | {
    readonly code: ErrorCode;
    readonly message: string;
    readonly remedy?: string;
    readonly reason?: ErrorReason;
  };

/** The bounds of a page, which nodes other than full nodes may ask for too. */
const pageSchema = z.lazy(() =>
  z.object({ limit: z.int().min(1).max(4096), maxBytes: z.int().max(1024 * 1024) })
);

/** The requests that the audit log records, with the action and the reason of their lines. */
const audited: Partial<
  Record<keyof ShardRequests | keyof IndexRequests, readonly ["read" | "write", string]>
> = {
  list: ["read", "listed sessions"],
  get: ["read", "read a session"],
  lossReport: ["read", "read the names of lost data"],
  read: ["read", "took a backup"],
  replace: ["write", "deleted or restored a session"],
  retryTimers: ["write", "retried parked timers"],
  migrate: ["write", "migrated sessions"],
  clear: ["write", "restored a backup"],
  history: ["read", "read a session's history"],
  deletedKeys: ["read", "listed deleted sessions"],
  claimConsumer: ["read", "followed changes"],
  writeSessions: ["write", "changed sessions in bulk"],
  undo: ["write", "undid changes"],
  revert: ["write", "reverted a session"],
  trimHistory: ["write", "shortened a history"],
  dropHistory: ["write", "dropped a history"],
  setAside: ["write", "set a consumer's key aside"],
  dropConsumer: ["write", "dropped a consumer"],
  page: ["read", "queried an index"],
  count: ["read", "queried an index"],
  resume: ["read", "queried an index"],
  check: ["read", "checked an index"],
  startDrop: ["write", "dropped an index"],
  rebuild: ["write", "rebuilt an index"],
};

/**
 * Answers an encoded request with an encoded response. It never rejects.
 * @param signal aborts when the sender has given up, which ends a query.
 */
export async function answer(
  dependencies: ServerDependencies,
  from: Sender,
  body: Uint8Array,
  signal: AbortSignal,
): Promise<Uint8Array> {
  try {
    return encode({ results: await resultsOf(dependencies, from, body, signal) });
  } catch (error) {
    const { remedy } = partsOf(error, "remedy");
    return encode({
      code: codeOf(error) ?? "internal",
      message: textOf(error),
      remedy,
      reason: statedReason(error),
    });
  }
}

async function resultsOf(
  dependencies: ServerDependencies,
  from: Sender,
  body: Uint8Array,
  signal: AbortSignal,
): Promise<unknown[]> {
  const parsed = parseCompiled(requestSchema, decodeViews(body));
  const { type, shards, request, operation = "status", input, by, timeoutMs, client } = parsed;
  const isOfHost = isHostsCheck(dependencies, from, parsed);
  if (!isOfHost) authorize(dependencies.policy, from, { ...parsed, operation });
  if (request === "list") pageSchema.parse(input);
  const hosted = findHosted(dependencies, type);
  if (request === "inspect") {
    const freeBytes = dependencies.databases.freeBytes?.();
    const reserveBytes = dependencies.databases.reserveBytes?.();
    return [{ ...hosted.facts, freeBytes, reserveBytes } satisfies HostFacts];
  }
  if (request === "releaseBallast") {
    return [await dependencies.hosting.historyDisk.releaseBallast()];
  }
  const primaries = shards.map((it) => hosted.primaryAt(it));
  const isDryRun = ["migrate", "undo", "writeSessions", "trimHistory"].includes(request) &&
    input?.dryRun === true;
  const noted = isDryRun ? audited.list : audited[request === "index" ? operation : request];
  if (noted !== undefined && !isOfHost) {
    const [act, reason] = noted;
    const key = typeof input?.key === "string" ? `/${input.key.slice(0, 256)}` : "";
    const line = { node: from.id, type: from.type, act, what: `sessions/${type}${key}`, reason };
    for (const audit of dependencies.audits) audit.note({ ...line, allowed: true, token: by });
  }
  const runQuery: RunQuery = (kind, query) =>
    dependencies.queries.run(
      { kind, caller: from.id, client: client ?? by, timeoutMs, signal },
      query,
    );
  if (request === "index") {
    const target = { shared: hosted.indexes, primaries, from: from.id, runQuery };
    const handler = isWrite(operation) ? indexWrites[operation] : indexReads[operation];
    return [await handler(target, input as never)];
  }
  return await Promise.all(
    primaries.map(async (it) =>
      await handlers[request](it, input as never, runQuery, by ?? from.id)
    ),
  );
}

/** A host, which may be a worker, can check the states of which it would be sent copies anyway. */
function isHostsCheck(
  { hosting, log, policy }: ServerDependencies,
  from: Sender,
  { type, shards, request, input }: DataRequest,
): boolean {
  const isPage = request === "list" && shards.length === 1 && Object(input).isSchemaCheck === true;
  if (!(isPage || request === "inspect") || hosting.find(type) === undefined) return false;
  const isHost = log.routes(type).hosts?.some((it) => it.node === from.id) ?? false;
  return isHost && policy.refusal(from, "serve", type) === undefined;
}

/** @throws `permission_denied`. */
function authorize(
  policy: Policy,
  from: Sender,
  { type, shards, request, operation }: DataRequest,
): void {
  if (from.isOperator) return;
  // The hosts of a type maintain its indexes together, and may be workers.
  const isOpen = (operation === "status" || operation === "convert") &&
    policy.refusal(from, "read", "sessions") === undefined;
  if (request === "index" && isWrite(operation!) && !isOpen) {
    return policy.demand(from, "serve", type);
  }
  if (request === "keepHistory") return policy.demand(from, "serve", type);
  policy.demand(from, "read", "sessions");
  const isShardRead = request in shardReads || request in historyReads;
  const isRead = request === "index" || (isShardRead && shards.length === 1);
  if (from.type === "sclerotia" || isRead) return;
  const reason = `"${from.id}" is a ${from.type}, which may only read sessions`;
  const remedy = "Use a full node (sclerotia), or a script with connect({ operator: true }).";
  policy.refused(from, "send", "sessions.data", reason, remedy);
  throw new MycnetError("permission_denied", reason, { remedy });
}

function isWrite(operation: keyof IndexRequests): operation is keyof IndexWrites {
  return operation in indexWrites;
}

function findHosted({ hosting, log }: ServerDependencies, type: string): HostedType {
  const hosted = hosting.find(type);
  if (hosted !== undefined) return hosted;
  const details = { reason: hosting.isSettled ? "type_retired" : "not_hosted" };
  throw log.hosts?.(type)
    ? new MycnetError("not_found", `"${type}" is a replication log, not a session type`)
    : new MycnetError("unavailable", "that node does not host the type", { details });
}
