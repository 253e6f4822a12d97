/** The admin routes of members and gossip. A payload is text, or base64 in `payloadBase64`. */
import { z } from "zod";
import { json, problemOf, problemResponse } from "../../../shared/http/problem.ts";
import { eventResponse } from "../../../shared/http/event_stream.ts";
import {
  type Host,
  type Membership,
  MycnetError,
  type QueryReply,
  requiredDuration,
} from "../../../../core/mod.ts";
import { noMember } from "./gossip.ts";
import {
  type AdminRouteInput,
  type RawQueryInput,
  typedGroup,
  typedRoute,
} from "../../../shared/http/router.ts";
import type { EventResponse } from "../../../shared/http/route_types.ts";

/** A reply to a query, as JSON. */
type ShownReply = { kind: "ack"; from: string } | {
  kind: "response";
  from: string;
  payload?: string;
  payloadBase64: string;
};

const root = "/api/v1/network";

const name = z.string().min(1).max(255);
const payload = {
  payload: z.string().max(4096).optional(),
  payloadBase64: z.base64().max(4096).optional(),
};
const bodies = {
  join: z.lazy(() =>
    z.strictObject({ addresses: z.array(z.string().min(1).max(300)).min(1).max(64) })
  ),
  leave: z.strictObject({}),
  forceLeave: z.strictObject({ id: name, prune: z.boolean().default(false) }),
  event: z.strictObject({ name, ...payload, coalesce: z.boolean().default(true) }),
  query: z.lazy(() =>
    z.strictObject({
      name,
      ...payload,
      nodes: z.array(name).max(1000).optional(),
      tags: z.record(z.string(), z.string().max(255)).optional(),
      ack: z.boolean().default(false),
      timeout: requiredDuration({ minMs: 1, maxMs: 600_000 }).optional(),
    })
  ),
  keyring: z.lazy(() =>
    z.strictObject({
      operation: z.enum(["install", "use", "remove"]),
      key: z.string().min(1).max(64),
    })
  ),
};

export interface RouteDependencies {
  readonly host: Host;
  readonly membership: Membership;
  /** Returns this node's gossip address, health and counters. */
  readonly own: () => { readonly node: string; readonly [field: string]: unknown };
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

function bytesOf(
  body: { payload?: string | undefined; payloadBase64?: string | undefined },
): Uint8Array {
  if (body.payload !== undefined && body.payloadBase64 !== undefined) {
    throw new MycnetError(
      "invalid_argument",
      "payload: cannot be combined with payloadBase64; send only one",
    );
  }
  return body.payloadBase64 === undefined
    ? new TextEncoder().encode(body.payload ?? "")
    : Uint8Array.fromBase64(body.payloadBase64);
}

/** Encodes a payload as base64, and also as text if it is valid UTF-8. */
function shownPayload(bytes: Uint8Array): { payload?: string; payloadBase64: string } {
  const payloadBase64 = Uint8Array.from(bytes).toBase64();
  try {
    const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
    return { payload: decoder.decode(bytes), payloadBase64 };
  } catch {
    return { payloadBase64 };
  }
}

/** Converts a query reply to JSON. */
export function shownReply(reply: QueryReply): ShownReply {
  return reply.kind === "ack"
    ? { kind: "ack", from: reply.from }
    : { kind: "response", from: reply.from, ...shownPayload(reply.payload) };
}

/** Sends a query and streams its replies as server-sent events. */
function streamQuery(
  { host, membership, signal }: RouteDependencies,
  { request, body }: AdminRouteInput<z.output<typeof bodies.query>>,
): EventResponse<ShownReply> {
  const ended = AbortSignal.any([request.signal, signal]);
  const replies = membership.query(body.name, bytesOf(body), {
    ack: body.ack,
    signal: ended,
    ...(body.nodes === undefined ? {} : { nodes: body.nodes }),
    ...(body.tags === undefined ? {} : { tags: body.tags }),
    ...(body.timeout === undefined ? {} : { timeoutMs: body.timeout }),
  })[Symbol.asyncIterator]();
  return eventResponse<ShownReply>(host, {
    async next() {
      const { done, value } = await replies.next();
      return done ? { done: true } : { done: false, value: shownReply(value) };
    },
    problem: problemOf,
    finished: () => void replies.return?.(),
  });
}

function roundTrip(membership: Membership, from = "", to = "") {
  for (const id of [from, to]) {
    if (membership.member(id) === undefined) throw noMember(id, membership.members());
  }
  const distanceMs = membership.distanceMs(from, to);
  if (distanceMs === undefined) {
    throw new MycnetError(
      "unavailable",
      `no network coordinates for ${from} and ${to} yet; they are computed from probes`,
    );
  }
  return { from, to, distanceMs };
}

function memberRoutes(membership: Membership) {
  const path = `${root}/members` as const;
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists members with their phi (failure suspicion) values.",
      view: "members",
      handler: () => ({ members: membership.members() }),
    }),
    // The name of a Serf member may contain slashes.
    typedRoute("GET", `${path}/:id{.+}`, {
      summary: "Shows a member.",
      handler: ({ params: { id } }) =>
        membership.member(id) ?? problemResponse(problemOf(noMember(id, membership.members()))),
    }),
  ]);
}

function gossipRoutes(dependencies: RouteDependencies) {
  const { membership } = dependencies;
  const path = `${root}/gossip` as const;
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Shows this node's gossip state.",
      view: "gossip",
      handler: () => dependencies.own(),
    }),
    typedRoute("GET", `${path}/rtt`, {
      summary: "Estimates the round-trip time between the members ?from= and &to=.",
      documented: { query: z.lazy(() => z.object({ from: z.string(), to: z.string() })) },
      handler: ({ query }: RawQueryInput<"from" | "to">) =>
        roundTrip(membership, query.from, query.to),
    }),
    typedRoute("GET", `${path}/keyring`, {
      summary: "Lists the gossip keys installed on the members.",
      scope: "operate",
      handler: () => membership.keyring("list"),
    }),
    typedRoute("POST", `${path}/keyring`, {
      summary: "Changes the members' gossip keys.",
      body: bodies.keyring,
      handler: ({ body }) => membership.keyring(body.operation, body.key),
    }),
    typedRoute("POST", `${path}/join`, {
      summary: "Joins members by their gossip addresses.",
      body: bodies.join,
      handler: async ({ body }) => ({
        joined: await membership.join(body.addresses),
        members: membership.members().length,
      }),
    }),
    typedRoute("POST", `${path}/leave`, {
      summary: "Leaves the gossip pool. The node keeps running.",
      body: bodies.leave,
      handler: () => membership.leave().then(() => ({ left: true })),
    }),
    typedRoute("POST", `${path}/force-leave`, {
      summary: "Marks a failed member as left.",
      body: bodies.forceLeave,
      handler: ({ body: { id, prune } }) =>
        membership.forceLeave(id, prune).then(() => ({ id, left: true })),
    }),
    typedRoute("POST", `${path}/event`, {
      summary: "Broadcasts a user event to all members.",
      body: bodies.event,
      handler({ body }) {
        membership.event(body.name, bytesOf(body), body.coalesce);
        return json({ sent: true }, 202);
      },
    }),
    typedRoute("POST", `${path}/query`, {
      summary: "Sends a query to all members.",
      body: bodies.query,
      handler: (input) => streamQuery(dependencies, input),
    }),
  ]);
}

/** Creates the route groups. */
export function membershipRoutes(dependencies: RouteDependencies) {
  return [memberRoutes(dependencies.membership), gossipRoutes(dependencies)];
}
