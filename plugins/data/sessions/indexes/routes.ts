/**
 * The admin routes that list, query, check, rebuild and drop indexes. An operator has no definition
 * of the type, so a query uses the index that the shards have stored (`asStored`).
 */
import { z } from "zod";
import {
  type Host,
  indexLimits,
  isPlain,
  MycnetError,
  partitionProblem,
  type ReplicationLog,
  textOf,
} from "../../../../core/mod.ts";
import { fromJsonValue, parseJson } from "../../../shared/http/json_values.ts";
import { type AdminRouteInput, typedGroup, typedRoute } from "../../../shared/http/router.ts";
import type { IndexesView, IndexPageView } from "../../../shared/views/index_views.ts";
import type { IndexFilter } from "../bulk/selection.ts";
import type { SessionShards } from "../requests/states.ts";
import { listedJson } from "../requests/views.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { defaultLimit, pageInputOf } from "./client.ts";
import { cursorOf, entriesFor } from "./conditions.ts";
import { filterOf } from "./filter.ts";
import {
  checkIndex,
  dropUndeclared,
  findIndex,
  type IndexOperator,
  listIndexes,
  rebuildIndex,
} from "./operations.ts";
import { queryCount, queryPage } from "./pages.ts";
import { type EntriesInput, type IndexHosts, indexHostsOf } from "./requests.ts";
import { asStored } from "./spec.ts";

/** How long the admin endpoint waits for a shard, in ms. Its clients wait for 30 s. */
const adminTimeoutMs = 10_000;

/** The dependencies of {@linkcode indexRoutes}. */
export interface RouteDependencies {
  readonly host: Host;
  readonly log: ReplicationLog;
  readonly open: OpenShards<IndexHosts>;
}

const where = () =>
  z.string().default("{}").describe(
    'The conditions as JSON, such as {"owner":"ada","openedAt":{"gte":{"$date":"2026-01-01T00:00:00Z"}}}.',
  );
const partition = () => z.string().optional().describe("Only the sessions of this partition.");
const countQuery = z.lazy(() => z.strictObject({ where: where(), partition: partition() }));
const pageQuery = z.lazy(() =>
  z.strictObject({
    where: where(),
    partition: partition(),
    order: z.enum(["asc", "desc"]).default("asc"),
    after: z.string().optional(),
    limit: z.coerce.number().int().min(1).max(indexLimits.pageItems).default(defaultLimit),
    states: z.enum(["true", "false"]).default("false"),
  })
);
const checkQuery = z.lazy(() => z.strictObject({ after: z.string().max(16_384).default("") }));

/** Returns the routes under `/api/v1/sessions/:type/indexes`. */
export function indexRoutes({ host, log, open }: RouteDependencies) {
  const path = "/api/v1/sessions/:type/indexes";
  const hostsFor = ({ params, visitor, request: { signal } }: AdminRouteInput) =>
    open(params.type, { signal, by: visitor.name, timeoutMs: adminTimeoutMs });
  const operatorFor = async (input: AdminRouteInput) => operatorOf(log, await hostsFor(input));
  return typedGroup("/api/v1/sessions", [
    typedRoute("GET", path, {
      summary: "Lists the indexes of a type, with their progress, problems and duplicates.",
      scope: "operate",
      async handler(input): Promise<IndexesView> {
        return { type: input.params.type, indexes: await listIndexes(await operatorFor(input)) };
      },
    }),
    typedRoute("GET", `${path}/:index/sessions`, {
      summary: "Finds sessions by the values of an index.",
      scope: "operate",
      query: pageQuery,
      async handler(input): Promise<IndexPageView> {
        const hosts = await hostsFor(input);
        const entries = await entriesOfQuery(hosts, input.params.index, input.query);
        const { sessions, next } = await queryPage(hosts, pageInputOf(entries, input.query), false);
        const hasStates = input.query.states === "true";
        return {
          sessions: sessions.map((it) => listedJson(it, hasStates)),
          next: next && cursorOf(entries.signature, next),
        };
      },
    }),
    typedRoute("GET", `${path}/:index/count`, {
      summary: "Counts the sessions that have some values in an index.",
      scope: "operate",
      query: countQuery,
      async handler(input) {
        const hosts = await hostsFor(input);
        const entries = await entriesOfQuery(hosts, input.params.index, input.query);
        return { count: await queryCount(hosts, entries) };
      },
    }),
    typedRoute("GET", `${path}/:index/check`, {
      summary: "Compares the next part of an index with the sessions.",
      scope: "operate",
      query: checkQuery,
      handler: async (input) =>
        checkIndex(host, await hostsFor(input), input.params.index, input.query.after),
    }),
    typedRoute("POST", `${path}/:index/rebuild`, {
      summary: "Builds an index again from the sessions.",
      handler: async (input) => rebuildIndex(await hostsFor(input), input.params.index),
    }),
    typedRoute("DELETE", `${path}/:index`, {
      summary: "Drops an index that no running host declares.",
      handler: async (input) => dropUndeclared(await operatorFor(input), input.params.index),
    }),
  ]);
}

function operatorOf(log: ReplicationLog, hosts: IndexHosts): IndexOperator {
  const declared = async (): Promise<Map<string, string>> => {
    const nodes = (await log.status()).find((it) => it.name === hosts.type)?.hosts ?? [];
    // A host that is down adds its indexes again when it returns.
    const facts = await Promise.all(nodes.map((it) => hosts.inspect(it).catch(() => undefined)));
    const hostsByIndex = new Map<string, string>();
    for (const [at, node] of nodes.entries()) {
      for (const signature of facts[at]?.indexes ?? []) hostsByIndex.set(signature, node);
    }
    return hostsByIndex;
  };
  return { hosts, declared };
}

async function entriesOfQuery(
  hosts: IndexHosts,
  name: string,
  { where, partition }: z.output<typeof countQuery>,
): Promise<EntriesInput> {
  const problem = partition === undefined ? undefined : partitionProblem(partition);
  if (problem !== undefined) throw new MycnetError("invalid_argument", `partition: ${problem}`);
  const conditions = parseConditions(where);
  const spec = await findIndex(hosts, name, Object.keys(conditions));
  return { ...entriesFor(hosts.type, spec, conditions), ...asStored, partition };
}

/** Reads the parameter `where`. @throws `invalid_argument`. */
export function parseConditions(text: string): object {
  let json: unknown;
  try {
    json = parseJson(text);
  } catch (cause) {
    throw new MycnetError("invalid_argument", `where: ${textOf(cause)}`, { cause });
  }
  const conditions = fromJsonValue(json, "where");
  if (isPlain(conditions)) return conditions;
  throw new MycnetError(
    "invalid_argument",
    'where: expected a JSON object, such as {"owner":"ada"}',
  );
}

/** See `FindFilter`. */
export async function findFilter(
  shards: SessionShards,
  index: string,
  where: string,
): Promise<IndexFilter> {
  const conditions = parseConditions(where);
  const spec = await findIndex(indexHostsOf(shards), index, Object.keys(conditions));
  return filterOf(spec, { ...entriesFor(shards.type, spec, conditions), ...asStored });
}
