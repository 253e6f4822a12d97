/**
 * The admin routes that show, undo and trim a type's history, which is the log of its sessions'
 * changes.
 */
import { z } from "zod";
import {
  type HistoryEntry,
  type Host,
  MycnetError,
  parseDuration,
  type ReplicationLog,
} from "../../../../core/mod.ts";
import { storedJson } from "../../../shared/backup/json.ts";
import { type AdminRouteInput, typedGroup, typedRoute } from "../../../shared/http/router.ts";
import { runningSchemas } from "../schema/host_schemas.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { shardOfValidKey, undoSome } from "./operations.ts";
import type { HistoryRow, HistoryShards, HistoryTrim } from "./requests.ts";
import { decodeChange, endPosition } from "./rows.ts";
import { statusOf } from "./status.ts";

/** How long a request waits for a shard, in ms. */
const shardMs = 15_000;
const maxFields = 100;

const flag = () => z.enum(["true", "false"]).default("false");
const position = () => z.coerce.number().int().min(1);
const historyQuery = z.lazy(() =>
  z.strictObject({
    key: z.string(),
    below: position().optional().describe("The `next` of the previous answer."),
    limit: z.coerce.number().int().min(1).max(256).default(20),
  })
);
const undoQuery = z.lazy(() =>
  z.strictObject({
    id: z.string().min(1).max(255),
    after: z.string().default("").describe("The `next` of the previous answer."),
    dryRun: flag(),
  })
);
const revertQuery = z.lazy(() =>
  z.strictObject({ key: z.string(), position: position(), before: flag() })
);
const trimQuery = z.lazy(() =>
  z.strictObject({
    keep: z.string().describe('The age of the oldest change that stays, such as "1d".'),
    dryRun: flag(),
  })
);
const consumerQuery = z.lazy(() => z.strictObject({ name: z.string() }));

/** Returns the routes that show, undo and drop the history of a type. */
export function historyRoutes(host: Host, log: ReplicationLog, open: OpenShards<HistoryShards>) {
  const path = "/api/v1/sessions";
  const shardsFor = ({ params, visitor, request: { signal } }: AdminRouteInput) =>
    open(params.type, { signal, by: visitor.name, timeoutMs: shardMs });
  return typedGroup(path, [
    typedRoute("GET", `${path}/:type/session/history`, {
      summary: "Lists the changes of a session, newest first.",
      scope: "operate",
      query: historyQuery,
      async handler(input) {
        const { key, below = endPosition, limit } = input.query;
        const shards = await shardsFor(input);
        const page = await shards.ask(shardOfValidKey(shards, key), "history", {
          key,
          below,
          limit,
        });
        return { entries: page.changes.map(entryJson), next: page.next };
      },
    }),
    typedRoute("POST", `${path}/:type/session/revert`, {
      summary: "Sets a session to its state at an entry of its history.",
      query: revertQuery,
      async handler(input) {
        const request = { ...input.query, id: host.id(), before: input.query.before === "true" };
        const shards = await shardsFor(input);
        const result = await shards.ask(shardOfValidKey(shards, request.key), "revert", request);
        return { id: request.id, unknownTimers: result.unknownTimers };
      },
    }),
    typedRoute("POST", `${path}/:type/undo`, {
      summary: "Takes back the next changes of a bulk operation, request or transaction.",
      query: undoQuery,
      async handler(input) {
        const { id: target, after, dryRun } = input.query;
        return await undoSome(host, await shardsFor(input), {
          target,
          after,
          dryRun: dryRun === "true",
        });
      },
    }),
    typedRoute("GET", `${path}/:type/history`, {
      summary: "Shows how long a type keeps its changes, and how far its consumers have come.",
      handler: async (input) => statusOf(await shardsFor(input), input.visitor.administers),
    }),
    typedRoute("POST", `${path}/:type/history/trim`, {
      summary: "Deletes the older changes of a history before they expire.",
      query: trimQuery,
      async handler(input) {
        const before = host.wallTime() - parseDuration(input.query.keep, "keep");
        return await trimHistory(
          log,
          await shardsFor(input),
          before,
          input.query.dryRun === "true",
        );
      },
    }),
    typedRoute("DELETE", `${path}/:type/history`, {
      summary: "Deletes a history that no running host declares, with its consumers.",
      handler: async (input) => dropHistory(log, await shardsFor(input)),
    }),
    typedRoute("DELETE", `${path}/:type/consumer`, {
      summary: "Forgets a consumer's positions. If it runs, it starts again with a listing.",
      query: consumerQuery,
      handler: async (input) => dropConsumer(await shardsFor(input), input.query.name),
    }),
  ]);
}

