/**
 * The admin route behind `mycnet sessions migrate`. Each request migrates for a few seconds and
 * returns a cursor. The cursor is the only state, so any full node can continue the migration.
 */
import { z } from "zod";
import { type Host, jsonOr, MycnetError, type ReplicationLog } from "../../../../core/mod.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";
import {
  addCounts,
  emptyCounts,
  type MigrationStep,
} from "../../../shared/views/migration_views.ts";
import type { OpenShards, TypeShards } from "../../shards/requests/type_shards.ts";
import { isSameSchema, type SchemaId } from "./history.ts";
import { type HostSchema, runningSchemas } from "./host_schemas.ts";
import type { MigrationShards } from "./requests.ts";

/** A request starts no page after this time, in ms. */
const stepMs = 3000;
/** How long a request waits for a shard, in ms. */
const shardMs = 20_000;
/** Each page is followed by a pause as long as it took, up to this many ms. */
const maxPauseMs = 50;

const query = z.lazy(() =>
  z.strictObject({
    after: z.string().max(16_384).optional().describe("The `next` of the previous answer."),
    dryRun: z.enum(["true", "false"]).default("false"),
  })
);
const cursorSchema = z.lazy(() =>
  z.object({
    schema: z.object({ stateVersion: z.int(), digest: z.string() }),
    layout: z.int().default(0),
    shard: z.int().min(0),
    after: z.string(),
  })
);

type Cursor = z.output<typeof cursorSchema>;

/** Returns the route `POST /api/v1/sessions/:type/migrate`. */
export function migrationRoutes(
  host: Host,
  log: ReplicationLog,
  open: OpenShards<MigrationShards>,
) {
  const path = "/api/v1/sessions";
  return typedGroup(path, [
    typedRoute("POST", `${path}/:type/migrate`, {
      summary: "Stores the next sessions of a type in the hosts' state version, with its defaults.",
      query,
      async handler({ params, query, visitor, request: { signal } }): Promise<MigrationStep> {
        const shards = await open(params.type, { signal, by: visitor.name, timeoutMs: shardMs });
        const hosts = await runningSchemas(log, shards);
        checkHasStates(shards, hosts);
        const schema = commonSchema(shards.type, hosts);
        const from = query.after
          ? parseCursor(query.after, shards)
          : { schema, layout: shards.layout, shard: 0, after: "" };
        return await migrateSome(host, shards, from, query.dryRun === "true");
      },
    }),
  ]);
}

async function migrateSome(
  host: Host,
  shards: MigrationShards,
  { schema, layout, shard, after }: Cursor,
  dryRun: boolean,
): Promise<MigrationStep> {
  const counts = emptyCounts();
  const untilMs = host.now() + stepMs;
  while (shard < shards.all.length && host.now() < untilMs) {
    const startMs = host.now();
    const page = await shards.ask(shard, "migrate", { schema, after, dryRun });
    addCounts(counts, page);
    after = page.next ?? "";
    if (page.next === undefined) shard++;
    await host.sleep(Math.min(maxPauseMs, host.now() - startMs));
  }
  return {
    ...counts,
    stateVersion: schema.stateVersion,
    shards: shards.all.length,
    finishedShards: shard,
    next: shard < shards.all.length ? JSON.stringify({ schema, layout, shard, after }) : undefined,
  };
}

function parseCursor(text: string, shards: TypeShards): Cursor {
  const cursor = cursorSchema.safeParse(jsonOr(text, undefined)).data;
  if (cursor !== undefined && cursor.layout !== shards.layout) {
    throw new MycnetError("conflict", `"${shards.type}" was resharded during its migration`, {
      remedy: "Start the migration again.",
    });
  }
  if (cursor !== undefined && cursor.shard < shards.all.length) return cursor;
  throw new MycnetError("invalid_argument", "after: expected the `next` of an earlier answer");
}

/** @throws `invalid_argument` for the type of an engine, whose hosts report no schema. */
function checkHasStates(shards: TypeShards, hosts: readonly HostSchema[]): void {
  if (hosts.every((it) => it.digest !== undefined)) return;
  throw new MycnetError("invalid_argument", `"${shards.type}" has no states to migrate`, {
    remedy: "Name a type from defineSession.",
  });
}

/** @throws `conflict` unless all running hosts have the same schema. */
function commonSchema(type: string, hosts: readonly HostSchema[]): SchemaId {
  if (hosts.length === 0) throw new MycnetError("unavailable", `no running node hosts "${type}"`);
  const refusal = (reason: string): MycnetError =>
    new MycnetError("conflict", `"${type}" cannot be migrated during a deploy: ${reason}`, {
      remedy: "Deploy the same code on all its hosts first.",
    });
  const schemas = hosts.map(({ node, stateVersion, digest }) => ({
    node,
    stateVersion,
    digest: digest!,
  }));
  const [{ node, ...newest }] = schemas.sort((a, b) => b.stateVersion - a.stateVersion);
  const other = schemas.findLast((it) => !isSameSchema(it, newest));
  if (other === undefined) return newest;
  throw refusal(
    other.stateVersion === newest.stateVersion
      ? `"${other.node}" and "${node}" have different state schemas`
      : `"${other.node}" has state version ${other.stateVersion}, and "${node}" has ${newest.stateVersion}`,
  );
}
