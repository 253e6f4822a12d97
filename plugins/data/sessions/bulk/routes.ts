/**
 * The admin routes that export, import and delete many sessions. Each request does a bounded part
 * of the work. An export or a deletion returns the cursor `next`, from which the client continues.
 */
import { timerFromTuple } from "@mycnet/protocols/sessions";
import { z } from "zod";
import {
  forEachConcurrently,
  type Host,
  type JsonSchema,
  type SessionBulkReport,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { readChecked } from "../../../shared/http/body.ts";
import { type AdminRouteInput, typedGroup, typedRoute } from "../../../shared/http/router.ts";
import { encodedStateOf, keyedStateOf, type SessionShards } from "../requests/states.ts";
import { concurrentShards } from "../../shards/requests/client.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import { type BulkChange, changePage } from "./changes.ts";
import type { BulkDependencies } from "./client.ts";
import { lineOf, writeOfLine } from "./lines.ts";
import type { BulkRequests, BulkShards } from "./requests.ts";
import { BulkTally } from "./tally.ts";
import {
  type IndexFilter,
  noIndexes,
  pagesToDelete,
  selectedPages,
  type Selection,
} from "./selection.ts";
import { BulkWriter } from "./writer.ts";

/** How long a request waits for a shard, in ms. */
const shardMs = 20_000;
/** A deletion starts no page after this time, in ms. */
const stepMs = 3000;
/** An export starts no further page once it has reached either limit. */
const exportLines = 8192;
const exportBytes = 4 * 1024 * 1024;
/** Fits the largest state with every character escaped. */
const maxImportBytes = 32 * 1024 * 1024;

const flag = () => z.stringbool().default(false);
const operation = () => ({
  id: z.string().regex(/^[\w-]{1,64}$/).describe("A new id for each operation, for undo."),
  dryRun: flag(),
});
const after = () => z.string().default("").describe("The `next` of the previous answer.");
const exportQuery = z.lazy(() =>
  z.strictObject({ prefix: z.string().default(""), after: after() })
);
const importQuery = z.lazy(() =>
  z.strictObject({
    ...operation(),
    overwrite: flag(),
    unknownFields: z.enum(["report", "refuse"]).default("report")
      .describe("Whether a session with a field that the schema does not know is stored."),
  })
);
const importBody = z.lazy(() => z.strictObject({ lines: z.array(z.string()).max(10_000) }));
const deleteQuery = z.lazy(() =>
  z.strictObject({
    ...operation(),
    prefix: z.string().describe("An empty prefix selects all sessions."),
    index: z.string().optional(),
    where: z.string().optional().describe("The conditions of the index, as JSON."),
    eraseHistory: flag(),
    lastChange: z.coerce.number().optional()
      .describe("The highest `lastChange` of a dry run. Sessions that changed later stay."),
    after: after(),
  }).refine(
    (it) => (it.index === undefined) === (it.where === undefined),
    "index and where go together",
  )
);

/** Returns the filter for conditions in JSON on a stored index. */
export type FindFilter = (
  shards: SessionShards,
  index: string,
  where: string,
) => Promise<IndexFilter>;

/** Returns the routes. */
export function sessionBulkRoutes({ host, open }: BulkDependencies, findFilter?: FindFilter) {
  const path = "/api/v1/sessions";
  const shardsFor = ({ params, visitor, request: { signal } }: AdminRouteInput) =>
    open(params.type, { signal, by: visitor.name, timeoutMs: shardMs });
  return typedGroup(path, [
    typedRoute("GET", `${path}/:type/export`, {
      summary: "Returns the next sessions with their timers, in the form that an import takes.",
      scope: "operate",
      query: exportQuery,
      handler: async (input) => exportSome(await shardsFor(input), input.query),
    }),
    typedRoute("GET", `${path}/:type/state-schema`, {
      summary: "Returns the schema of a type's state, by which an import reads cells.",
      scope: "operate",
      handler: async (input) => oldestSchema(await shardsFor(input)),
    }),
    typedRoute("POST", `${path}/:type/import`, {
      summary: "Creates a session for each line of JSON, and returns the outcome of each.",
      query: importQuery,
      documented: { body: importBody },
      maxBodyBytes: maxImportBytes,
      async handler(input) {
        const { id, dryRun, overwrite, unknownFields } = input.query;
        const { lines } = await readChecked(input.request, importBody);
        const writer = new BulkWriter(
          await shardsFor(input),
          { id, name: "import", dryRun, unknownFields },
          host.id(),
          shardMs,
        );
        const tally = new BulkTally();
        const outcomes = await writer.create(lines.map(writeOfLine), overwrite, tally);
        return { outcomes, unknownFields: tally.report(id).unknownFields };
      },
    }),
    typedRoute("POST", `${path}/:type/delete-many`, {
      summary: "Deletes the next sessions with a prefix, or with some values in an index.",
      query: deleteQuery,
      async handler(input) {
        const { prefix, index, where } = input.query;
        const shards = await shardsFor(input);
        if (index === undefined) return await deleteSome(host, shards, { prefix }, input.query);
        if (findFilter === undefined) throw noIndexes();
        const selection = { prefix, index: await findFilter(shards, index, where!) };
        return await deleteSome(host, shards, selection, input.query);
      },
    }),
  ]);
}

/**
 * Returns the schema of the oldest version, because during a deploy every host accepts its states.
 */
async function oldestSchema(
  shards: BulkShards,
): Promise<{ stateVersion: number; schema: JsonSchema }> {
  // `Infinity` makes the first answer replace this placeholder.
  let oldest: ReturnType<BulkRequests["stateSchema"]> = { stateVersion: Infinity, schema: "{}" };
  await forEachConcurrently(shards.all, concurrentShards, async (shard) => {
    const described = await shards.ask(shard, "stateSchema", null);
    if (described.stateVersion < oldest.stateVersion) oldest = described;
  });
  return { ...oldest, schema: JSON.parse(oldest.schema) };
}

async function exportSome(
  shards: BulkShards,
  { prefix, after }: z.output<typeof exportQuery>,
): Promise<{ lines: object[]; next?: string | undefined }> {
  const lines: object[] = [];
  let bytes = 0;
  for await (const { sessions, next } of selectedPages(shards, { prefix }, "stored", after)) {
    for (const line of await linesOf(shards, sessions)) lines.push(line);
    for (const [_key, size] of sessions) bytes += size;
    if (lines.length >= exportLines || bytes >= exportBytes) return { lines, next };
  }
  return { lines };
}

/** A listing lacks the inputs of timers, so a session that has any is read again. */
async function linesOf(shards: BulkShards, sessions: readonly ListedSession[]): Promise<object[]> {
  const lines = new Map<string, object>();
  for (const it of sessions.map(keyedStateOf)) lines.set(it.key, lineOf(it.key, it, []));
  const withTimers = sessions.filter(([_key, _bytes, _changedAt, timers]) => timers.length > 0);
  await forEachConcurrently(withTimers, concurrentShards, async ([key]) => {
    const image = await shards.ask(shards.shardOf(key), "get", { key });
    if (image === null) return void lines.delete(key);
    const [_key, stateVersion, state, _changedAt, _usedAt, timers = []] = image;
    lines.set(key, lineOf(key, { stateVersion, state }, timers.map(timerFromTuple)));
  });
  return [...lines.values()];
}

function changedAtOf([_key, _bytes, changedAt]: ListedSession): number {
  return changedAt;
}

async function deleteSome(
  host: Host,
  shards: BulkShards,
  selection: Selection,
  query: z.output<typeof deleteQuery>,
): Promise<SessionBulkReport & { lastChange: number; next?: string | undefined }> {
  const { id, dryRun, eraseHistory, lastChange: confirmed = Infinity } = query;
  const change: BulkChange = {
    shards,
    selection,
    tally: new BulkTally(),
    writer: new BulkWriter(
      shards,
      { id, name: "delete", dryRun, eraseHistory },
      host.id(),
      shardMs,
    ),
    // An operator has no definition, so the states are decoded as they are stored.
    decode: (sessions) =>
      Promise.resolve(
        sessions.map(encodedStateOf).map((state) => () => state && decodeState(state)),
      ),
    // A write without a state is a deletion.
    plan: (key) => ({ key }),
  };
  const untilMs = host.now() + stepMs;
  const pages = pagesToDelete(change, selection, eraseHistory, query.after);
  let lastChange = 0;
  for await (const { sessions, next } of pages) {
    for (const it of sessions) lastChange = Math.max(lastChange, changedAtOf(it));
    // A session that has changed since the operator's dry run was not confirmed, and stays.
    await changePage(change, sessions.filter((it) => changedAtOf(it) <= confirmed));
    if (host.now() >= untilMs) return { ...change.tally.report(id), lastChange, next };
  }
  return { ...change.tally.report(id), lastChange };
}
