/** A program's listings and totals of a session type. */
import type {
  SessionCollection,
  SessionDefinition,
  SessionListOptions,
  SessionQueryOptions,
} from "../../../core/contracts/sessions.ts";
import { parseDuration } from "../../../core/kernel/config.ts";
import { option, type OptionRules, validateStrictly } from "../../../core/kit/options.ts";
import type { OpenClient } from "./data/client.ts";
import { entryOf, listSessions, queryOf, totalOf } from "./data/listing.ts";
import { inVersion } from "./data/state_conversion.ts";

const keyPart = {
  expected: "a string of valid Unicode",
  accepts: (it: unknown) => typeof it === "string" && it.isWellFormed(),
};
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
export function collectionOf(open: OpenClient, definition: SessionDefinition): SessionCollection {
  const shardsFor = ({ timeout, signal }: SessionQueryOptions) =>
    open(definition.name, {
      signal,
      timeoutMs: timeout === undefined ? undefined : parseDuration(timeout),
    });
  const total = (method: string, of: "sessions" | "bytes") => async (options = {}) => {
    validateStrictly(method, options, queryRules);
    return await totalOf(await shardsFor(options), of);
  };
  async function* list(options: SessionListOptions = {}) {
    validateStrictly("list", options, listRules);
    const shards = await shardsFor(options);
    const { stateVersion = 1 } = definition.session;
    for await (const batch of listSessions(shards, { ...queryOf(options), stateVersion })) {
      const sessions = await inVersion(shards, stateVersion, batch);
      for (const session of sessions) yield entryOf(definition, session);
    }
  }
  return {
    list: list as SessionCollection["list"],
    count: total("count", "sessions"),
    bytes: total("bytes", "bytes"),
  };
}
