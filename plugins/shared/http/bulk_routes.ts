/** The admin routes that count or change many jobs or runs. One request works for a bounded time. */
import { z } from "zod";
import type { Host } from "../../../core/mod.ts";
import { accessEntry, type Audit, cursorField, type Visit } from "./data_routes.ts";
import { typedRoute } from "./router.ts";

/** A request starts no further page after this time, in ms. */
export const bulkWorkMs = 2000;

/** A time with its zone, so that it means the same on every machine, or a day in UTC. */
export const isoTime: RegExp = /^\d{4}-\d\d-\d\d(T[\d:.]+(Z|[+-]\d\d:\d\d))?$/;

const dayMs = 24 * 3600_000;

/** Returns the time before which a range ends. A day as its end is included. */
export function rangeEndOf(text: string): number {
  return Date.parse(text) + (text.includes("T") ? 0 : dayMs);
}

/** Selects the jobs or runs of one state. Times are in ms since 1970. */
export interface BulkSelection<State extends string> {
  readonly state: State;
  readonly key?: string | undefined;
  readonly version?: number | undefined;
  readonly since?: number | undefined;
  readonly until?: number | undefined;
  /** The `next` of the previous page, or the empty string. */
  readonly after: string;
}

/** The outcome of a page, or of a request. Without `next`, the operation is complete. */
export interface BulkCounts {
  readonly matched: number;
  readonly changed: number;
  readonly next?: string | undefined;
  /** Of a first page: the cursor that walks through the same selection again. */
  readonly start?: string | undefined;
}

/** The query fields with which a change reaches only what a count has found. */
export interface ConfirmedSelection {
  readonly after?: string | undefined;
  readonly until?: string;
}

/** The queue or workflow that a request names. */
export interface BulkTarget<Action extends string, State extends string> {
  /** Its name in the audit log, such as `queues/emails`. */
  readonly what: string;
  page(request: BulkSelection<State> & { readonly action: Action | "count" }): Promise<BulkCounts>;
}

/** Options of {@linkcode bulkRoutes}. */
export interface BulkRouteOptions<
  Action extends string,
  State extends string,
  Path extends string = string,
> {
  /** The path of one queue or workflow, with its parameter. */
  readonly path: Path;
  readonly noun: "jobs" | "runs";
  /** The states to which each action applies. */
  readonly states: Readonly<Record<Action | "count", readonly State[]>>;
  /** The states that old jobs or runs enter too, so that a cursor does not keep later ones out. */
  readonly reenteredStates: readonly State[];
  /** Matches each `next` of a page. */
  readonly cursor: RegExp;
  /** The schema of `key`, if there are keys. */
  readonly key?: () => z.ZodType<string>;
  readonly host: Pick<Host, "now" | "wallTime">;
  readonly audit: Audit;
  /** @throws `not_found` for an unknown name. */
  open(visit: Visit): Promise<BulkTarget<Action, State>>;
}

/**
 * Returns `GET <path>/count` and `POST <path>/bulk`.
 *
 * An operator confirms a count, and more may enter the state meanwhile. So the first answer of a
 * count has `selection`, the query fields that limit a change to what was there then.
 */
export function bulkRoutes<Action extends string, State extends string, Path extends string>(
  options: BulkRouteOptions<Action, State, Path>,
) {
  const { path, noun, states, host, audit } = options;
  const run = async (visit: Visit, action: Action | "count", selection: BulkSelection<State>) => {
    const { what, page } = await options.open(visit);
    // Before the work, because a request that fails may have changed some.
    audit(accessEntry(visit, `${what}/bulk-${action}/${describe(selection)}`, action));
    return await workThrough(host, selection.after, (after) => {
      return page({ ...selection, action, after });
    });
  };
  return [
    typedRoute("GET", `${path}/count`, {
      summary: `Counts the selected ${noun}. Repeat it with the answer's next, and add up.`,
      scope: "operate",
      query: z.lazy(() => selectionSchema(options)),
      async handler(it) {
        const { state, until = Infinity } = it.query;
        const end = Math.min(until, Math.floor(host.wallTime()) + 1);
        const { matched, next, start } = await run(it, "count", it.query);
        if (it.query.after !== "") return { matched, next };
        const isReentered = options.reenteredStates.includes(state);
        const selection: ConfirmedSelection = {
          after: start,
          ...isReentered && { until: new Date(end).toISOString() },
        };
        return { matched, next, selection };
      },
    }),
    typedRoute("POST", `${path}/bulk`, {
      summary: `Changes the selected ${noun}. Repeat it with the answer's next. To change only ` +
        "those of a count, add its selection to the query.",
      query: z.lazy(() => {
        const actions = Object.keys(states).filter((it) => it !== "count");
        return selectionSchema(options).extend({ action: z.enum(actions) })
          .superRefine(({ action, state }, context) => {
            const allowed: readonly string[] = states[action as Action];
            if (allowed.includes(state)) return;
            const message = `${action} applies only to ${allowed.join(", ")}`;
            context.addIssue({ code: "custom", path: ["state"], message });
          });
      }),
      handler: (it) => run(it, it.query.action as Action, it.query),
    }),
  ];
}

function selectionSchema<State extends string>(
  options: Pick<BulkRouteOptions<never, State>, "noun" | "states" | "key" | "cursor">,
) {
  const { noun, states, key, cursor } = options;
  const isTime = (text: string) => isoTime.test(text) && !Number.isNaN(Date.parse(text));
  const time = z.string().refine(isTime, "must be a time such as 2030-01-31T12:00Z");
  const unsupported = z.never("is not supported here");
  const at = noun === "jobs" ? "at" : "changedAt";
  return z.strictObject({
    state: z.enum(states.count),
    key: (key?.() ?? unsupported).optional(),
    version: (noun === "runs" ? z.coerce.number().int().min(1) : unsupported).optional(),
    since: time.transform((it) => Date.parse(it)).optional().describe(
      `Only those whose \`${at}\` is at or after this time.`,
    ),
    until: time.transform(rangeEndOf).optional().describe(
      `Only those whose \`${at}\` is before this time, or the end of this day.`,
    ),
    after: cursorField(cursor),
  });
}

/** Handles pages until there is no more, or the time is up. */
export async function workThrough(
  host: Pick<Host, "now">,
  after: string,
  handlePage: (after: string) => Promise<BulkCounts>,
): Promise<BulkCounts> {
  const endMs = host.now() + bulkWorkMs;
  let matched = 0;
  let changed = 0;
  let next: string | undefined = after;
  let start: string | undefined;
  do {
    const page: BulkCounts = await handlePage(next);
    matched += page.matched;
    changed += page.changed;
    if (next === "") start = page.start;
    next = page.next;
  } while (next !== undefined && host.now() < endMs);
  return { matched, changed, next, ...start && { start } };
}

/** Leaves out the cursor, so that the audit log merges the requests of one operation. */
function describe({ state, key, version, since, until }: BulkSelection<string>): string {
  const filter = new URLSearchParams();
  if (key !== undefined) filter.set("key", key);
  if (version !== undefined) filter.set("version", `${version}`);
  if (since !== undefined) filter.set("since", new Date(since).toISOString());
  if (until !== undefined) filter.set("until", new Date(until).toISOString());
  return filter.size === 0 ? state : `${state}?${filter}`;
}
