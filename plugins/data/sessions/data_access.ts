/** The ways to a type's data: from a program, from another node and over the admin endpoint. */
import { z } from "zod";
import { isAssembled } from "@mycnet/protocols/frame";
import type { AdminRoutes } from "../../../core/contracts/admin.ts";
import type { MessageHandler } from "../../../core/contracts/peers.ts";
import type {
  SessionCollection,
  SessionDefinition,
  SessionListOptions,
  SessionQueryOptions,
} from "../../../core/contracts/sessions.ts";
import { parseDuration } from "../../../core/kernel/config.ts";
import { encodeFailure, failureOf } from "../../../core/kit/failure.ts";
import { option, type OptionRules, validateStrictly } from "../../../core/kit/options.ts";
import type { OpenShards } from "../../shared/backup/shard_requests.ts";
import { type AdminRouteInput, route, routeGroup } from "../../shared/http/router.ts";
import type { ClientDependencies, OpenClient } from "./data/client.ts";
import { entryOf, listSessions, queryOf, totalOf } from "./data/listing.ts";
import { answer } from "./data/server.ts";
import { inVersion } from "./data/state_conversion.ts";
import { deleteOne, detailsOf, pageOf, retryTimers } from "./data/views.ts";

/** How long the admin endpoint waits for a shard, in ms. Its clients wait for 30 s. */
const adminTimeoutMs = 15_000;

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

/** Returns the handler of `sessions.data` requests. */
export function dataHandler(dependencies: ClientDependencies): MessageHandler {
  return {
    request(exchange, _fields, body) {
      answer(dependencies, exchange.link.peer, isAssembled(body) ? body : new Uint8Array(body))
        .then(async (response) => {
          while (exchange.link.full) await exchange.link.writable(undefined, response.length);
          exchange.respond(response);
        })
        .catch((error) => exchange.fail(encodeFailure(failureOf(error, "the request failed"))));
      return { item() {}, end() {}, writable() {}, closed() {} };
    },
  };
}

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

const keyQuery = z.lazy(() => z.strictObject({ key: z.string() }));
const keysQuery = z.lazy(() =>
  z.strictObject({
    prefix: z.string().default(""),
    after: z.string().default(""),
    limit: z.coerce.number().int().min(1).max(10_000).default(100),
    states: z.enum(["true", "false"]).default("false"),
    timers: z.enum(["late"]).optional().describe(
      "Only sessions with a due, failing or parked timer.",
    ),
  })
);

/** Returns the routes that list, show and delete sessions. Keys are in the query: any may be `..`. */
export function dataRoutes(open: OpenShards, newId: () => string): AdminRoutes {
  const path = "/api/v1/sessions";
  const shardsFor = ({ params, visitor, request: { signal } }: AdminRouteInput) =>
    open(params.type, { signal, by: visitor.name, timeoutMs: adminTimeoutMs });
  return routeGroup(path, [
    route("GET", `${path}/:type/size`, {
      summary: "Counts the sessions of a type, and the bytes that one copy of them takes.",
      async handler(input) {
        const shards = await shardsFor(input);
        const count = await totalOf(shards, "sessions");
        return { type: shards.type, count, bytes: await totalOf(shards, "bytes") };
      },
    }),
    route("GET", `${path}/:type/keys`, {
      summary: "Lists the sessions of a type in key order.",
      scope: "operate",
      query: keysQuery,
      async handler(input) {
        const { prefix, after, limit, timers } = input.query;
        const states = input.query.states === "true" ? "stored" : "none";
        const query = { prefix, after, states, hasLateTimer: timers === "late" } as const;
        return await pageOf(await shardsFor(input), query, limit);
      },
    }),
    route("GET", `${path}/:type/session`, {
      summary: "Shows a session's state, timers, events and owner.",
      scope: "operate",
      query: keyQuery,
      handler: async (input) => detailsOf(await shardsFor(input), input.query.key),
    }),
    route("POST", `${path}/:type/session/retry`, {
      summary: "Has a session's parked timers run again.",
      query: keyQuery,
      async handler(input) {
        return { timers: await retryTimers(await shardsFor(input), input.query.key) };
      },
    }),
    route("DELETE", `${path}/:type/session`, {
      summary: "Deletes a session with its timers and events.",
      query: keyQuery,
      handler: async (input) => deleteOne(await shardsFor(input), input.query.key, newId()),
    }),
  ]);
}