/** An entry with its states as they are stored. */
export interface HistoryEntryJson extends Omit<HistoryEntry<unknown>, "time"> {
  readonly time: string;
  /** True if it has erased the earlier entries. */
  readonly erases: boolean;
  /** The first of the changed fields. */
  readonly fields: readonly FieldChange[];
}

function entryJson(row: HistoryRow): HistoryEntryJson {
  const { position, time, cause, erases, ...states } = decodeChange(row);
  const before = states.before && storedJson(states.before.state);
  const after = states.after && storedJson(states.after.state);
  const fields = changedFields(before, after).slice(0, maxFields);
  return { position, time: new Date(time).toISOString(), cause, erases, before, after, fields };
}

async function dropHistory(log: ReplicationLog, shards: HistoryShards): Promise<void> {
  const declaring = (await runningSchemas(log, shards)).find((it) => it.declaresHistory);
  if (declaring !== undefined) {
    throw new MycnetError(
      "conflict",
      `"${declaring.node}" declares a history for "${shards.type}"`,
      {
        remedy: "Remove `history` from the definition, and deploy all hosts first.",
      },
    );
  }
  await releaseBallast(log, shards);
  await shards.askAll("dropHistory", null);
}

async function trimHistory(
  log: ReplicationLog,
  shards: HistoryShards,
  before: number,
  dryRun: boolean,
): Promise<HistoryTrim> {
  if (!dryRun) {
    // The ballast file reserves disk space for this trim (disk_use.ts), and stays if nothing is
    // freed. A shard on a full disk may have no primary until the ballast is gone, so a failure is
    // ignored.
    const planned = await shards.askAllOnce("trimHistory", { before, dryRun: true })
      .catch(() => undefined);
    const freesNothing = planned?.every((it) => it.bytes === 0) ?? false;
    if (!freesNothing) await releaseBallast(log, shards);
  }
  const all = await shards.askAll("trimHistory", { before, dryRun });
  return {
    bytes: all.reduce((sum, it) => sum + it.bytes, 0),
    consumers: [...new Set(all.flatMap((it) => it.consumers))],
  };
}

/**
 * Has each host delete its ballast file. A shard that still lacks room then fails its own request.
 */
async function releaseBallast(log: ReplicationLog, shards: HistoryShards): Promise<void> {
  const { hosts = [] } = log.routes(shards.type);
  await Promise.allSettled(hosts.map((it) => shards.askNode(it.node, "releaseBallast", null)));
}

async function dropConsumer(shards: HistoryShards, name: string): Promise<void> {
  const { consumers } = await statusOf(shards);
  if (!consumers.some((it) => it.name === name)) {
    throw new MycnetError("not_found", `"${shards.type}" has no consumer ${JSON.stringify(name)}`, {
      remedy: `\`mycnet sessions consumers ${shards.type}\` lists them.`,
    });
  }
  await shards.askAll("dropConsumer", { name });
}

/** A changed field. Its path is empty if the state was created, deleted or is no object. */
interface FieldChange {
  readonly path: string;
  readonly before?: unknown;
  readonly after?: unknown;
}

/** Compares two states in their JSON form. */
function changedFields(before: unknown, after: unknown, path = ""): FieldChange[] {
  if (JSON.stringify(before) === JSON.stringify(after)) return [];
  if (!hasFields(before) || !hasFields(after)) return [{ path, before, after }];
  const old = new Map(Object.entries(before));
  const current = new Map(Object.entries(after));
  const names = new Set([...old.keys(), ...current.keys()]);
  return [...names].flatMap((name) =>
    changedFields(old.get(name), current.get(name), path ? `${path}.${name}` : name)
  );
}

/** False for a wrapper such as `{"$date": …}`, which is one value. */
function hasFields(value: unknown): value is object {
  return typeof value === "object" && value !== null && !Object.keys(value)[0]?.startsWith("$");
}
