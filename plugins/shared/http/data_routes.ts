/** The common parts of the admin routes of queues and workflows. */
import { z } from "zod";
import { didYouMean, MycnetError } from "../../../core/mod.ts";
import type { AuditEntry } from "../node/audit.ts";
import type { AdminRouteInput } from "./router.ts";

/** A request to a route, without its validated input. */
export type Visit = Pick<AdminRouteInput, "params" | "visitor" | "request">;

/** Writes an entry to this node's audit logs. */
export type Audit = (entry: Omit<AuditEntry, "node" | "type">) => void;

/** An id is in the query and not in the path, because it may be `..`. */
export const idQuery: z.ZodType<{ id: string }> = z.lazy(() => z.strictObject({ id: z.string() }));

/** A cursor of runs has a part for each shard of their workflow. */
const maxCursorLength = 12_000;

/** Returns the schema of a cursor. Other text would start a listing at an arbitrary place. */
export function cursorField(pattern: RegExp): z.ZodDefault<z.ZodString> {
  const isCursor = (text: string): boolean =>
    text === "" || (text.length <= maxCursorLength && pattern.test(text));
  return z.string().refine(isCursor, "must be the `next` of the previous page").default("")
    .describe("The `next` of the previous page.");
}

/** Returns the query of a paged listing of one state. @param cursor matches each `next`. */
export function listQuery<State extends string>(
  states: readonly State[],
  cursor: RegExp,
): z.ZodType<{ state: State; after: string; limit: number }> {
  return z.lazy(() =>
    z.strictObject({
      state: z.enum(states),
      after: cursorField(cursor),
      limit: z.coerce.number().int().min(1).max(1000).default(100),
    })
  );
}

/** Returns the audit entry for an access to users' data. */
export function accessEntry(visit: Visit, what: string, reason: string): Parameters<Audit>[0] {
  const act = visit.request.method === "POST" ? "write" : "read";
  return { act, what, reason, allowed: true, token: visit.visitor.name };
}

/** Returns the error for a name that is not among the known ones. */
export function unknownName(
  kind: "queue" | "workflow",
  name: string,
  known: readonly string[],
): MycnetError {
  const message = `there is no ${kind} ${JSON.stringify(name)}${didYouMean(name, known)}`;
  return new MycnetError("not_found", message, { remedy: `\`mycnet ${kind}s\` lists them.` });
}
