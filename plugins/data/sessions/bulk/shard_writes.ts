/** Applies the writes of a bulk operation on a shard's primary, in line with each session's calls. */
import { decode } from "@mycnet/protocols/codec";
import { codeOf, formatIssues, MycnetError, parseValue } from "../../../../core/mod.ts";
import type { SessionWrite, WriteBatch, WriteResult } from "./requests.ts";
import type { VersionedState } from "../history/requests.ts";
import { checkServing, type ShardHandlers } from "../../shards/primary/request_handlers.ts";
import { checkState } from "../primary/state_acceptance.ts";
import { busy, lockKey, refusalOf, writeState } from "../primary/state_writer.ts";
import { isSameState } from "../history/shard_history.ts";
import type { Primary } from "../../shards/hosting/hosted_shard.ts";
import { withStoredDefaults } from "./repeats.ts";
import { describeState } from "./state_schema.ts";

/** How long a receipt outlives its retries, to allow for clock skew, in ms. */
const graceMs = 60_000;
const noResult = new Uint8Array();

/** The requests of bulk operations. */
export const shardWrites: ShardHandlers<"writeSessions" | "stateSchema"> = {
  stateSchema: ({ type }) => ({
    stateVersion: type.stateVersion,
    schema: JSON.stringify(describeState(type.definition.session.state) ?? {}),
  }),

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
): Promise<WriteResult> {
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
    const given = state && { stateVersion, state };
    const options = { dryRun: batch.dryRun, namesUnknownFields: batch.unknownFields !== undefined };
    const after = given && await checkState(primary, key, given, options);
    const unknownFields = after?.unknownFields ?? [];
    if (batch.unknownFields === "refuse" && unknownFields.length > 0) {
      const name = JSON.stringify(unknownFields[0]);
      throw new MycnetError("invalid_argument", `the schema has no field ${name}`);
    }
    const resultOf = (outcome: "changed" | "unchanged"): WriteResult =>
      batch.unknownFields && unknownFields.length > 0 ? { outcome, unknownFields } : outcome;
    const replacesTimers = timers !== undefined && expected !== null;
    if (isSameState(record, after) && !replacesTimers && !batch.eraseHistory) {
      return resultOf("unchanged");
    }
    if (expected === null && record !== undefined) {
      const repeat = given && after && withStoredDefaults(given, after, record);
      return repeat && await leadsTo(primary, key, repeat, record)
        ? resultOf("unchanged")
        : "conflict";
    }
    if (timers !== undefined) await checkTimers(primary, timers);
    if (batch.dryRun) return resultOf("changed");
    const expires = Math.ceil(type.host.wallTime() + batch.retryMs + graceMs);
    const receipt = { client, sequence, acknowledged, expires, result: noResult };
    const erased = batch.eraseHistory ? [key] : undefined;
    await writeState(primary, key, after?.state, { kind: "operator", name, id, by, erased }, {
      receipt,
      timers,
    });
    return resultOf("changed");
  } catch (error) {
    return { reason: refusalOf(error) };
  }
}

/** True if the type would store a given state as the session has it. */
async function leadsTo(
  primary: Primary,
  key: string,
  given: VersionedState,
  stored: VersionedState,
): Promise<boolean> {
  try {
    return isSameState(stored, await checkState(primary, key, given, { dryRun: true }));
  } catch (error) {
    if (codeOf(error) === "invalid_argument") return false;
    throw error;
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
