/** Schemas of view requests and responses between nodes. They are JSON, validated on receipt. */
import { shorten } from "@mycnet/protocols/text";
import { Buffer } from "node:buffer";
import { z } from "zod";
import { boundedInt, boundedNumber, stringUpTo } from "../../../../core/mod.ts";
import { historyLength, levels } from "../../../../core/node/recorder.ts";
import { maxAnswerBytes, maxEvents, maxListed, maxTables } from "./limits.ts";

const name = stringUpTo(255);
/** A truncated string. It is cloned, because a slice would keep the whole string in memory. */
const truncatedString = (most: number) =>
  z.string().transform((it) => it.length > most ? structuredClone(shorten(it, most)) : it);
const text = truncatedString(1001);
const time = boundedNumber(0, 8e15).transform(Math.floor);
const health = z.enum(["healthy", "degraded", "unhealthy"]);
const level = z.enum(levels);
/** Small enough that sums and rates stay finite. */
const figure = boundedNumber(-1e18, 1e18);
/**
 * Truncated rather than rejected, like events, because untrusted peers can influence what an honest
 * node reports.
 */
const label = truncatedString(255);
const event = z.lazy(() =>
  z.looseObject({
    at: time,
    type: label,
    node: label.optional().catch(undefined),
    reason: text.optional().catch(undefined),
  }).transform((it): typeof it =>
    JSON.stringify(it).length <= 4096
      ? it
      : { at: it.at, type: it.type, node: it.node, reason: it.reason, cut: true }
  )
);

/** See `NodeAction`. */
export const actionSchema = z.lazy(() =>
  z.discriminatedUnion("do", [
    z.strictObject({ do: z.enum(["drain", "restart", "remove"]) }),
    z.strictObject({
      do: z.literal("strategy"),
      balancer: name.optional(),
      service: name.optional(),
    }),
    z.strictObject({ do: z.literal("logLevel"), level }),
    z.strictObject({
      do: z.literal("config"),
      key: name.regex(
        /^(node|plugins|profiles)(\.[\w-]+)+$/,
        "must be a dotted key such as plugins.services.balancer",
      ),
      value: z.unknown().optional(),
    }),
  ])
);

/** The schema of a view request. */
export const questionSchema = z.lazy(() =>
  z.discriminatedUnion("ask", [
    z.object({ ask: z.literal("digest"), after: name.optional() }),
    z.object({
      ask: z.literal("lines"),
      after: name.optional(),
      most: boundedInt(0),
      level,
      request: name.optional(),
      search: name.optional(),
    }),
    z.object({ ask: z.literal("clock"), at: time }),
    z.object({ ask: z.literal("view"), view: name }),
    z.object({ ask: z.literal("restarting"), by: name }),
    z.object({ ask: z.literal("drained") }),
    z.object({ ask: z.literal("action"), action: actionSchema, by: name }),
  ])
);
/** A view request. */
export type Question = z.infer<typeof questionSchema>;

function historyPageOf<T>(item: z.ZodType<T>, most: number) {
  return z.object({ items: z.array(item).max(most).readonly(), last: name, dropped: z.number() });
}

/** The response to `clock`. */
export const clockSchema = z.lazy(() => z.object({ at: time, agreedAt: time, uptimeMs: time }));

/** The response to `lines`. */
export const linesSchema = z.lazy(() =>
  historyPageOf(
    z.object({ at: time, level, message: text, fields: z.record(z.string(), z.unknown()) }),
    historyLength,
  )
);

/** The summary that a survey polls from each node. Counters start at zero when the node starts. */
export const digestSchema = z.lazy(() =>
  z.object({
    at: time,
    startedAt: time,
    processorMs: figure,
    draining: z.boolean(),
    drained: z.boolean().optional(),
    supervised: z.boolean(),
    logLevel: level,
    failing: z.array(
      z.object({
        check: label,
        status: health,
        reason: text,
        refusesWrites: z.boolean().optional(),
      }),
    ).max(100),
    methods: z.array(z.object({
      service: label,
      method: label,
      calls: figure,
      errors: figure,
      hasFailedLately: z.boolean().optional(),
      p50Ms: figure.optional(),
      p99Ms: figure.optional(),
    })).max(maxListed),
    links: z.array(z.object({
      to: label,
      transport: label,
      via: label.optional(),
      health,
      roundTripMs: figure.optional(),
      profile: label,
      bytes: figure,
    })).max(maxListed),
    hyphae: z.array(
      z.object({
        id: label,
        version: label,
        release: z.int().optional(),
        datacenter: label.optional(),
        rack: label.optional(),
      }),
    ).max(maxListed),
    misses: z.array(label).max(maxListed),
    tables: z.array(label).max(maxTables),
    events: historyPageOf(
      event,
      maxEvents,
    ),
  })
);
/** See {@linkcode digestSchema}. */
export type Digest = z.infer<typeof digestSchema>;

/**
 * Returns the latest items that fit in half a response. An oversized response would fail on every
 * retry.
 */
export function latestThatFit<T>(items: readonly T[]): T[] {
  let bytes = 0;
  const isBeyond = (it: T) => (bytes += Buffer.byteLength(JSON.stringify(it))) > maxAnswerBytes / 2;
  return items.slice(items.findLastIndex(isBeyond) + 1);
}
