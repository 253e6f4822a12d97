/** `mycnet sessions migrate`. */
import { MycnetError } from "../../../core/mod.ts";
import {
  addCounts,
  emptyCounts,
  type MigrationCounts,
  type MigrationStep,
} from "../../../plugins/shared/views/migration_views.ts";
import type { CommandContext } from "../../command.ts";
import { ask, dataOptions, showKey } from "./session_data.ts";
import { Steps } from "./steps.ts";

/** The options of the subcommand. */
export const migrationOptions = {
  ...dataOptions,
  "dry-run": {
    type: "boolean",
    description: "With import, delete-many, undo, migrate, reshard, trim-history: only check.",
  },
} as const;

type Context = CommandContext<typeof migrationOptions>;

/** Stores all sessions of a type in the version of its hosts. @throws `conflict` if any has failed. */
export async function migrate(context: Context, type: string): Promise<void> {
  const { out, options: { "dry-run": dryRun } } = context;
  const total = emptyCounts();
  const steps = new Steps(context);
  let step = await steps.run(() => requestStep(context, ""));
  addCounts(total, step);
  while (step.next !== undefined) {
    const shards = `${step.finishedShards}/${step.shards} shards`;
    steps.showProgress(`${shards}: ${summaryOf(context, total)}`);
    step = await steps.run(() => requestStep(context, step.next!));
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
