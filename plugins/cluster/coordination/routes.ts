/** The admin routes that every coordination engine has: its status and its cron jobs. */
import { z } from "zod";
import { json } from "../../shared/http/problem.ts";
import type { Coordination, Scope } from "../../../core/mod.ts";
import { cronRecords } from "../../shared/coordination/cron_records.ts";
import { awaitRun, startRun } from "../../shared/coordination/manual_runs.ts";
import { RequestLimit } from "../../shared/http/request_limit.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";

const path = "/api/v1/coordination";

const job = z.string().min(1).max(200).describe("The job's name.");
const startBody = z.strictObject({ job });
const runQuery = z.strictObject({
  job,
  at: z.coerce.number().int().min(0).describe("The `at` timestamp that identifies the run."),
  waitMs: z.coerce.number().int().min(0).max(20_000).default(0)
    .describe("How long to wait for the run to end, in milliseconds."),
});

/** What the routes use of their plugin's scope. */
type RouteScope = Pick<Scope<unknown, Record<never, never>>, "host" | "signal">;

/** Creates the routes of an engine. */
export function coordinationRoutes(scope: RouteScope, engine: Coordination) {
  const starts = new RequestLimit(64, "requests to run a job");
  const waits = new RequestLimit(64, "requests waiting for a job");
  const setup = (request: Request) => ({
    host: scope.host,
    engine,
    signal: AbortSignal.any([request.signal, scope.signal]),
  });
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Shows the consensus leader and voters.",
      view: "coordination",
      handler: () => engine.status(),
    }),
    typedRoute("GET", `${path}/jobs`, {
      summary: "Lists cron jobs and their runs.",
      view: "jobs",
      handler: async () => ({ jobs: await cronRecords(engine) }),
    }),
    typedRoute("POST", `${path}/jobs/run`, {
      summary: "Triggers one run of a cron job now.",
      body: startBody,
      async handler({ request, body: { job } }) {
        using _slot = starts.enter();
        return json({ job, run: await startRun(setup(request), job) }, 202);
      },
    }),
    typedRoute("GET", `${path}/jobs/run`, {
      summary: "Waits for a run of a cron job to end.",
      query: runQuery,
      async handler({ request, query: { job, at, waitMs } }) {
        using _slot = waits.enter();
        return { job, run: await awaitRun(setup(request), job, at, waitMs) };
      },
    }),
  ]);
}
