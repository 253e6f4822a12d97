/** `mycnet sessions migrate`. */
import { textOf } from "@mycnet/protocols/text";
import { hasTrait } from "../../../core/kernel/error_traits.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { backOff } from "../../../core/kit/time.ts";
import {
  addCounts,
  emptyCounts,
  type MigrationCounts,
  type MigrationStep,
} from "../../../plugins/shared/views/migration_views.ts";
import type { CommandContext } from "../../command.ts";
import { printable } from "../../output.ts";
import { ask, dataOptions, showKey } from "./session_data.ts";

/** The options of the subcommand. */
export const migrationOptions = {
  ...dataOptions,
  "dry-run": { type: "boolean", description: "With migrate: check and count, but store nothing." },
} as const;

type Context = CommandContext<typeof migrationOptions>;

/** How long a migration that has begun waits for the cluster, in ms. */
const outageMs = 120_000;
const retries = { initial: 500, cap: 5000, least: 0.5 };

/** Stores all sessions of a type in the version of its hosts. @throws `conflict` if any has failed. */
export async function migrate(context: Context, type: string): Promise<void> {
  const { out, options: { "dry-run": dryRun } } = context;
  const total = emptyCounts();
  let step = await requestStep(context, "");
  addCounts(total, step);
  while (step.next !== undefined) {
    const shards = `${step.finishedShards}/${step.shards} shards`;
    if (!out.json) out.note(`${shards}: ${summaryOf(context, total)} so far.`);
    step = await retryStep(context, step.next);
    addCounts(total, step);
  }
  if (out.json) out.value({ type, stateVersion: step.stateVersion, dryRun, ...total });
  else showResult(context, total, step.stateVersion);
  if (total.failed === 0) return;
  throw new MycnetError(
    "conflict",
    `${total.failed} of the "${type}" sessions cannot be migrated`,
    {
      remedy: "They are unchanged. Correct migrate or those sessions, and run the command again.",
    },
  );
}

function requestStep(context: Context, after: string): Promise<MigrationStep> {
  return ask(context, "POST /api/v1/sessions/:type/migrate", {
    params: { type: context.positionals[1] },
    query: { after, dryRun: context.options["dry-run"] },
  });
}

async function retryStep(context: Context, after: string): Promise<MigrationStep> {
  const { out, runtime: { host }, signal } = context;
  const untilMs = host.now() + outageMs;
  for (let failures = 0;; failures++) {
    try {
      return await requestStep(context, after);
    } catch (error) {
      const isTransient = hasTrait(error, "transient", "closed");
      if (!isTransient || signal.aborted || host.now() >= untilMs) throw error;
      if (!out.json) out.note(printable(`Retrying: ${textOf(error)}`));
      await backOff(host, retries, failures, signal);
    }
  }
}

function summaryOf({ options }: Context, { sessions, migrated, failed }: MigrationCounts): string {
  const verb = options["dry-run"] ? "to migrate" : "migrated";
  return `${sessions} sessions, ${migrated} ${verb}, ${failed} failed`;
}

function showResult(context: Context, total: MigrationCounts, stateVersion: number): void {
  const { out, options } = context;
  const { failures, failed, versions, sessions } = total;
  if (failed > 0) out.table(["KEY", "PROBLEM"], failures.map((it) => [showKey(it.key), it.reason]));
  if (failed > failures.length) out.note(`Only the first ${failures.length} are listed.`);
  const rows = Object.entries(versions).map(([version, count]) => [version, `${count}`]);
  if (rows.length > 0) out.table(["STATE VERSION", "SESSIONS"], rows);
  out.line(`${options["dry-run"] ? "Dry run" : "Done"}: ${summaryOf(context, total)}.`);
  if (stateVersion > 1 && versions[stateVersion] === sessions) {
    out.note(`All have state version ${stateVersion}. Only older backups still need migrate.`);
  }
}
