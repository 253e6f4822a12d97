/**
 * Implements `list`, `count` and `bytes` of a session type for programs. Each request to the shards
 * first passes the node's admission control, which limits its concurrent queries.
 */
import {
  forEachConcurrently,
  invalidOption,
  option,
  type OptionRules,
  parseDuration,
  type SessionCollection,
  type SessionDefinition,
  type SessionListOptions,
  type SessionQueryOptions,
  validateStrictly,
} from "../../../../core/mod.ts";
import { checkKeyCursor, keyPart } from "../../../shared/shards/paging.ts";
import {
  type AdmittedQuery,
  ownQuery,
  type QueryAdmission,
  type QueryRequest,
} from "../../shards/queries/query_admission.ts";
import { concurrentShards, defaultTimeoutMs } from "../../shards/requests/client.ts";
import type { OpenShards, TypeShards } from "../../shards/requests/type_shards.ts";
import { type AdmitRound, entryOf, listSessions, queryOf, totalOf } from "./listing.ts";
import { inVersion } from "./state_conversion.ts";
import type { SessionShards } from "./states.ts";

const queryRules: OptionRules<SessionQueryOptions> = {
  timeout: option.duration,
  signal: option.signal,
};
const listRules: OptionRules<SessionListOptions> = {
  ...queryRules,
  prefix: keyPart,
  after: keyPart,
  states: option.boolean,
};

/** See `Node.sessions`. */
export function collectionOf(
  open: OpenShards<SessionShards>,
  admission: QueryAdmission,
  definition: SessionDefinition,
  partition?: string,
): SessionCollection {
  const { name } = definition;
  const requestFor = (
    what: string,
    { timeout, signal }: SessionQueryOptions,
    isContinued = false,
  ) =>
    ownQuery(`${what} of ${name}`, parseDuration(timeout ?? defaultTimeoutMs), signal, isContinued);
  const shardsFor = (query: QueryRequest, admitted?: AdmittedQuery) => {
    const timeoutMs = admitted?.leftMs ?? query.timeoutMs;
    return open(name, { signal: query.signal, timeoutMs, query, admitted });
  };
  const run = <T>(query: QueryRequest, read: (shards: TypeShards) => Promise<T>): Promise<T> =>
    admission.run(query, async (admitted) => await read(await shardsFor(query, admitted)));
  function totalMethod(method: string, read: (shards: TypeShards) => Promise<number>) {
    return async (options = {}) => {
      validateStrictly(method, options, queryRules);
      return await run(requestFor("totals", options), read);
    };
  }
  async function* list(options: SessionListOptions = {}) {
    checkKeyCursor(options?.after);
    validateStrictly("list", options, listRules);
    const prefix = prefixWithin(partition, options.prefix);
    let request = requestFor("listings", options);
    const shards = await shardsFor(request);
    const admit: AdmitRound = async (round) => {
      await run(request, round);
      request = requestFor("listings", options, true);
    };
    const { stateVersion = 1 } = definition.session;
    const query = { ...queryOf(options), prefix, stateVersion };
    for await (const batch of listSessions(shards, query, admit)) {
      const sessions = await inVersion(shards, stateVersion, batch);
      for (const session of sessions) yield entryOf(definition, session);
    }
  }
  return {
    list: list as SessionCollection["list"],
    count: totalMethod(
      "count",
      (shards) =>
        partition === undefined ? totalOf(shards, "sessions") : countPartition(shards, partition),
    ),
    bytes: totalMethod("bytes", (shards) => totalOf(shards, "bytes")),
  };
}

async function countPartition(shards: TypeShards, partition: string): Promise<number> {
  let total = 0;
  await forEachConcurrently(shards.shardsOf(partition), concurrentShards, async (shard) => {
    const count = await shards.read(shard, "countPartition", { partition });
    total += count;
  });
  return total;
}

function prefixWithin(partition: string | undefined, prefix = ""): string {
  const start = partition === undefined ? "" : `${partition}/`;
  if (prefix === "" || prefix.startsWith(start)) return prefix || start;
  throw invalidOption("list", `the option "prefix" must start with ${JSON.stringify(start)}`);
}
