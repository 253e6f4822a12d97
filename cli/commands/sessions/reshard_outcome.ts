/** Tells how a resharding has ended, from what its node and the cluster's records say. */
import { MycnetError, type ReshardReport, type SessionLayout } from "../../../core/mod.ts";
import type { OwnRun } from "../../../plugins/data/sessions/reshard/routes.ts";
import { describeLayout } from "../../../plugins/shared/shards/layout.ts";

/** A type's stored layout and plan, with the latest resharding that the node has run. */
export interface ReshardStatus extends SessionLayout {
  readonly resharding?: SessionLayout | undefined;
  readonly run?: OwnRun | undefined;
}

/** Returns the node's run, unless it has restarted or begun another. */
export function ownRun(checked: ReshardReport, { run }: ReshardStatus): OwnRun | undefined {
  const isOwn = run !== undefined && isSame(run.report.from, checked.from) &&
    isSame(run.report.to, checked.to);
  return isOwn ? run : undefined;
}

/** Returns the last report, or undefined while it goes on. @throws if it has failed. */
export function outcomeOf(
  type: string,
  checked: ReshardReport,
  status: ReshardStatus,
): ReshardReport | undefined {
  const run = ownRun(checked, status);
  if (run?.hasEnded === false) return undefined;
  if (run !== undefined && run.failure === undefined) return run.report;
  const isFollowed = status.run !== undefined && isSame(status.run.report.from, checked.to);
  if (isSame(status, checked.to) || isFollowed) return { ...checked, phase: "indexing" };
  if (status.resharding !== undefined) return undefined;
  if (run === undefined && !isSame(status, checked.from)) {
    const message = `another resharding has given "${type}" ${describeLayout(status)}`;
    throw new MycnetError("conflict", message, { remedy: "Check which of the two is wanted." });
  }
  const { code = "unavailable", message = "its node has stopped", remedy } = run?.failure ?? {};
  throw new MycnetError(code, `"${type}" keeps its ${describeLayout(status)}: ${message}`, {
    remedy: remedy ?? "Run the command again.",
  });
}

function isSame(a: SessionLayout, b: SessionLayout): boolean {
  return describeLayout(a) === describeLayout(b);
}
