/** Runs the calls that transactions make to an engine. */
import { sameBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import { decodeRecord, recordRow } from "@mycnet/protocols/sessions";
import { type SessionCallContext, sessionLimits } from "../../../../core/mod.ts";
import { checkLimit } from "../rows/limits.ts";
import type { ShardType } from "../term/shard_type.ts";
import type { Staging } from "../transactions/staging.ts";
import type { TransactionHandler } from "./engine.ts";

/**
 * Calls the engine's handler with a key's state, and stages the row if the handler has changed it.
 */
export async function stageRow(
  type: ShardType,
  handler: TransactionHandler<unknown>,
  input: unknown,
  call: SessionCallContext,
  staging: Staging,
): Promise<unknown> {
  const { method, caller, sessionCall: { key } } = call;
  const stored = staging.read(recordRow(key));
  const record = stored && decodeRecord(stored);
  const before = record?.state ?? encode(handler.create());
  const context = { method, caller, deadline: () => call.deadline(), key, state: decode(before) };
  const result = await handler.call(input as never, context);
  staging.checkLive();
  const state = encode(context.state, "state");
  checkLimit("the session's state", state.length, sessionLimits.stateBytes, "bytes");
  const changedAt = type.host.wallTime();
  const changed = {
    stateVersion: 1,
    state,
    usedAt: 0,
    timers: [],
    events: record?.events,
    changedAt,
  };
  staging.stage({ result, rows: sameBytes(state, before) ? [] : [type.write(key, changed)] });
  return result;
}
