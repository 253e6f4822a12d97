/** `mycnet cron run`: starts a job now and reports how the run ended. */
import { type CronRun, MycnetError, parseDuration } from "../../../core/mod.ts";
import { AdminClient, adminOptions, explainMissingRoute } from "../../admin_client.ts";
import type { CommandContext, OptionSpecs } from "../../command.ts";
import { exitCodes, printable, printableJson } from "../../output.ts";

/** How long one request waits for the end of the run, in ms. */
const pollMs = 15_000;
/** How long the node may take to answer, in ms: it may have to wait for a quorum several times. */
const responseTimeoutMs = 120_000;

/** The options of `mycnet cron`. */
export const cronOptions = {
  detach: { type: "boolean", description: "run: return once the job has started." },
  timeout: {
    type: "string",
    value: "TIME",
    description: "run: stop waiting after this time, such as 5m. The job keeps running.",
  },
  ...adminOptions,
} as const satisfies OptionSpecs;

function outcomeOf({ state, node, tookMs, error }: CronRun): string {
  switch (state) {
    case "running":
      return `started on ${node}.`;
    case "done":
      return `finished on ${node} in ${tookMs} ms.`;
    case "failed":
      return `failed on ${node} after ${tookMs} ms: ${error}`;
    case "lost":
      return `was lost: ${node} stopped or left the cluster before the run ended.`;
  }
}

/** Runs a job. @returns the exit code, which is 1 if the run failed or was lost. */
export async function runJob(
  context: CommandContext<typeof cronOptions>,
  job: string,
): Promise<number> {
  const { out, runtime: { host }, options: { detach, timeout } } = context;
  if (detach && timeout !== undefined) {
    throw new MycnetError("usage", "--detach does not wait, so it takes no --timeout");
  }
  const limitMs = timeout === undefined ? Infinity : parseDuration(timeout, "--timeout");
  const client = await AdminClient.open(context);
  const title = `Job ${printableJson(job)}`;
  let { run } = await client.call("POST /api/v1/coordination/jobs/run", {
    body: { job },
    limitMs: responseTimeoutMs,
  })
    .catch(explainMissingRoute("mycnet cron run"));
  const untilMs = host.now() + limitMs;
  if (!detach && !out.json && run.state === "running") {
    out.note(`${title} ${printable(outcomeOf(run))} Ctrl-C stops waiting; the job keeps running.`);
  }
  const remedy = "The job keeps running. `mycnet cron <job>` shows its result.";
  while (!detach && run.state === "running") {
    const waitMs = Math.ceil(Math.min(pollMs, untilMs - host.now()));
    if (waitMs <= 0) {
      const message = `the job ${
        JSON.stringify(job)
      } is still running on ${run.node} after ${timeout}`;
      throw new MycnetError("timeout", message, { remedy });
    }
    ({ run } = await client.call("GET /api/v1/coordination/jobs/run", {
      query: { job, at: run.at, waitMs },
      limitMs: responseTimeoutMs,
    }).catch(
      (cause) => {
        if (!(cause instanceof MycnetError)) throw cause;
        throw new MycnetError(cause.code, cause.message, { cause, remedy });
      },
    ));
  }
  if (out.json) out.value({ job, run });
  else out.line(`${title} ${printable(outcomeOf(run))}`);
  return run.state === "failed" || run.state === "lost" ? exitCodes.failed : exitCodes.ok;
}
