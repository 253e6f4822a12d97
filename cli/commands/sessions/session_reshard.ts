/** `mycnet sessions reshard`. */
import prettyBytes from "pretty-bytes";
import { hasTrait, logLimits, MycnetError, type ReshardReport, textOf } from "../../../core/mod.ts";
import { describeLayout } from "../../../plugins/shared/shards/layout.ts";
import { AdminClient } from "../../admin_client.ts";
import type { CommandContext } from "../../command.ts";
import { printable } from "../../output.ts";
import { formatTimeSpan } from "../../time_span.ts";
import { outcomeOf, ownRun } from "./reshard_outcome.ts";
import { ask } from "./session_data.ts";
import { migrationOptions } from "./session_migration.ts";
import { Steps } from "./steps.ts";

const pollMs = 250;
const route = "/api/v1/sessions/:type/reshard";

/** The options of the subcommand. */
export const reshardOptions = {
  ...migrationOptions,
  shards: { type: "string", value: "N", description: "With reshard: the new number of shards." },
  partitioned: { type: "boolean", description: "With reshard: place keys by their partition." },
  unpartitioned: { type: "boolean", description: "With reshard: place each key by itself." },
  "drop-history": { type: "boolean", description: "With reshard: give up the recorded changes." },
  cancel: { type: "boolean", description: "With reshard: cancel the one that is running." },
} as const;

type Context = CommandContext<typeof reshardOptions>;

/** The subcommand. */
export const reshardCommands = {
  reshard: (context: Context, type: string): Promise<void> =>
    context.options.cancel ? cancelAlone(context, type) : reshard(context, type),
};

async function reshard(context: Context, type: string): Promise<void> {
  const { out, options } = context;
  const body = {
    ...layoutOption(context),
    dropHistory: options["drop-history"],
    dryRun: options["dry-run"],
  };
  const steps = new Steps(context);
  const checked = await steps.run(() => ask(context, `POST ${route}`, { params: { type }, body }));
  if (!out.json) out.line(printable(describeCheck(type, checked)));
  const isOver = body.dryRun || checked.phase === "unchanged";
  const report = isOver ? checked : await follow(context, steps, type, checked).catch((error) => {
    return context.signal.aborted ? cancelOnInterrupt(context, type, error) : Promise.reject(error);
  });
  if (out.json) out.value({ type, ...report });
  else if (!isOver) out.line(printable(describeResult(type, report)));
}

function layoutOption({ options }: Context): { shards?: number; partitioned?: boolean } {
  const { shards, partitioned, unpartitioned } = options;
  if (partitioned && unpartitioned) {
    throw new MycnetError("usage", "--partitioned: cannot be combined with --unpartitioned");
  }
  if (shards === undefined && !partitioned && !unpartitioned) {
    const message = "sessions reshard: expected --shards, --partitioned or --unpartitioned";
    throw new MycnetError("usage", message);
  }
  if (shards !== undefined && (!/^[1-9]\d*$/.test(shards) || Number(shards) > logLimits.shards)) {
    const message = `--shards: expected a number from 1 to ${logLimits.shards}, not "${shards}"`;
    throw new MycnetError("usage", message);
  }
  return {
    ...shards !== undefined && { shards: Number(shards) },
    ...(partitioned || unpartitioned) && { partitioned: partitioned === true },
  };
}

/** Waits for the end. If the node has restarted, the cluster's records tell how it has ended. */
async function follow(
  context: Context,
  steps: Steps,
  type: string,
  checked: ReshardReport,
): Promise<ReshardReport> {
  for (;;) {
    await context.runtime.host.sleep(pollMs, context.signal);
    const status = await steps.run(() => ask(context, `GET ${route}`, { params: { type } }))
      .catch((cause) => Promise.reject(outcomeUnknown(type, cause)));
    const outcome = outcomeOf(type, checked, status);
    if (outcome !== undefined) return outcome;
    const run = ownRun(checked, status);
    if (run !== undefined) steps.showProgress(describeProgress(run.report));
  }
}

function outcomeUnknown(type: string, cause: unknown): unknown {
  if (!hasTrait(cause, "transient", "closed")) return cause;
  const message = `whether "${type}" was resharded is unknown: ${textOf(cause)}`;
  const remedy = "Run `mycnet sessions` on another node, which shows the type's shards.";
  return new MycnetError("unavailable", message, { cause, remedy });
}

async function cancelOnInterrupt(context: Context, type: string, cause: unknown): Promise<never> {
  await cancel({ ...context, signal: new AbortController().signal }, type);
  throw cause;
}

function cancelAlone(context: Context, type: string): Promise<void> {
  const others = ["shards", "partitioned", "unpartitioned", "drop-history", "dry-run"] as const;
  const other = others.find((it) => context.options[it]);
  if (other === undefined) return cancel(context, type);
  throw new MycnetError("usage", `--cancel: cannot be combined with --${other}`);
}

async function cancel(context: Context, type: string): Promise<void> {
  const { out } = context;
  const client = await AdminClient.open(context);
  const { isCancelled } = await client.call(`DELETE ${route}`, { params: { type } });
  if (out.json) out.value({ type, isCancelled });
  else if (isCancelled) out.line(printable(`Cancelled. "${type}" keeps its shards.`));
  else out.line(printable(`Nothing was cancelled: "${type}" is not being copied.`));
}

function describeCheck(type: string, report: ReshardReport): string {
  const { phase, from, to, sessions, bytes, estimatedPauseMs } = report;
  if (phase === "unchanged") return `"${type}" has ${describeLayout(from)} already.`;
  return `"${type}" goes from ${describeLayout(from)} to ${describeLayout(to)}. ` +
    `It has ${sessions} sessions (${prettyBytes(bytes)}), ` +
    `so calls will wait for about ${formatTimeSpan(estimatedPauseMs)}.`;
}

function describeProgress({ phase, copiedSessions, sessions }: ReshardReport): string {
  // They were counted while the type still served.
  const total = Math.max(sessions, copiedSessions);
  return `Now ${phase}; copied ${copiedSessions} of ${total} sessions`;
}

function describeResult(type: string, { phase, to, pauseMs }: ReshardReport): string {
  const pause = pauseMs === undefined ? "" : ` Calls waited for ${formatTimeSpan(pauseMs)}.`;
  const indexes = phase === "done" ? "" : ` \`mycnet sessions ${type}\` shows whether it is ready.`;
  return `Done: "${type}" has ${describeLayout(to)}.${pause}${indexes}`;
}
