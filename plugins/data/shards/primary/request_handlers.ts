/** The common types of the code that answers requests on a shard's primary. */
import { MycnetError } from "../../../../core/mod.ts";
import type { InputOf, ResultOf, ShardRequests } from "../requests/requests.ts";
import type { RunQuery } from "../queries/query_scheduler.ts";
import { restoreProblem } from "../term/restore_state.ts";
import type { Eventual } from "../../sessions/handlers/session_type.ts";
import type { Primary } from "../hosting/hosted_shard.ts";

/** The handlers of some requests. */
export type ShardHandlers<Names extends keyof ShardRequests> = {
  readonly [R in Names]: (
    primary: Primary,
    input: InputOf<R>,
    runQuery: RunQuery,
    /** The admin token or the node that asks. */
    by: string,
  ) => Eventual<ResultOf<R>>;
};

/** @throws `unavailable` if the shard is moving, or being restored or repaired. */
export function checkServing({ type, term, repair }: Primary): void {
  if (!term.isOpen) throw term.notOwner(false);
  if (term.needsRepair) throw new MycnetError("unavailable", repair.problem!);
  if (term.restore.phase === "open") return;
  throw new MycnetError("unavailable", restoreProblem(type.name, term.restore)!);
}
