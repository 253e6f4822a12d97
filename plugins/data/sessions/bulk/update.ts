/**
 * Runs the callback of `updateMany` on one state, and turns the result into a write.
 *
 * Such a script often has no type check, and its mistake would be stored in every session. So this
 * refuses a callback that returns a copy instead of changing the state, one that adds a field which
 * the schema does not declare, and a result that does not match the schema.
 */
import { sameBytes } from "@mycnet/protocols/bytes";
import { decode, encodeShared } from "@mycnet/protocols/codec";
import {
  copyOf,
  formatIssues,
  isPlain,
  type SessionBulk,
  type SessionDefinition,
  textOf,
} from "../../../../core/mod.ts";
import { hasStrippedFields, unknownFieldsOf } from "../../../shared/records/unknown_fields.ts";
import { retiredIn } from "../../../shared/fields/gaps.ts";
import { issuesOfChange } from "../../../shared/records/caller_rules.ts";
import {
  knownPart,
  parseKnown,
  withUnretiredFields,
} from "../../../shared/records/known_fields.ts";
import type { PlannedWrite } from "./writer.ts";

/** Returns the bytes of a state. */
export function encodeState(state: unknown): Uint8Array {
  return copyOf(encodeShared(state, "state"));
}

/**
 * Returns the write of a state, or why the caller's schema refuses it. The host checks it again.
 * @param before the stored state that it was made from. Issues that this had already are ignored.
 */
export async function checkedWrite(
  definition: SessionDefinition,
  key: string,
  given: unknown,
  before?: Uint8Array,
): Promise<PlannedWrite> {
  const { state: schema, stateVersion = 1 } = definition.session;
  const state = encodeState(given);
  const result = await parseKnown(schema, given);
  if (result.issues === undefined) return { key, stateVersion, state };
  const issues = await issuesOfChange(schema, result.issues, before && decode(before), given);
  if (issues.length === 0) return { key, stateVersion, state };
  return { key, reason: `the state does not match its schema: ${formatIssues(issues)}` };
}

/** Returns the write for a session, or undefined if `update` leaves it as it is. */
export async function planUpdate(
  definition: SessionDefinition,
  update: Parameters<SessionBulk["updateMany"]>[1],
  key: string,
  state: unknown,
): Promise<PlannedWrite | undefined> {
  const { state: schema, stateVersion = 1 } = definition.session;
  const before = encodeState(state);
  // A state keeps the stored fields that this schema does not declare, unless they are retired.
  const keepsFields = hasStrippedFields(state, await knownPart(schema, state));
  const session = { key, state };
  const result = await update(state, session);
  const isRetired = retiredIn("update", definition.retiredFields);
  const updated = keepsFields
    ? await withUnretiredFields(schema, session.state, decode(before), isRetired)
    : session.state;
  const after = encodeState(updated);
  if (sameBytes(before, after)) {
    if (!looksLikeState(session.state, result)) return undefined;
    return { key, reason: "update returned a copy or changes; change the state in place instead" };
  }
  const unknownAfter = await unknownFieldsOf(schema, session.state);
  const matchesSchema = unknownAfter?.size === 0;
  if (matchesSchema) return { key, stateVersion, state: after };
  // Other code may have stored unknown fields, so only a newly added one is a mistake.
  if (unknownAfter?.size) {
    const unknownBefore = await unknownFieldsOf(schema, decode(before));
    const [added] = unknownBefore ? unknownAfter.difference(unknownBefore) : [];
    if (added !== undefined) return { key, reason: `the schema has no field "${added}"` };
  }
  return await checkedWrite(definition, key, decode(after), before)
    .catch((error) => ({ key, reason: textOf(error) }));
}

/** True if a result has all fields of the state, or only fields of the state. */
function looksLikeState(state: unknown, result: unknown): boolean {
  if (result === state || !isPlain(state) || !isPlain(result)) return false;
  const fields = Object.keys(result);
  if (fields.length > 0 && fields.every((it) => it in state)) return true;
  return Object.keys(state).every((it) => it in result);
}
