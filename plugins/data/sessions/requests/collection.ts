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
  /** @param isContinued true for the later rounds of a listing. */
  function requestFor(what: string, options: SessionQueryOptions, { isContinued = false } = {}) {
    const timeoutMs = parseDuration(options.timeout ?? defaultTimeoutMs);
    return ownQuery(`${what} of ${name}`, timeoutMs, options.signal, isContinued);
  }
  function openShards(request: QueryRequest, admitted?: AdmittedQuery) {
    const timeoutMs = admitted?.leftMs ?? request.timeoutMs;
    return open(name, { signal: request.signal, timeoutMs, query: request, admitted });
  }
  function readAdmitted<T>(request: QueryRequest, read: (shards: TypeShards) => Promise<T>) {
    return admission.run(request, async (it) => await read(await openShards(request, it)));
  }
  function totalMethod(method: string, read: (shards: TypeShards) => Promise<number>) {
    return async (options = {}) => {
      validateStrictly(method, options, queryRules);
      return await readAdmitted(requestFor("totals", options), read);
    };
  }
  async function* list(options: SessionListOptions = {}) {
    checkKeyCursor(options?.after);
    validateStrictly("list", options, listRules);
    const prefix = prefixWithin(partition, options.prefix);
    let request = requestFor("listings", options);
    const shards = await openShards(request);
    // Each round is admitted by itself, and has the whole timeout.
    const admit: AdmitRound = async (round) => {
      await readAdmitted(request, round);
      request = requestFor("listings", options, { isContinued: true });
    };
    const { stateVersion = 1 } = definition.session;
    const query = { ...queryOf(options), prefix, stateVersion };
    for await (const batch of listSessions(shards, query, admit)) {
      const sessions = await inVersion(shards, stateVersion, batch);
      for (const session of sessions) yield entryOf(definition, session);
    }
  }
  const count = (shards: TypeShards) =>
    partition === undefined ? totalOf(shards, "sessions") : countPartition(shards, partition);
  return {
    list: list as SessionCollection["list"],
    count: totalMethod("count", count),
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
