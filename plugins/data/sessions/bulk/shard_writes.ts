/** Applies the writes of a bulk operation on a shard's primary, in line with each session's calls. */
import { decode } from "@mycnet/protocols/codec";
import { formatIssues, MycnetError, parseValue } from "../../../../core/mod.ts";
import type {
  SessionWrite,
  WriteBatch,
  WriteOutcome,
} from "../../../shared/shards/bulk_requests.ts";
import { checkServing, type ShardHandlers } from "../data/shard_handlers.ts";
import { acceptState, busy, lockKey, refusalOf, writeState } from "../data/state_writer.ts";
import { isSameState } from "../history/shard_history.ts";
import type { Primary } from "../host/hosted_shard.ts";

/** How long a receipt outlives its retries, to allow for clock skew, in ms. */
const graceMs = 60_000;
const noResult = new Uint8Array();

/** The request of bulk operations. */
export const shardWrites: ShardHandlers<"writeSessions"> = {
  async writeSessions(primary, batch, _runQuery, by) {
    const { type, term, engine } = primary;
    if (engine !== undefined || type.name.startsWith("mycnet.")) {
      throw new MycnetError("invalid_argument", `"${type.name}" holds the runtime's own rows`, {
        remedy: "Name a type from defineSession.",
      });
    }
    const outcomes = batch.writes.map((_, at) => apply(primary, batch, at, by));
    return await term.answer(await Promise.all(outcomes));
  },
};

async function apply(
  primary: Primary,
  batch: WriteBatch,
  at: number,
  by: string,
): Promise<WriteOutcome> {
  const { type, term } = primary;
  const { id, name, client, sequence: acknowledged } = batch;
  const { key, state, stateVersion = type.stateVersion, timers, expected } = batch.writes[at];
  const sequence = acknowledged + at;
  using lock = await lockKey(primary, key).catch(() => undefined);
  await term.prefetch(key);
  checkServing(primary);
  if (term.resultOf(client, sequence) !== undefined) return "changed";
  if (lock === undefined) return { reason: busy("the session").message };
  const record = term.recordOf(key);
  if (expected && !isSameState(expected, record)) return "conflict";
  try {
    const accepted = state && await acceptState(primary, key, { stateVersion, state });
    const after = accepted && { stateVersion: type.stateVersion, state: accepted };
    const replacesTimers = timers !== undefined && expected !== null;
    if (isSameState(record, after) && !replacesTimers && !batch.eraseHistory) return "unchanged";
    if (expected === null && record !== undefined) return "conflict";
    if (timers !== undefined) await checkTimers(primary, timers);
    if (batch.dryRun) return "changed";
    const expires = Math.ceil(type.host.wallTime() + batch.retryMs + graceMs);
    const receipt = { client, sequence, acknowledged, expires, result: noResult };
    const erased = batch.eraseHistory ? [key] : undefined;
    await writeState(primary, key, accepted, { kind: "operator", name, id, by, erased }, {
      receipt,
      timers,
    });
    return "changed";
  } catch (error) {
    return { reason: refusalOf(error) };
  }
}

/** @throws `invalid_argument` for a timer that could never run. */
async function checkTimers(
  { type }: Primary,
  timers: NonNullable<SessionWrite["timers"]>,
): Promise<void> {
  for (const [name, , methodName, input] of timers) {
    const refusal = (problem: string): MycnetError =>
      new MycnetError("invalid_argument", `timer "${name}": ${problem}`);
    const method = type.methods.get(methodName);
    if (method === undefined || method.readOnly) {
      throw refusal(`${type.name} has no method "${methodName}" that changes state`);
    }
    const { issues } = await parseValue(method.input, decode(input));
    if (issues !== undefined) throw refusal(`its input is invalid: ${formatIssues(issues)}`);
  }
}
